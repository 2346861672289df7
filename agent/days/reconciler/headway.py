"""How far a producer of large values may run ahead of its readers in a repair (docs/design/data.md).

Without a limit, a backfill of a year would first run all 365 loads. Their values would fill the disk, and be deleted
before the job below has read them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from agent.lineage.job_keys import job_of
from agent.runtable.indexes.change_list import ChangeList, Follower
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.replay_rows import Replay
from agent.util.value_file import Held

_NO_CHANGES: Final = ChangeList()


class Stock(NamedTuple):
    """The large values on the leader's disk.

    Attributes:
        values: those of each job, by id.
        sizes: the bytes of the largest value of each job that has returned one.
        bytes_max: the space for all values.
        changes: the jobs (`project/job`) whose values or size have changed.
    """

    values: Mapping[JobKey, Mapping[str, Held]] = {}
    sizes: Mapping[JobKey, int] = {}
    bytes_max: int = 0
    changes: ChangeList = _NO_CHANGES


class Stage(NamedTuple):
    """How far a job of a repair has come in the ticks of a producer. Its many readers are at few different stages.

    Attributes:
        repair_ms: when the repair began.
        next_ms: the next tick that the reader will start.
        first_needed_ms, last_needed_ms: the range of the producer's ticks that its oldest unfinished tick needs.
    """

    repair_id: str
    repair_ms: int
    next_ms: int
    first_needed_ms: int
    last_needed_ms: int


class Reading(NamedTuple):
    """The progress of a job of a repair in reading the values of one producer.

    has_finished_run: the reader has shown in this repair whether its own values are large.
    """

    producer: JobKey
    stage: Stage
    has_finished_run: bool


def readings_of(
    replay: Replay, position: int, next_ms: int, gates: Sequence[GatePlan], producers: Collection[JobKey]
) -> Iterator[Reading]:
    """Yield how far a job of a repair has come in reading the large values of its upstream jobs.

    Args:
        replay, position: the job, by its place in a replay of the repair.
        next_ms: the next tick that it will start.
        gates: what its oldest unfinished tick waits for.
        producers: its upstream jobs that return large values.
    """
    for gate in gates:
        producer = (gate.project, gate.job)
        if producer not in producers:
            continue
        needed = gate.ticks_ms or (next_ms,)  # if the gate awaits no tick, the reader's own time stands in
        stage = Stage(replay.public_id, replay.created_at_ms, next_ms, needed[0], needed[-1])
        yield Reading(producer, stage, has_finished_run=bool(replay.progress[position].counts))


class Headway:
    """How far the readers of large values have come. A pass visits producers first, so they see the pass before."""

    def __init__(self) -> None:
        self._follower = Follower()
        self._bytes_max = 0
        self._sizes: dict[JobKey, int] = {}
        # A reader without a finished run is assumed to return values as large as those of this producer.
        self._sized_like: dict[JobKey, JobKey] = {}
        self._of_readers: dict[JobKey, Sequence[Reading]] = {}
        self._stages: dict[JobKey, dict[Stage, set[JobKey]]] = {}  # the readers of each producer, by their stage
        # The bytes that each repair has yet to read: in all, and by producer.
        self._unread: Counter[str] = Counter()
        self._unread_of: dict[JobKey, dict[str, int]] = {}
        self._uncounted: set[JobKey] = set()  # the producers whose entry is outdated

    @property
    def producer_count(self) -> int:
        """The number of jobs that have returned large values."""
        return len(self._sizes)

    def has_values(self, job: JobKey) -> bool:
        """Return whether a job has returned large values, or is assumed to."""
        return job in self._sizes or job in self._sized_like

    def is_assumed(self, job: JobKey) -> bool:
        """Return whether the size of a job's values is only assumed."""
        return job not in self._sizes

    def size_of(self, job: JobKey) -> int:
        """Return the bytes that the next value of a job is expected to have, or 0 if it returns no large ones."""
        while job not in self._sizes and job in self._sized_like:
            job = self._sized_like[job]
        return self._sizes.get(job, 0)

    def restock(self, stock: Stock) -> list[JobKey]:
        """Count the unread values for a new pass. Return the jobs that have their first value, or a larger one."""
        self._bytes_max = stock.bytes_max
        paths = self._follower.take(stock.changes)
        changed = list(stock.sizes if paths is None else map(job_of, paths))
        resized = [job for job in changed if stock.sizes.get(job) != self._sizes.get(job)]
        for job in resized:
            self._sizes[job] = stock.sizes[job]
        for producer in self._uncounted.union(changed):
            self._count_unread(producer, stock.values.get(producer, {}).values())
        self._uncounted.clear()
        return resized

    def _count_unread(self, producer: JobKey, values: Collection[Held]) -> None:
        """Count the values of a job that were stored since a repair began, and that its jobs have yet to read."""
        slowest: dict[str, Stage] = {}  # by repair
        for stage in self._stages.get(producer, ()):
            known = slowest.get(stage.repair_id)
            if known is None or stage.first_needed_ms < known.first_needed_ms:
                slowest[stage.repair_id] = stage
        unread = {}
        for repair_id, stage in slowest.items():
            of_repair = (value for value in values if value.at_ms >= stage.repair_ms)
            unread[repair_id] = sum(value.size for value in of_repair if value.tick_ms >= stage.first_needed_ms)
        self._unread -= Counter(self._unread_of.get(producer))
        self._unread += Counter(unread)
        self._unread_of[producer] = unread

    def producers_of(self, reader: JobKey) -> list[JobKey]:
        """Return the jobs that must stay close to a reader."""
        return [reading.producer for reading in self._of_readers.get(reader, ())]

    def note(self, reader: JobKey, readings: Sequence[Reading]) -> set[JobKey]:
        """Record how far a reader has come. If that has changed, return its earlier and its present producers."""
        if tuple(readings) == self._of_readers.get(reader, ()):
            return set()
        concerned = set(self.producers_of(reader))
        self._forget(reader)

        self._of_readers[reader] = tuple(readings)
        for reading in readings:
            concerned.add(reading.producer)
            self._stages.setdefault(reading.producer, {}).setdefault(reading.stage, set()).add(reader)
            if not reading.has_finished_run:
                self._sized_like.setdefault(reader, reading.producer)
        self._uncounted |= concerned
        return concerned

    def _forget(self, reader: JobKey) -> None:
        """Remove a reader from its stages."""
        for producer, stage in {(reading.producer, reading.stage) for reading in self._of_readers.get(reader, ())}:
            stages = self._stages[producer]
            stages[stage].remove(reader)
            if not stages[stage]:
                del stages[stage]
        self._sized_like.pop(reader, None)

    def space_of(self, repair_id: str) -> int:
        """Return the bytes that a repair may add to its unread values, which can be negative.

        These values may take half of the space. The other half is kept for the values that readers need next.
        """
        return self._bytes_max // 2 - self._unread[repair_id]

    def lagging(self, repair_id: str, producer: JobKey, tick_ms: int) -> dict[Stage, set[JobKey]]:
        """Return the readers in a repair whose oldest unfinished tick does not need this tick of a producer yet."""
        return {
            stage: readers
            for stage, readers in self._stages.get(producer, {}).items()
            if stage.repair_id == repair_id and tick_ms > stage.last_needed_ms
        }


def lead_over(
    lagging: Mapping[Stage, set[JobKey]],
    ticks: Sequence[int],
    tick_ms: int,
    most_active: Callable[[set[JobKey]], int],
) -> int:
    """Return how many ticks a producer would be ahead of its slowest reader.

    Args:
        lagging: the readers that do not need the tick yet.
        ticks: all ticks of the producer in the repairs, in order.
        tick_ms: the tick that could start.
        most_active: returns the largest number of unfinished runs that repairs have created for one of some jobs.
    """
    lead = 0
    for stage, readers in lagging.items():
        if tick_ms > stage.next_ms:
            ticks_ahead = bisect_right(ticks, tick_ms) - bisect_right(ticks, stage.next_ms)
            being_read = most_active(readers)  # the values that its unfinished runs have still count
            lead = max(lead, ticks_ahead + being_read)
    return lead
