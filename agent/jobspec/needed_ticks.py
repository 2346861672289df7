"""How a job treats its past, and so which of its ticks must succeed: `behavior.needs_ticks`, or its default."""

from __future__ import annotations

from enum import Enum, auto
from functools import cached_property
from typing import Final, NamedTuple

from agent.jobspec import window_lengths
from agent.jobspec.jobspec import JobSpec, NeedsTicks, OnStale, WindowSpec
from agent.jobspec.python_calls import is_dag
from agent.jobspec.window_lengths import with_window_rules


class Order(Enum):
    """Whether a tick may run after a later tick of its job has written data."""

    ANY = auto()  # it may, because each run writes only its own period
    BY_OPTION = auto()  # only with `--older`, because prime cannot know whether a run replaces all data
    STRICT = auto()  # it may not, because the later tick has taken its place


class ReadThrough(Enum):
    """Which readers treat a job as a build, and so also read the jobs above it (docs/design/reads.md)."""

    NO_READER = auto()
    WINDOWED_READERS = auto()  # those that have a window, and do not take its values tick by tick
    ALL_READERS = auto()


class PastKind(Enum):
    """How a job treats its past: whether each run writes one period, or replaces all data. `_RULES` has the effects."""

    EACH_TICK = auto()  # `needs_ticks: all`, `catch_up`, `depends_on_past`, or a window with `on_stale: run`
    PRESUMED_BY_WINDOW = auto()  # only its window suggests that each run writes its own period
    DATED_DAG = auto()  # a DAG with empty intervals, whose logical dates count like windows
    LATEST_BY_DEFAULT = auto()  # it has no window, and no key says what it needs
    REBUILD = auto()  # `needs_ticks: latest`
    CURSOR = auto()  # it has `state`, so each run fetches what the earlier ones have left

    @cached_property
    def closes_earlier(self) -> bool:
        """Whether a success closes all earlier ticks, so that the job needs only its latest tick."""
        return _RULES[self].closes_earlier

    @cached_property
    def order(self) -> Order:
        """Whether a tick may run after a later one."""
        return _RULES[self].order

    @cached_property
    def read_through(self) -> ReadThrough:
        """Which readers treat the job as a build."""
        return _RULES[self].read_through

    @cached_property
    def is_dated(self) -> bool:
        """Whether it is a DAG whose logical dates count like windows, so that a backfill runs each of its ticks."""
        return self is PastKind.DATED_DAG

    @property
    def may_need_older(self) -> bool:
        """Whether a repair or backfill runs a tick after a later one only with `--older`."""
        return self.order is Order.BY_OPTION

    @property
    def may_replace_all(self) -> bool:
        """Whether each run may replace all data, so that the run of an old tick could overwrite newer data."""
        return self.order is not Order.ANY


class _Rules(NamedTuple):
    """One row of `_RULES`. The properties of `PastKind` with these names explain the columns."""

    closes_earlier: bool
    order: Order
    read_through: ReadThrough


_RULES: Final = {
    PastKind.EACH_TICK: _Rules(False, Order.ANY, ReadThrough.NO_READER),
    PastKind.PRESUMED_BY_WINDOW: _Rules(False, Order.BY_OPTION, ReadThrough.NO_READER),
    PastKind.DATED_DAG: _Rules(False, Order.BY_OPTION, ReadThrough.NO_READER),
    PastKind.LATEST_BY_DEFAULT: _Rules(True, Order.STRICT, ReadThrough.WINDOWED_READERS),
    PastKind.REBUILD: _Rules(True, Order.STRICT, ReadThrough.ALL_READERS),
    PastKind.CURSOR: _Rules(True, Order.STRICT, ReadThrough.NO_READER),
}


def past_kind(job: JobSpec, preset: WindowSpec | None = None) -> PastKind:
    """Return how a job treats its past. preset: the window of the preset that it names, as `Bundle.preset`."""
    job = with_window_rules(job)
    behavior = job.behavior
    if behavior.needs_ticks is NeedsTicks.ALL:
        return PastKind.EACH_TICK
    if behavior.needs_ticks is NeedsTicks.LATEST:
        return PastKind.CURSOR if job.state else PastKind.REBUILD  # `state` implies this value
    if behavior.catch_up or behavior.depends_on_past or behavior.compare_data or behavior.batch_size:
        return PastKind.EACH_TICK
    if window_lengths.has_length(job, preset or job.task.window):
        repeats_old_ticks = behavior.when_stale is OnStale.RUN  # so its author knows that they are safe to run
        return PastKind.EACH_TICK if repeats_old_ticks else PastKind.PRESUMED_BY_WINDOW
    if job.schedule.interval and is_dag(job):
        return PastKind.DATED_DAG
    return PastKind.LATEST_BY_DEFAULT


def rebuilds_by_default(job: JobSpec) -> bool:
    """Return whether a job needs only its latest tick, although no key says so. It can count as a build."""
    return not job.behavior.needs_ticks and past_kind(job).closes_earlier


def followed_input(project: str, job: JobSpec) -> str:
    """Return the name of the job that a job runs after, if it also takes the value of that job. Else ""."""
    followed = job.schedule.after.removeprefix(f"{project}/")
    return followed if followed in (job.inputs or ()) else ""
