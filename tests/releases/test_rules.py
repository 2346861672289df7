"""The archives of the released rules: each is what its commit has, and still fits the store."""

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from agent.migrations import released
from agent.runtable import levels
from tests.releases.installations import require_commit

ROOT = Path(__file__).parents[2]
COMMITS = {
    17: "7649826",
    18: "0846439",
    19: "7572d57",
    20: "702dc43",
    21: "9309bc0",
    22: "b4dbbe4",
    23: "ef62f23",
    24: "3780246",
    25: "de1a05d",
    26: "5bb6147",
}


def members(archive: zipfile.ZipFile) -> dict[str, bytes]:
    return {name: archive.read(name) for name in archive.namelist()}


def test_the_archives_reach_the_previous_release() -> None:
    assert (tuple(COMMITS), released.LEVELS[-1]) == (released.LEVELS, levels.PREVIOUS)


@pytest.mark.parametrize(("level", "commit"), COMMITS.items())
def test_an_archive_has_the_rules_of_its_commit(level: int, commit: str, tmp_path: Path) -> None:
    require_commit(commit)
    subprocess.run([sys.executable, ROOT / "scripts/freeze-rules", commit, tmp_path], check=True)
    with zipfile.ZipFile(tmp_path / f"rules_{level}.zip") as built:
        assert members(built) == members(released.archives()[f"rules_{level}"])


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("level", COMMITS)
def test_the_types_of_an_archive_fit_the_store(level: int, tmp_path: Path) -> None:
    released.archives()[f"rules_{level}"].extractall(tmp_path)
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", tmp_path / f"rules_{level}"]
    checked = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout
