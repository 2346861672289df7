"""A watcher reports the versions that a listing has replaced, until their runs have ended."""

from __future__ import annotations

import pytest

from prime._file_listing import File
from tests.plugins.inboxes import Inbox

PATH = "s3://drop/a.csv"


def loaded() -> Inbox:
    inbox = Inbox()
    inbox.put(PATH)
    assert inbox.check() == [PATH]
    return inbox


@pytest.mark.parametrize(("age_s", "reported_s"), [(10, 10), (86_400, 30)], ids=["its time", "the previous listing"])
def test_a_replaced_version_is_reported_with_the_time_of_the_change(age_s: float, reported_s: float) -> None:
    inbox = loaded()
    inbox.now_s += 30
    inbox.put(PATH, "b", age_s)
    assert (inbox.check(0), inbox.check()) == ([PATH], [])
    assert [report["s_ago"] for report in inbox.shelf.replaced] == [reported_s, reported_s + 1]


def test_the_report_is_repeated_until_the_run_has_ended_even_after_a_restart() -> None:
    inbox = loaded()
    inbox.shelf.is_pending = True
    inbox.put(PATH, "b")
    inbox.check(5)
    inbox.restart()
    inbox.shelf.is_pending = False
    inbox.check(5)
    inbox.check(5)
    first, second = inbox.shelf.replaced
    assert second == first | {"s_ago": 10}


def test_an_ended_run_is_reported_until_the_next_version_has_settled_because_it_can_be_retried() -> None:
    inbox = Inbox(settle_s=60)
    inbox.put(PATH)
    assert (inbox.check(), inbox.check(60)) == ([], [PATH])
    inbox.put(PATH, "b")
    assert (inbox.check(5), inbox.check(5), inbox.check(60), inbox.check(5)) == ([], [], [PATH], [])
    reports = len(inbox.shelf.replaced)
    inbox.check(5)
    assert len(inbox.shelf.replaced) == reports >= 3


def test_a_delivery_that_takes_the_name_of_an_archived_file_replaces_nothing() -> None:
    inbox = loaded()
    inbox.files.clear()
    inbox.check()
    inbox.put(PATH, "b")
    assert (inbox.check(), inbox.shelf.replaced) == ([PATH], [])


@pytest.mark.parametrize(
    ("path", "is_replaced"),
    [("s3://drop/archive/a.csv", True), ("s3://drop/archive/2026/a.csv", True), ("s3://drop/archive/b.csv", False)],
)
def test_a_resend_that_was_archived_between_two_listings_is_reported(path: str, is_replaced: bool) -> None:
    inbox = loaded()
    inbox.files.clear()
    inbox.put(path, "b")
    assert (inbox.check(), bool(inbox.shelf.replaced)) == ([path], is_replaced)


def test_a_waiting_file_with_the_same_name_in_a_subfolder_replaces_nothing() -> None:
    inbox = Inbox(settle_s=60)
    inbox.put(PATH)
    assert (inbox.check(), inbox.check(60)) == ([], [PATH])
    inbox.put("s3://drop/acme/a.csv", "b")
    inbox.check(5)
    del inbox.files[PATH]
    assert (inbox.check(60), inbox.shelf.replaced) == (["s3://drop/acme/a.csv"], [])


def test_an_empty_file_that_was_archived_replaces_nothing() -> None:
    inbox = Inbox()
    for path in (PATH, "s3://drop/archive/a.csv"):
        inbox.files = {path: File(path, 0, inbox.now_s, "a", inbox.now_s, checksum="empty")}
        assert inbox.check() == [path]
    assert inbox.shelf.replaced == []
