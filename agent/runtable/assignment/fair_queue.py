"""The order in which waiting instances are assigned: by weight, then job by job in turn.

The highest `priority_weight` goes first, and within one weight the jobs take turns. A stream of heavy work must not
starve the rest for ever. So about every fourth time that the weight would pass over the instance whose turn it is, that
instance goes first anyway. The names of the two instances and the number of the heavy one's attempts decide which times
these are, so nothing has to be counted or stored.

With a policy this order holds within each namespace, and the namespaces take turns first: the one with the fewest open
attempts, and of several such the one that has waited longest. So neither weights nor long tasks get a namespace more.
"""

from __future__ import annotations

import heapq
import zlib
from collections.abc import Iterable, Iterator
from typing import Final

from agent.runtable.indexes.pool_index import team_pool
from agent.runtable.indexes.ready_queue import InstanceKey, SchedulingKey
from agent.runtable.table import Table

IN_TURN_EVERY: Final = 4


class FairQueue:
    """The waiting instances of a table, in the order in which to assign them."""

    def __init__(self, table: Table) -> None:
        """Create the queue. The table must not change while it is used."""
        self._table = table
        self._waiting = table.waiting
        self._queues: dict[SchedulingKey, Iterator[tuple[int, InstanceKey]]] = {}
        self._heads: dict[SchedulingKey, tuple[int, InstanceKey]] = {}
        self._dropped: set[SchedulingKey] = set()
        self._weighs = len({need.weight for need in table.waiting.needs}) > 1
        self._by_turn: dict[str, list[tuple[int, SchedulingKey]]] = {}
        self._by_weight: dict[str, list[tuple[int, int, SchedulingKey]]] = {}
        teams = table.waiting.teams
        taken = table.taken.slots
        self._teams = sorted((taken.get(team_pool(team), 0), queue.turn, team) for team, queue in teams.items())
        self._last_turn = max((queue.turn for queue in teams.values()), default=0)

    def next(self) -> tuple[SchedulingKey, InstanceKey] | None:
        """Return the next instance, or None if none is left. It stays the next until `served` or `drop`."""
        while self._teams:
            team = self._teams[0][2]
            self._open(team)
            by_turn = self._by_turn[team]
            by_weight = self._by_weight[team]
            while by_turn and not self._stands(*by_turn[0]):
                heapq.heappop(by_turn)
            while by_weight and not self._stands(*by_weight[0][1:]):
                heapq.heappop(by_weight)
            if by_turn:
                need = self._either(by_turn[0][1], by_weight[0][2]) if by_weight else by_turn[0][1]
                return need, self.head(need)
            heapq.heappop(self._teams)
        return None

    def first_of(self, needs: Iterable[SchedulingKey]) -> SchedulingKey | None:
        """Return the need that would be next if only these waited, dropped or not. None = they have no instance.

        Namespaces do not count here: their order changes with each attempt, and the turn in a pool must last.
        """
        needs = list(needs)
        for need in needs:
            self._open(need.team)
        turns = {need: self._heads[need][0] for need in needs if need in self._heads}
        if not turns:
            return None
        in_turn = min(turns, key=lambda need: turns[need])
        return self._either(in_turn, min(turns, key=lambda need: (-need.weight, turns[need])))

    def head(self, need: SchedulingKey) -> InstanceKey:
        """Return the next instance of a need that has one left."""
        self._open(need.team)
        return self._heads[need][1]

    def turn(self, need: SchedulingKey) -> int:
        """Return the turn of a need's next instance. The lowest turn has waited longest."""
        self._open(need.team)
        return self._heads[need][0]

    def served(self, need: SchedulingKey) -> None:
        """Record that the instance which `next` has returned was assigned."""
        self._last_turn += 1
        heapq.heapreplace(self._teams, (self._teams[0][0] + 1, self._last_turn, need.team))
        following = next(self._queues[need], None)
        if following is None:
            del self._heads[need]
            return
        self._heads[need] = following
        self._push(following[0], need)

    def drop(self, need: SchedulingKey) -> None:
        """Drop a need: none of its instances can be assigned any more."""
        self._dropped.add(need)

    def _either(self, in_turn: SchedulingKey, heavy: SchedulingKey) -> SchedulingKey:
        """Return which goes first: the need whose turn it is, or the heaviest."""
        if heavy.weight <= in_turn.weight:
            return in_turn
        run_id, name = self.head(heavy)
        instance = self._table.instance((run_id, name))
        again = (str(instance.number),) if instance.number else ()  # a sensor returns with the same name, for hours
        passed = "/".join((run_id, name, *self.head(in_turn), *again))
        return heavy if zlib.crc32(passed.encode()) % IN_TURN_EVERY else in_turn

    def _open(self, team: str) -> None:
        """Read the needs of a namespace, once. A step with few free slots comes to few namespaces."""
        if team in self._by_turn:
            return
        self._by_turn[team] = []
        self._by_weight[team] = []
        for need in self._waiting.teams[team].needs:
            self._queues[need] = self._waiting.in_turn(need)
            self._heads[need] = next(self._queues[need])
            self._push(self._heads[need][0], need)

    def _push(self, turn: int, need: SchedulingKey) -> None:
        heapq.heappush(self._by_turn[need.team], (turn, need))
        if self._weighs:
            heapq.heappush(self._by_weight[need.team], (-need.weight, turn, need))

    def _stands(self, turn: int, need: SchedulingKey) -> bool:
        head = self._heads.get(need)
        return head is not None and head[0] == turn and need not in self._dropped
