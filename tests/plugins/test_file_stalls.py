"""A watcher tells an upload that continues after its run from a file that is delivered again."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from prime import _file_stalls
from prime._file_listing import File
from prime._file_stalls import STALL_MAX_S
from tests.plugins.inboxes import Inbox

SETTLE_S = 60
needs_inotify = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has inotify")


class Folder(Inbox):
    """Real files, with the times that the test sets."""

    def __init__(self, folder: Path) -> None:
        super().__init__(str(folder), settle_s=SETTLE_S)
        self.path = folder / "a.csv"

    def write(self, text: str, path: Path | None = None) -> None:
        path = path or self.path
        path.write_text(text)
        self.files = {"a": File(str(path), len(text), self.now_s, str(self.now_s), self.now_s)}

    def load(self, text: str, path: Path | None = None) -> None:
        self.write(text, path)
        assert len(self.settle()) == 1


@pytest.mark.parametrize("start", ["", "1\n", "1\n" * 5000], ids=["empty", "short", "long"])
def test_a_continued_upload_is_reported_once_and_still_gets_its_second_run(tmp_path: Path, start: str) -> None:
    folder = Folder(tmp_path)
    folder.load(start)
    folder.shelf.run = {"run": "r1"}
    folder.write(f"{start}2\n")
    assert (folder.check(), folder.warned()) == ([], {"stalled": str(folder.path)})
    folder.load(f"{start}2\n3\n")
    [line] = folder.shelf.lines
    assert "`settle`" in line
    assert "r1" in line


def test_a_restart_during_the_pause_does_not_hide_a_stall(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.restart()
    folder.check()
    folder.load("1\n2\n")
    assert [*folder.warned()] == ["stalled"]


def test_an_upload_that_continues_and_is_renamed_gets_one_warning(tmp_path: Path) -> None:
    folder, draft = Folder(tmp_path), tmp_path / "a.csv.uploading"
    folder.load("1\n", draft)
    draft.rename(folder.path)
    folder.load("1\n2\n")
    assert [*folder.warned()] == ["stalled"]


@pytest.mark.parametrize("text", ["1\n", "1", "2\n3\n"], ids=["same", "shorter", "longer"])
def test_an_overwrite_is_no_stall(tmp_path: Path, text: str) -> None:
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.load(text)
    assert not folder.warned()


def test_a_longer_copy_that_is_renamed_into_place_is_no_stall(tmp_path: Path) -> None:
    folder, draft = Folder(tmp_path), tmp_path / "a.tmp"
    folder.load("1\n")
    draft.touch()
    draft.replace(folder.path)
    folder.load("1\n2\n")
    assert not folder.warned()


def test_growth_long_after_the_run_is_no_stall(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.now_s += STALL_MAX_S + 1
    folder.load("1\n2\n")
    assert not folder.warned()


def test_a_file_that_is_overwritten_while_its_event_waits_is_no_stall(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.write("1\n")
    folder.check()
    folder.now_s += SETTLE_S
    events = folder.source.check()
    next(events)
    folder.write("2\n3\n")
    assert [*events] == [None]
    assert (folder.check(), folder.warned()) == ([], {})


@needs_inotify
@pytest.mark.parametrize("is_deleted", [False, True], ids=["moved", "deleted"])
@pytest.mark.parametrize("continues", [False, True], ids=["complete", "stalled"])
def test_an_upload_that_continues_after_its_file_is_gone_is_reported_once(tmp_path, is_deleted, continues) -> None:
    folder = Folder(tmp_path)
    folder.write("1\n")
    folder.check()
    folder.now_s += SETTLE_S
    events = folder.source.check()
    next(events)  # the job can be faster than the watcher's next line
    with folder.path.open("ab", buffering=0) as upload:  # a sender that had closed the file continues
        folder.path.unlink() if is_deleted else folder.path.rename(tmp_path / "archived")
        folder.files = {}
        assert ([*events], folder.check(), folder.warned()) == ([None], [], {})
        for _ in range(2 if continues else 0):
            upload.write(b"2\n")
            folder.check()
    assert (folder.check(), folder.warned()) == ([], {"stalled": str(folder.path)} if continues else {})
    assert len(folder.shelf.lines) == continues


@needs_inotify
def test_a_restarted_watcher_follows_the_files_that_are_still_there(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.restart()
    folder.check()
    folder.files = {}
    folder.path.rename(tmp_path / "archived").write_text("1\n2\n")
    assert (folder.check(), [*folder.warned()]) == ([], ["stalled"])


@needs_inotify
def test_p12_a_file_is_followed_only_while_its_upload_can_continue(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.files = {}
    folder.check(STALL_MAX_S + 1)
    folder.path.rename(tmp_path / "archived").write_text("1\n2\n")
    assert (folder.check(), folder.warned()) == ([], {})


def test_files_get_their_runs_without_inotify(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "ctypes", None)
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.load("1\n2\n")
    assert [*folder.warned()] == ["stalled"]


def test_p12_only_so_many_files_are_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_file_stalls, "RECENT_MAX", 0)
    folder = Folder(tmp_path)
    folder.load("1\n")
    folder.load("1\n2\n")
    assert not folder.warned()


@pytest.mark.parametrize(
    ("protocol", "settle_s", "size", "warned"),
    [
        ("sftp", 60, 32_768, True),
        ("sftp", 60, 32_769, False),
        ("abfs", 60, 0, True),
        ("abfs", 0, 0, False),
        ("s3", 60, 32_768, False),
    ],
)
def test_a_remote_file_has_stalled_if_it_ended_with_a_whole_block(protocol, settle_s, size, warned) -> None:
    inbox = Inbox(f"{protocol}://drop/in/*", settle_s=settle_s)
    for more in (0, 1):
        inbox.files["a"] = File("a", size + more, inbox.now_s, "", inbox.now_s)
        assert inbox.check(0) + inbox.check(SETTLE_S) == ["a"]
    assert inbox.warned() == ({"stalled": "a"} if warned else {})
