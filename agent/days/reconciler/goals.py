"""What the reconciler remembers of a job between two passes. It only saves time, and a new leader starts without it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from agent.days.reconciler.goal_ticks import InputsAt, NoStart
from agent.leader.replay_scheduler import ticks_after
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.table import Table
from agent.util.pacing import in_slices


class Part(NamedTuple):
    """The share of one job in one repair.

    Attributes:
        position: the place of the job in the plan of the replay.
        round: 1, and one more each time that the repair is resumed.
    """

    replay_id: str
    position: int
    round: int


@dataclass(slots=True)
class Goal:
    """The planned ticks of one job in all unfinished repairs.

    Attributes:
        pending: the ticks that have had no run, oldest first, as an ordered set.
        times: all planned ticks, in order.
        inputs: for each part, the function that gives the inputs of a tick.
        verdicts: why pending ticks did not start when they were last judged.
        judged_rows: the rows of the job and of its upstream jobs for which the verdicts hold.
        blocked_since_ms: since when a part has had only blocked ticks left.
        batches: for each part of a job with a batch size, the planned batch of each tick.
        failed_ms: when an error last prevented the judging of a tick.
    """

    parts: list[Part]
    pending: dict[tuple[int, Part], None]
    times: list[int]
    inputs: dict[Part, InputsAt] = field(default_factory=dict)
    verdicts: dict[tuple[int, Part], NoStart] = field(default_factory=dict)
    judged_rows: list[object] = field(default_factory=list)
    blocked_since_ms: dict[Part, int] = field(default_factory=dict)
    failed_ms: int = NEVER
    batches: dict[Part, dict[int, list[int]]] = field(default_factory=dict)

    @staticmethod
    async def of(parts: dict[Part, Replay]) -> Goal:
        """Return the goal of a job with these shares in repairs. All its ticks are pending at first."""
        ticks = []
        for part, replay in parts.items():
            # None, except in a repair that 0.21.0 began: that has handled the ticks up to its cursor.
            cursor = replay.progress[part.position].cursor
            remaining = ticks_after(replay.plan, part.position, cursor)
            ticks += [(tick_ms, part) async for tick_ms in in_slices(remaining)]
        ticks.sort()
        times = [tick_ms for tick_ms, _part in ticks]
        return Goal(list(parts), dict.fromkeys(ticks), times)

    def drop_outdated_verdicts(self, table: Table, jobs: Sequence[JobKey]) -> None:
        """Forget why ticks did not start, if the ticks or the schedule of one of these jobs have changed since."""
        rows: list[object] = []
        for job in jobs:
            key = "/".join(job)
            rows.append(table.rows.records.get(key))
            rows.append(table.rows.schedules.get(key))
        if rows != self.judged_rows:
            self.judged_rows = rows
            self.verdicts = {}

    def blocked_ticks(self, part: Part) -> list[int]:
        """Return the ticks of a part that need a run but cannot get one, oldest first."""
        blocked = []
        for (tick_ms, its_part), verdict in self.verdicts.items():
            if its_part == part and verdict is NoStart.BLOCKED:
                blocked.append(tick_ms)
        return sorted(blocked)
