"""Whether an apply moves the window of a job. The cause can be its keys, a preset, or a newer rule of prime."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Final

import msgspec

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import interval_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import has_sources
from agent.service.jobs.catalog import Catalog
from agent.service.schedules.changes import planned_windows
from agent.util.timestamps import moment

TICKS_TRIED: Final = 8  # two windows can be equal at some ticks, as a week and seven days are


class MovedWindowView(msgspec.Struct, frozen=True):
    """The next tick that gets another window. `before`, `after`: `START/END`, with the offsets that its task sees."""

    tick: datetime
    before: str
    after: str


async def moved_window(
    catalog: Catalog, project: str, old: JobSpec, new: JobSpec, presets: Mapping[str, Mapping[str, str]], now_ms: int
) -> MovedWindowView | None:
    """Return how the window of an applied job would move, or None. It compares at the ticks that the job has now."""
    rules = {(job.version, job.task.window, has_sources(job)) for job in (old, new)}
    if len(rules) == 1 and presets == catalog.project(project).presets:
        return None
    before = await catalog.windows(project, new.name)
    if before is None or (after := planned_windows(project, new, presets, before.timeline)) is None:
        return None
    tick_ms = now_ms - now_ms % 1000
    for _ in range(TICKS_TRIED):
        tick_ms = before.timeline.next_ms(tick_ms) or tick_ms
        if (was := _span(before, tick_ms)) != (now := _span(after, tick_ms)):
            return MovedWindowView(moment(tick_ms), was, now)
    return None


def _span(windows: DataWindows, tick_ms: int) -> str:
    try:
        interval = interval_of(windows.bundle, moment(tick_ms))
    except ValueError, OverflowError:  # the checks of the job report the reason
        return "unknown"
    return f"{interval.start.isoformat()}/{interval.end.isoformat()}"
