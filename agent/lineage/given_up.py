"""The ticks that an operator has given up for one partition key (docs/design/partitions.md#given-up-ticks).

If the 5 March load of `kiel` failed and was dismissed, no repair can rerun that key's 5 March report. Both ticks are
*given up*. They may stay stale forever, so a fan-in must not wait for them to become fresh.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from agent.jobspec.reads import Read, Reader, reads
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import record_of
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.util.graphs import breadth_first


class GivenUpTicks:
    """Finds given-up ticks. Its coroutines raise ValueError, and whatever `read_job` raises.

    Args:
        about_to_dismiss: the ticks that count as dismissed although the table does not say so yet, as the first and
            last tick of each range.
    """

    def __init__(
        self,
        table: Table,
        read_job: Callable[[JobKey], Awaitable[Reader | None]],
        about_to_dismiss: dict[JobKey, list[tuple[int, int]]] | None = None,
    ) -> None:
        self._table = table
        self._read_job = read_job
        self._about_to_dismiss = about_to_dismiss or {}

    async def among_inputs(self, reader: JobKey, found: Iterable[Read]) -> frozenset[Tick]:
        """Return the given-up ticks among those that a job reads as a fan-in."""
        given_up = []
        for read in found:
            if partitions.fans_in(self._table, reader, read.job) and self._may_have_any(read.job):
                ticks = (Tick(*read.job, tick_ms) for tick_ms in read.with_late)
                given_up += [tick for tick in ticks if await self.has(tick)]
        return frozenset(given_up)

    async def has(self, tick: Tick) -> bool:
        """Return whether a member's tick is dismissed, or waits for a given-up tick of the same key."""
        if self._is_dismissed(tick):
            return True
        upstreams = set(filter(self._may_have_any, self._upstream_members(tick.key)))
        reader = await self._read_job(tick.key) if upstreams else None
        if reader is None:
            return False
        for read in reads(reader, tick.tick_ms, TICKS_MAX, upstreams):
            if not read.direct or not reader.links[read.job].strict:
                continue
            for tick_ms in read.awaited:
                if await self.has(Tick(*read.job, tick_ms)):
                    return True
        return False

    def _is_dismissed(self, tick: Tick) -> bool:
        record = record_of(self._table, tick.key)
        if record.states.at(tick.tick_ms) is TickState.SUCCESS:
            return False
        ranges = self._about_to_dismiss.get(tick.key, ())
        return record.dismissed.covers(tick.tick_ms) or any(first <= tick.tick_ms <= last for first, last in ranges)

    def _may_have_any(self, member: JobKey) -> bool:
        """Return whether a member or its key's upstream jobs have dismissed ticks. This quick check reads no spec."""
        for key in breadth_first([member], self._upstream_members):
            if key in self._about_to_dismiss or not record_of(self._table, key).dismissed.is_empty:
                return True
        return False

    def _upstream_members(self, member: JobKey) -> list[JobKey]:
        upstreams = job_links.upstreams(self._table, member)
        return [key for key in upstreams if partitions.are_paired(self._table, member, key)]
