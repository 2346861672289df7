"""Which ticks are open, by the run table alone."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from agent.days.problems.census.job_needs import Needs
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.jobspec.needed_ticks import PastKind
from agent.runtable import commands as c
from agent.runtable.rows.gate_rows import OnFailure, TriggerRule
from agent.runtable.rows.model import Origin, Reason
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.schedule_rows import Timetable
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.ticks import tick_record
from agent.service.schedules.recorded_ticks import newest_ranges
from tests.runtable.builders import HOUR_MS
from tests.runtable.hourly import FIRST_MS, Hourly, at, on
from tests.runtable.repairing import Repairing, repaired

LATEST = Needs(PastKind.REBUILD)


def opened(d: Hourly, job: str, **needs: Needs) -> list[tuple[int, int, str]]:
    """The first hour, the number and the kind of a job's open ticks."""
    finder = OpenTickFinder(d.table, {f"p/{name}": one for name, one in needs.items()}, d.now_ms)
    return [((one.first_ms - FIRST_MS) // HOUR_MS, one.count, one.kind) for one in finder.open_ticks(f"p/{job}")]


def dismiss(d: Hourly, job: str, hour: int) -> None:
    record = d.record(job)
    span = Span(at(hour - 1), at(hour), TickState.DISMISSED)
    d.table.put_record(f"p/{job}", replace(record, dismissed=record.dismissed.put(span)))


def test_a_later_success_closes_earlier_ticks_only_if_the_job_needs_the_latest() -> None:
    d = Hourly().begin("load")
    for hour in (1, 2, 4):
        d.failed("load", hour)
    d.ran("load", 3)
    d.cancel(d.accept("load", 5))
    assert opened(d, "load") == [(1, 2, "failed"), (4, 1, "failed"), (5, 1, "cancelled")]
    assert opened(d, "load", load=LATEST) == [(4, 1, "failed"), (5, 1, "cancelled")]


def test_a_run_whose_time_is_no_tick_opens_and_closes_nothing() -> None:
    d = Hourly().begin("load")
    d.failed("load", 1)
    d.ran("load", 2, scheduled_at_ms=at(2) + 5, previous_ms=None)
    d.ran("load", 3, reason=Reason.EXIT_CODE, scheduled_at_ms=at(3) + 5, previous_ms=None)
    assert opened(d, "load", load=LATEST) == [(1, 1, "failed")]


@pytest.mark.parametrize(
    ("state", "always"),
    [
        (TickState.OUTAGE, True),
        (TickState.RESTORED, True),
        (TickState.DISABLED, False),
        (TickState.OVERLAP_SKIPPED, False),
    ],
)
def test_ticks_left_out_on_purpose_are_open_only_with_an_incremental_window(state: TickState, always: bool) -> None:
    d = Hourly().begin("load")
    tick_record.put(d.table, "p/load", Span(at(0), at(3), state))
    assert opened(d, "load") == ([(1, 3, "missed")] if always else [])
    assert opened(d, "load", load=Needs(incremental=True)) == [(1, 3, "missed")]


def test_a_wait_is_open_below_an_open_tick_however_far_up_that_is() -> None:
    d = Hourly().begin("load", "facts", "report")
    load = d.accept("load", 1)
    d.accept("facts", 1, on("load", 1))
    d.accept("report", 1, on("facts", 1))
    assert opened(d, "report") == []
    d.go("bq2bq", Reason.EXIT_CODE, load)
    assert opened(d, "facts") == opened(d, "report") == [(1, 1, "blocked")]


def test_a_failed_tick_stays_open_while_it_runs_again_and_a_successful_one_stays_closed() -> None:
    d = Hourly().begin("load")
    d.ran("load", 1, reason=Reason.EXIT_CODE, origin=Origin.SCHEDULE)
    d.ran("load", 2, origin=Origin.SCHEDULE)
    again = d.accept("load", 1)
    d.accept("load", 2)
    assert opened(d, "load") == [(1, 1, "repairing")]
    d.go("bq2bq", None, again)
    assert opened(d, "load") == []


def test_a_tick_that_was_found_as_failed_keeps_the_repair_that_has_run_it_since() -> None:
    d = Repairing()
    d.begin("a")
    d.failed("a", 0)
    d.repair(repaired("a", 0))
    finder = OpenTickFinder(d.table, {}, d.now_ms)
    (failed,) = finder.open_ticks("p/a")
    assert d.work() == ["a0"]
    assert finder.replay_of(failed) == "r-1"


def test_a_closed_tick_without_a_success_still_blocks() -> None:
    d = Hourly().begin("load", "report")
    d.failed("load", 1)
    d.accept("report", 1, on("load", 1))
    dismiss(d, "load", 1)
    assert (opened(d, "load"), opened(d, "report")) == ([], [(1, 1, "blocked")])
    dismiss(d, "report", 1)
    assert opened(d, "report") == []


def test_a_failure_does_not_block_a_gate_that_can_open_without_it() -> None:
    d = Hourly().begin("load", "report", "strict")
    d.failed("load", 1)
    d.accept("load", 2)
    d.accept("report", 2, replace(on("load", 1, 2), rule=TriggerRule.ALL_DONE))
    d.accept("strict", 2, replace(on("load", 1, 2), on_failure=OnFailure.FAIL))
    assert (opened(d, "report"), opened(d, "strict")) == ([], [(2, 1, "upstream_failed")])


def test_a_run_waits_for_its_failed_past() -> None:
    d = Hourly().begin("load")
    d.failed("load", 1)
    for hour in (2, 3):
        d.accept("load", hour, depends_on_past=True)
    assert opened(d, "load") == [(1, 1, "failed"), (2, 1, "blocked"), (3, 1, "blocked")]


def test_ticks_are_open_after_their_deadline_with_or_without_a_run() -> None:
    d = Hourly().begin()
    d.put("report", deadlines=("90m",))
    d.put("below")
    d.now_ms = at(11)
    d.accept("report", 11, origin=Origin.SCHEDULE)
    d.accept("below", 11, on("report", 11))
    d.now_ms = at(12) + HOUR_MS // 2 - 1
    assert opened(d, "report") == opened(d, "below") == []
    d.now_ms = at(14) + HOUR_MS // 2
    assert opened(d, "report") == [(11, 1, "overdue"), (12, 2, "overdue")]
    assert opened(d, "below") == [(11, 1, "blocked")]


def test_a_run_that_takes_longer_than_its_sla_is_overdue_and_a_backfill_is_not() -> None:
    d = Hourly().begin("load")
    wants = (NotificationRule(EventKind.SLA_MISS, "slack", "here", within_ms=HOUR_MS),)
    d.accept("load", 10, origin=Origin.SCHEDULE, wants=wants)
    d.accept("load", 1, wants=wants)
    assert opened(d, "load") == []
    d.pass_time(HOUR_MS)
    assert opened(d, "load") == [(10, 1, "overdue")]


def test_a_job_that_runs_after_another_is_open_with_it() -> None:
    d = Hourly().begin("load", "facts")
    d.put("mail", timetable=replace(d.table.rows.schedules["p/load"].terms.timetable, interval=""), after="p/facts")
    d.now_ms = at(13)
    d.failed("facts", 11)
    d.failed("load", 12)
    d.accept("facts", 12, on("load", 12))
    d.accept("facts", 13)
    assert opened(d, "mail") == [(11, 1, "upstream_failed"), (12, 1, "blocked")]


def test_a_deleted_job_has_no_open_ticks_but_still_blocks() -> None:
    d = Hourly().begin("load", "report")
    d.failed("load", 1)
    d.accept("report", 1, on("load", 1))
    assert d.say(c.DeleteJob(d.now_ms, "p", "n", "load")).ok
    assert (opened(d, "load"), opened(d, "report")) == ([], [(1, 1, "blocked")])


def test_ticks_are_missed_while_a_schedule_has_disabled_itself_and_not_while_an_operator_has() -> None:
    d = Hourly().begin()
    d.put("load", disable_after=1)
    d.put("parked", deadlines=("1m",))
    assert d.say(c.DisableSchedules(d.now_ms, "p", ("parked",), "unused")).ok
    d.now_ms = at(11)
    d.ran("load", 11, reason=Reason.EXIT_CODE, origin=Origin.SCHEDULE)
    d.now_ms = at(14)
    assert (opened(d, "load"), opened(d, "parked")) == ([(11, 1, "failed"), (12, 3, "missed")], [])


def test_a_chain_of_waits_may_be_longer_than_the_stack() -> None:
    d = Hourly().begin("load")
    d.now_ms = at(1500)
    d.failed("load", 0)
    template = c.SubmitRun(
        d.now_ms, "", "p", "n", "load", 0, Origin.REPLAY, "me", "a1", "", "", HOUR_MS, "bundle", HOUR_MS, HOUR_MS,
        tuple(one.plan for one in d.finished[-1].run.instances), depends_on_past=True,
    )  # fmt: skip
    for hour in range(1, 1000):
        d.say(replace(template, run_id=f"r{hour}", scheduled_at_ms=at(hour), previous_ms=at(hour - 1)), checked=False)
    d.put("report")
    d.accept("report", 999, on("load", 999))
    assert opened(d, "report") == [(999, 1, "blocked")]


def test_a_tick_is_blocked_by_a_dismissed_one_that_waits_in_vain() -> None:
    d = Hourly().begin("load", "core", "report")
    d.failed("load", 1)
    d.accept("core", 1, on("load", 1))
    for job in ("load", "core"):
        dismiss(d, job, 1)
    d.accept("report", 1, on("core", 1))
    assert [opened(d, job) for job in ("load", "core", "report")] == [[], [], [(1, 1, "blocked")]]


def follow(d: Hourly, name: str, followed: str, **terms: object) -> None:
    d.put(name, timetable=Timetable(""), after=f"p/{followed}", **terms)


@pytest.mark.parametrize(
    ("disabled", "expected"),
    [((), [(11, 1, "upstream_failed"), (12, 3, "missed")]), (("copy",), [(11, 1, "upstream_failed")])],
)
def test_followers_miss_the_ticks_of_a_schedule_that_has_disabled_itself(
    disabled: tuple[str, ...], expected: object
) -> None:
    d = Hourly().begin()
    d.put("load", disable_after=1)
    follow(d, "copy", "load")
    follow(d, "mail", "copy")
    d.now_ms = at(11)
    d.ran("load", 11, reason=Reason.EXIT_CODE, origin=Origin.SCHEDULE)
    d.now_ms = at(14)
    d.table.put_mark("p/mail", at(13))
    assert d.say(c.DisableSchedules(d.now_ms, "p", disabled, "unused")).ok
    assert opened(d, "copy") == opened(d, "mail") == expected
    shown, _more = newest_ranges(d.table, "p", "mail", at(11), at(14), 5)
    assert [(one.count, one.state) for one in shown] == [(3, "disabled" if disabled else "failures")]


def test_the_due_tick_of_a_follower_of_which_no_run_can_be_made_is_missed() -> None:
    d = Hourly().begin("load")
    follow(d, "copy", "load", obstacle="a param has no default")
    follow(d, "mail", "copy")
    d.now_ms = at(11)
    d.ran("load", 11)
    assert (opened(d, "copy"), opened(d, "mail")) == ([(11, 1, "missed")], [(11, 1, "blocked")])
