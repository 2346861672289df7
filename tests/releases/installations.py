"""Releases of prime in folders of their own, and agents that run from such a folder.

An earlier release comes from the history of this repository. It runs with the libraries of `.venv`, as after an upgrade
with pip, which keeps the libraries that are new enough.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).parents[2]
PACKAGES: Final = ("agent", "consensus", "executors", "transport", "prime")
EARLIER: Final = "5bb61477"  # the previous release, from which a cluster is upgraded agent by agent
PYTHON: Final = (sys.executable, "-S", "-P")  # without the hook of `.venv`, which would find modules in this clone


def require_commit(commit: str) -> None:
    """Skip the test if the clone lacks a commit."""
    command = ["git", "-C", str(ROOT), "cat-file", "-e", commit]
    if not shutil.which("git") or subprocess.run(command, capture_output=True, check=False).returncode:
        problem = f"git cannot read the commit {commit}; in a shallow clone, run `git fetch --unshallow`"
        if os.environ.get("CI") == "true":
            pytest.fail(f"CI=true promises the whole history: {problem}")
        pytest.skip(problem)


def unpack_earlier(folder: Path, commit: str = EARLIER, also: tuple[str, ...] = ()) -> Path:
    """Put the packages of an earlier release into a folder, and return it. Skips the test if the clone lacks it.

    also: further paths of that release.
    """
    require_commit(commit)
    archive = subprocess.run(
        ["git", "-C", ROOT, "archive", commit, *PACKAGES, *also], stdout=subprocess.PIPE, check=True
    )
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    return folder


def copy_current(folder: Path) -> Path:
    """Put the packages of this clone into a folder, with their compiled files, and return it."""
    for package in PACKAGES:
        shutil.copytree(ROOT / package, folder / package, ignore=shutil.ignore_patterns("*.pyc.*"))  # being renamed
    return folder


def _link(source: str, target: str) -> None:
    with suppress(FileExistsError):  # a running agent has compiled this module meanwhile
        os.link(source, target)


class Installation:
    """A folder such as `site-packages`, whose packages can be replaced while programs run from it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        libraries = [entry for entry in sys.path if Path(entry).name == "site-packages"]
        self.environment = {"PYTHONPATH": ":".join((str(folder), *libraries)), "PYTHONDONTWRITEBYTECODE": ""}

    def uninstall(self) -> None:
        """Remove the packages, which pip does first. They are moved away, because an agent may be compiling them."""
        removed = tempfile.mkdtemp(prefix="removed-", dir=self.folder.parent)
        for package in PACKAGES:
            if (self.folder / package).exists():
                (self.folder / package).rename(Path(removed, package))

    def install(self, release: Path) -> None:
        """Replace the packages by those in the folder `release`, which is on the same disk."""
        self.uninstall()
        for package in PACKAGES:
            shutil.copytree(release / package, self.folder / package, copy_function=_link, dirs_exist_ok=True)

    def python(self, program: str) -> subprocess.Popen[str]:
        """Start a program that imports from this folder. Its input and output are pipes."""
        return subprocess.Popen(
            [*PYTHON, "-c", program],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | self.environment,
            text=True,
        )

    def prefix(self) -> list[str]:
        """Return the `AgentProcess.prefix` of an agent that runs from this folder."""
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return ["env", *variables, "sh", "-c", f'exec "$0" {" ".join(PYTHON[1:])} "$@"']
