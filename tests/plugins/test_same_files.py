"""Which changes to a loaded file are no new delivery."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from prime._file_listing import File
from tests.plugins.inboxes import MARCH_S, Inbox, RealInbox


def change(path: Path, edit: Callable[[], object]) -> None:
    """Repeat an edit until the file's change time shows it, because file systems have coarse clocks."""
    before_ns = path.stat().st_ctime_ns
    while path.stat().st_ctime_ns == before_ns:
        edit()


def write(path: Path, text: str = "1\n") -> Path:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    os.utime(path, (MARCH_S, MARCH_S))
    return path


def test_chmod_and_a_move_start_no_run_but_touch_does(tmp_path: Path) -> None:
    inbox, path = RealInbox(tmp_path), write(tmp_path / "a.csv")
    assert inbox.check() == ["a.csv"]
    change(path, lambda: path.chmod(0o600))
    assert inbox.check() == []
    inbox.restart()
    (tmp_path / "archive").mkdir()
    path = path.rename(tmp_path / "archive/a.csv.done")
    assert (inbox.check(), inbox.check(), inbox.warned()) == ([], [], {})
    path.touch()
    assert inbox.check() == ["archive/a.csv.done"]


def test_overwrites_that_keep_the_inode_size_and_time_all_run(tmp_path: Path) -> None:
    inbox, path = RealInbox(tmp_path), write(tmp_path / "a.csv", "0")
    for text in "ababa":
        change(path, lambda text=text: write(path, text))
        assert inbox.check() == ["a.csv"]


def test_an_empty_file_is_known_by_its_name(tmp_path: Path) -> None:
    inbox, path = RealInbox(tmp_path), write(tmp_path / "monday.done", "")
    inbox.check()
    path.rename(tmp_path / "tuesday.done")
    assert inbox.check() == ["tuesday.done"]


@pytest.mark.parametrize(("absences", "runs"), [(1, []), (2, ["b.csv"])])
def test_a_file_that_returns_runs_again_unless_only_one_listing_missed_it(tmp_path, absences, runs) -> None:
    inbox, path = RealInbox(tmp_path / "in"), write(tmp_path / "in/a.csv")
    inbox.check()
    path = path.rename(tmp_path / "away")
    for _ in range(absences):
        inbox.check()
    path.rename(tmp_path / "in/b.csv")
    assert inbox.check() == runs


@pytest.mark.parametrize(("run", "runs"), [("r1", []), ("", ["b.csv"])], ids=["committed", "not committed"])
def test_p2_a_watcher_that_died_with_an_event_in_hand_recognises_the_moved_file(tmp_path, run, runs) -> None:
    inbox, path = RealInbox(tmp_path), write(tmp_path / "a.csv")
    next(inbox.source.check())
    path.rename(tmp_path / "b.csv")
    inbox.shelf.run = {"run": run}
    inbox.restart()
    assert inbox.check() == runs


def put(inbox: Inbox, path: str, storage_class: str = "STANDARD", size: int = 1, checksum: str = "abc") -> None:
    now_s = inbox.now_s
    inbox.files[path] = File(path, size, now_s, str(now_s), now_s, str(now_s), checksum, storage_class)


@pytest.mark.parametrize(
    ("size", "before", "after", "checksum", "runs"),
    [
        (1, "STANDARD", "NEARLINE", "abc", 0),
        (1, "GLACIER", "STANDARD", "abc", 0),
        (0, "STANDARD", "NEARLINE", "abc", 0),
        (1, "STANDARD", "STANDARD", "abc", 1),
        (1, "STANDARD", "NEARLINE", "other", 1),
        (0, "NEARLINE", "STANDARD", "abc", 1),
    ],
)
def test_a_rewrite_runs_unless_it_only_changes_the_storage_class(size, before, after, checksum, runs) -> None:
    inbox = Inbox("gs://drop/*")
    put(inbox, "a", before, size)
    inbox.check()
    put(inbox, "a", after, size, checksum)
    inbox.restart()
    assert (len(inbox.check()), inbox.check()) == (runs, [])


@pytest.mark.parametrize("is_listed_between", [False, True])
def test_an_object_that_is_archived_below_the_pattern_starts_no_run(is_listed_between: bool) -> None:
    inbox = Inbox("gs://drop/**")
    for checksum in ("monday", "tuesday"):
        put(inbox, "in/a", checksum=checksum)
        assert inbox.check() == ["in/a"]
        put(inbox, "in/archive/a", checksum=checksum)
        assert not is_listed_between or inbox.check() == []
        del inbox.files["in/a"]
        assert (inbox.check(), inbox.check(), inbox.warned()) == ([], [], {})


def test_a_copy_and_another_days_identical_object_run() -> None:
    inbox = Inbox("gs://drop/**")
    put(inbox, "monday/a")
    inbox.check()
    put(inbox, "monday/copy/a")
    assert (inbox.check(), inbox.check()) == ([], ["monday/copy/a"])
    inbox.files.clear()
    put(inbox, "tuesday/a")
    assert inbox.check() == ["tuesday/a"]
