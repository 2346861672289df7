"""The rows of replays, which run jobs for ticks of the past (docs/design/reads.md#waiting).

A row says what to do and how far that is. Its runs are created a few at a time, so the row is as small with ten
thousand ticks as with ten.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Mapping
from enum import StrEnum
from operator import itemgetter
from typing import Final

import msgspec

from agent.runtable.rows.audit import Audit
from agent.runtable.rows.base_row import Count
from agent.runtable.rows.schedule_rows import Timetable

PARALLEL_MAX: Final = 100  # active runs of a replay: a cancel ends all of them and must be short (P12)
UNFINISHED_MAX: Final = 1000  # runs of a repair, counting each tick of its batches
TICKS_MAX: Final = 100_000  # per replay, of all its jobs together
JOBS_MAX: Final = 200  # per replay
JOBS_BYTES_MAX: Final = 1024 * 1024  # of the templates of all its runs, as the row is written again with each run
STRETCHES_MAX: Final = 100  # per job
REPAIR_STRETCHES_MAX: Final = 10_000  # per replay of a repair, of all its jobs together


class ReplayState(StrEnum):
    """The state of a replay."""

    RUNNING = "running"  # creates runs, or waits for them to end
    SUCCESS = "success"
    FAILED = "failed"  # all ticks are done and some failed, or it stopped at a failure
    CANCELLED = "cancelled"


class Reprocess(StrEnum):
    """Which ticks are run again that have already had a run.

    The names are those of `reprocess_behavior` in Airflow's backfills.
    """

    NONE = "none"  # only ticks without a run
    FAILED = "failed"  # also those whose last run did not succeed
    COMPLETED = "completed"  # all


class ReplayJob(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """One job of a replay, as it was when the replay was accepted.

    Attributes:
        run: an encoded `SubmitRun`, the template of its runs. Its id and time are not used.
        bundle: the blob that it names.
        interval, location, start_date: its schedule.
        stretches: (from, to), both inclusive, in order and without overlap. Ticks within them belong to the replay.
        total: the number of its ticks.
        at_once: how many active runs the job may have, 0 = any number. More would only be held.
        timetables: (timetable, from, to) for the time of its stretches, both inclusive, in order. They take the place
            of its schedule. () = its ticks are those of its schedule.
        added: the times of the added ticks within its stretches, in order.
        batch_size: how many of its ticks may share an execution.
    """

    project: str
    job: str
    run: bytes
    bundle: str
    interval: str
    location: str
    start_date: str
    stretches: tuple[tuple[Count, Count], ...]
    total: Count = 0
    at_once: Count = 0
    timetables: tuple[tuple[Timetable, Count, Count], ...] = ()
    added: tuple[Count, ...] = ()
    batch_size: Count = 1

    @property
    def first_ms(self) -> int:
        """The start of its first stretch."""
        return self.stretches[0][0]

    def has(self, tick_ms: int) -> bool:
        """Return whether a tick of the job belongs to the replay."""
        place = bisect_right(self.stretches, tick_ms, key=itemgetter(0))
        return place > 0 and tick_ms <= self.stretches[place - 1][1]


class BackfillTerms(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """What makes a repair a backfill. first, last: its days of data, as `YYYY-MM-DD`. again: fresh ticks run too."""

    first: str
    last: str
    again: bool = False


class RepairTerms(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """What makes a replay a part of a repair (docs/design/repairs.md).

    Attributes:
        parts: the ids of all replays of the repair, each after those that it depends on. The first is the repair's.
        seen_index: the log index at which it was planned. A tick whose work has ended since gets no second run.
        stale: a task that has succeeded may run again.
        ordered: the positions of the jobs of which no tick may run after a later one.
        latest: those of them that need no earlier tick then.
        dismissed: (position, tick) of the ticks that run although they are dismissed.
        withheld: the same of ticks that get no run. It has them so that `schedule.after` gives them none either.
        awaited: those of `latest` whose older ticks others wait for. Scheduled runs of later ticks let them go first.
        relied_on: only the rules of 0.21.0 use it.
        ends_stale: (position, tick) of the ticks that run with `stale` although an input is stale.
        backfill: None = it is no backfill.
        builds: those of `latest` whose success may run again without `stale`, also in a repair.
        automatic: the leader has started it, for jobs with `on_stale: run`.
        again: (position, tick) of the successes that run although they are not stale, in order.
        excluded: the jobs (`project/job`) with `schedule.after` that a backfill's `--except` names.
    """

    parts: tuple[str, ...]
    seen_index: Count
    stale: bool = False
    ordered: tuple[Count, ...] = ()
    latest: tuple[Count, ...] = ()
    dismissed: tuple[tuple[Count, Count], ...] = ()
    withheld: tuple[tuple[Count, Count], ...] = ()
    awaited: tuple[Count, ...] = ()
    relied_on: tuple[str, ...] = ()
    ends_stale: tuple[tuple[Count, Count], ...] = ()
    backfill: BackfillTerms | None = None
    builds: tuple[Count, ...] = ()
    automatic: bool = False
    again: tuple[tuple[Count, Count], ...] = ()
    excluded: tuple[str, ...] = ()

    def runs_again(self, position: int, tick_ms: int) -> bool:
        """Return whether a tick is in `again`."""
        end = bisect_right(self.again, (position, tick_ms))
        return end > 0 and self.again[end - 1] == (position, tick_ms)

    def relies_on(self, key: str) -> bool:
        """Return whether a job is in `relied_on`."""
        end = bisect_right(self.relied_on, key)
        return end > 0 and self.relied_on[end - 1] == key


class ReplayPlan(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """What a replay does; fixed when it is accepted.

    Attributes:
        jobs: the requested job, then its downstream jobs, each after those it depends on.
        reverse: start with the last tick.
        parallel: how many runs may be active.
        stop_on_failure: create no more runs after a failure.
        gated: its runs also wait for the dependencies of their jobs outside of this replay.
        repair: None = it is no part of a repair. In a repair, `parallel` counts the runs of all parts.
    """

    jobs: tuple[ReplayJob, ...]
    reverse: bool = False
    parallel: Count = 1
    stop_on_failure: bool = False
    reprocess: Reprocess = Reprocess.COMPLETED
    gated: bool = False
    repair: RepairTerms | None = None

    @property
    def total(self) -> int:
        """The number of its ticks."""
        return sum(job.total for job in self.jobs)

    def position(self, project: str, job: str) -> int | None:
        """Return the position of a job in `jobs`, or None if the job does not belong to this replay."""
        for position, planned in enumerate(self.jobs):
            if planned.job == job and planned.project == project:
                return position
        return None

    def comes_after(self, tick_ms: int, before_ms: int | None) -> bool:
        """Return whether a tick comes later in this replay than another tick of its job.

        Args:
            before_ms: the other tick; None = before all ticks.
        """
        if before_ms is None:
            return True
        return tick_ms < before_ms if self.reverse else tick_ms > before_ms


class Progress(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """How far a replay has come with one of its jobs.

    Attributes:
        cursor: the last tick that was considered in this round; None = none yet. A repair does not move it.
        reached: the furthest cursor of all rounds; None = none yet.
        exhausted: no tick is left in this round.
        made: the number of ticks that got a run.
        passed: the number of ticks that got none.
        counts: how many of `made` have ended in each state. The last run of a tick counts.
        blocked: of a repair: how many of `passed` still need a run, which could not begin or was not safe.
        executions: how many batches and single runs have started, if the job runs in batches. Otherwise 0.
    """

    cursor: Count | None = None
    reached: Count | None = None
    exhausted: bool = False
    made: Count = 0
    passed: Count = 0
    counts: Mapping[str, Count] = {}
    blocked: Count = 0
    executions: Count = 0


class Replay(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """A replay and its progress.

    Attributes:
        progress: of each job of its plan, in the same order.
        round: 1, and one more with each resume. A round goes over all ticks and skips those that are done.
        whole: some round was completed.
        stopped: a run of this round has failed, and `stop_on_failure` is set.
        failed_again: this round repeats ticks whose run failed. Every round repeats those whose run was cancelled.
    """

    id: str
    plan: ReplayPlan
    who: str
    via: str
    created_at_ms: int
    progress: tuple[Progress, ...]
    state: ReplayState = ReplayState.RUNNING
    round: Count = 1
    whole: bool = False
    stopped: bool = False
    failed_again: bool = False
    cancelled_by: str | None = None
    finished_at_ms: int | None = None
    audit: tuple[Audit, ...] = ()

    @property
    def final(self) -> bool:
        """Whether it has ended."""
        return self.state is not ReplayState.RUNNING

    @property
    def exhausted(self) -> bool:
        """Whether no tick of any job is left in this round."""
        return all(progress.exhausted for progress in self.progress)

    @property
    def goes_on(self) -> bool:
        """Whether it will create more runs, as soon as fewer than `parallel` are active."""
        return not (self.final or self.stopped or self.cancelled_by is not None or self.exhausted)

    @property
    def made(self) -> int:
        """The number of ticks that got a run."""
        return sum(progress.made for progress in self.progress)

    @property
    def executions(self) -> int:
        """`made`, with each batch counted once."""
        return sum(progress.executions or progress.made for progress in self.progress)

    @property
    def passed(self) -> int:
        """The number of ticks that got none."""
        return sum(progress.passed for progress in self.progress)

    @property
    def blocked(self) -> int:
        """How many of `passed` still need a run."""
        return sum(progress.blocked for progress in self.progress)

    @property
    def kind(self) -> str:
        """What users call it: `replay`, `repair` or `backfill`."""
        if self.plan.repair is None:
            return "replay"
        return "repair" if self.plan.repair.backfill is None else "backfill"

    @property
    def automatic(self) -> bool:
        """Whether it is a part of a repair that the leader has started by itself."""
        return self.plan.repair is not None and self.plan.repair.automatic

    @property
    def command(self) -> str:
        """The command that shows, cancels and resumes it."""
        return "prime replay" if self.plan.repair is None else "prime backfill"

    @property
    def parts(self) -> tuple[str, ...]:
        """The ids of the replays that are cancelled and resumed together: those of its repair, or its own."""
        return (self.id,) if self.plan.repair is None else self.plan.repair.parts

    @property
    def public_id(self) -> str:
        """The id by which users know it. A large repair is stored as several replays, and has the id of the first."""
        return self.parts[0]

    @property
    def counts(self) -> dict[str, int]:
        """How many of `made` have ended in each state."""
        return dict(sum((Counter(progress.counts) for progress in self.progress if progress.counts), Counter()))

    def count(self, *states: str) -> int:
        """Return how many ticks have ended in these states."""
        return sum(progress.counts.get(state, 0) for progress in self.progress for state in states)
