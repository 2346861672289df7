"""The ticks of a job over several timetables, compared with a list of all of them; its windows, and what it awaits."""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from agent.jobspec import bundle as bundles
from agent.jobspec.awaited import affected_ticks, awaited_ticks
from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import JobSpec, ScheduleSpec, TaskSpec, WindowSpec
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Part, Timeline, reaching_back
from agent.jobspec.timing import cron
from agent.migrations.blobs import load_bundle
from agent.util.timestamps import milliseconds, moment

HOUR_MS = 3_600_000
MANY = 10_000
INTERVALS = (
    "0 2 * * *",
    "30 2 * * *",
    "0 */5 * * *",
    "0,1,2 6 * * 1,4",
    "@every 7h",
    "0 0 * * *; @every 31h",
    "0 */9 * * * except 2026-03-08,2026-03-09",
)
ZONES = ("UTC", "America/New_York", "Asia/Jakarta")


def ms(text: str) -> int:
    """A time of 2026 in UTC, such as `03-08 07:00`."""
    return milliseconds(datetime.fromisoformat(f"2026-{text}").replace(tzinfo=UTC))


FIRST_MS, LAST_MS = ms("02-20 00:00"), ms("03-20 00:00")


def spec(interval: str, start_date: str = "2026-03-01", **more: str) -> ScheduleSpec:
    return ScheduleSpec(interval=interval, start_date=start_date, **more)


def changed(old: ScheduleSpec, at: str, new: ScheduleSpec | None) -> Timeline:
    """The timeline of a job that got another schedule at a time, or lost it."""
    return reaching_back([Part(old, through_ms=ms(at)), *([] if new is None else [Part(new, ms(at))])])


def bundle_of(timeline: Timeline, size: str = "") -> Bundle:
    """The bundle of a job with a window of this size. Without one it is incremental."""
    schedule = timeline.parts[-1].spec if timeline.through_ms == END_MS else ScheduleSpec()
    task = TaskSpec(name="shell", window=WindowSpec(size=size) if size else None)
    job = JobSpec(version=3, name="load", owner="o", schedule=schedule, task=task)
    return Bundle(job=job, project="p", namespace="n", plugins={}, timetables=timeline.parts)


def window(timeline: Timeline, at: str) -> tuple[int, int]:
    found = interval_of(bundle_of(timeline), moment(ms(at)))
    return milliseconds(found.start), milliseconds(found.end)


def drawn(rng: random.Random) -> Timeline:
    """Up to four timetables around a change of clocks, with times in which the job has none."""
    changes = sorted(rng.sample(range(ms("03-02 00:00"), ms("03-15 00:00"), HOUR_MS // 2), rng.randrange(4)))
    parts = [
        Part(
            spec(
                rng.choice(INTERVALS),
                f"2026-03-0{rng.randint(1, 6)}",
                location=rng.choice(ZONES),
                end_date=rng.choice(("", "", "2026-03-11")),
            ),
            after_ms,
            through_ms,
        )
        for after_ms, through_ms in pairwise((BEGINNING_MS, *changes, END_MS))
    ]
    return Timeline(tuple(part for part in parts if part is parts[0] or rng.random() < 0.8))


def all_ticks(timeline: Timeline) -> list[int]:
    """The ticks up to `LAST_MS`, one by one: a tick counts if the one before it is between the dates."""
    found = []
    for part in timeline.parts:
        zone = cron.load_location(part.spec.location)
        start = datetime.fromisoformat(part.spec.start_date).replace(tzinfo=zone)
        end = datetime.fromisoformat(part.spec.end_date or "2027-01-01").replace(tzinfo=zone)
        for before, tick in pairwise(
            cron.parse(part.spec.interval, location=zone.key, start=start).iter(moment(FIRST_MS))
        ):
            if milliseconds(tick) > min(part.through_ms, LAST_MS):
                break
            if start <= before <= end and milliseconds(tick) > part.after_ms:
                found.append(milliseconds(tick))
    return found


def some_time(rng: random.Random, ticks: list[int]) -> int:
    """A tick, the millisecond beside it, or any other time."""
    return min(rng.choice((*ticks, *[rng.randrange(FIRST_MS, LAST_MS)] * 20)) + rng.choice((-1, 0, 0, 1)), LAST_MS)


@pytest.mark.parametrize("seed", range(30))
def test_a_timeline_agrees_with_the_list_of_all_its_ticks(seed: int) -> None:
    rng = random.Random(seed)
    timeline = drawn(rng)
    ticks = all_ticks(timeline)
    for _ in range(15):
        after_ms, through_ms = some_time(rng, ticks), some_time(rng, ticks)
        within = [tick_ms for tick_ms in ticks if after_ms < tick_ms <= through_ms]
        assert list(timeline.within(after_ms, through_ms)) == within
        assert list(timeline.within(after_ms, through_ms, reverse=True)) == within[::-1]
        assert timeline.count(after_ms, through_ms) == len(within)
        assert timeline.bounds(after_ms, through_ms) == ((within[0], within[-1]) if within else None)
        for at_most in (0, 3, MANY):
            assert timeline.listed(after_ms, through_ms, at_most) == tuple(within[:at_most])
        assert all_ticks(Timeline(tuple(timeline.cut(after_ms, through_ms)))) == within
        assert timeline.latest_ms(after_ms) == max((one for one in ticks if one <= after_ms), default=None)
        later = [one for one in ticks if one > after_ms]
        assert timeline.next_ms(after_ms) == later[0] if later else (timeline.next_ms(after_ms) or END_MS) > LAST_MS
        assert (timeline.previous_ms(after_ms) is not None) == (after_ms in ticks)


@pytest.mark.parametrize("seed", range(30))
def test_the_incremental_windows_of_successive_ticks_meet(seed: int) -> None:
    timeline = drawn(random.Random(seed))
    ticks, bundle = all_ticks(timeline), load_bundle(bundles.encode(bundle_of(timeline)))
    windows = [interval_of(bundle, moment(tick_ms)) for tick_ms in ticks]
    assert [milliseconds(one.end) for one in windows] == ticks
    assert [milliseconds(one.start) for one in windows[1:]] == ticks[:-1]
    assert list(map(timeline.previous_ms, ticks[1:])) == ticks[:-1]
    for first_ms, first in zip(ticks[:1], windows, strict=False):
        begun_ms = next(part.after_ms for part in timeline.parts if first_ms <= part.through_ms)
        assert timeline.previous_ms(first_ms) == max(milliseconds(first.start), begun_ms)


@pytest.mark.parametrize("seed", range(30))
def test_the_affected_ticks_begin_and_end_with_one_that_awaits_the_span(seed: int) -> None:
    rng = random.Random(seed)
    own, upstream = drawn(rng), drawn(rng)
    bundle, theirs = bundle_of(own, rng.choice(("", "", "1h", "2d"))), all_ticks(upstream)
    awaited = {tick_ms: awaited_ticks(bundle, upstream, tick_ms, MANY) for tick_ms in all_ticks(own)}
    for tick_ms, found in awaited.items():
        assert found == (tick_ms,) if tick_ms > upstream.through_ms else set(found) <= set(theirs)
    for _ in range(5):
        after_ms, through_ms = sorted((some_time(rng, theirs), some_time(rng, theirs)))
        waiting = [tick for tick, found in awaited.items() if any(after_ms < one <= through_ms for one in found)]
        expected = (waiting[0], waiting[-1]) if waiting else None
        assert affected_ticks(bundle, upstream, after_ms, through_ms, LAST_MS) == expected


def test_a_run_waits_for_the_tick_that_a_moved_upstream_had() -> None:
    moved = changed(spec("0 2 * * *"), "03-05 04:00", spec("0 3 * * *"))
    daily = bundle_of(Timeline.of(spec("0 6 * * *")), "12h")
    assert awaited_ticks(daily, moved, ms("03-05 06:00"), MANY) == (ms("03-05 02:00"),)
    assert awaited_ticks(daily, moved, ms("03-06 06:00"), MANY) == (ms("03-06 03:00"),)


def test_an_upstream_stands_for_the_same_time_since_it_has_lost_its_schedule() -> None:
    lost, daily = changed(spec("0 2 * * *"), "03-05 12:00", None), bundle_of(Timeline.of(spec("0 6 * * *")), "1d")
    assert awaited_ticks(daily, lost, ms("03-05 06:00"), MANY) == (ms("03-05 02:00"),)
    assert awaited_ticks(daily, lost, ms("03-06 06:00"), MANY) == (ms("03-06 06:00"),)


def test_an_incremental_job_waits_for_all_that_came_since_its_last_old_tick() -> None:
    own, hours = changed(spec("30 1 * * *"), "03-05 04:30", spec("0 * * * *")), Timeline.of(spec("0 * * * *"))
    assert awaited_ticks(bundle_of(own), hours, ms("03-05 05:00"), MANY) == tuple(ms(f"03-05 0{n}:00") for n in "2345")
    assert len(awaited_ticks(bundle_of(own), hours, ms("03-05 01:30"), MANY)) == 24


def test_the_window_of_a_time_that_is_no_tick() -> None:
    timeline = changed(spec("0 2 * * *"), "03-05 04:30", spec("0 */6 * * *"))
    assert window(timeline, "03-05 05:00") == (ms("03-05 02:00"), ms("03-05 06:00"))  # that of the coming tick
    assert window(timeline, "03-03 12:00") == (ms("03-03 06:00"), ms("03-03 12:00"))  # of the present timetable
    assert window(timeline, "02-01 01:00") == (ms("02-01 00:00"), ms("02-01 06:00"))  # before all ticks
    assert window(changed(spec("0 2 * * *"), "03-05 04:30", None), "03-07 00:00") == (ms("03-07 00:00"),) * 2


def test_a_job_that_ran_once_goes_on_from_there() -> None:
    timeline = changed(spec("@once"), "03-05 04:30", spec("0 2 * * *"))
    assert window(timeline, "03-01 00:00") == (ms("03-01 00:00"),) * 2
    assert timeline.previous_ms(ms("03-01 00:00")) == ms("03-01 00:00") - 1
    assert window(timeline, "03-06 02:00") == (ms("03-01 00:00"), ms("03-06 02:00"))


@pytest.mark.parametrize("interval", ["0 2 * * *", "@EVERY 7h", "0 2 * * *; @every 31h", "@once"])
def test_an_earlier_start_date_adds_ticks_before_the_first_and_changes_no_other(interval: str) -> None:
    before = list(Timeline.of(spec(interval)).within(BEGINNING_MS, ms("03-05 00:00")))
    timeline = changed(spec(interval), "03-05 00:00", spec("0 2 * * *", "2026-02-20"))
    ticks = list(timeline.within(BEGINNING_MS, ms("03-05 00:00")))
    assert ticks[-len(before) :] == before
    assert ticks[0] == ms("02-21 02:00")


def test_an_earlier_start_date_replaces_a_timetable_that_had_no_tick_yet() -> None:
    timeline = changed(spec("@every 7h", "2026-04-01"), "03-05 00:00", spec("0 2 * * *"))
    assert timeline.listed(BEGINNING_MS, ms("03-05 02:00"), MANY) == tuple(ms(f"03-0{n} 02:00") for n in "2345")


def test_a_later_start_date_takes_no_tick_away() -> None:
    timeline = changed(spec("0 2 * * *"), "03-05 00:00", spec("0 2 * * *", "2026-03-10"))
    assert timeline.listed(BEGINNING_MS, ms("03-11 02:00"), MANY) == tuple(
        ms(f"03-{n:02} 02:00") for n in (2, 3, 4, 11)
    )


def test_another_timetable_can_be_laid_over_a_period() -> None:
    timeline = Timeline.of(spec("0 2 * * *")).overlaid(Part(spec("0 3 * * *"), ms("03-03 00:00"), ms("03-04 00:00")))
    expected = (ms("03-02 02:00"), ms("03-03 03:00"), ms("03-04 02:00"))
    assert timeline.listed(BEGINNING_MS, ms("03-05 00:00"), MANY) == expected


def test_the_last_ticks_of_all_times_can_be_listed() -> None:
    last = moment(END_MS)
    assert len(Timeline.of(spec("0 2 * * *")).listed(milliseconds(last - timedelta(days=3)), END_MS, MANY)) == 3


def test_the_bundle_of_a_job_that_has_had_one_timetable_does_not_repeat_it() -> None:
    timeline = Timeline.of(spec("0 2 * * *"))
    job = bundle_of(timeline).job
    follower = replace(job, schedule=replace(job.schedule, after="other"))
    bundle = Bundle(job=follower, project="p", namespace="n", plugins={})
    assert b"timetables" not in bundles.encode(bundle)
    assert load_bundle(bundles.encode(bundle)).timeline == timeline


def test_a_timetable_that_began_at_a_known_time_does_not_reach_back() -> None:
    first = Part(ScheduleSpec(start_date="2026-03-01", interval="0 2 * * *"), HOUR_MS, 2 * HOUR_MS)
    later = Part(ScheduleSpec(start_date="2026-01-01", interval="0 3 * * *"), 2 * HOUR_MS)
    assert reaching_back([first, later]).parts == (first, later)
