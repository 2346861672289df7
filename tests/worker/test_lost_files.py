"""Which files in an attempt's directory and in a shared working directory are reported as lost."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import time
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from agent.jobspec.file_archive import Member, pack
from agent.plugins.programs import python_folder
from agent.worker.folder_changes import Folder, records_reads
from agent.worker.lost_files import CheckNote, FileCheck
from agent.worker.results.logged_warnings import DELETED_WITH_WORKDIR
from agent.worker.start.attempt_folder import FILE_CLOCK, AttemptFolder
from agent.worker.workdir_listing import WorkdirListing
from prime._contract import CACHE
from tests.jobspec.specs import job
from tests.project.trees import write

JOB = job("version: 3\nname: load\nowner: me\ntask: {name: shell, config: {SCRIPT: sh run.sh}}")
DEPLOYED = ("run.sh", "data/seen.txt", "inbox/a.csv")
MEMBERS = {path: Member(path, 3, False, hashlib.sha256(b"old").hexdigest()) for path in DEPLOYED}


class Attempt:
    """An attempt's directory, and a workspace, as the worker prepares them. `folder` is where the task works."""

    def __init__(self, root: Path, *, shared: bool) -> None:
        self.directory = root / "attempts/task/1"
        self.workdir = root / "workspace/files" if shared else None
        self.folder = self.workdir or self.directory / "in"
        write(self.directory, {"in/.env": "", "in/.secret": "", "out/outputs.json": "{}"})
        write(self.directory / "in", dict.fromkeys(DEPLOYED, "old"))
        write(self.folder, dict.fromkeys(DEPLOYED, "old"))

    def start(self, *, is_last: bool = True, is_python: bool = False, **keys: object) -> FileCheck:
        check = FileCheck(replace(JOB, **keys), str(self.directory), is_python=is_python)
        check.deployed = MEMBERS
        check.inputs = Folder(f"{self.directory}/in").listing()
        check.workdir = self.workdir and WorkdirListing.take(self.workdir, "task", MEMBERS, is_last=is_last)
        return check


@pytest.fixture(params=["own folder", "workdir"])
def attempt(request: pytest.FixtureRequest, tmp_path: Path) -> Attempt:
    return Attempt(tmp_path, shared=request.param == "workdir")


@pytest.fixture
def shared(tmp_path: Path) -> Attempt:
    return Attempt(tmp_path, shared=True)


def reported(check: FileCheck) -> list[str]:
    """Return the changed and the deleted paths in the error, and then the paths in each warning."""
    lost = check.result()
    edited = re.findall(r"(?:changed|deleted) (.*?)(?= and deleted | in its copy)", lost.error)
    return edited + [re.sub(r" (is|are) deleted .*", "", line) for line in lost.warnings]


@pytest.mark.parametrize(("is_last", "created"), [(False, []), (True, ["data/new.db, site/"])])
def test_edits_of_deployed_files_always_count_and_new_files_only_at_the_end(shared, is_last, created):
    write(shared.folder, {"handed.csv": "old"})
    check = shared.start(is_last=is_last)
    written = ["data/seen.txt", "handed.csv", "data/new.db", "site/a/b.html", ".tmp/a", "data/__pycache__/a.pyc"]
    write(shared.folder, dict.fromkeys(written, "longer"))
    (shared.folder / "empty").mkdir()
    assert reported(check) == ["data/seen.txt", *created]


def test_edits_deletions_and_new_files_are_reported(attempt):
    check = attempt.start()
    write(attempt.folder, {"data/seen.txt": "longer", "done/b.csv": "new"})
    shutil.rmtree(attempt.folder / "inbox")
    assert reported(check) == ["data/seen.txt", "inbox/a.csv", "done/"]


@pytest.mark.parametrize(("allow", "fails"), [((), True), (("new_files",), False)])
def test_a_hook_fails_if_it_creates_a_file_under_keep(tmp_path, allow, fails):
    attempt = Attempt(tmp_path, shared=False)
    check = attempt.start(keep=("sent",), allow=allow)
    check.is_hook = True
    write(attempt.folder, {"scratch.txt": "new"})
    assert check.result().error == ""
    write(attempt.folder, {"sent/17": "new"})
    assert ("sent/17" in check.result().error) == fails


def test_an_edit_that_keeps_the_size_and_time_is_reported(tmp_path):
    attempt = Attempt(tmp_path, shared=False)
    check = attempt.start()
    check.started_at_ms = time.time_ns() // 1_000_000
    status = (attempt.folder / "data/seen.txt").stat()
    write(attempt.folder, {"data/seen.txt": "new"})
    os.utime(attempt.folder / "data/seen.txt", ns=(status.st_atime_ns, status.st_mtime_ns))
    (attempt.folder / "run.sh").chmod(0o755)
    assert reported(check) == ["data/seen.txt"]


def test_a_commit_in_a_clone_from_an_earlier_step_loses_no_file(shared):
    write(shared.folder, {".git/HEAD": "main", "prices.json": "old"})
    check = shared.start()
    write(shared.folder, {".git/COMMIT_EDITMSG": "new", ".git/objects/0f/a": "new", "prices.json": "longer"})
    assert reported(check) == []


@pytest.mark.parametrize("path", [".state.json", "outputs.json"])
def test_state_in_the_wrong_file_gets_the_right_place_as_advice(attempt, path):
    with_state, without = attempt.start(state={"last": 0}), attempt.start()
    write(attempt.folder, {path: "{}", "rows.csv": "new"})
    about_state, about_rows = with_state.result().warnings
    assert (path in about_state, "$JOB_DIR/out/outputs.json" in about_state, path in about_rows) == (True, True, False)
    assert reported(without) == [f"{path}, rows.csv"]
    assert (DELETED_WITH_WORKDIR in about_state) == bool(attempt.workdir)


def test_a_restarted_agent_reports_the_same_files(attempt):
    write(attempt.folder, dict.fromkeys(["query.sql", "unused.sql"], "old"))
    if attempt.workdir:
        write(attempt.folder, {"not-utf8-\udcff": "old"})
    check = attempt.start()
    note = msgspec.msgpack.decode(msgspec.msgpack.encode(check.note()), type=CheckNote)
    write(attempt.folder, {"data/seen.txt": "longer", "data/new.db": "new", "query.sql": "longer"})
    (attempt.folder / "inbox/a.csv").unlink()
    resumed = FileCheck(JOB, str(attempt.directory))
    resumed.resume(note, MEMBERS)
    resumed.workdir = attempt.workdir and WorkdirListing.saved(attempt.workdir, "task", MEMBERS)
    assert resumed.result() == check.result()
    assert reported(resumed)[:2] == ["data/seen.txt", "inbox/a.csv"]


def test_only_a_change_of_the_content_is_an_edit(attempt):
    check = attempt.start()
    write(attempt.folder, {"run.sh": "old", "data/seen.txt": "new"})
    for path in ("run.sh", "data/seen.txt"):
        os.utime(attempt.folder / path, (1, 1))
    assert reported(check) == ["data/seen.txt"]


def test_an_artifact_pattern_hides_a_new_file_but_never_an_edit(attempt):
    check = attempt.start()
    check.exempt = {"data/seen.txt", "report.html"}
    write(attempt.folder, dict.fromkeys(check.exempt, "longer"))
    assert reported(check) == ["data/seen.txt"]


def test_files_outside_the_working_directory_are_reported(shared):
    check = shared.start()
    write(shared.folder.parent, dict.fromkeys(["archive/a.csv", "secrets", "deployed.0f.tmp"], "new"))
    write(shared.directory, dict.fromkeys(["log.txt", "out/report.html", "../backups/a", "../2/in/a"], "new"))
    assert reported(check) == ["$JOB_DIR/../backups/, $JOB_DIR/log.txt", "../archive/"]


def test_the_stop_file_of_a_function_that_exits_abruptly_is_not_reported(attempt):
    check = attempt.start(is_python=True)
    write(attempt.directory, {".unhandled-stop": ""})
    assert reported(check) == []


def test_links_are_not_followed_and_a_file_that_replaces_one_counts(attempt, tmp_path):
    write(tmp_path, {"kept/rows.csv": "old"})
    check = attempt.start()
    (attempt.folder / "data/seen.txt").unlink()
    (attempt.folder / "data/seen.txt").symlink_to(tmp_path / "kept/rows.csv")
    shutil.rmtree(attempt.folder / "inbox")
    (attempt.folder / "inbox").symlink_to(tmp_path / "kept")
    write(attempt.folder, {"inbox/new.csv": "new", "data/seen.txt": "longer"})
    assert reported(check) == []
    (attempt.folder / "inbox/new.csv").replace(attempt.folder / "data/seen.txt")
    assert reported(check) == ["data/seen.txt"]


def test_the_final_attempt_reports_what_earlier_steps_left_and_none_has_read(shared):
    if not records_reads(str(shared.folder)):
        pytest.skip("the file system keeps no access times")
    earlier = {"cursor.txt": "1", "handed.csv": "1", "clone/used": "1", "clone/unused": "1", "marker": ""}
    write(shared.folder, earlier)
    for path in earlier:
        os.utime(shared.folder / path, (1, 1))
    check = shared.start()
    for path in ("handed.csv", "clone/used"):
        (shared.folder / path).read_text()
    assert reported(check) == []
    check.is_final = True
    assert reported(check) == ["cursor.txt"]


def test_a_python_task_may_work_in_a_copy_and_is_not_blamed_for_what_its_packages_build(tmp_path):
    attempt = Attempt(tmp_path, shared=False)
    check = attempt.start(is_python=True)
    copy = shutil.copytree(attempt.folder, attempt.directory / ".prime-job/in")
    write(copy, {"new.csv": "new", "../above.csv": "new", "shop/_version.py": "built"})
    check.installed = {"shop", "shop/_version.py"}
    (copy / "inbox/a.csv").unlink()
    assert reported(check) == ["inbox/a.csv", "new.csv", "$JOB_DIR/above.csv"]


def test_a_copy_without_hard_links_changes_no_file(tmp_path, monkeypatch):
    def refuse(*_paths):
        raise PermissionError

    attempt = Attempt(tmp_path, shared=False)
    write(attempt.folder, {"query.sql": "old"})
    os.utime(attempt.folder / "query.sql", (1, 1))
    check = attempt.start(is_python=True)
    monkeypatch.chdir(attempt.folder)
    monkeypatch.setenv(CACHE, str(tmp_path))
    monkeypatch.setattr(os, "link", refuse)
    with monkeypatch.context() as read_only:
        read_only.setattr(os, "access", lambda path, _mode: path != attempt.folder)
        copy = python_folder.enter(attempt.folder, for_server=False)
    assert (copy != attempt.folder, reported(check)) == (True, [])


@pytest.mark.parametrize(
    ("allow", "fails", "paths"),
    [
        ((), True, ["data/seen.txt", "new.db"]),
        (("edited_files",), False, ["new.db"]),
        (("new_files",), True, ["data/seen.txt"]),
    ],
)
def test_an_edit_fails_the_attempt_unless_the_job_allows_it(attempt, allow, fails, paths):
    check = attempt.start(allow=allow)
    write(attempt.folder, {"data/seen.txt": "longer", "new.db": "new"})
    assert (bool(check.result().error), reported(check)) == (fails, paths)


def test_caches_and_what_a_sqlite_reader_leaves_are_not_reported(attempt):
    check = attempt.start()
    write(attempt.folder, {".venv/pyvenv.cfg": "x", "data/a.db-shm": "x", "data/a.db-wal": "", "data/b.db-wal": "rows"})
    assert reported(check) == ["data/b.db-wal"]


@pytest.mark.parametrize("path", ["q-shm", "john-wal", ".tmpl", "data/.prime-x", ".venv"])
def test_a_file_that_only_resembles_a_temporary_one_is_reported(attempt, path):
    check = attempt.start()
    write(attempt.folder, {path: ""})
    assert reported(check) == [path]


def test_a_step_without_a_workdir_is_told_how_to_share_its_files(attempt):
    steps = job("version: 3\nname: load\nowner: me\nsteps: {build: {task: shell}, send: {task: shell}}").steps
    check = attempt.start(steps=steps)
    write(attempt.folder, {"report.txt": "new"})
    [warning] = check.result().warnings
    assert ("workdir: shared" in warning) == (attempt.workdir is None)


@pytest.mark.parametrize(("discards", "new"), [(False, ["data/y", "site/a", "site/b"]), (True, [])])
def test_a_job_is_held_for_everything_outside_keep_except_the_debris_of_a_failure(tmp_path, discards, new):
    attempt = Attempt(tmp_path, shared=False)
    check = attempt.start(keep=("data/x.db", "inbox"))
    check.holds, check.can_keep, check.discards_new_files = True, True, discards
    write(
        attempt.folder, dict.fromkeys(["data/x.db", "data/x.db-wal", "data/y", "site/a", "site/b", "run.sh"], "longer")
    )
    shutil.rmtree(attempt.folder / "inbox")
    left = check.result()
    assert (sorted(left.new), list(left.edited), left.keep, left.warnings) == (new, ["run.sh"], check.job.keep, ())
    assert left.roots == (["run.sh"] if discards else ["data/y", "run.sh", "site"])


def test_a_file_name_cannot_add_a_log_line(attempt):
    check = attempt.start()
    (attempt.folder / "a\nb").write_text("")
    assert reported(check) == ["'a\\nb'"]


def test_an_edit_of_the_same_size_is_found_however_soon_it_follows(tmp_path):
    folder = AttemptFolder(tmp_path / "task/1")
    (folder.directory / "in").mkdir(parents=True)
    archive, _listing = pack(dict.fromkeys(DEPLOYED, b"old"), ())
    deployed = folder.unpack(".", [archive], ())
    write(folder.directory, {"in/data/seen.txt": "new"})
    check = FileCheck(JOB, str(folder.directory), deployed=deployed, inputs=folder.written)
    assert reported(check) == ["data/seen.txt"]


def test_deployed_files_have_the_time_at_which_they_were_written_as_make_expects(tmp_path):
    (tmp_path / "in").mkdir()
    began_ns = time.clock_gettime_ns(FILE_CLOCK)
    archive, _listing = pack({"build/total": b"stale", "data/rows.csv": b"rows"}, ())
    AttemptFolder(tmp_path).unpack(".", [archive], ())
    write(tmp_path, {"in/output": ""})
    times = [(tmp_path / "in" / path).stat().st_mtime_ns for path in ("build/total", "data/rows.csv", "output")]
    assert began_ns - 1 <= times[0] <= times[1] < times[2]


def test_a_listing_that_cannot_be_saved_still_serves_its_attempt(shared):
    shared.folder.with_name("listing-task.prime").mkdir()
    check = shared.start()
    write(shared.folder, {"data/seen.txt": "longer"})
    assert reported(check) == ["data/seen.txt"]
    assert WorkdirListing.saved(shared.folder, "task", MEMBERS) is None


@pytest.mark.parametrize("text", ["", "[true, {", "7", "[true, 1, 2]"])
def test_a_damaged_listing_counts_as_missing(shared, text):
    shared.folder.with_name("listing-task.prime").write_text(text)
    assert WorkdirListing.saved(shared.folder, "task", MEMBERS) is None
