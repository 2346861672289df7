"""How far a producer of large values runs ahead of the jobs below it in a repair (docs/design/values.md)."""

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
    """The large values on the leader's disk. sizes: of the largest value of each job that has returned one."""

    values: Sequence[Held] = ()
    sizes: Mapping[JobKey, int] = {}
    bytes_max: int = 0


class _Reader(NamedTuple):
    """A job below a producer. next_ms: its first tick to start. awaited: by its oldest unfinished tick."""

    job: JobKey
    next_ms: int
    awaited: Sequence[int]


class Headway:
    """How far the jobs of repairs have come, as one pass has found it. The next pass renews its `stock`."""

    def __init__(self, stock: Stock) -> None:
        self.stock = stock
        self._sizes = dict(stock.sizes)
        self._below: dict[tuple[str, JobKey], list[_Reader]] = {}
        self._unread_bytes: dict[str, int] = {}

    def has_values(self, job: JobKey) -> bool:
        """Return whether a job has returned large values, or is assumed to."""
        return job in self._sizes

    def note(self, replay: Replay, position: int, next_ms: int, gates: Sequence[GatePlan]) -> None:
        """Note the next tick of a job, and the gates of its oldest unfinished one.

        Until one of its runs has ended, its values are assumed to be as large as its inputs.
        """
        job = replay.plan.jobs[position].project, replay.plan.jobs[position].job
        for gate in (gate for gate in gates if self.has_values((gate.project, gate.job))):
            reader = _Reader(job, next_ms, gate.ticks_ms or (next_ms,))
            self._below.setdefault((replay.parts[0], (gate.project, gate.job)), []).append(reader)
            if not replay.progress[position].counts:
                self._sizes.setdefault(job, self._sizes[gate.project, gate.job])

    def holds(self, replay: Replay, job: JobKey, ticks: Sequence[int], tick_ms: int, active: Counter[JobKey]) -> bool:
        """Return whether a tick waits for the jobs below it. ticks: of its job, in order. active: the runs by job."""
        if not self.has_values(job):
            return False
        ahead = [one for one in self._below.get((replay.parts[0], job), ()) if tick_ms > one.awaited[-1]]
        coming = self._sizes[job] + sum(count * self._sizes.get(key, 0) for key, count in active.items())
        if self._unread(replay) + coming > self.stock.bytes_max // 2:  # the other half is for what readers need next
            return bool(ahead or active[job])
        place = bisect_right(ticks, tick_ms)
        leads = (place - bisect_right(ticks, one.next_ms) + active[one.job] for one in ahead if tick_ms > one.next_ms)
        return max(leads, default=0) >= replay.plan.parallel

    def _unread(self, replay: Replay) -> int:
        """Return the size of the values that a repair has made, and has yet to read."""
        if (repair := replay.parts[0]) not in self._unread_bytes:
            self._unread_bytes[repair] = sum(
                held.size
                for held in self.stock.values
                if held.at_ms >= replay.created_at_ms
                if any(
                    held.tick_ms >= one.awaited[0] for one in self._below.get((repair, (held.project, held.job)), ())
                )
            )
        return self._unread_bytes[repair]
