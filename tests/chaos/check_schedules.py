"""The check of schedules: every tick has exactly one run, or one reason why it has none (S1, S13).

It knows when each timetable counted from the commands, and computes the ticks itself: they are all `@every`.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.table import Table
from tests.chaos.jobs import PROJECT, SCHEDULED
from tests.simulator.invariants import Violation

ANCHOR_MS: Final = 1_672_531_200_000  # start_date, from which `@every` counts


class ScheduleChecks:
    """edits: of each job, the intervals in ms with the times from which they count."""

    def __init__(self) -> None:
        self._edits: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)

    def look(self, table: Table, command: codec.AnyCommand | None) -> None:
        """After each entry. command: None = it was refused."""
        command = command.jobs if isinstance(command, c.Deploy) else command
        if isinstance(command, c.PutScheduledJobs):
            for name in SCHEDULED.keys() & command.jobs.keys():
                interval = command.schedules[name].timetable.interval
                every_ms = 1000 * int(interval.removeprefix("@every ").removesuffix("s"))
                if not self._edits[name] or self._edits[name][-1][1] != every_ms:
                    self._edits[name].append((table.rows.time_ms, every_ms))
        elif isinstance(command, c.AcceptClock):
            for edits in self._edits.values():
                edits[:] = [(min(begin_ms, command.time_ms), every_ms) for begin_ms, every_ms in edits]
        elif isinstance(command, c.ScheduleTicks) and command.job in SCHEDULED:
            self._decided(command)

    def _decided(self, command: c.ScheduleTicks) -> None:
        ticks = self._ticks(command.job, command.mark_ms, command.through_ms)
        missed = [tick for tick in ticks if any(one.first_ms <= tick <= one.last_ms for one in command.missed)]
        given = [command.through_ms] if command.gives else []
        if sorted((*missed, *given)) != ticks or len(missed) != sum(one.count for one in command.missed):
            raise Violation(f"every tick has one run or one reason (S1): {ticks} of {command.job}, decided: {command}")

    def _ticks(self, name: str, after_ms: int, last_ms: int) -> list[int]:
        edits, found = self._edits[name], []
        for (begin_ms, every_ms), (end_ms, _next) in zip(edits, (*edits[1:], (last_ms, 0)), strict=True):
            first, last = max(after_ms, begin_ms), min(end_ms, last_ms)
            found += range(_after(first, every_ms), last + 1, every_ms)
        return found

    def next_ms(self, table: Table, name: str) -> int:
        """The next tick of a job after its mark."""
        mark_ms = table.rows.high_water[f"{PROJECT}/{name}"]
        every_ms = self._edits[name][-1][1]
        return _after(mark_ms, every_ms)


def _after(at_ms: int, every_ms: int) -> int:
    return at_ms + every_ms - (at_ms - ANCHOR_MS) % every_ms
