"""The runner of `scripts/check` runs each test once, and hides no failure."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.framework.selection import ROOT
from tests.plugins.attempts import write

pytestmark = pytest.mark.system

NOTES_ITS_PROCESS = """
import os

def test_it(tmp_path):
    with open("ran", "a") as file:
        print(os.getpid(), tmp_path, file=file)
"""


def lanes(folder: Path, files: dict[str, str]) -> subprocess.CompletedProcess[str]:
    write(folder, {"pytest.ini": "[pytest]\nmarkers = timeout", **files})
    own = {"PYTHONPATH": str(ROOT.parent), "TMPDIR": str(folder), "PYTEST_ADDOPTS": ""}
    environment = os.environ | own | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-P", "-m", "tests.framework.lanes", "--lanes", "1", "--results", "results"]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_each_batch_has_its_own_process_and_folder(tmp_path: Path) -> None:
    files = ["tests/cli/test_a.py", "tests/gossip/test_b.py", "tests/new/test_c.py"]
    done = lanes(tmp_path, dict.fromkeys(files, NOTES_ITS_PROCESS))
    assert done.returncode == 0, done.stdout + done.stderr
    noted = (tmp_path / "ran").read_text().split()
    assert len(noted) == len(set(noted)) == 6
    assert sorted(file.read_text().split()[-1] for file in tmp_path.glob("results/*/seconds")) == files


@pytest.mark.parametrize("fault", ["assert False", "os._exit(0)", "os.kill(os.getpid(), 9)"])
def test_a_batch_that_fails_or_ends_early_fails_the_run_and_the_others_continue(tmp_path: Path, fault: str) -> None:
    faulty = f"import os\ndef test_it(): {fault}"
    done = lanes(tmp_path, {"tests/cli/test_a.py": faulty, "tests/test_b.py": NOTES_ITS_PROCESS})
    assert done.returncode == pytest.ExitCode.TESTS_FAILED
    assert (tmp_path / "ran").exists()


def test_a_file_that_cannot_be_imported_fails_the_run(tmp_path: Path) -> None:
    done = lanes(tmp_path, {"tests/test_a.py": "import nowhere", "tests/test_b.py": NOTES_ITS_PROCESS})
    assert done.returncode == pytest.ExitCode.INTERRUPTED
    assert "nowhere" in done.stdout
