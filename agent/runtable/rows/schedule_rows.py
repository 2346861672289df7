"""The rows of schedules: when each job is due, whether its schedule runs, and the ticks that got no run.

The table stores when a job is due as the user wrote it. Only the leader computes ticks, because the time zone databases
of two hosts can differ (`agent/leader/schedules/due_ticks.py`).
"""

from __future__ import annotations

from enum import IntEnum, StrEnum
from functools import lru_cache
from typing import Final, NamedTuple

from agent.runtable.rows.base_row import FOR_EVER, NEVER, Count, FrozenRow

MISSED_MAX: Final = 20  # rows of missed ticks of one schedule (P12)


class Timetable(FrozenRow, frozen=True):
    """When a job is due, as in its file.

    Attributes:
        interval: "" = never.
        catch_up: whether every tick that was missed gets its run later.
    """

    interval: str
    location: str = "UTC"
    start_date: str = ""
    end_date: str = ""
    catch_up: bool = False


class OnStale(IntEnum):
    """`behavior.on_stale`: what happens to a tick whose input has changed. A number keeps the rows small."""

    WAIT = 0
    RUN = 1
    IGNORE = 2


class TickLimits(NamedTuple):
    """The ticks that overlap a partition key's dates: those after one time and up to another."""

    after_ms: int = NEVER
    through_ms: int = FOR_EVER


ALL_TICKS: Final = TickLimits()


class Starts(FrozenRow, frozen=True):
    """What starts a job without ticks (`triggered_rows.py`).

    Attributes:
        continuous: the end of its previous run does, from `first_ms` through `last_ms`.
        success: the success of any of these jobs in its namespace does.
        target: for a generated watcher, the job whose events it reads.
        disable_after: as in `ScheduleTerms`, for a continuous job.
        has_cursor: it is a watcher whose function has state.
    """

    continuous: bool = False
    success: tuple[str, ...] = ()
    target: str = ""
    first_ms: int = NEVER
    last_ms: int = FOR_EVER
    disable_after: Count = 0
    has_cursor: bool = False


class ScheduleTerms(FrozenRow, frozen=True):
    """What a job file says about its schedule.

    Attributes:
        start_within_ms: a tick gets no run that could only start later than this after it; None = it always does.
        depends_on_past: whether a run waits for that of the tick before.
        at_once: how many of the job's runs may be active; 0 = any number.
        obstacle: why no tick can have a run, such as a parameter without a default; "" = nothing.
        disable_after: so many failed runs in a row disable the schedule; 0 = never.
        after: the job (`project/job`) whose successful ticks are the ticks of this one; "" = it has a timetable.
        deadlines: when a tick's run must be done, as in the job file (`3h`, `07:00`).
        supersedes: the file has `needs_ticks: latest`, so a success meets dependencies on the earlier ticks too.
        has_state: its runs continue each other, so none is repeated, and no tick is stale.
        revision, revision_since: as in the job file (`revisions.py`).
        whole_function: it has neither a window nor `needs_ticks`, and so is a build for readers with a window.
        lookback_ms: a new tick outdates the ticks that are at most so much earlier; 0 = none.
        compare_data: a run whose data has the hash of its tick's previous run is unchanged (`unchanged_runs.py`).
        limits: the ticks of a member; None for any other job.
        of_family: the schedule belongs to a family, which gets no runs itself.
        starts: set if the job is continuous or has `trigger.success`.
        keeps_latest: it has `overlap: latest`, so a later tick stands for one that was skipped in the queue.
    """

    timetable: Timetable
    start_within_ms: Count | None = None
    depends_on_past: bool = False
    at_once: Count = 0
    obstacle: str = ""
    deadlines: tuple[str, ...] = ()
    after: str = ""
    disable_after: Count = 0
    supersedes: bool = False
    revision: Count = 1
    revision_since: str = ""
    whole_function: bool = False
    has_state: bool = False
    on_stale: OnStale = OnStale.WAIT
    lookback_ms: Count = 0
    compare_data: bool = False
    limits: TickLimits | None = None
    of_family: bool = False
    starts: Starts | None = None
    keeps_latest: bool = False

    @property
    def ticks(self) -> TickLimits:
        """The limits of the job's ticks."""
        return self.limits or ALL_TICKS

    def has_tick(self, tick_ms: int) -> bool:
        """Return whether a tick is within the job's limits."""
        return self.limits is None or self.limits.after_ms < tick_ms <= self.limits.through_ms

    @property
    def can_build(self) -> bool:
        """Whether the job is a build for some readers (docs/design/reads.md)."""
        return (self.supersedes or self.whole_function) and not self.has_state

    @property
    def scheduled(self) -> bool:
        """Whether the job has a schedule."""
        return bool(self.timetable.interval or self.after)


@lru_cache(maxsize=10_000)
def shared(terms: ScheduleTerms) -> ScheduleTerms:
    """Return the first known object that is equal: thousands of jobs have the same terms."""
    return terms


class OffReason(StrEnum):
    """Why a schedule is disabled."""

    OPERATOR = "disabled"  # disabled by a user
    FAILURES = "failures"  # too many of its runs have failed in a row
    NOT_TAKEN_OVER = "not_taken_over"  # another scheduler runs the job, until it is enabled here


class OffCause(IntEnum):
    """Which command has disabled a schedule. It decides which commands enable it again."""

    OTHER = 0  # its first apply, its failures, or an earlier release
    NAME = 1
    ALL = 2  # `job disable --all`
    ENVIRONMENT = 3  # an apply with `schedules: false`
    RESTORE = 4  # a watcher, until `cluster resume` (`held_watchers.py`)


class Off(FrozenRow, frozen=True):
    """Since when a schedule is disabled, and why.

    Attributes:
        text: the reason that the operator gave.
    """

    reason: OffReason
    at_ms: int
    who: str = ""
    text: str = ""
    cause: OffCause = OffCause.OTHER


class FormerDating(FrozenRow, frozen=True):
    """How a DAG dated its runs before the apply at `until_ms`. Only the service reads `rule` (`dag_datings.py`)."""

    until_ms: int
    rule: bytes


class Dag(FrozenRow, frozen=True):
    """An applied job that runs a DAG of Airflow.

    Attributes:
        off: why it is paused, unless it has a `Schedule` that says so.
        datings: for the runs that another scheduler has reported, oldest first.
    """

    off: Off | None = None
    datings: tuple[FormerDating, ...] = ()


class Stretch(FrozenRow, frozen=True):
    """A timetable that was replaced at `until_ms`. Its ticks up to then still count."""

    timetable: Timetable
    until_ms: int


class MissedReason(StrEnum):
    """Why a tick got no run."""

    OUTAGE = "outage"  # the cluster could not create it in time, and the job does not catch up
    LATE = "late"  # it could only start later than the job allows
    DISABLED = "disabled"  # the schedule was disabled
    RESTORED = "restored"  # the cluster was restored, and may have run it before
    REPLAYED = "replayed"  # a replay runs it, or has
    IMPORTED = "imported"  # another scheduler has run it
    INVALID = "invalid"  # no run can be made of the job
    FAILURES = "failures"  # the schedule had disabled itself, so the tick is still needed
    RAN_EARLY = "ran_early"  # it had its run while the table's time was ahead


SETTLED_ELSEWHERE: Final = frozenset({MissedReason.REPLAYED, MissedReason.IMPORTED, MissedReason.RAN_EARLY})
"""Reasons of ticks that have a run, which the schedule has not created at their time."""


class Missed(FrozenRow, frozen=True):
    """Ticks in a row that got no run, for the same reason.

    Attributes:
        first_ms, last_ms: the first and the last of them.
        message: more about the reason.
    """

    first_ms: int
    last_ms: int
    count: Count
    reason: MissedReason
    message: str = ""


def with_range(missed: tuple[Missed, ...], new: Missed) -> tuple[Missed, ...]:
    """Return the newest rows of missed ticks, with a new one."""
    return (*missed, new)[-MISSED_MAX:]


class Schedule(FrozenRow, frozen=True):
    """The schedule of a job. It stays when the job is deleted.

    How far it has come is its *mark* (`schedule_ticks.py`): every tick up to it has had its run or a reason.

    Attributes:
        revision: grows with each change, so that the leader's decisions about an older state are stale.
        off: None = it is enabled.
        earlier: timetables that were replaced while ticks of them may be due, oldest first.
        missed: the newest ticks without a run, oldest first.
        since_ms: earlier ticks are not this cluster's: the job was new or ran elsewhere.
        skip_ms, skip_reason: ticks up to this time that are later than the mark get no run, for this reason.
        failures: how many runs in a row have failed, if `disable_after` counts them.
        pending: ticks of the job in `terms.after` that have succeeded and are not decided yet, in the order of success.
        overdue_ms: deadlines up to this time send no further notification. One was sent about a tick without a run, or
            they had passed when they were applied.
        followed_ms: the latest tick of the job in `terms.after` that was decided.
        early_ms: the mark before the table's time was set back. Ticks up to it may have run (`early_ticks.py`).
        deleted_in: the namespace of its job when that was last deleted; "" = unknown.
    """

    terms: ScheduleTerms
    revision: Count = 0
    off: Off | None = None
    earlier: tuple[Stretch, ...] = ()
    missed: tuple[Missed, ...] = ()
    since_ms: int = NEVER
    skip_ms: int = NEVER
    skip_reason: MissedReason = MissedReason.DISABLED
    overdue_ms: int = NEVER
    pending: tuple[int, ...] = ()
    failures: Count = 0
    followed_ms: int = NEVER
    early_ms: int = NEVER
    deleted_in: str = ""

    @property
    def runs(self) -> bool:
        """Whether its ticks get runs now."""
        return self.off is None and not self.terms.obstacle and (self.terms.scheduled or bool(self.earlier))

    @property
    def catches_up(self) -> bool:
        """Whether it has `catch_up`, or still has to decide ticks of a timetable that had it."""
        return self.terms.timetable.catch_up or any(stretch.timetable.catch_up for stretch in self.earlier)
