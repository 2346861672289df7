"""Which ticks of a job must succeed: `behavior.needs_ticks`, or its default."""

from __future__ import annotations

from dataclasses import dataclass

from agent.jobspec import intervals
from agent.jobspec.bundle import with_window_rules
from agent.jobspec.jobspec import JobSpec, NeedsTicks, WindowSpec


@dataclass(frozen=True, slots=True)
class NeededTicks:
    """What the spec of a job says about its ticks without a success.

    Attributes:
        value: the written value, or the default.
        written: whether the job, or a `this.yaml` above it, has the key.
        by_window: the value is `all` only because the window has a length. The job may still replace all its data.
        incremental: each run covers the time since the tick before, so no other run covers a tick that is left out.
    """

    value: NeedsTicks
    written: bool
    by_window: bool
    incremental: bool

    @property
    def latest(self) -> bool:
        """Whether a later success closes earlier ticks."""
        return self.value is NeedsTicks.LATEST


def needed_ticks(job: JobSpec, preset: WindowSpec | None = None) -> NeededTicks:
    """Return which ticks a job needs. preset: the window of the preset that it names, as `Bundle.preset`."""
    job = with_window_rules(job)
    behavior, window = job.behavior, preset or job.task.window
    incremental = intervals.is_incremental(job, window)
    if isinstance(behavior.needs_ticks, NeedsTicks):
        return NeededTicks(behavior.needs_ticks, written=True, by_window=False, incremental=incremental)
    by_keys = behavior.catch_up or behavior.depends_on_past
    by_window = not by_keys and intervals.has_length(job, window)
    value = NeedsTicks.ALL if by_keys or by_window else NeedsTicks.LATEST
    return NeededTicks(value, written=False, by_window=by_window, incremental=incremental)
