"""How a job's files get into a shared working directory, and what a new version does to the files of its steps."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from agent.jobspec.file_archive import pack
from agent.store.blobs import name_of
from agent.worker.start.deployed_files import FileConflict, Workdir

FIRST = {"run.sh": "v1", "data/rows.csv": "old rows", "lib/gone.py": "v1"}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "files").mkdir()
    return tmp_path / "files"


def deploy(folder: Path, files: dict[str, str], **how: object) -> None:
    archive, _listing = pack({path: text.encode() for path, text in files.items()}, ["run.sh"])
    Workdir(folder, **how).deploy({".": name_of(archive)}, lambda _digest: [archive])


def contents(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def test_concurrent_attempts_all_find_the_complete_files(folder: Path) -> None:
    def attempt(_number: int) -> dict[str, str]:
        deploy(folder, FIRST)
        return contents(folder)

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(attempt, range(4))) == [FIRST] * 4
    assert [path for path in FIRST if os.access(folder / path, os.X_OK)] == ["run.sh"]


def test_files_get_the_time_of_their_apply_and_empty_folders_exist(folder: Path) -> None:
    archive, _listing = pack({"run.sh": b""}, (), ["out/new"])
    Workdir(folder, modified_ms=86_400_000).deploy({".": name_of(archive)}, lambda _digest: [archive])
    assert ((folder / "run.sh").stat().st_mtime, (folder / "out/new").is_dir()) == (86_400, True)


def test_later_attempts_keep_what_steps_changed(folder: Path) -> None:
    deploy(folder, FIRST)
    (folder / "data/rows.csv").write_text("new rows")
    (folder / "run.sh").unlink()
    deploy(folder, FIRST)
    assert contents(folder) == {"data/rows.csv": "new rows", "lib/gone.py": "v1"}


def test_a_new_version_changes_only_the_files_that_differ_and_the_old_one_can_return(folder: Path) -> None:
    deploy(folder, FIRST)
    of_steps = {"data/rows.csv": "new rows", "data/report.txt": "done"}
    for path, text in of_steps.items():
        (folder / path).write_text(text)
    deploy(folder, {"run.sh": "v2", "data/rows.csv": "old rows", "lib": "now a file"})
    assert contents(folder) == {"run.sh": "v2", "lib": "now a file", **of_steps}
    deploy(folder, FIRST)
    assert contents(folder) == FIRST | of_steps


def test_python_never_runs_the_bytecode_of_a_replaced_version(folder: Path) -> None:
    def imported() -> str:
        command = [sys.executable, "-E", "-c", "import words; print(words.TITLE, end='')"]
        return subprocess.check_output(command, cwd=folder, text=True)

    deploy(folder, {"words.py": "TITLE = 1"})
    first_s = int(time.time()) + 3600  # so that the next version cannot be later by chance
    os.utime(folder / "words.py", (first_s, first_s))
    assert imported() == "1"
    deploy(folder, {"words.py": "TITLE = 2"})
    assert (folder / "words.py").stat().st_mtime >= first_s + 1
    assert imported() == "2"


def test_a_file_that_the_job_no_longer_has_stays_if_a_step_changed_it(folder: Path) -> None:
    deploy(folder, FIRST)
    (folder / "data/rows.csv").write_text("new rows")
    shutil.rmtree(folder / "lib")
    deploy(folder, {"run.sh": "v1"})
    assert contents(folder) == {"run.sh": "v1", "data/rows.csv": "new rows"}


@pytest.mark.parametrize("path", ["data/rows.csv", "data/report.txt"])
def test_a_new_version_never_overwrites_the_work_of_a_step(folder: Path, path: str) -> None:
    deploy(folder, FIRST)
    (folder / path).write_text("from a step")
    with pytest.raises(FileConflict):
        deploy(folder, FIRST | {path: "from the job"})
    assert (folder / path).read_text() == "from a step"


@pytest.mark.parametrize("linked", ["data", "data/rows.csv"])
def test_no_link_is_followed(folder: Path, tmp_path: Path, linked: str) -> None:
    deploy(folder, FIRST)
    outside = (folder / linked).rename(tmp_path / "outside")
    (folder / linked).symlink_to(outside)
    with pytest.raises(FileConflict):
        deploy(folder, FIRST | {"data/rows.csv": "v2"})
    assert (folder / "data/rows.csv").read_text() == "old rows"


def test_an_interrupted_update_can_be_finished_but_not_mistaken_for_the_old_version(folder: Path) -> None:
    deploy(folder, FIRST)
    second = FIRST | {"run.sh": "v2"}
    archive, _listing = pack({path: text.encode() for path, text in second.items()}, ["run.sh"])

    def unreadable(_digest: str) -> Iterator[bytes]:
        raise OSError("input/output error")

    with pytest.raises(OSError, match="input/output"):
        Workdir(folder).deploy({".": name_of(archive)}, unreadable)
    with pytest.raises(FileConflict):
        deploy(folder, FIRST)
    deploy(folder, second)
    assert contents(folder) == second


def test_containers_of_any_user_can_change_the_files(folder: Path) -> None:
    deploy(folder, FIRST, any_user=True)
    assert {path.stat().st_mode & 0o777 for path in folder.rglob("*")} == {0o666, 0o777}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_the_files_belong_to_the_user_of_the_tasks(folder: Path) -> None:
    deploy(folder, FIRST, owner=(4321, 4322))
    assert {(path.stat().st_uid, path.stat().st_gid) for path in folder.rglob("*")} == {(4321, 4322)}
