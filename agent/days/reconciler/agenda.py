"""The reconciler's agenda: the jobs that a pass visits, and what the other jobs wait for (docs/design/repairs.md).

A job is *woken* when something has changed for it. A job whose next tick waits for a limit that it shares with other
jobs stands in a *line*. When that limit has room, the line wakes one job after the other until the room is taken.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from heapq import heappop, heappush
from typing import Final, NamedTuple

from agent.runtable.indexes.dependencies import JobKey

CLOSED: Final = -1  # the room of a line of which no job can start


class Limit(Enum):
    """A limit that several jobs of a repair share."""

    PLACES = auto()  # its `--parallel`
    PLACES_NEAR_VALUES = auto()  # the same for jobs that may return large values, which a survey holds back
    NAMESPACE = auto()  # the unfinished runs of a namespace
    VALUES = auto()  # the large values that its jobs have yet to read


class Line(NamedTuple):
    """The jobs of one repair that wait for one limit. Only a line for a namespace has the last two fields."""

    repair_id: str
    limit: Limit
    project: str = ""
    namespace: str = ""


class Wait(NamedTuple):
    """The line in which a job stands, and the room that it needs there: one run, or the bytes of a value."""

    line: Line
    need: float = 1


class Agenda:
    """The jobs of all repairs, and those above them. A job's *rank* is its place in the order of a pass.

    Attributes:
        upstreams: the direct dependencies of each job, upstream jobs first.
        readers: the jobs that depend directly on each job.
    """

    def __init__(self) -> None:
        self.upstreams: Mapping[JobKey, Sequence[JobKey]] = {}
        self.readers: dict[JobKey, list[JobKey]] = {}
        self._jobs: list[JobKey] = []
        self._ranks: dict[JobKey, int] = {}
        self._woken: set[int] = set()
        self._lines: dict[Line, list[int]] = {}  # sorted ranks
        self._waits: dict[int, Wait] = {}  # by rank
        self._alarms_ms: dict[JobKey, int] = {}
        # The present pass.
        self._visited_rank = -1
        self._ranks_ahead: list[int] = []  # a heap, which can have a rank twice

    def set_jobs(self, upstreams: Mapping[JobKey, Sequence[JobKey]]) -> None:
        """Replace the jobs and their order between two passes. New jobs are woken, and the others keep their waits."""
        asleep = {key for key, rank in self._ranks.items() if rank not in self._woken}
        waits = {self._jobs[rank]: wait for rank, wait in self._waits.items()}

        self.upstreams = upstreams
        self.readers = {}
        for key, above in upstreams.items():
            for upstream in above:
                self.readers.setdefault(upstream, []).append(key)
        self._jobs = list(upstreams)
        self._ranks = {key: rank for rank, key in enumerate(upstreams)}

        self._woken = {rank for key, rank in self._ranks.items() if key not in asleep}
        self._alarms_ms = {key: at_ms for key, at_ms in self._alarms_ms.items() if key in upstreams}
        self._lines = {}
        self._waits = {}
        for key in upstreams:
            if key in waits:
                self.set_wait(key, waits[key])

    def wake(self, jobs: Iterable[JobKey]) -> None:
        """Let the present pass visit some jobs, or the next pass if this one is past them. Ignores unknown jobs."""
        for key in jobs:
            if key in self._ranks:
                self._wake(self._ranks[key])

    def _wake(self, rank: int) -> None:
        if rank not in self._woken and rank > self._visited_rank:
            heappush(self._ranks_ahead, rank)
        self._woken.add(rank)

    def is_woken(self, key: JobKey) -> bool:
        """Return whether a visit of a job is due."""
        return self._ranks[key] in self._woken

    def visits(self, room_of: Callable[[Line], float], *, of_all_jobs: bool) -> Iterator[tuple[JobKey, bool]]:
        """Yield the jobs of a pass in their order, each with whether it was woken. The caller can stop after any visit.

        Args:
            room_of: returns the room that a line has at this point of the pass.
            of_all_jobs: the pass also visits the jobs that nothing has woken.
        """
        self._visited_rank = -1
        self._ranks_ahead = sorted(self._ranks.values() if of_all_jobs else self._woken)
        for line in self._lines:
            self._wake_next(line, room_of(line))
        while self._ranks_ahead:
            rank = heappop(self._ranks_ahead)
            if rank == self._visited_rank:
                continue
            self._visited_rank = rank
            is_woken = rank in self._woken
            self._woken.discard(rank)
            wait = self._waits.get(rank)
            yield self._jobs[rank], is_woken
            if is_woken and wait is not None:  # it may have left room for the jobs behind it
                self._wake_next(wait.line, room_of(wait.line))

    # -- lines ---------------------------------------------------------------------------------------------------------

    def set_wait(self, key: JobKey, wait: Wait | None) -> None:
        """Put a job into a line, or with None into no line."""
        rank = self._ranks[key]
        earlier = self._waits.pop(rank, None)
        if earlier is not None:
            ranks = self._lines[earlier.line]
            del ranks[bisect_left(ranks, rank)]
            if not ranks:
                del self._lines[earlier.line]
        if wait is not None:
            self._waits[rank] = wait
            insort(self._lines.setdefault(wait.line, []), rank)

    def waits_for(self, key: JobKey, limit: Limit) -> bool:
        """Return whether a job stands in a line for this limit."""
        wait = self._waits.get(self._ranks[key])
        return wait is not None and wait.line.limit is limit

    def has_line(self, limit: Limit) -> bool:
        """Return whether any job waits for this limit."""
        return any(line.limit is limit for line in self._lines)

    def _wake_next(self, line: Line, room: float) -> None:
        """Wake the first job of a line that the pass has yet to reach, and for which the room is enough."""
        if room == CLOSED:
            return
        ranks = self._lines.get(line, [])
        for position in range(bisect_right(ranks, self._visited_rank), len(ranks)):
            rank = ranks[position]
            if self._waits[rank].need <= room:
                self._wake(rank)
                return

    # -- alarms --------------------------------------------------------------------------------------------------------

    @property
    def next_alarm_ms(self) -> int | None:
        """The earliest time at which a job must be visited without any change."""
        return min(self._alarms_ms.values(), default=None)

    def set_alarm(self, key: JobKey, at_ms: int | None) -> None:
        """Set the time at which a job is woken, or with None remove it."""
        if at_ms is None:
            self._alarms_ms.pop(key, None)
        else:
            self._alarms_ms[key] = at_ms

    def ring_alarms(self, now_ms: int) -> None:
        """Wake the jobs whose time has come."""
        self.wake(key for key, at_ms in self._alarms_ms.items() if at_ms <= now_ms)
