"""Which versions of files become events, and what a watcher remembers of them."""

from __future__ import annotations

import os
from base64 import b64decode
from hashlib import blake2b
from pathlib import Path

import pytest

from prime import _file_events, _seen_files
from prime._file_events import FileEvents
from prime._file_listing import File
from prime._seen_files import SeenFiles
from prime._watch import Unusable
from tests.plugins.inboxes import MARCH_S, Inbox, RealInbox
from tests.plugins.shelves import Shelf, watcher_with

HOUR_S = 3600


def test_each_version_is_one_event_oldest_first_also_after_a_restart() -> None:
    inbox = Inbox()
    assert (inbox.check(), inbox.watcher.note) == ([], "nothing has matched s3://drop/* yet")
    inbox.put("a")
    inbox.put("b", age_s=10**8)
    assert (inbox.check(), inbox.watcher.note) == (["b", "a"], "")
    inbox.restart()
    assert inbox.check() == []
    writes = inbox.shelf.writes
    assert (inbox.check(), inbox.shelf.writes) == ([], writes)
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
        inbox.check()
        inbox.restart()
        inbox.check(absent_hours * HOUR_S)
        assert any(name.startswith("seen/") for name in inbox.shelf.rows) != bool(expected)
        inbox.files = files
        assert inbox.check() == expected


@pytest.mark.parametrize("pattern", ["/inbox", "sftp://host/in", "abfs://drop/in"])
def test_only_two_listings_show_that_a_file_has_settled_whatever_its_clock_says(pattern: str) -> None:
    inbox = Inbox(pattern)
    inbox.put("from a slow clock", age_s=2 * HOUR_S)
    inbox.put("growing")
    inbox.put("from the future", age_s=-HOUR_S)
    assert inbox.check() == []
    assert "3 files" in inbox.watcher.note
    assert inbox.check(30) == []
    inbox.put("growing", "b")
    assert (inbox.check(30), inbox.check(30), inbox.check(30)) == (
        ["from a slow clock", "from the future"],
        [],
        ["growing"],
    )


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


def test_a_name_that_is_not_text_is_reported_once_and_runs_when_it_is_renamed(tmp_path: Path) -> None:
    bad = tmp_path / os.fsdecode(b"a\xff")
    for path in (bad, tmp_path / "b"):
        path.write_text("xy")
        os.utime(path, (MARCH_S, MARCH_S))
    inbox = RealInbox(tmp_path)
    unusable, event = filter(None, inbox.source.check())
    assert isinstance(unusable, Unusable)
    assert ascii(str(bad)) in unusable.reason
    assert event.body == {"path": f"{tmp_path}/b", "size": 2, "modified": "2026-03-01T00:00:00Z"}
    assert inbox.check() == []
    bad.rename(tmp_path / "a")
    assert inbox.check() == ["a"]


def test_the_status_counts_the_files_that_have_no_run_yet() -> None:
    inbox = Inbox("/inbox")
    inbox.put("a")
    inbox.put("b")
    inbox.check()
    inbox.put("growing")
    inbox.now_s += 60
    assert [inbox.watcher.waiting for event in inbox.source.check() if event] == [3, 2]
    assert inbox.watcher.waiting == 1


@pytest.mark.parametrize(
    ("pattern", "name", "runs"),
    [
        ("gs://drop/**", "gcloud/tmp/parallel_composite_uploads/part_0", False),
        ("gs://drop/gcloud/**", "gcloud/tmp/a", False),
        ("gs://drop/gcloud/tmp/**", "gcloud/tmp/a", True),
        ("gs://drop/**", "in/gcloud/tmp/a", True),
        ("s3://drop/**", "gcloud/tmp/a", True),
    ],
)
def test_the_parts_of_a_gcloud_upload_get_no_run(pattern: str, name: str, runs: bool) -> None:
    inbox = Inbox(pattern)
    inbox.put(f"{pattern[:2]}://drop/{name}")
    assert len(inbox.check()) == runs


def test_a_caret_negates_in_a_pattern_and_in_exclude(tmp_path: Path) -> None:
    for name in ("_1.csv", "^1.csv", "a1.csv", "ab.csv"):
        (tmp_path / name).touch()
    assert sorted(RealInbox(tmp_path, "[^_]*.csv", exclude=["?[^0-9].csv"]).check()) == ["^1.csv", "a1.csv"]
    assert RealInbox(tmp_path, "[_^]1.csv", exclude=["[_]*"]).check() == ["^1.csv"]


@pytest.mark.parametrize(
    "name",
    ["_temporary/0/a.csv", "__magic_job-1/a.csv", "a.csv.9f3c.partial", "a.CRDOWNLOAD", "~$a.xlsx", "a._COPYING_"],
)
def test_a_temporary_name_gets_no_run(name: str) -> None:
    inbox = Inbox("s3://drop/**")
    inbox.put(f"s3://drop/{name}")
    assert (inbox.check(), inbox.warned()) == ([], {})


@pytest.mark.parametrize(
    ("pattern", "name"),
    [
        ("**/_temporary/*", "x/_temporary/a"),
        ("_temporary/**", "_temporary/a"),
        ("*.partial", "a.partial"),
        ("~$*", "~$a"),
        ("**", "_SUCCESS"),
        ("**", "_temporary_staff/partial.csv"),
    ],
)
def test_other_names_and_those_that_the_pattern_spells_out_are_not_temporary(pattern: str, name: str) -> None:
    inbox = Inbox(f"s3://drop/{pattern}")
    inbox.put(f"s3://drop/{name}")
    assert (len(inbox.check()), inbox.warned()) == (1, {})


def test_the_rename_of_a_temporary_file_is_not_reported_as_a_move() -> None:
    inbox = Inbox()
    inbox.put("s3://drop/a.partial")
    inbox.check()
    inbox.files = {"a": inbox.files["s3://drop/a.partial"]._replace(path="s3://drop/a")}
    assert (inbox.check(), [*inbox.warned()]) == (["s3://drop/a"], [])


@pytest.mark.parametrize("copied", [{}, {"modified_s": MARCH_S + 1}], ids=["renamed", "copied in a bucket"])
def test_a_remote_file_that_moves_to_another_name_is_reported_and_its_twin_is_not(copied: dict[str, float]) -> None:
    inbox = Inbox()
    file = inbox.files["a"] = File("a", 1, MARCH_S, "", MARCH_S, checksum="abc" if copied else "")
    inbox.check()
    inbox.files["twin"] = file._replace(path="twin")
    assert (inbox.check(), inbox.warned()) == (["twin"], {})
    inbox.files["a"] = file._replace(path="a.done", **copied)
    assert (inbox.check(), inbox.warned()) == (["a.done"], {"moved": "a.done"})


def test_since_hides_only_the_old_files_of_the_first_listing() -> None:
    inbox = Inbox("/inbox", since="2026-03-01", settle_s=0)
    inbox.put("old", age_s=100)
    assert inbox.check() == []
    inbox.put("from rsync", age_s=200)
    inbox.files["old"] = inbox.files["old"]._replace(path="archive/old", tag="moved")
    inbox.restart()
    assert (inbox.check(), inbox.check(48 * HOUR_S), inbox.check(48 * HOUR_S)) == (["from rsync"], [], [])
    earlier = FileEvents(inbox.watcher, "/inbox", 0, "2026-02-01", lambda *_, **__: inbox.files.values())
    assert [event.body["path"] for event in earlier.check() if event] == ["archive/old"]


def test_since_hides_every_arrival_until_it_has_passed() -> None:
    inbox = Inbox("/inbox", since="2026-03-02", settle_s=0)
    inbox.check()
    inbox.put("early")
    assert (inbox.check(), inbox.check(48 * HOUR_S)) == ([], [])


def test_p12_too_many_old_files_stay_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_file_events, "OLD_FILES_MAX", 1)
    inbox = Inbox("/inbox", since="2026-03-01", settle_s=0)
    for name in "abc":
        inbox.put(name, age_s=100)
    inbox.put("new")
    assert (inbox.check(), inbox.check(), [*inbox.warned()]) == (["new"], [], ["old_files"])
    del inbox.files["a"], inbox.files["b"]
    assert (inbox.check(), inbox.check()) == ([], [])


def test_a_warning_survives_restarts_until_a_day_has_passed_or_the_keys_change() -> None:
    inbox = Inbox()
    inbox.put("s3://drop/a")
    inbox.check()
    inbox.files = {"b": inbox.files["s3://drop/a"]._replace(path="s3://drop/b")}
    inbox.check()
    inbox.restart()
    assert [*inbox.warned()] == ["moved"]
    changed = watcher_with(inbox.shelf)
    FileEvents(changed, "s3://drop/*", exclude=["b"])
    assert not changed.warnings
    inbox.check(24 * HOUR_S)
    assert (inbox.warned(), "notes" in inbox.shelf.rows) == ({}, False)


def test_a_name_that_was_a_file_may_be_absent_also_after_a_restart(tmp_path: Path) -> None:
    shelf, marker = Shelf(), tmp_path / "export/_SUCCESS"
    marker.parent.mkdir()

    def check() -> int:
        return sum(map(bool, FileEvents(watcher_with(shelf), str(marker), settle_s=0).check()))

    with pytest.raises(FileNotFoundError):
        check()
    assert [line.partition(":")[0] for line in shelf.lines] == ["hint"]
    marker.touch()
    assert check() == 1
    marker.unlink()
    assert (check(), check()) == (0, 0)
    marker.parent.rmdir()
    with pytest.raises(FileNotFoundError):
        check()


def in_cloud_storage(name: str, created_s: float, updated_s: float) -> File:
    return File(name, 1, updated_s, f"etag {updated_s}", created_s, generation=str(created_s))


def test_only_a_new_generation_is_a_new_version_in_cloud_storage() -> None:
    inbox = Inbox("gs://drop/*", since="2026-03-01")
    inbox.files = {
        "before since": in_cloud_storage("before since", MARCH_S - 1, MARCH_S + 9),
        "first": in_cloud_storage("first", MARCH_S, MARCH_S + 9),
        "second": in_cloud_storage("second", MARCH_S + 1, MARCH_S + 1),
    }
    events = [event.body for event in inbox.source.check() if event]
    assert [(event["path"], event["modified"][-3:]) for event in events] == [("first", "09Z"), ("second", "01Z")]
    inbox.files["first"] = in_cloud_storage("first", MARCH_S, MARCH_S + 10)
    inbox.files["second"] = in_cloud_storage("second", MARCH_S + 10, MARCH_S + 10)
    assert inbox.check() == ["second"]


def released_hash(file: File) -> bytes:
    text = f"first\0{file.path}\0{file.size}\0{file.modified_s:.6f}\0{file.tag}"
    return blake2b(text.encode(), digest_size=8).digest()


def test_both_releases_submit_a_file_under_one_key_in_case_a_watcher_dies_before_recording_it() -> None:
    inbox = Inbox("gs://drop/*")
    inbox.files = {"a": in_cloud_storage("a", MARCH_S, MARCH_S + 1)}
    assert [event.key for event in inbox.source.check() if event] == [f"a@{released_hash(inbox.files['a']).hex()}"]


def test_generations_never_take_the_room_that_versions_need(monkeypatch: pytest.MonkeyPatch) -> None:
    def stored_hashes() -> int:
        values = [row["value"] for row in inbox.shelf.request("state-rows?prefix=seen/")["rows"].values()]
        generations = b"".join(b64decode(value.get("generations", "")) for value in values)
        return len(SeenFiles(inbox.shelf.request)) + len(generations) // 8

    monkeypatch.setattr(_seen_files, "HASHES_MAX", 6)
    inbox = Inbox("gs://drop/*")
    counts = []
    for names in ("ab", "cd", "ef"):
        inbox.files = {name: in_cloud_storage(name, MARCH_S, MARCH_S) for name in names}
        assert (inbox.check(), inbox.check()) == (list(names), [])
        counts.append(stored_hashes())
        inbox.restart()
    assert counts == [2 + 2 * 2, 4 + 2, 6]
    assert (inbox.check(48 * HOUR_S), stored_hashes()) == ([], 2 + 2 * 2)


def test_a_rolling_upgrade_reruns_no_file_in_cloud_storage() -> None:
    inbox = Inbox("gs://drop/*")
    inbox.files = {name: in_cloud_storage(name, MARCH_S, MARCH_S + 1) for name in ("loaded", "new")}
    SeenFiles(inbox.shelf.request).add({released_hash(inbox.files["loaded"]): ()})
    inbox.restart()
    assert (inbox.check(), inbox.check(48 * HOUR_S), inbox.check(48 * HOUR_S)) == (["new"], [], [])
    assert all(released_hash(file) in SeenFiles(inbox.shelf.request) for file in inbox.files.values())
    inbox.files["loaded"] = in_cloud_storage("loaded", MARCH_S, MARCH_S + 2)
    inbox.restart()
    assert inbox.check() == []
    assert released_hash(inbox.files["loaded"]) in SeenFiles(inbox.shelf.request)
