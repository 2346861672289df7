"""A local file has not settled while a writer has it open."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from prime import _inotify, _open_files
from prime._file_stalls import STALL_MAX_S
from prime._inotify import Notice
from prime._open_files import OpenFiles, has_writer
from tests.plugins.inboxes import RealInbox

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has inotify and leases")
DAY_S = 86_400


@pytest.fixture
def inbox(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RealInbox:
    """A watched folder whose files belong to another user, so that the watcher can take no lease."""
    monkeypatch.setattr(_open_files, "has_writer", lambda _path: None)
    inbox = RealInbox(tmp_path)
    inbox.check()
    return inbox


def test_the_owner_learns_of_a_writer_that_began_before_the_watcher(tmp_path: Path) -> None:
    path = tmp_path / "a.csv"
    with path.open("wb"):
        if has_writer(str(path)) is None:
            pytest.skip("this file system has no leases")
        inbox = RealInbox(tmp_path)
        assert inbox.check(DAY_S) == []
    with path.open("rb"):
        assert inbox.check() == ["a.csv"]


@pytest.mark.parametrize("start", [b"", b"1\n"], ids=["empty", "begun"])
def test_a_stalled_upload_waits_for_its_close_whoever_reads_it(inbox: RealInbox, start: bytes) -> None:
    path = inbox.folder / "a.csv"
    with path.open("wb", buffering=0) as upload:
        upload.write(start)
        assert (inbox.check(), inbox.check(DAY_S), inbox.watcher.waiting) == ([], [], 1)
        assert str(path) in inbox.watcher.note
    assert inbox.check() == ["a.csv"]


def test_an_open_file_is_followed_through_a_rename_into_a_new_folder(inbox: RealInbox) -> None:
    with (inbox.folder / "a.tmp").open("wb"):
        (inbox.folder / "new").mkdir()
        inbox.check()
        (inbox.folder / "a.tmp").rename(inbox.folder / "new/a.csv")
        assert inbox.check() == []
    assert inbox.check() == ["new/a.csv"]


def test_a_complete_file_that_replaces_an_open_one_runs(inbox: RealInbox) -> None:
    with (inbox.folder / "a.csv").open("wb", buffering=0) as abandoned:
        (inbox.folder / "a.tmp").write_text("1\n")
        (inbox.folder / "a.tmp").rename(inbox.folder / "a.csv")
        abandoned.write(b"2\n")
        assert inbox.check() == ["a.csv"]


def test_links_and_changes_without_an_open_hold_up_nothing(inbox: RealInbox) -> None:
    (inbox.folder / ".source").write_text("1\n")
    (inbox.folder / "a.csv").hardlink_to(inbox.folder / ".source")
    (inbox.folder / "b.csv").write_text("2\n")
    os.truncate(inbox.folder / "b.csv", 1)  # like setting only the time, this is a write without an open
    assert sorted(inbox.check()) == ["a.csv", "b.csv"]


@pytest.mark.parametrize("is_close_seen", [True, False])
def test_a_restarted_watcher_waits_for_the_close_or_until_the_sender_must_have_given_up(inbox, is_close_seen) -> None:
    with (inbox.folder / "a.csv").open("wb") as upload:
        inbox.check()
        if not is_close_seen:
            upload.close()
        inbox.restart()
        assert inbox.check() == []
    assert inbox.check(1 if is_close_seen else STALL_MAX_S) == ["a.csv"]


@pytest.mark.usefixtures("inbox")
def test_lost_notices_give_each_open_file_a_deadline(tmp_path: Path) -> None:
    clock = [0.0]
    files, path = OpenFiles(lambda: clock[0]), tmp_path / "a.csv"
    files.watch(str(tmp_path))
    with path.open("wb"):
        assert files.is_open(str(path))
        files._note(Notice(-1, _inotify.OVERFLOW, 0, ""))
        assert files.is_open(str(path))
        clock[0] += STALL_MAX_S
        assert not files.is_open(str(path))


def test_p12_a_new_folder_takes_the_watch_of_an_idle_one(inbox: RealInbox, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_open_files, "FOLDERS_MAX", 2)
    for name in ("monday", "tuesday", "wednesday"):
        (inbox.folder / name).mkdir()
        inbox.check()
        with (inbox.folder / name / "a.csv").open("wb"):
            assert inbox.check() == []
        assert inbox.check() == [f"{name}/a.csv"]
