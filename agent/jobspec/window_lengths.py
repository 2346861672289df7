"""Whether a job's window covers any time. This needs only the job, so parsing can ask too."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.timeline import WindowRule
from agent.util.timestamps import milliseconds, moment

_SAMPLE_MS: Final = milliseconds(datetime(2020, 1, 15, tzinfo=UTC))


def with_window_rules(job: JobSpec) -> JobSpec:
    """Return the job with the version whose rules apply to its window: presets always have those of version 3."""
    return replace(job, version=3) if job.task.window is not None and job.task.window.preset else job


def is_incremental(job: JobSpec, spec: WindowSpec | None) -> bool:
    """Return whether each run of a job covers the time since the tick before. spec: its window, or its preset's."""
    return WindowRule(job.version, spec or WindowSpec()).is_incremental


def has_length(job: JobSpec, spec: WindowSpec | None) -> bool:
    """Return whether the scheduled runs of a job cover any time. spec: its window, or its preset's."""
    if is_incremental(job, spec):
        return True
    try:
        start_ms, end_ms = fixed_window(WindowRule(job.version, spec or WindowSpec()), _SAMPLE_MS)
    except ValueError:  # so long that it leaves the calendar
        return True
    return start_ms != end_ms


@lru_cache(maxsize=4096)
def fixed_window(rule: WindowRule, tick_ms: int) -> tuple[int, int]:
    """Return the start and end of a tick's window, which must not be incremental. Raises ValueError."""
    interval = rule.spec.parsed(rule.version).interval(moment(tick_ms))
    return milliseconds(interval.start), milliseconds(interval.end)
