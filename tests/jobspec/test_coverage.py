"""The periods of past ticks, and the time that they leave uncovered (docs/design/gaps.md)."""

from __future__ import annotations

from dataclasses import replace
from datetime import date
from itertools import product
from zoneinfo import ZoneInfo

import pytest

from agent.jobspec import intervals
from agent.jobspec.checks.lookback_checks import lookback_problems
from agent.jobspec.coverage import advice, gaps
from agent.jobspec.coverage.gaps import Coverage, GapCause, Gaps, data_days
from agent.jobspec.coverage.missing_ticks import missing_ticks
from agent.jobspec.coverage.present_windows import ALL_TICKS, corrected_spans, for_new_runs, irreplaceable_spans
from agent.jobspec.coverage.seams import WEEK_MS, cover_of, pattern_of
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.jobspec import WindowSpec
from agent.jobspec.reads import Link, Reader, early_readers, readers, reads
from agent.jobspec.timeline import AddedTick, Era, FormerWindow, Part, Timeline, WindowRule
from agent.util.time_sets import union, without
from agent.util.timestamps import moment
from prime._contract import VALUES
from tests.jobspec.changed_jobs import (
    BERLIN,
    DAILY,
    DAY,
    WAS_WEEKLY,
    WEEK,
    WEEKDAYS,
    WEEKLY,
    changed,
    march,
    of,
    schedule,
)
from tests.jobspec.windows import DAY_MS, at, windows

THREE_DAYS = WindowRule(3, WindowSpec(size="3d"))
TODAY = WindowRule(3, WindowSpec(size="1d", shift_by="1d"))
SINCE = WindowRule(3, WindowSpec())
WAITS = {"wait_for_window": True}
LOAD, MARTS = ("p", "load"), ("p", "marts")


def added_day(day: int, earlier_ms: int = 0) -> AddedTick:
    return AddedTick(march(day + 1, 2) - earlier_ms, march(day + 1, 2), march(day), march(day + 1), "UTC")


WITH_ADDED = changed(schedule(WEEKLY), WEEK, schedule(DAILY), added_day(15, 1000), added_day(16), added_day(18))
MOVED = changed(schedule(DAILY), DAY, schedule(DAILY, BERLIN))

# -- the periods of ticks ----------------------------------------------------------------------------------------------


def test_added_ticks_are_ordinary_ticks_of_the_timeline() -> None:
    ticks = (march(16, 2) - 1000, march(16, 2), march(17, 2), march(19, 2), march(20, 2))
    span = (march(10), march(20, 12))
    assert WITH_ADDED.listed(*span, 9) == tuple(WITH_ADDED.within(*span)) == ticks
    assert tuple(WITH_ADDED.within(*span, reverse=True)) == ticks[::-1]
    assert WITH_ADDED.extent(*span) == (ticks[0], ticks[-1], 5)
    assert tuple(map(WITH_ADDED.previous_ms, ticks[1:])) == ticks[:-1]
    assert WITH_ADDED.previous_ms(march(18, 2)) is None


def test_each_tick_has_its_own_window_and_any_other_time_the_present_one() -> None:
    job = of(WITH_ADDED, size="1d")
    assert job.data(march(16, 2)).label == "2026-03-09..2026-03-15"
    assert [job.data(tick_ms).label for tick_ms in (march(17, 2), march(18, 2), march(20, 2))] == [
        "2026-03-16",
        "2026-03-17",
        "2026-03-19",
    ]
    assert job.spans_of_days(date(2026, 3, 14), date(2026, 3, 14), march(30)) == ((march(16, 2), march(16, 2)),)
    assert job.spans_overlapping(march(1), march(17), march(30)) == ((march(9, 2), march(17, 2)),)
    assert job.spans_overlapping(march(1), march(15), march(30)) == ((march(9, 2),) * 2, (march(16, 2),) * 2)


def test_an_added_tick_changes_no_incremental_window() -> None:
    job = of(WITH_ADDED, preset="incremental")
    assert job.at(march(20, 2)) == (march(16, 2), march(20, 2))
    assert job.at(march(17, 2)) == (march(16), march(17))


def test_the_days_of_a_past_tick_begin_on_the_clock_of_its_own_window() -> None:
    job = of(MOVED, size="1d")
    local = DataWindows.of(replace(job.bundle, preset=WindowSpec(size="1d", location=BERLIN)))
    assert local.days(march(18, 2)) == (date(2026, 3, 17),) * 2
    assert local.ticks_of_day(date(2026, 3, 17)) == (march(18, 2),)


def test_a_job_that_no_longer_has_a_window_keeps_no_former_one() -> None:
    assert not of(WITH_ADDED).bundle.former_windows
    assert of(WITH_ADDED).ticks_of_day(date(2026, 3, 17)) == (march(17, 2),)


def test_new_runs_correct_the_windows_of_the_present_interval_and_zone() -> None:
    corrected = Timeline((Part(schedule(DAILY)),), windows=(FormerWindow(march(19), TODAY),))
    assert for_new_runs(corrected, DAY, corrected_spans(corrected, DAY, ())).windows == ()
    assert corrected_spans(WAS_WEEKLY, DAY, ALL_TICKS) == ()
    assert corrected_spans(MOVED, WEEK, ()) == ()
    spans = corrected_spans(MOVED, WEEK, ((-1, march(5)),))
    assert for_new_runs(MOVED, WEEK, spans).windows == (FormerWindow(march(5), None), FormerWindow(march(19, 12), DAY))
    assert for_new_runs(MOVED, WEEK, ()) == MOVED
    assert corrected_spans(replace(MOVED, parts=MOVED.parts[:1]), WEEK, ALL_TICKS) == ()


# -- gaps --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("interval", [DAILY, WEEKDAYS, "0 3 */2 * *", "0 9,17 * * *", "@every 31h", "30 2 * * SUN"])
@pytest.mark.parametrize(
    "rule",
    [
        DAY,
        TODAY,
        TODAY._replace(lookback_ms=DAY_MS),
        WindowRule(3, WindowSpec(size="24h", shift_by="-9d", location=BERLIN)),
        WindowRule(3, WindowSpec(size="1M")),
    ],
)
def test_the_seams_of_a_pattern_are_what_no_single_tick_covers(interval: str, rule: WindowRule) -> None:
    spec = schedule(interval, BERLIN, "2025-06-01")
    timeline = Timeline.of(spec)
    period = at("2026-01-10T00:00"), at("2026-06-01T00:00")
    ticks = timeline.within(period[0] - 10 * WEEK_MS, period[1] + 10 * WEEK_MS)
    covered = union(cover_of(timeline, rule, tick_ms) for tick_ms in ticks)
    assert pattern_of(spec, rule).seams(*period) == without((period,), covered)


def found(timeline: Timeline, present: WindowRule, *idle) -> dict[GapCause, tuple]:
    coverage = Coverage(timeline, timeline, present, idle)
    return {one.cause: one.periods for one in coverage.uncovered(coverage.between(march(9), march(24, 2)), 0)}


def test_each_gap_has_the_first_cause_that_applies() -> None:
    assert found(Timeline.of(schedule(DAILY)), DAY) == found(Timeline.of(schedule(WEEKDAYS)), SINCE) == {}
    timeline = changed(schedule(WEEKLY), WEEK, schedule(WEEKDAYS), added_day(16), added_day(18))
    skipped = (GapCause.OVERLAP, ((march(18), march(19, 2)),))
    assert found(timeline, DAY, (GapCause.DISABLED, ((march(19, 12), march(20, 2)),)), skipped) == {
        GapCause.DISABLED: ((march(19), march(20)),),
        GapCause.OVERLAP: ((march(18), march(19)),),
        GapCause.CHANGED: ((march(17), march(18)),),
        GapCause.SCHEDULE: ((march(20), march(22)),),
    }


@pytest.mark.parametrize(
    ("old", "new", "moves"),
    [
        ("0 2 * * *", "0 3 * * *", True),
        ("0 2 * * MON-FRI", "0 2 * * TUE-SAT", True),
        ("0 2 1 * *", "0 2 3 * *", True),
        ("0 2 * * *", "0 * * * *", False),
        ("0 9,17 * * *", "0 */12 * * *", False),
        ("@once", "@daily", False),
    ],
)
def test_only_a_reload_corrects_the_windows_of_a_shifted_schedule(old, new, moves) -> None:
    timeline = changed(schedule(old, start="2026-01-01"), THREE_DAYS, schedule(new))
    assert corrected_spans(timeline, DAY, ALL_TICKS, ()) == ()
    assert bool(corrected_spans(timeline, DAY, ALL_TICKS, ALL_TICKS)) == moves


def test_a_shifted_schedule_keeps_a_window_that_shares_no_time_with_the_new_one() -> None:
    timeline = changed(schedule("59 23 * * *"), TODAY, schedule(DAILY))
    assert corrected_spans(timeline, DAY, ALL_TICKS, ALL_TICKS) == ()


@pytest.mark.parametrize(
    ("old", "new", "start", "kept"),
    [
        (DAILY, "0 3 * * *", "2026-03-09", ((march(9), march(10, 2)),)),
        (DAILY, "0 3 * * *", "2026-03-01", ()),
        (DAILY, "0 3 * * *", "", ()),
        (DAILY, DAILY, "2026-03-09", ()),
        (WEEKDAYS, "0 3 * * MON-FRI", "2026-03-01", ((march(9), march(19, 12)),)),
    ],
)
def test_a_shifted_schedule_keeps_the_only_windows_that_can_reload_a_day(old, new, start, kept) -> None:
    timeline = changed(schedule(old, start=start), THREE_DAYS, schedule(new, start=start))
    assert irreplaceable_spans(timeline, DAY, ((march(9), march(25)),)) == kept


@pytest.mark.parametrize(
    ("shift", "last_day", "start", "skipped"),
    [
        ("-3d", 10, "2026-03-01", ((march(7), march(9)),)),
        ("-3d", 11, "2026-03-01", ((march(8), march(9)),)),
        ("-3d", 12, "2026-03-01", ()),  # three ticks have loaded the three days
        ("-3d", 10, "2026-03-08", ((march(8), march(9)),)),  # the present schedule never had the 7th
        ("-1d", 10, "2026-03-01", ()),
        ("1d", 10, "2026-03-01", ()),
    ],
)
def test_a_correction_can_skip_time_before_the_first_window(shift, last_day, start, skipped) -> None:
    timeline = Timeline.of(schedule(DAILY, start=start))
    former = Era(march(9, 2), march(last_day, 2), WindowRule(3, WindowSpec(size="1d", shift_by=shift)))
    coverage = Coverage(timeline, timeline, DAY, replaced=(former,))
    assert coverage.skipped_before(march(10, 2), march(9)) == skipped
    assert coverage.skipped_before(march(20, 2), march(19)) == ()  # as when the record has forgotten older ticks
    assert Coverage(timeline, timeline, DAY).skipped_before(march(10, 2), march(9)) == ()


def test_a_job_is_judged_from_the_start_of_its_oldest_replaced_window() -> None:
    timeline = Timeline.of(schedule(DAILY))
    coverage = Coverage(timeline, timeline, DAY, replaced=(Era(march(9, 2), march(11, 2), THREE_DAYS),))
    assert coverage.between(march(10, 2), march(25, 2)) == (march(7), march(24))
    assert coverage.between(march(20, 2), march(25, 2)) == (march(19), march(24))  # older ticks are not judged


@pytest.mark.parametrize(("last_day", "end"), [("", 22), ("2026-03-25", 25)])
def test_a_job_is_judged_to_the_end_of_a_replaced_window_that_no_later_tick_will_load(last_day, end) -> None:
    timeline = Timeline.of(replace(schedule(DAILY), end_date=last_day))
    lagging = WindowRule(3, WindowSpec(size="1d", shift_by="-3d"))
    replaced = (Era(march(9, 3), march(9, 4), DAY), Era(march(24, 2), march(25, 2), DAY))
    coverage = Coverage(timeline, timeline, lagging, replaced=replaced)
    assert coverage.between(march(10, 2), march(25, 2)) == (march(6), march(end))


def test_a_gap_that_a_rerun_has_vacated_gets_its_own_explanation() -> None:
    days = data_days(date(2026, 3, 7), date(2026, 3, 8))
    gaps = Gaps(GapCause.EARLIER, ((march(7), march(9)),), days, ZoneInfo("UTC"))
    assert replace(gaps, is_vacated=True).why != gaps.why


def test_a_job_without_a_schedule_has_nothing_to_load_its_gaps_with() -> None:
    retired = Timeline((Part(schedule(WEEKDAYS), through_ms=march(17, 12)),))
    assert found(retired, DAY) == {GapCause.SCHEDULE: ((march(13), march(15)),)}
    coverage = Coverage(retired, retired, DAY)
    assert list(missing_ticks(coverage, ((march(13), march(15)),), march(20))) == []
    assert coverage.loadable_until_ms(march(20)) == 0
    assert "schedule" in advice.note_of(None, DAY, (march(13), march(15)))


def test_a_removed_lookback_no_longer_covers_the_evening() -> None:
    before = FormerWindow(march(19, 19), TODAY._replace(lookback_ms=DAY_MS))
    timeline = Timeline((Part(schedule("0 */6 * * *")),), windows=(before,))
    assert found(timeline, TODAY)[GapCause.SCHEDULE][0] == (march(19, 18), march(20))


def test_the_missing_ticks_have_each_present_window_once_and_only_if_it_has_ended() -> None:
    def usual(timeline: Timeline, rule: WindowRule, now_ms: int) -> list[int]:
        periods = ((march(1), march(2)), (march(16, 20), march(19)))
        return [tick.usual_ms for tick in missing_ticks(Coverage(timeline, timeline, rule), periods, now_ms)]

    assert usual(WAS_WEEKLY, DAY, march(19, 1)) == [march(18, 2), march(17, 2), march(2, 2)]
    assert usual(WAS_WEEKLY, SINCE, march(20)) == [march(day, 2) for day in (19, 18, 17, 2)]
    six_hourly = Timeline.of(schedule("0 */6 * * *", start="2026-03-10"))
    assert usual(six_hourly, TODAY, march(18, 20)) == [march(17, 18), march(16, 18)]


def test_days_before_the_start_of_a_schedule_need_an_earlier_start_date() -> None:
    assert "start_date" in advice.cure_of(schedule(DAILY, start="2026-03-20"), DAY, (march(18), march(20)))
    assert pattern_of(schedule(DAILY), SINCE).first_seam(march(1), march(30)) is None


def test_a_lookback_with_an_end_date_gets_a_warning() -> None:
    bundle = windows(DAILY, behavior={"lookback": "3d"}, size="1d").bundle
    ending = replace(bundle.job, schedule=replace(bundle.job.schedule, end_date="2026-04-01"))
    assert lookback_problems(bundle, "job.yaml") == []
    assert [one.severity for one in lookback_problems(replace(bundle, job=ending), "job.yaml")] == ["warning"]


def test_a_written_window_must_cover_all_time_unless_the_job_needs_only_its_latest_tick() -> None:
    keys = ({}, {"catch_up": True}, {"needs_ticks": "latest"}, {"needs_ticks": "all"}, {"on_stale": "run"})
    judged = [windows(DAILY, behavior=behavior, size="1d").bundle for behavior in keys]
    assert list(map(gaps.is_judged, judged)) == [True, True, False, True, True]
    assert not gaps.says_all_ticks(windows(DAILY).bundle.job)
    assert not gaps.says_all_ticks(replace(judged[-1].job, state={"last": 0}))


def test_gaps_have_their_days_and_their_cause_in_words() -> None:
    period = march(13), march(15)
    data = gaps.data_days(*gaps.days_of(period, ZoneInfo("UTC")))
    assert data.label == "2026-03-13..2026-03-14"
    entries = [Gaps(cause, (period,) * count, data, ZoneInfo("UTC")) for cause in GapCause for count in (1, 2)]
    assert len({entry.why for entry in entries}) == len(GapCause) + 1


# -- readers -----------------------------------------------------------------------------------------------------------


def reader_of(own: DataWindows, load: DataWindows, idle: tuple = ()) -> Reader:
    return Reader(own, {LOAD: Link(load.timeline, load, idle=idle)})


REPORT = windows("0 14 * * *", size="1d")


def late(reader: Reader, tick_ms: int) -> tuple[int, ...]:
    return next(read.late for read in reads(reader, tick_ms, 100) if read.job == LOAD)


def test_a_tick_reads_the_later_ticks_that_first_cover_its_window() -> None:
    assert late(reader_of(REPORT, windows(WEEKLY, size="1w")), march(11, 14)) == (march(16, 2),)
    rolling = windows(DAILY, size="3d")
    assert late(reader_of(REPORT, rolling), march(11, 14)) == ()
    assert late(reader_of(REPORT, rolling, ((march(10, 2), march(12, 2)),)), march(11, 14)) == (march(13, 2),)
    today = windows("0 14 * * *", behavior=WAITS, size="1d", shift_by="1d")
    assert late(reader_of(today, windows(WEEKLY, size="1w")), march(11, 14)) == ()
    rebuild = windows(WEEKLY, behavior={"needs_ticks": "latest"}, size="1w")
    assert late(reader_of(REPORT, rebuild), march(11, 14)) == ()
    assert late(reader_of(REPORT, windows("0 */6 * * *", size="1d", shift_by="2d")), march(11, 14)) == ()


def test_a_later_tick_that_only_repeats_loaded_time_is_not_late() -> None:
    twice = windows("0 2,3 * * *", size="1d", shift_by="-3d")
    report = windows("0 14 * * *", size="3d")
    assert late(reader_of(report, twice), march(16, 14)) == (march(17, 2), march(18, 2), march(19, 2))
    idle = (march(17, 1), march(17, 2)), (march(17, 2) + 1, march(17, 3))
    assert late(reader_of(report, twice, idle), march(16, 14)) == (march(18, 2), march(19, 2))


def test_a_reader_of_a_rebuild_reads_the_later_ticks_of_the_load_too() -> None:
    marts = reader_of(windows("0 4 * * *", behavior={"needs_ticks": "latest"}), windows(WEEKLY, size="1w"))
    report = Reader(REPORT, {MARTS: Link(marts.own.timeline, marts.own)}, {MARTS: marts})
    assert late(report, march(11, 14)) == (march(16, 2),)
    assert early_readers(report, LOAD, march(15), march(17), march(30)) == [(march(10, 14), march(15, 14))]
    assert early_readers(report, LOAD, march(10), march(11), march(30)) == []


def test_a_follower_gets_only_the_value_of_its_own_tick_although_other_windows_overlap_it() -> None:
    job = of(WITH_ADDED, size="1d")
    (read,) = reads(reader_of(job, job), march(16, 2) - 1000, 100)
    assert read.of_window == (march(16, 2) - 1000,)
    (read,) = reads(reader_of(job, job), march(16, 2), 100)
    assert (read.of_window, len(read.ticks)) == ((march(16, 2),), 2)


LOADS = [
    of(WITH_ADDED, size="1d"),
    of(WITH_ADDED),
    windows(DAILY, size="1d"),
    windows(DAILY),
    windows(WEEKLY, size="1w"),
]
READERS = [REPORT, of(WITH_ADDED, size="1d"), of(WITH_ADDED, {"needs_ticks": "all"})]


@pytest.mark.parametrize(("own", "load"), list(product(READERS, LOADS)))
def test_readers_are_the_inverse_of_reads_across_former_windows_and_added_ticks(own, load) -> None:
    reader = reader_of(own, load)
    read_by = {tick_ms: reads(reader, tick_ms, 100)[0].with_late for tick_ms in own.timeline.within(0, march(25))}
    for load_ms in load.timeline.within(march(8), march(22)):
        spans = readers(reader, LOAD, load_ms - 1, load_ms, march(25))
        ticks = {tick_ms for first_ms, last_ms in spans for tick_ms in own.timeline.within(first_ms - 1, last_ms)}
        assert ticks == {tick_ms for tick_ms, read in read_by.items() if load_ms in read}


def test_successive_former_windows_that_are_equal_make_one_era() -> None:
    former = (FormerWindow(march(5), WEEK), FormerWindow(march(10), DAY))
    eras = Timeline((Part(schedule(DAILY)),), (), former).eras(DAY)
    assert [(era.after_ms, era.rule) for era in eras[1:]] == [(march(5), DAY)]


def test_the_incremental_window_of_a_function_has_the_zone_and_the_ticks_of_its_schedule() -> None:
    bundle = windows(DAILY, location=BERLIN, preset="incremental").bundle
    task = replace(bundle.job.task, config={VALUES: "true"})
    bundle = replace(bundle, job=replace(bundle.job, task=task))
    window = intervals.interval_of(bundle, moment(march(10, 1)))
    assert (intervals.zone_of(bundle).key, window.start) == (BERLIN, moment(march(9, 1)))
