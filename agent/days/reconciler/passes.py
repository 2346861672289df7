"""One pass of the reconciler: its commands, and the limits against which they count (docs/design/repairs.md)."""

from __future__ import annotations

import math
import sys
from collections import Counter
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from agent.days.reconciler.agenda import CLOSED, Limit, Line, Wait
from agent.days.reconciler.goals import Part
from agent.days.reconciler.headway import Headway, lead_over
from agent.days.reconciler.watermarks import MovingWork
from agent.lineage.job_keys import replays_of
from agent.runtable import codec
from agent.runtable.commands import EndRepairPart, StartRepairBatch, StartRepairTick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.runs import namespace_room
from agent.runtable.runs.repair_ticks import free_places, free_runs
from agent.runtable.table import Table
from prime._contract import BATCH_SIZE_MAX

Command = StartRepairTick | StartRepairBatch | EndRepairPart

_MORE_THAN_ANY_DISK: Final = sys.maxsize  # the need of a producer that only its readers or a deadlock can release


def replays_of_repairs(table: Table) -> list[Replay]:
    """Return the replays of the repairs and backfills that have ticks left to start."""
    return [table.rows.replays[replay_id] for replay_id in table.replaying.repairs]


class Pass:
    """A pass over the woken jobs of all repairs.

    Attributes:
        index: the log index of the table when the pass began.
        repairs: one replay of each repair, by the id of the repair.
        last_plan_ms: when the newest repair began.
        breaks_deadlock: a repair without any run starts a producer even if that is ahead of its readers.
        is_survey: the progress of the readers of large values is not known yet, so each job that may return such
            values waits for the next pass.
    """

    def __init__(self, table: Table, now_ms: int, examined: int, headway: Headway, *, breaks_deadlock: bool) -> None:
        """`examined` is the number of the last queued result that the stale ticks reflect."""
        self.table = table
        self.now_ms = now_ms
        self.index = table.rows.index
        self.moving = MovingWork(table, examined)
        self.repairs = {replay.public_id: replay for replay in replays_of_repairs(table)}
        self.last_plan_ms = max(map(attrgetter("created_at_ms"), self.repairs.values()), default=NEVER)
        self.breaks_deadlock = breaks_deadlock
        self.is_survey = False
        self.commands: list[Command] = []
        self._headway = headway
        self._free_places: dict[str, int] = {}  # by repair, from its first use in this pass
        self._free_runs: dict[str, int] = {}
        self._started: Counter[JobKey] = Counter()
        self._coming_bytes = 0  # the values that the unfinished runs of repairs will return
        if headway.producer_count:
            self._coming_bytes = sum(self._active(key) * headway.size_of(key) for key in table.replaying.jobs_with_runs)

    def parts_of(self, key: JobKey) -> dict[Part, Replay]:
        """Return the unfinished shares that a job has in the repairs of this pass, each with its replay."""
        found = {}
        for replay, position in replays_of(self.table, key):
            is_in_pass = replay.public_id in self.repairs  # False for a repair that was created during this pass
            if is_in_pass and not replay.progress[position].exhausted:  # the job has ticks left
                found[Part(replay.id, position, replay.round)] = replay
        return found

    def start(self, replay: Replay, command: StartRepairTick | StartRepairBatch) -> None:
        """Add the command that starts a tick or a batch, and count it against the limits."""
        job = replay.plan.jobs[command.job]
        key = (job.project, job.job)
        self._free_places[replay.public_id] = self._free(replay.public_id) - 1
        self._free_runs[replay.public_id] -= len(command.ticks) if isinstance(command, StartRepairBatch) else 1
        self._started[key] += 1
        self._coming_bytes += self._headway.size_of(key)
        self.commands.append(replace(command, time_ms=self.now_ms))

    def is_job_full(self, replay: Replay, position: int) -> bool:
        """Return whether a job has as many runs of repairs as it may have at once."""
        job = replay.plan.jobs[position]
        has_limit = job.at_once > 0
        return has_limit and self._active((job.project, job.job)) >= job.at_once

    def wait_of(
        self, replay: Replay, position: int, tick_ms: int, ticks: Sequence[int], upstreams: Sequence[JobKey]
    ) -> Wait | None:
        """Return the shared limit for which a tick must wait, or None.

        Args:
            replay, position: the job, by its place in a replay of the repair.
            tick_ms: the tick that could start.
            ticks: all ticks of the job in the repairs, in order.
            upstreams: the jobs on which it depends.
        """
        job = replay.plan.jobs[position]
        key = (job.project, job.job)
        repair_id = replay.public_id
        is_near_values = self._headway.producer_count > 0 and any(map(self._headway.has_values, (key, *upstreams)))
        for_places = Line(repair_id, Limit.PLACES_NEAR_VALUES if is_near_values else Limit.PLACES)
        if self.room_of(for_places) == CLOSED:
            return Wait(for_places)
        if not namespace_room.room_of_replayed(self.table, replay, position):
            return Wait(Line(repair_id, Limit.NAMESPACE, job.project, codec.run_of(job).namespace))
        return self._wait_for_readers(replay, key, ticks, tick_ms)

    def room_of(self, line: Line) -> float:
        """Return the largest need of a job in a line that the limit permits now, or CLOSED."""
        free = self._free(line.repair_id)
        if free <= 0:
            return CLOSED
        if line.limit is Limit.PLACES:
            return free
        if line.limit is Limit.NAMESPACE:
            room = namespace_room.room(self.table, line.project, line.namespace, for_ticks=True)
            may_run = room > 0 or namespace_room.is_idle(self.table, self.repairs[line.repair_id].id)
            return math.inf if may_run else CLOSED
        if self._is_deadlocked(line.repair_id):
            return math.inf
        if self.is_survey:
            return CLOSED
        if line.limit is Limit.PLACES_NEAR_VALUES:
            return free
        return max(0, self._space_of(line.repair_id))

    def _wait_for_readers(self, replay: Replay, key: JobKey, ticks: Sequence[int], tick_ms: int) -> Wait | None:
        """Return the wait of a producer of large values that must let its readers catch up, or None.

        It waits once it is `parallel` ticks ahead of a reader. If space is short, it runs only the ticks that its
        readers need now, one at a time.
        """
        headway = self._headway
        repair_id = replay.public_id
        if not headway.has_values(key) or self._is_deadlocked(repair_id):
            return None
        line = Line(repair_id, Limit.VALUES)
        lagging = headway.lagging(repair_id, key, tick_ms)
        if lead_over(lagging, ticks, tick_ms, self._most_active) >= replay.plan.parallel:
            return Wait(line, _MORE_THAN_ANY_DISK)
        size = headway.size_of(key)
        is_space_short = size > self._space_of(repair_id)
        if is_space_short and (lagging or self._active(key)):
            # An assumed size follows that of other jobs, so each pass compares it again.
            return Wait(line, 0 if headway.is_assumed(key) else size)
        return None

    def _free(self, repair_id: str) -> int:
        """Return how many more executions this pass may give a repair: none if it has ended, or no batch would fit."""
        if repair_id not in self._free_places:
            replay = self.repairs.get(repair_id)
            self._free_places[repair_id] = 0 if replay is None else free_places(self.table, replay)
            self._free_runs[repair_id] = 0 if replay is None else free_runs(self.table, replay)
        return self._free_places[repair_id] if self._free_runs[repair_id] >= BATCH_SIZE_MAX else 0

    def _is_deadlocked(self, repair_id: str) -> bool:
        """Return whether a repair has no run, although two passes with current figures have tried to start one."""
        return self.breaks_deadlock and self._free(repair_id) == self.repairs[repair_id].plan.parallel

    def _space_of(self, repair_id: str) -> int:
        """Return the bytes that are left for the values of further runs of a repair."""
        return self._headway.space_of(repair_id) - self._coming_bytes

    def _active(self, key: JobKey) -> int:
        """Return the number of unfinished runs that repairs have created for a job, with those of this pass."""
        return len(self.table.replaying.of_repairs_of(key)) + self._started[key]

    def _most_active(self, keys: set[JobKey]) -> int:
        """Return the largest `_active` among some jobs. There can be thousands, of which few have a run."""
        with_runs = (self.table.replaying.jobs_with_runs.keys() & keys) | (self._started.keys() & keys)
        return max(map(self._active, with_runs), default=0)
