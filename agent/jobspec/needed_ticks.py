"""Which ticks of a job must succeed: `behavior.needs_ticks`, or its default."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final

from agent.jobspec import intervals
from agent.jobspec.bundle import with_window_rules
from agent.jobspec.jobspec import JobSpec, NeedsTicks, OnStale, ScheduleSpec, WindowSpec
from agent.jobspec.python_calls import has_sources, is_dag
from agent.jobspec.timeline import BEGINNING_MS, Timeline

_WEEK_HOURS: Final = 168


@dataclass(frozen=True, slots=True)
class NeededTicks:
    """What the spec of a job says about its ticks without a success.

    Attributes:
        value: the written value, or the default.
        written: whether the job, or a `this.yaml` above it, has the key, or has a window and `on_stale: run`.
        by_window: the value is `all` only because the window has a length. The job may still replace all its data.
        incremental: each run covers the time since the tick before, so no other run covers a tick that is left out.
        dated: it is a DAG with empty intervals, whose logical dates count like windows.
    """

    value: NeedsTicks
    written: bool
    by_window: bool
    incremental: bool
    dated: bool = False

    @property
    def latest(self) -> bool:
        """Whether a later success closes earlier ticks."""
        return self.value is NeedsTicks.LATEST


def needed_ticks(job: JobSpec, preset: WindowSpec | None = None) -> NeededTicks:
    """Return which ticks a job needs. preset: the window of the preset that it names, as `Bundle.preset`."""
    job = with_window_rules(job)
    behavior = job.behavior
    window = preset or job.task.window
    incremental = intervals.is_incremental(job, window)
    if isinstance(behavior.needs_ticks, NeedsTicks):
        return NeededTicks(behavior.needs_ticks, written=True, by_window=False, incremental=incremental)
    if behavior.when_stale is OnStale.RUN and intervals.has_length(job, window):  # older ticks are safe to run
        return NeededTicks(NeedsTicks.ALL, written=True, by_window=False, incremental=incremental)
    by_keys = behavior.catch_up or behavior.depends_on_past
    by_window = not by_keys and intervals.has_length(job, window)
    needs_all = by_keys or by_window
    if not needs_all and job.schedule.interval and is_dag(job):
        value = NeedsTicks.LATEST if _is_frequent(job.schedule) else NeedsTicks.ALL
        return NeededTicks(value, written=False, by_window=True, incremental=False, dated=True)
    value = NeedsTicks.ALL if by_keys or by_window else NeedsTicks.LATEST
    return NeededTicks(value, written=False, by_window=by_window, incremental=incremental)


def is_whole_function(job: JobSpec) -> bool:
    """Return whether a job is a function that needs only its latest tick by default. It can count as a build."""
    return has_sources(job) and not job.behavior.needs_ticks and needed_ticks(job).latest


def followed_input(project: str, job: JobSpec) -> str:
    """Return the name of the job that a job runs after, if it also takes the value of that job. Else ""."""
    followed = job.schedule.after.removeprefix(f"{project}/")
    return followed if followed in (job.inputs or ()) else ""


@lru_cache(maxsize=4096)
def _is_frequent(schedule: ScheduleSpec) -> bool:
    """Return whether a schedule is due more often than hourly, in its first week."""
    timeline = Timeline.of(replace(schedule, end_date=""))
    first_ms = timeline.next_ms(BEGINNING_MS) or 0
    return timeline.count(first_ms, first_ms + _WEEK_HOURS * 3_600_000) > _WEEK_HOURS
