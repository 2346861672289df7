"""Which jobs files are imported again, and the import of several at once."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from agent.project import jobs_files, kept_imports
from agent.project.folder import load_folder
from agent.project.job_search import find_job
from agent.testing.selection import Selection, select
from tests.cli.functions import folder  # noqa: F401
from tests.cli.terminal import prime
from tests.plugins.attempts import write

# ruff: noqa: F811  the fixture


@pytest.fixture(autouse=True)
def _files_count_as_settled_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept_imports, "_COARSE_NS", 0)


def define(folder: Path, name: str, code: str = "text = ''", job: str = "") -> None:
    """Write a jobs file that notes each of its imports. Its code sets `text`, the description of its job."""
    note = f"with open({str(folder.with_name('imported'))!r}, 'a') as file: print({name!r}, file=file)"
    function = f"@prime.job(name={job or repr(name * 3)}, description=str(text))\ndef work(): pass\n"
    write(folder, {f"jobs/{name}_jobs.py": f"import os, prime\n{note}\n{code}\n{function}"})


def read(folder: Path, *named: str, keeps: bool = True, at_once: bool = False) -> tuple[str, list[str]]:
    """Return the names of the files that a command imports, and the descriptions of the jobs."""
    folder.with_name("imported").write_text("")
    project = load_folder(folder)
    project.imports_at_once = at_once
    if keeps:
        project.keep_imports(named)
    texts = [job.file.parsed.job.description for job in project.jobs()]
    return "".join(sorted(folder.with_name("imported").read_text().split())), texts


def test_only_changed_files_and_that_of_a_named_job_are_imported_again(folder: Path) -> None:
    define(folder, "a", "from shared import text")
    write(folder, {"shared.py": "text = 1"})
    assert read(folder) == ("a", ["1"])
    define(folder, "b")
    assert read(folder) == ("b", ["1", ""])
    write(folder, {"shared.py": "text = 2"})
    assert read(folder) == ("a", ["2", ""])
    assert read(folder) == ("", ["2", ""])
    assert (read(folder, "bbb")[0], read(folder, keeps=False)[0]) == ("b", "ab")


@pytest.mark.system
@pytest.mark.parametrize(
    ("code", "file"),
    [
        ("try: from local import text\nexcept ImportError: text = False", "src/local.py"),
        ("text = os.path.exists('.env')", ".env"),
        ("text = 'new.csv' in os.listdir('jobs')", "jobs/new.csv"),
        ("text = bool(open('OUTSIDE/data').read())", "../data"),
        ("import sys; sys.path += ['OUTSIDE/site-packages']; text = True", "../site-packages/new-2.dist-info/RECORD"),
    ],
)
def test_a_change_of_what_the_import_has_looked_for_counts(folder: Path, code: str, file: str) -> None:
    write(folder.parent, {"data": "", "site-packages/old.py": ""})
    define(folder, "a", code.replace("OUTSIDE", str(folder.parent)))
    assert (read(folder)[0][:1], read(folder)[0]) == ("a", "")
    write(folder, {file: "text = True"})
    imported, texts = read(folder)
    assert (imported[:1], texts) == ("a", ["True"])


@pytest.mark.system
def test_other_variables_damage_and_age_end_a_result(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    define(folder, "a", "text = os.getenv('STAGE')")
    read(folder)
    (first,) = folder.parent.glob("cache/*/imports/*")
    first.write_bytes(first.read_bytes()[:-9])
    assert read(folder) == ("a", ["None"])
    os.utime(first, (0, time.time() - kept_imports.KEEP_S - 1))
    monkeypatch.setenv("STAGE", "live")
    assert (read(folder), first.exists(), first.parent.stat().st_mode & 0o77) == (("a", ["live"]), False, 0)
    monkeypatch.setattr(kept_imports, "KEEP_S", 0)
    assert read(folder)[0] == "a"


def test_a_file_that_is_saved_during_its_import_is_imported_again(folder: Path) -> None:
    write(folder, {"shared.py": "text = 1"})
    define(folder, "a", "from shared import text\nwith open('shared.py', 'w') as file: file.write('text = 2')")
    assert [read(folder), read(folder)] == [("a", ["1"]), ("a", ["2"])]


@pytest.mark.system
def test_a_job_that_no_kept_result_has_is_looked_for_in_all_files(folder: Path) -> None:
    define(folder, "a", job="os.popen('cat table').read()")  # as from a database
    for name, find in (("one", find_job), ("two", find_job), ("six", lambda at, job: select(at, Selection((job,))))):
        write(folder, {"table": name})
        (project := load_folder(folder)).keep_imports([name])
        find(project, name)
        assert project.job_names() == {name}


def test_files_are_imported_at_once_and_one_that_fails_so_is_tried_alone(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs_files, "_cores", lambda: 2)
    code = """\
import fcntl, time
try:
    text = fcntl.flock(lock := open('../database', 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB)
except OSError:
    os.mkdir('../met')
    raise
while not os.path.exists('../met'): time.sleep(0.02)"""
    for name in "ab":
        define(folder, name, code)
    assert read(folder, keeps=False, at_once=True) in (("aab", ["None"] * 2), ("abb", ["None"] * 2))


def test_a_command_that_changes_the_cluster_takes_no_result_of_imports_that_ran_at_once(folder: Path) -> None:
    for name in "ab":
        define(folder, name)
    imported = [read(folder, at_once=at_once)[0] for at_once in (True, True, False, False, True)]
    assert imported == ["ab", "", "ab", "", ""]


@pytest.mark.system
def test_exec_and_test_use_kept_results_and_validate_does_not(folder: Path) -> None:
    for name in "ab":
        define(folder, name)
    for words, imported in (("job exec aaa", "ab"), ("test --list bbb", "b"), ("job validate", "ab")):
        folder.with_name("imported").write_text("")
        prime(*words.split(), folder=folder)
        assert {*folder.with_name("imported").read_text().split()} == {*imported}, words
