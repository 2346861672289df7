"""How far a producer of large values runs ahead of the jobs below it in a repair (docs/design/values.md)."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence

from agent.runtable.indexes.dependencies import JobKey


class Headway:
    """The next ticks of the jobs of repairs, as one pass has found them."""

    def __init__(self) -> None:
        self._below: dict[tuple[str, JobKey], dict[JobKey, int]] = {}

    def note(self, repairs: Iterable[str], job: JobKey, upstreams: Sequence[JobKey], next_ms: int) -> None:
        """Note the first tick of a job that has yet to start."""
        for repair in repairs:
            for upstream in upstreams:
                self._below.setdefault((repair, upstream), {})[job] = next_ms

    def unread(self, repair: str, job: JobKey, ticks: Sequence[int], tick_ms: int, active: Counter[JobKey]) -> int:
        """Return how many values of a job the slowest job below it would have to read before that of a tick.

        It is 0 if each of them needs that tick next. ticks: those of the job, in order. active: the runs by job.
        """
        counts = [0]
        for reader, next_ms in self._below.get((repair, job), {}).items():
            if tick_ms > next_ms:
                counts.append(bisect_right(ticks, tick_ms) - bisect_right(ticks, next_ms) + active[reader])
        return max(counts)
