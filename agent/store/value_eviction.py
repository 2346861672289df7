"""Which large values an agent deletes to make room (docs/design/data.md#values)."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.util.pacing import in_slices
from agent.util.value_file import Held


class Demand(IntEnum):
    """How much a value is wanted that no unfinished run needs. The lowest gives way first."""

    SPENT = 0  # all its readers have read it
    OPEN = 1  # a reader has failed or has had no run, or no reader is known
    AWAITED = 2  # a schedule, a repair or a replay will run a reader


DemandOf = Callable[[Held], Awaitable[Demand]]


@dataclass(slots=True)
class Needs:
    """The values that unfinished runs need: their own, those that they keep, and those of what they await."""

    _runs: set[str] = field(default_factory=set)
    _ticks: set[tuple[str, str, str, int]] = field(default_factory=set)

    def add(self, run: Run) -> None:
        """Add an unfinished run."""
        self._runs.update((run.id, *(one.kept.run_id for one in run.instances if one.kept is not None)))
        for plan in (gate.plan for gate in run.gates if gate.plan.kind is not GateKind.PAST):
            self._runs.add(plan.run_id)
            self._ticks.update((plan.project, run.namespace, plan.job, tick_ms) for tick_ms in plan.ticks_ms)

    def __call__(self, held: Held) -> bool:
        """Return whether a value is needed."""
        return held.run in self._runs or (held.project, held.namespace, held.job, held.tick_ms) in self._ticks


async def demands(values: Iterable[Held], size: int, demand: DemandOf) -> dict[str, Demand]:
    """Return the demand for values by their ids, oldest first, until each namespace has spent ones of a size."""
    found = {}
    spent = Counter[tuple[str, str]]()
    async for held in in_slices(sorted(values, key=lambda held: held.at_ms)):
        if not held.spare and spent[held.project, held.namespace] < size:
            found[held.id] = await demand(held)
            spent[held.project, held.namespace] += held.size if found[held.id] is Demand.SPENT else 0
    return found


def evicted(
    values: Iterable[Held],
    size: int,
    is_needed: Callable[[Held], bool],
    new: Held | None = None,
    wanted: Mapping[str, Demand] | None = None,
) -> list[Held]:
    """Return values that have a size together, or less if the rest is needed.

    Spare files come first, and a new one displaces no value. Spent values are next.
    Then the largest namespace loses its least wanted values, and of those the oldest.

    new: the value for which the room is. It displaces only spent values of a namespace that is smaller than its own.
    wanted: the result of `demands`.
    """

    def demand(held: Held) -> Demand:
        return (wanted or {}).get(held.id, Demand.AWAITED)

    values = sorted(values, key=lambda held: (held.spare, -held.at_ms))
    found = []
    while size > 0 and values and values[-1].spare:
        found.append(values.pop())
        size -= found[-1].size
    if new is not None and new.spare:
        return found
    used = Counter[tuple[str, str]]()
    spare = defaultdict[tuple[str, str], list[Held]](list)
    for held in sorted(values, key=lambda held: (demand(held), held.at_ms), reverse=True):
        used[held.project, held.namespace] += held.size
        if not is_needed(held):
            spare[held.project, held.namespace].append(held)
    own = None if new is None else (new.project, new.namespace)
    if new is not None:
        used[new.project, new.namespace] += new.size
    while size > 0:
        scopes = [scope for scope in used if spare[scope] and demand(spare[scope][-1]) is Demand.SPENT]
        scopes = scopes or [scope for scope in used if spare[scope] or scope == own]
        largest = max(scopes, key=used.__getitem__, default=None)
        if largest is None or not spare[largest]:
            break
        found.append(held := spare[largest].pop())
        used[largest] -= held.size
        size -= held.size
    return found
