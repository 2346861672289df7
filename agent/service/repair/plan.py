"""The plan of a repair: the ticks that it runs, and those that it leaves out, each with the reason."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from agent.jobspec.timeline import Timeline
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import UNDER_WAY, TickState
from agent.service.submit.runs import Prepared


class RepairAction(StrEnum):
    """What a repair does for a tick."""

    RUN = "run"  # a new run, with all instances
    TAKE_OVER = "take_over"  # a new run in place of one that waits
    CONTINUE = "continue"  # a new run that keeps successful instances of the earlier one


class LeftOut(StrEnum):
    """Why a repair leaves a tick out."""

    STALE = "stale"  # its successful task would run again
    OLDER = "older"  # a later tick has succeeded, and only the job's window says that this one is needed
    NAMED = "named"  # it runs only if the request names it
    SUPERSEDED = "superseded"  # the job needs only its latest tick
    BELOW = "below"  # it waits for a tick that the repair does not run
    RUNNING = "running"  # it has a run that works, or that waits with the applied spec
    IN_REPAIR = "in_repair"  # an unfinished repair or replay has it
    EXCEPTED = "excepted"
    INVALID = "invalid"  # no run can be made of the job


INCLUDED_BY: Final = {LeftOut.STALE: "stale", LeftOut.OLDER: "older", LeftOut.NAMED: "name"}
COMING: Final = frozenset({None, LeftOut.RUNNING, LeftOut.IN_REPAIR})  # the tick gets a new result


@dataclass(slots=True)
class PlannedTick:
    """A tick in a plan.

    Attributes:
        state: `stale` for a success that is outdated, or will be.
        run_id: its present run, "" = none is known.
        left: None = it runs.
        keeps: the instances that do not run again.
        changed: whether the applied job differs from that of its run; None = unknown.
        blocked: what it waits for will not succeed.
        released: it is dismissed or has failed, and a schedule that catches up will give it a run.
        spoiled: other work gives it a run that may not succeed, so it loses the success that it has.
        doubtful: it is left to other work, which may succeed although the tick is `blocked`.
        held_up: it waits for a tick that the plan runs, perhaps through others.
        ends_run: its waiting run is ended, because the repair would let it begin.
        withheld: the repair has it without a run, as in `RepairTerms`.
        follows: it gets its run without the repair, because of a tick above it that runs again.
        needs: the awaited ticks that must run for it, although their jobs need only their latest tick.
        outdates: it is left out, and changes or becomes stale all the same. So do the ticks below it.
        moves: it is left out, and gets another state all the same. So do the ticks that follow it without a run.
        ends_stale: it will be stale after the repair.
        relies_on: the job of a tick above it that other work may still change. If its task fails, so may this tick.
        is_open: it is open or stale now.
        replaced: a later success has closed it. It passes staleness on, and is listed only if it `moves`.
    """

    key: JobKey
    tick_ms: int
    state: TickState
    run_id: str = ""
    why: str = ""
    action: RepairAction = RepairAction.RUN
    left: LeftOut | None = None
    keeps: tuple[str, ...] = ()
    changed: bool | None = None
    blocked: bool = False
    released: bool = False
    spoiled: bool = False
    doubtful: bool = False
    held_up: bool = False
    ends_run: bool = False
    withheld: bool = False
    follows: bool = False
    needs: list[PlannedTick] = field(default_factory=list)
    outdates: bool = False
    moves: bool = False
    ends_stale: bool = False
    relies_on: JobKey | None = None
    is_open: bool = False
    replaced: bool = False

    @property
    def runs(self) -> bool:
        """Whether the repair creates a run for it."""
        return self.left is None and not self.follows

    @property
    def unfinished(self) -> bool:
        """Whether it has no result yet."""
        return self.state in UNDER_WAY or self.state is TickState.NONE

    @property
    def is_unsure(self) -> bool:
        """Whether it is left to a run or a replay, which may succeed or not."""
        return self.left in {LeftOut.RUNNING, LeftOut.IN_REPAIR} and self.doubtful

    @property
    def under_way(self) -> bool:
        """Whether it is left to other work, and nothing is wrong with it so far."""
        is_wrong = self.is_open or (self.ends_stale and not self.blocked)
        return self.left in {LeftOut.RUNNING, LeftOut.IN_REPAIR} and not is_wrong

    @property
    def in_doubt(self) -> JobKey | None:
        """The job on which other work decides how this one ends, perhaps its own; None = the repair alone does."""
        return self.key if self.left is not None and (self.moves or self.outdates) else self.relies_on

    def leave(self, reason: LeftOut, why: str) -> None:
        """Leave it out."""
        self.left, self.why = reason, why


@dataclass(slots=True)
class PlannedJob:
    """A job in a plan.

    Attributes:
        prepared: None = no run can be made of it.
        latest: it needs only its latest tick.
        ordered: none of its ticks may run after a later one.
        affected: it has selected ticks that are open or stale, or the plan has a job above it.
            Or a replay may run ahead of the earlier ticks on which it builds.
        awaited: it is `latest`, and ticks of the plan wait for one of its runs, for which no later success would stand.
        ticks: oldest first.
    """

    key: JobKey
    prepared: Prepared | None = None
    latest: bool = False
    ordered: bool = False
    affected: bool = False
    awaited: bool = False
    ticks: dict[int, PlannedTick] = field(default_factory=dict)


@dataclass(slots=True)
class RepairPlan:
    """What a repair would do.

    Attributes:
        index: the log index up to which it knows the table.
        jobs: each after those that it depends on.
        others: unfinished repairs and replays that have some of its ticks.
        stopped: the jobs at which it stops, because the caller is not their operator.
    """

    index: int
    jobs: dict[JobKey, PlannedJob] = field(default_factory=dict)
    others: dict[str, None] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    stopped: list[JobKey] = field(default_factory=list)

    @property
    def is_foreign(self) -> bool:
        """Whether all that was selected is left to other teams."""
        return bool(self.stopped) and not self.jobs

    @property
    def ticks(self) -> list[PlannedTick]:
        """The ticks that it runs."""
        return [tick for tick in self._all() if tick.runs]

    @property
    def left_out(self) -> list[PlannedTick]:
        """The ticks that it leaves out."""
        return [tick for tick in self._all() if tick.left is not None and (tick.moves or not tick.replaced)]

    def _all(self) -> Iterator[PlannedTick]:
        return (tick for job in self.jobs.values() for tick in job.ticks.values())

    def find(self, project: str, job: str, tick_ms: int) -> PlannedTick | None:
        """Return a tick, or None if the plan does not have it."""
        planned = self.jobs.get((project, job))
        return planned.ticks.get(tick_ms) if planned is not None else None


def stretches(timeline: Timeline, ticks: Iterable[PlannedTick]) -> list[tuple[int, int]]:
    """Return the first and the last time of each row of successive ticks. ticks: of one job, oldest first."""
    found: list[tuple[int, int]] = []
    for tick in ticks:
        follows = bool(found) and timeline.next_ms(found[-1][1]) == tick.tick_ms
        found.append((found.pop()[0] if follows else tick.tick_ms, tick.tick_ms))
    return found
