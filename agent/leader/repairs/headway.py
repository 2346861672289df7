"""How far a producer of large values may run ahead of its readers in a repair (docs/design/data.md).

Without a limit, a backfill of a year would first run all 365 loads. Their values would fill the disk, and be deleted
before the job below has read them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.replay_rows import Replay
from agent.util.value_file import Held


class Stock(NamedTuple):
    """The large values on the leader's disk.

    Attributes:
        sizes: the bytes of the largest value of each job that has returned one.
        bytes_max: the space for all values.
    """

    values: Sequence[Held] = ()
    sizes: Mapping[JobKey, int] = {}
    bytes_max: int = 0


class _Reader(NamedTuple):
    """The progress of a job that reads a producer's values.

    Attributes:
        next_ms: the next tick that it will start.
        first_needed_ms, last_needed_ms: the range of the producer's ticks that its oldest unfinished tick needs.
    """

    job: JobKey
    next_ms: int
    first_needed_ms: int
    last_needed_ms: int


class Headway:
    """How far the readers of large values have come in one pass. The next pass renews `stock`, and then asks it."""

    def __init__(self, stock: Stock) -> None:
        self.stock = stock
        self._sizes = dict(stock.sizes)
        self._readers: dict[tuple[str, JobKey], list[_Reader]] = {}  # by repair and producer
        self._unread_cache: dict[str, int] = {}  # by repair

    def has_values(self, job: JobKey) -> bool:
        """Return whether a job has returned large values, or is assumed to."""
        return job in self._sizes

    def note(self, replay: Replay, position: int, next_ms: int, gates: Sequence[GatePlan]) -> None:
        """Record how far a job of a repair has come in reading the large values of its upstream jobs.

        Args:
            replay, position: the job, by its place in a replay of the repair.
            next_ms: the next tick that it will start.
            gates: what its oldest unfinished tick waits for.
        """
        planned = replay.plan.jobs[position]
        job = (planned.project, planned.job)
        repair_id = replay.public_id
        has_finished_run = bool(replay.progress[position].counts)
        for gate in gates:
            producer = (gate.project, gate.job)
            if not self.has_values(producer):
                continue
            # If the gate awaits no tick, the reader's own time stands in.
            needed = gate.ticks_ms or (next_ms,)
            reader = _Reader(job, next_ms, first_needed_ms=needed[0], last_needed_ms=needed[-1])
            self._readers.setdefault((repair_id, producer), []).append(reader)
            if not has_finished_run:  # assume that its own values are as large as its input
                self._sizes.setdefault(job, self._sizes[producer])

    def holds(self, replay: Replay, job: JobKey, ticks: Sequence[int], tick_ms: int, active: Counter[JobKey]) -> bool:
        """Return whether the next tick of a producer must wait until its readers have caught up.

        It waits once it is `parallel` ticks ahead of a reader. If space is short, it runs only the ticks that its
        readers need now, one at a time.

        Args:
            replay: the part of the repair that has the tick.
            job: the producer.
            ticks: all its ticks in the repairs, in order.
            tick_ms: the tick that could start.
            active: the number of unfinished runs of repairs, by job.
        """
        if not self.has_values(job):
            return False
        repair_id = replay.public_id
        readers = self._readers.get((repair_id, job), ())
        # The readers whose oldest unfinished tick does not need this one yet.
        lagging = [reader for reader in readers if tick_ms > reader.last_needed_ms]
        if self._is_space_short(replay, job, active):
            return bool(lagging) or active[job] > 0

        lead = 0
        for reader in lagging:
            if tick_ms > reader.next_ms:
                ticks_ahead = bisect_right(ticks, tick_ms) - bisect_right(ticks, reader.next_ms)
                being_read = active[reader.job]  # the values that its unfinished runs have still count
                lead = max(lead, ticks_ahead + being_read)
        return lead >= replay.plan.parallel

    def _is_space_short(self, replay: Replay, job: JobKey, active: Counter[JobKey]) -> bool:
        """Return whether one more value of a job would let the unread values take over half of the space.

        The values of the `active` runs count too. The other half is kept for the values that readers need next.
        """
        coming_bytes = self._sizes[job]
        for key, run_count in active.items():
            coming_bytes += run_count * self._sizes.get(key, 0)
        return self._unread_bytes(replay) + coming_bytes > self.stock.bytes_max // 2

    def _unread_bytes(self, replay: Replay) -> int:
        """Return the size of the values that were stored since a repair began, and that its jobs have yet to read."""
        repair_id = replay.public_id
        if repair_id in self._unread_cache:
            return self._unread_cache[repair_id]
        total = 0
        for value in self.stock.values:
            if value.at_ms < replay.created_at_ms:
                continue
            producer = (value.project, value.job)
            readers = self._readers.get((repair_id, producer), ())
            if any(value.tick_ms >= reader.first_needed_ms for reader in readers):
                total += value.size
        self._unread_cache[repair_id] = total
        return total
