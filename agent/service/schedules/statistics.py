"""Numbers about all schedules, for metrics: how many there are in each state, and how late the latest is."""

from __future__ import annotations

import asyncio
from collections import Counter
from enum import StrEnum
from typing import Final

from agent.runtable.indexes.change_list import Follower
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.service.schedules.status import TickFinder

AT_ONCE: Final = 100  # schedules before other requests get their turn


class Group(StrEnum):
    """The state of a schedule, as metrics have it."""

    ENABLED = "enabled"
    CATCHING_UP = "catching_up"  # enabled, with several ticks that are due
    DISABLED = "disabled"
    NOT_TAKEN_OVER = "not_taken_over"
    INVALID = "invalid"  # no run can be made of the job


class ScheduleStatistics:
    """The numbers. They follow the changes of schedules, so that reading them costs little between ticks.

    Attributes:
        counts: the number of schedules in each group.
    """

    def __init__(self) -> None:
        """Create them for no schedules."""
        self.counts: Counter[str] = Counter(dict.fromkeys(Group, 0))
        self._changes = Follower()
        self._groups: dict[str, Group] = {}
        self._ticks: dict[str, int] = {}  # of enabled schedules, the oldest tick without a run or a reason
        self._finder = TickFinder()
        self._reading = asyncio.Lock()

    async def read(self, table: Table, now_ms: int) -> None:
        """Read what has changed since the last call."""
        async with self._reading:
            keys = self._changes.take(table.schedule_changes)
            if keys is None:
                self._groups.clear()
                self._ticks.clear()
                self.counts = Counter(dict.fromkeys(Group, 0))
                keys = {f"{project}/{name}" for project, jobs in table.rows.jobs.items() for name in jobs}
            for number, key in enumerate(keys, 1):
                self._place(table.rows, key, now_ms)
                if number % AT_ONCE == 0:
                    await asyncio.sleep(0)

    def _place(self, rows: TableImage, key: str, now_ms: int) -> None:
        group, tick_ms = self._look_at(rows, key, now_ms)
        before = self._groups.pop(key, None)
        if before is not None:
            self.counts[before] -= 1
        if group is not None:
            self.counts[group] += 1
            self._groups[key] = group
        if tick_ms is not None:
            self._ticks[key] = tick_ms
        else:
            self._ticks.pop(key, None)

    def _look_at(self, rows: TableImage, key: str, now_ms: int) -> tuple[Group | None, int | None]:
        """Return the group of a schedule, and its oldest tick without a run or a reason."""
        project, _, name = key.partition("/")
        job = rows.jobs.get(project, {}).get(name)
        row = rows.schedules.get(key)
        if job is None or not job.interval:
            return None, None
        if row is None or (row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER):
            return Group.NOT_TAKEN_OVER, None
        if row.off is not None or row.terms.obstacle:
            return Group.DISABLED if row.off is not None else Group.INVALID, None
        try:
            tick_ms = self._finder.undecided_ms(row, schedule_ticks.mark_ms(rows, project, name))
        except ValueError:  # see `TickFinder.status`
            return Group.INVALID, None
        if tick_ms is not None and tick_ms <= now_ms and row.terms.timetable.catch_up:
            following_ms = self._finder.undecided_ms(row, tick_ms)
            if following_ms is not None and following_ms <= now_ms:
                return Group.CATCHING_UP, None
        return Group.ENABLED, tick_ms

    def lag_ms(self, table: Table, now_ms: int) -> int:
        """Return for how long the oldest due tick has waited, 0 if none waits. Schedules that catch up do not count."""
        behind = table.schedule_changes.catching_up  # its last tick waits for the runs of the earlier ones
        return max(0, now_ms - min((at_ms for key, at_ms in self._ticks.items() if key not in behind), default=now_ms))

    def next_ms(self, now_ms: int) -> int | None:
        """Return the next tick of any schedule, or None."""
        oldest_ms = min(self._ticks.values(), default=now_ms)
        if oldest_ms > now_ms:
            return oldest_ms
        return min((tick_ms for tick_ms in self._ticks.values() if tick_ms > now_ms), default=None)
