"""Which versions of files become events, and what a watcher remembers of them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from prime import _file_events
from prime._calls import files_keys
from prime._file_events import FileEvents
from prime._file_listing import File
from tests.plugins.shelves import Shelf, watcher_with

HOUR_S = 3600
MARCH_S = 1_772_323_200  # 2026-03-01


class Inbox:
    """Files and a clock that the test sets."""

    def __init__(self, pattern: str = "s3://drop/*", **options) -> None:
        self.now_s, self.files, self.shelf = float(MARCH_S), dict[str, File](), Shelf()
        self._pattern, self._options = pattern, options
        self.restart()

    def restart(self, epoch: str = "first") -> None:
        self.watcher = watcher_with(self.shelf, epoch)
        outside = {"listing": lambda _pattern: self.files.values(), "now_s": lambda: self.now_s}
        self.source = FileEvents(self.watcher, self._pattern, **self._options, **outside)

    def put(self, path: str, tag: str = "a", age_s: float = 0) -> None:
        self.files[path] = File(path, 1, self.now_s - age_s, tag, self.now_s - age_s)

    def check(self, after_s: float = 1) -> list[str]:
        self.now_s += after_s
        return [event.body["path"] for event in self.source.check() if event is not None]


def test_each_version_is_one_event_oldest_first_also_after_a_restart() -> None:
    inbox = Inbox()
    assert (inbox.check(), inbox.watcher.note) == ([], "nothing has matched s3://drop/* yet")
    inbox.put("a")
    inbox.put("b", age_s=10**8)
    assert (inbox.check(), inbox.watcher.note) == (["b", "a"], "")
    inbox.restart()
    assert (inbox.check(), inbox.shelf.writes) == ([], 2)
    for tag in "ba":
        inbox.put("a", tag)
        assert inbox.check() == ["a"]
    inbox.restart("after a reset")
    assert inbox.check() == ["b", "a"]


def test_changing_or_deleting_the_newest_file_neither_skips_nor_repeats_others() -> None:
    """Both went wrong with a cursor in https://github.com/dagster-io/dagster/issues/22892."""
    inbox = Inbox()
    inbox.put("a")
    inbox.check()
    for path, age_s in (("b", 3), ("c", 2), ("a", 1)):
        inbox.put(path, "new", age_s)
    assert inbox.check() == ["b", "c", "a"]
    del inbox.files["a"]
    inbox.put("d")
    assert inbox.check() == ["d"]


class Changing:
    """A local file whose size and modification time stay the same."""

    def __init__(self, folder: Path) -> None:
        self.inbox, self.path, self._changes = Inbox(str(folder), settle_s=0), folder / "a.csv", 0

    def write(self, text: str) -> None:
        self.path.write_text(text)
        self._changes += 1
        self.inbox.files["a"] = File(str(self.path), 1, MARCH_S, str(self._changes), MARCH_S)

    def runs(self, texts: str) -> list[int]:
        return [self.write(text) or len(self.inbox.check()) for text in texts]


def test_a_job_that_keeps_changing_its_files_metadata_stops_after_two_runs(tmp_path: Path) -> None:
    file = Changing(tmp_path)
    assert (file.runs("aa"), file.inbox.watcher.warning) == ([1, 1], "")
    assert file.runs("aa") == [0, 0]
    assert "a.csv" in file.inbox.watcher.warning
    file.inbox.restart()
    assert file.inbox.check() == []


def test_overwrites_that_keep_the_size_and_time_all_run(tmp_path: Path) -> None:
    assert Changing(tmp_path).runs("ababa") == [1] * 5


def test_a_file_that_is_moved_back_runs_each_time(tmp_path: Path) -> None:
    file = Changing(tmp_path)
    for _ in range(4):
        assert file.runs("a") == [1]
        file.inbox.files.clear()
        assert file.inbox.check() == []


def test_an_overwrite_whose_event_was_not_committed_is_yielded_again(tmp_path: Path) -> None:
    file = Changing(tmp_path)
    file.runs("ab")
    file.write("c")
    next(file.inbox.source.check())
    assert len(file.inbox.check()) == 1


def test_a_version_is_remembered_only_after_its_yield_has_returned() -> None:
    inbox = Inbox()
    inbox.put("a")
    in_hand = next(inbox.source.check())
    inbox.restart()
    assert next(inbox.source.check()) == in_hand


def test_a_version_is_forgotten_after_a_day_of_absence_across_restarts() -> None:
    inbox = Inbox()
    inbox.put("a")
    inbox.check()
    files = inbox.files
    for absent_hours, expected in ((24, []), (24, []), (25, ["a"])):
        inbox.files = {}
        inbox.check()
        inbox.restart()
        inbox.check(absent_hours * HOUR_S)
        assert bool(inbox.shelf.rows) != bool(expected)
        inbox.files = files
        assert inbox.check() == expected


def test_a_file_in_a_folder_waits_until_it_has_settled_whatever_its_clock_says() -> None:
    inbox = Inbox("/inbox")
    inbox.put("old", age_s=60)
    inbox.put("growing")
    inbox.put("from the future", age_s=-HOUR_S)
    assert inbox.check() == ["old"]
    assert "2 files" in inbox.watcher.note
    assert inbox.check(30) == []
    inbox.put("growing", "b")
    assert (inbox.check(30), inbox.check(30)) == (["from the future"], ["growing"])


@pytest.mark.parametrize("pattern", ["*.csv", "latest.csv"])
def test_pointing_a_link_back_at_an_earlier_target_is_a_new_version(tmp_path: Path, pattern: str) -> None:
    for name in "ab":
        (tmp_path / name).write_text(name)
    link = tmp_path / "latest.csv"
    source = FileEvents(watcher_with(Shelf()), f"{tmp_path}/{pattern}", settle_s=0)
    changed_ns = (tmp_path / "b").stat().st_ctime_ns
    for target in "aba":
        while not link.exists() or link.lstat().st_ctime_ns <= changed_ns:  # file systems have coarse clocks
            link.unlink(missing_ok=True)
            link.symlink_to(target)
        changed_ns = link.lstat().st_ctime_ns
        assert [event.body["path"] for event in source.check() if event] == [str(link)]
        assert list(source.check()) == []


def test_python_jobs_can_use_paths_and_seconds() -> None:
    keys = {"pattern": Path("/inbox"), "every": 5, "settle": 0.5, "backlog": 2}
    assert files_keys(keys) == {"pattern": "/inbox", "every": "5s", "settle": "0.5s", "backlog": 2}
    assert files_keys(Path("/inbox")) == "/inbox"


def test_since_leaves_out_older_files() -> None:
    inbox = Inbox(since="2026-03-01")
    inbox.put("february", age_s=1)
    inbox.put("march")
    assert inbox.check() == ["march"]


def test_p12_too_many_files_start_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_file_events, "FILES_MAX", 1)
    inbox = Inbox()
    inbox.put("a")
    inbox.put("b")
    with pytest.raises(ValueError, match="more than 1 files"):
        next(inbox.source.check())


def test_a_name_that_is_not_text_fails_the_check_after_the_other_files(tmp_path: Path) -> None:
    for name in (os.fsdecode(b"a\xff"), "b"):
        (tmp_path / name).write_text("xy")
        os.utime(tmp_path / name, (MARCH_S, MARCH_S))
    events = FileEvents(watcher_with(Shelf()), str(tmp_path), settle_s=0).check()
    assert next(events).body == {"path": f"{tmp_path}/b", "size": 2, "modified": "2026-03-01T00:00:00Z"}
    with pytest.raises(ValueError, match="UTF-8"):
        list(events)
