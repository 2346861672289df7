"""A folder of programs moves from one attempt to the next only while it is unchanged."""

from __future__ import annotations

import os
import shutil

import pytest

from agent.worker.spare_programs import SPARES_MAX, ProgramFolder, SparePrograms
from agent.worker.start.attempt_folder import AttemptFolder

PROGRAMS = {"start.py": b"import lib.a", "lib/a.py": b"A = 1"}


@pytest.fixture
def spares(tmp_path):
    return SparePrograms(tmp_path / "attempts")


def attempt(tmp_path, name):
    (tmp_path / "attempts" / name / "in").mkdir(parents=True)
    return tmp_path / "attempts" / name


def written(tmp_path, name):
    directory = attempt(tmp_path, name)
    AttemptFolder(directory).write_programs(PROGRAMS)
    return ProgramFolder(directory, PROGRAMS)


def content(folder):
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def test_a_folder_goes_to_one_attempt_with_the_same_programs_and_loses_its_bytecode(tmp_path, spares):
    folder = written(tmp_path, "first")
    (folder.path / "lib/__pycache__").mkdir()
    (folder.path / "lib/__pycache__/a.pyc").write_text("left by the task")
    spares.keep(folder)
    assert spares.take(attempt(tmp_path, "other"), {**PROGRAMS, "lib/a.py": b"A = 2"}) is None
    assert spares.take(attempt(tmp_path, "second"), dict(PROGRAMS)) is folder
    assert content(tmp_path / "attempts/second/in/.prime-plugin") == PROGRAMS
    assert spares.take(attempt(tmp_path, "third"), PROGRAMS) is None


def replace_by_link(path):
    path.symlink_to(path.rename(path.parents[1] / "moved"))


CHANGES = {
    "rewritten": lambda top: (top / "lib/a.py").write_bytes(b"A = 2"),
    "added": lambda top: (top / "lib/json.py").touch(),
    "deleted": lambda top: (top / "start.py").unlink(),
    "all deleted": shutil.rmtree,
    "file mode": lambda top: (top / "start.py").chmod(0o666),
    "folder mode": lambda top: (top / "lib").chmod(0o777),
    "hard link": lambda top: os.link(top / "start.py", top.parent / "link"),
    "folder is a link": lambda top: replace_by_link(top / "lib"),
    "top is a link": replace_by_link,
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_folder_that_its_task_changed_is_not_kept(tmp_path, spares, change):
    folder = written(tmp_path, "first")
    CHANGES[change](folder.path)
    spares.keep(folder)
    assert content(tmp_path / "attempts-programs") == {}
    assert spares.take(attempt(tmp_path, "second"), PROGRAMS) is None


@pytest.mark.parametrize("change", CHANGES)
def test_a_folder_that_changed_while_it_was_spare_is_deleted(tmp_path, spares, change):
    folder = written(tmp_path, "first")
    spares.keep(folder)
    CHANGES[change](folder.path)
    assert spares.take(attempt(tmp_path, "second"), PROGRAMS) is None
    assert not folder.path.exists()


def test_spares_are_bounded_and_those_of_an_earlier_process_are_deleted(tmp_path, spares):
    for number in range(SPARES_MAX + 2):
        spares.keep(written(tmp_path, str(number)))
    assert len([*tmp_path.glob("attempts-programs/*")]) == SPARES_MAX
    SparePrograms(tmp_path / "attempts").keep(written(tmp_path, "restarted"))
    assert len([*tmp_path.glob("attempts-programs/*")]) == 1
