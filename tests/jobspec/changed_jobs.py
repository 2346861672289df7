"""Timelines of March 2026, of jobs whose schedule or window has changed."""

from __future__ import annotations

from agent.jobspec import bundle as bundles
from agent.jobspec.coverage.present_windows import with_past
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.jobspec import ScheduleSpec, WindowSpec
from agent.jobspec.timeline import AddedTick, FormerWindow, Part, Timeline, WindowRule
from agent.migrations.blobs import load_bundle
from tests.jobspec.windows import DAY_MS, at, windows

DAILY, WEEKLY, WEEKDAYS = "0 2 * * *", "0 2 * * MON", "0 2 * * MON-FRI"
BERLIN = "Europe/Berlin"
DAY, WEEK = (WindowRule(3, WindowSpec(size=size)) for size in ("1d", "1w"))


def march(day: int, hour: int = 0) -> int:
    """A time in March 2026, whose Mondays are the 2nd, 9th, 16th and 23rd."""
    return at("2026-03-01T00:00") + (day - 1) * DAY_MS + hour * 3_600_000


def schedule(interval: str, location: str = "UTC", start: str = "2026-03-01") -> ScheduleSpec:
    return ScheduleSpec(start_date=start, interval=interval, location=location)


def changed(old: ScheduleSpec, rule: WindowRule, new: ScheduleSpec, *added: AddedTick) -> Timeline:
    """The ticks of a job that was changed on Thursday the 19th at noon."""
    change_ms = march(19, 12)
    return Timeline((Part(old, through_ms=change_ms), Part(new, change_ms)), added, (FormerWindow(change_ms, rule),))


def of(timeline: Timeline, behavior: dict | None = None, **window: str) -> DataWindows:
    present = timeline.parts[-1].spec
    plain = windows(present.interval, location=present.location, behavior=behavior, **window)
    return DataWindows.of(load_bundle(bundles.encode(with_past(plain.bundle, timeline))))


WAS_WEEKLY = changed(schedule(WEEKLY), WEEK, schedule(DAILY))
