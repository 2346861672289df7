"""What a part of the benchmark receives and returns."""

from __future__ import annotations

import compileall
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.releases.installations import PACKAGES, ROOT


@dataclass(frozen=True, slots=True)
class Release:
    """A folder with the packages of prime."""

    name: str
    folder: Path

    @classmethod
    def of_commit(cls, commit: str, folder: Path) -> Release:
        """Unpack and compile a commit of this repository in a new folder."""
        archive = subprocess.run(["git", "-C", ROOT, "archive", commit, *PACKAGES], capture_output=True, check=False)
        if archive.returncode:
            sys.exit(f"git cannot read the commit {commit}; in a shallow clone, run `git fetch --unshallow`")
        folder.mkdir(parents=True)
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        compileall.compile_dir(folder, quiet=1)
        return cls(commit, folder)


@dataclass(frozen=True, slots=True)
class Bench:
    """The options of one run of the benchmark."""

    jobs: int
    folder: Path  # for the sites
    current: Release
    baseline: Release | None


@dataclass(frozen=True, slots=True)
class Row:
    """A row of the table."""

    what: str
    result: str  # such as `0.12 x`
    measured: str = ""  # the figures behind the result, such as `1.2 s against 10 s`


def ratio(what: str, value: float, against: float, unit: str) -> Row:
    """Return the row for a value in relation to another."""
    return Row(what, f"{value / against:.2f} x", f"{value:,.2f} {unit} against {against:,.2f} {unit}")


def note(what: str, **figures: object) -> None:
    """Report a single measurement on standard error, while the benchmark runs."""
    text = " ".join(f"{key}={round(value, 2) if isinstance(value, float) else value}" for key, value in figures.items())
    sys.stderr.write(f"{what:44} {text}\n")
