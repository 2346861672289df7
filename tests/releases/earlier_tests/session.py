"""One session of pytest in a folder that has the files of a release, and today's program in place of its own."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.releases.earlier_tests import plugin
from tests.releases.earlier_tests.history import History
from tests.releases.earlier_tests.moves import PLUGIN, Moves
from tests.releases.earlier_tests.report import Report
from tests.releases.installations import PACKAGES

# The tests that run if no path is named. Most of them use commands, files and the API of real or simulated agents.
FROM_OUTSIDE: Final = ("tests/api", "tests/cli", "tests/days", "tests/e2e", "tests/service", "tests/testing")
PROGRAM: Final = (*PACKAGES, "pyproject.toml", "requirements.lock")
PATCHES: Final = "tests/releases/earlier_tests"  # COMMIT.patch adapts that release's test helpers to today's internals


def run(root: Path, commit: str, arguments: Sequence[str], current: Sequence[str] = (), lanes: int = 1) -> int:
    """Run tests of a release, print the report, and return the exit code of pytest.

    Args:
        root: the clone whose program is tested.
        commit: the release.
        arguments: those of pytest.
        current: helpers that come from the clone too.
        lanes: the number of batches that run at a time. With 1, all tests run in one process.
    """
    history = History(root, commit)
    with tempfile.TemporaryDirectory(prefix="earlier-tests-") as name:
        folder = Path(name).resolve()
        _prepare(history, folder, current)
        _show(f"The tests of {commit} run against the source in {root}.")
        code = _pytest(folder, arguments, lanes)
        failures = _failures(folder)

    for line in Report(history).lines(failures):
        _show(line)
    if failures:
        _show(f"\n`git show {commit}:FILE` prints an earlier test. The whole output is in {_keep(failures, root)}.")
    return code


def _show(text: str) -> None:
    print(text, flush=True)  # noqa: T201  the output of a program


def _prepare(history: History, folder: Path, current: Sequence[str]) -> None:
    root = history.root
    history.unpack(folder, left_out=PROGRAM)
    patch = root / PATCHES / f"{history.commit}.patch"
    if patch.exists():
        subprocess.run(["git", "apply", patch], cwd=folder, check=True)

    moves = Moves(root, history.changes(*PACKAGES))
    for package in (folder / "tests").rglob("__init__.py"):  # other folders have data, such as broken jobs files
        for file in package.parent.glob("*.py"):
            file.write_text(moves.follow(file.read_text()))

    for path in (*PROGRAM, *current):
        if (root / path).is_dir():
            shutil.copytree(root / path, folder / path)
        else:
            shutil.copy(root / path, folder / path)
    shutil.copy(plugin.__file__, folder / f"{PLUGIN.replace('.', '/')}.py")
    (folder / ".venv").symlink_to(sys.prefix)  # some tests keep their downloads there


def _pytest(folder: Path, arguments: Sequence[str], lanes: int) -> int:
    runner = ("pytest",) if lanes == 1 else ("tests.framework.lanes", "--lanes", str(lanes), "--results", "lanes")
    output = ("-q", "--tb=short", "--no-summary", "--continue-on-collection-errors")
    selection = ("-o", f"testpaths={' '.join(FROM_OUTSIDE)}", "-m", "not walk")
    command = [sys.executable, "-m", *runner, "-p", PLUGIN, *output, *selection, *arguments]
    return subprocess.run(command, cwd=folder, check=False).returncode


def _failures(folder: Path) -> list[plugin.Failure]:
    file = folder / plugin.FAILURES
    lines = file.read_text().splitlines() if file.exists() else []
    return sorted((plugin.Failure(**json.loads(line)) for line in lines), key=lambda failure: failure.test)


def _keep(failures: Sequence[plugin.Failure], root: Path) -> str:
    """Write pytest's reports into a new file below `build`, and return its path."""
    (root / "build").mkdir(exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=root / "build", prefix="earlier-", suffix=".txt", delete=False) as file:
        for failure in failures:
            print(f"== {failure.test}\n{failure.details}\n", file=file)
    return file.name
