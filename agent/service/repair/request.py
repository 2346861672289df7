"""Requests for repairs, and the ticks that they select."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.jobspec.job_patterns import is_pattern
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.auth.rights import ALL, Rights
from agent.service.data_days import DaySpan, JobWindows
from agent.service.jobs.job_choice import JobChoice, jobs_called
from agent.service.problems.tick_ranges import Ticks, Timelines, job_of
from agent.util.timestamps import timestamp

PARALLEL: Final = 10


class TickRange(NamedTuple):
    """The ticks of a job from one time to another, both included."""

    project: str
    job: str
    first_ms: int
    last_ms: int


class NamedTick(NamedTuple):
    """One tick of a job."""

    project: str
    job: str
    tick_ms: int


class Backfill(NamedTuple):
    """The days of data of a backfill, both included. again: successful ticks run too."""

    first: date
    last: date
    again: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairRequest:
    """A request for a repair. Without jobs, `ranges`, `problems` and `ticks` it selects the ticks of all jobs.

    Args:
        choice: its jobs. Their project and namespace also narrow `ranges` and `problems`.
        since_ms, until_ms, days, match: narrow the selection. They do not apply to named ticks.
        backfill: it selects the ticks with the data of these days, also if they are not open.
        problems: ids of groups of `prime problems`.
        ticks: these also run if they were cancelled or dismissed, or if their work may have been done elsewhere.
        stale: a task that has succeeded may run again.
        older: a tick may run after a later one, if only the window of its job says that all are needed.
        key, body_hash, why: as in `RunRequest`.
        rights: the caller's.
    """

    choice: JobChoice = field(default_factory=JobChoice)
    backfill: Backfill | None = None
    since_ms: int | None = None
    until_ms: int | None = None
    days: DaySpan | None = None
    match: str = ""
    problems: Sequence[str] = ()
    ranges: Sequence[TickRange] = ()
    ticks: Sequence[NamedTick] = ()
    stale: bool = False
    older: bool = False
    parallel: int = PARALLEL
    key: str = ""
    body_hash: str = ""
    why: str = ""
    rights: Rights = ALL

    @property
    def rules(self) -> Rules:
        """What its plan may do."""
        again = self.backfill is not None and self.backfill.again
        return Rules(stale=self.stale or again, older=self.older, backfill=self.backfill)


Times = list[tuple[int, int]]  # (from, to), both included


@dataclass(slots=True)
class Selection:
    """The ticks at which a repair begins, as far as they are open or stale. A backfill takes all of them.

    Attributes:
        times: by job.
        named: by job, the ticks that the operator has named.
        gone: named ticks whose value is gone. They count as marked as failed (`producers.py`).
        reach: the jobs that may run. The planner treats others as excepted, and the plan does not have them.
        notes: for the plan.
    """

    times: dict[JobKey, Times] = field(default_factory=dict)
    named: dict[JobKey, set[int]] = field(default_factory=dict)
    excepted: set[JobKey] = field(default_factory=set)
    gone: set[tuple[JobKey, int]] = field(default_factory=set)
    reach: Reach = UNLIMITED
    notes: list[str] = field(default_factory=list)

    def has(self, key: JobKey, tick_ms: int) -> bool:
        """Return whether a tick is selected."""
        return self.names(key, tick_ms) or any(a <= tick_ms <= b for a, b in self.times.get(key, ()))

    def names(self, key: JobKey, tick_ms: int) -> bool:
        """Return whether the operator has named a tick."""
        return tick_ms in self.named.get(key, ())


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """What a plan may do.

    Args:
        stale, older, backfill: as in `RepairRequest`.
        retried: a tick that a retry runs again. The plan then has the ticks below it, and ends no waiting run.
        failed: with `retried`, also ticks that have failed on their own. Otherwise only those that it has held up.
    """

    stale: bool = False
    older: bool = False
    backfill: Backfill | None = None
    retried: NamedTick | None = None
    failed: bool = True

    @property
    def again(self) -> bool:
        """Whether successful ticks run although they are fresh."""
        return self.backfill is not None and self.backfill.again


def select(
    table: Table,
    request: RepairRequest,
    now_ms: int,
    of_problems: Mapping[str, Sequence[Ticks]],
    matching: Mapping[str, Sequence[Ticks]] | None,
    role: Role,
) -> Selection:
    """Return what a request selects. Raises Refusal("unknown_project", "unknown_job", "invalid", ...).

    Args:
        table: the run table.
        request: the request.
        now_ms: no later tick can be named.
        of_problems: the ticks of the problems that it names, by `project/job`.
        matching: the ticks of the problems that have its text; None = it has none.
        role: what the caller needs for the jobs that run.
    """
    readable = Reach.of(request.rights)
    reach = Reach.of(request.rights, role)
    choice = request.choice
    readable.require_namespace(table, choice.project, choice.namespace)
    period = (
        NEVER if request.since_ms is None else request.since_ms,
        FOR_EVER if request.until_ms is None else request.until_ms,
    )
    if period[0] > period[1]:
        raise Refusal("invalid", f"since {timestamp(period[0])} is after until {timestamp(period[1])}", 422)
    others = [(_job(table, readable, *each[:2]), [each[2:]]) for each in request.ranges]
    others += ((job_of(text), _times(found)) for text, found in of_problems.items())
    has_jobs = choice.jobs or not (request.ranges or request.problems or request.ticks)
    times = {key: [period] for key in (choice.with_excepted(table, readable, reach) if has_jobs else ())}
    for key, wanted in others:
        if choice.is_in_place(table, key):
            times.setdefault(key, []).extend(_common(wanted, [period]))
    if matching is not None:
        times = {key: _common(wanted, _times(matching.get("/".join(key), ()))) for key, wanted in times.items()}
    selection = Selection(times, excepted={*choice.called(table, readable, choice.excepted)}, reach=reach)
    timelines = Timelines(table)
    for project, job, tick_ms in request.ticks:
        key = _job(table, readable, project or choice.project, job)
        _check_tick(timelines, key, tick_ms, now_ms)
        selection.named.setdefault(key, set()).add(tick_ms)
    return selection


def narrow(selection: Selection, key: JobKey, days: DaySpan, windows: JobWindows, now_ms: int) -> None:
    """Narrow the selected times of a job to its ticks with data of some days. Raises Refusal("invalid")."""
    ticks = windows.ticks("/".join(key), days, now_ms)
    selection.times[key] = _common(selection.times[key], [ticks] if ticks else [])


def _times(found: Iterable[Ticks]) -> Times:
    return [(ticks.first_ms, ticks.last_ms) for ticks in found]


def _common(some: Times, others: Times) -> Times:
    pairs = ((max(one[0], other[0]), min(one[1], other[1])) for one in some for other in others)
    return [pair for pair in pairs if pair[0] <= pair[1]]


def _job(table: Table, readable: Reach, project: str | None, name: str) -> JobKey:
    if is_pattern(name):
        raise Refusal("invalid", f"a tick is of one job, and {name!r} is a pattern", 422)
    return jobs_called(table, readable, project, name)[0]


def _check_tick(timelines: Timelines, key: JobKey, tick_ms: int, now_ms: int) -> None:
    latest_ms = timelines.of("/".join(key)).latest_ms(min(tick_ms, now_ms))
    if latest_ms != tick_ms:
        next_ms = timelines.of("/".join(key)).next_ms(tick_ms)
        near = [timestamp(at_ms) for at_ms in (latest_ms, next_ms) if at_ms is not None and at_ms <= now_ms]
        hint = f"the nearest: {', '.join(near)}" if near else "it has none"
        raise Refusal("no_ticks", f"{timestamp(tick_ms)} is no past tick of {key[1]}; {hint}", 422)
