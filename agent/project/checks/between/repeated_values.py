"""The warning that a job would receive an old value again, because its upstream job has ended or skips days."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.reads import Link, Reader, direct_read
from agent.jobspec.timeline import END_MS
from agent.jobspec.timing import time_lists
from agent.project.checks.between.job_set import Finding, JobSet, warning
from agent.runtable.runs.gates import TICKS_MAX
from agent.util.timestamps import milliseconds

UPCOMING_TICKS: Final = 366  # searched for a break in the upstream schedule
SAMPLES: Final = 3  # downstream ticks examined after the break begins


def repeated_value_warnings(jobs: JobSet) -> Iterator[Finding]:
    """Warn about each input whose value would stand in for later days, also in the readers of a job that ends."""
    now_ms = milliseconds(jobs.now)
    ending = (key for key, spec in jobs.checked_specs() if spec.schedule.end_date)
    readers = jobs.visible(reader for key in ending for reader in jobs.downstreams(key) if reader[0] == jobs.project)
    for key in dict.fromkeys((*jobs.checked, *readers)):
        spec = jobs.jobs[key].spec
        producers = ((jobs.project, name) for name in sorted(spec.inputs or ()) if name != spec.schedule.after)
        for producer in jobs.visible(producers):
            with suppress(ValueError):  # a wrong window has its own message
                if text := _warning(jobs.timing(key), jobs.timing(producer), now_ms):
                    yield warning(key, "inputs", text)


def _warning(consumer: Bundle, producer: Bundle, now_ms: int) -> str | None:
    own = DataWindows.of(consumer)
    upstream = DataWindows.of(producer)
    key = (producer.project, producer.job.name)
    reader = Reader(own, {key: Link(producer.timeline, upstream)})
    for tick_ms in (*_ticks_after_end(own, upstream, now_ms), *_ticks_in_break(own, upstream, now_ms)):
        if ticks := direct_read(reader, key, tick_ms, TICKS_MAX).of_window:
            return (
                f"{producer.job.name} has no run for {own.days(tick_ms)[0]}, because its schedule ends or skips days, "
                f"so {consumer.job.name} receives the value of {upstream.days(ticks[-1])[0]} again; if that would "
                "count it twice, remove the input or match the schedules"
            )
    return None


def _ticks_after_end(own: DataWindows, upstream: DataWindows, now_ms: int) -> tuple[int, ...]:
    """Return the job's first ticks after the one that reads the upstream job's final tick."""
    schedule = upstream.bundle.job.schedule
    has_run_out = time_lists.is_list(schedule.interval) and upstream.timeline.next_ms(now_ms) is None
    last_ms = upstream.timeline.latest_ms(END_MS) if schedule.end_date or has_run_out else None
    return () if last_ms is None else own.timeline.listed(last_ms - 1, END_MS, SAMPLES)[1:]


def _ticks_in_break(own: DataWindows, upstream: DataWindows, now_ms: int) -> list[int]:
    """Return the job's first ticks whose windows lie in the upstream job's longest break, such as a weekend."""
    upcoming = upstream.timeline.listed(now_ms, END_MS, UPCOMING_TICKS)
    if len(upcoming) < 2 or not (own.has_length and upstream.has_length):
        return []
    before_ms, after_ms = max(pairwise(upcoming), key=lambda pair: pair[1] - pair[0])
    start_ms = upstream.at(before_ms)[1]
    end_ms = upstream.at(after_ms)[0]
    ticks = own.timeline.listed(before_ms, after_ms, SAMPLES)
    return [tick_ms for tick_ms in ticks if start_ms <= own.at(tick_ms)[0] and own.at(tick_ms)[1] <= end_ms]
