"""Which large values an agent deletes to make room (docs/design/values.md)."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.util.value_file import Held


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


def evicted(
    values: Iterable[Held], size: int, is_needed: Callable[[Held], bool], new: Held | None = None
) -> list[Held]:
    """Return the oldest values of the largest namespaces, until they have a size. They have less if the rest is needed.

    new: the value for which the room is. It displaces no value of a namespace that is smaller than its own.
    """
    used, spare = Counter[tuple[str, str]](), defaultdict[tuple[str, str], list[Held]](list)
    for held in sorted(values, key=lambda held: -held.at_ms):
        used[held.project, held.namespace] += held.size
        if not is_needed(held):
            spare[held.project, held.namespace].append(held)
    own = None if new is None else (new.project, new.namespace)
    if new is not None:
        used[new.project, new.namespace] += new.size
    found = []
    while size > 0:
        largest = max((scope for scope in used if spare[scope] or scope == own), key=used.__getitem__, default=None)
        if largest is None or not spare[largest]:
            break
        found.append(held := spare[largest].pop())
        used[largest] -= held.size
        size -= held.size
    return found
