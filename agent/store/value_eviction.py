"""Which large values an agent deletes to make room (docs/design/data.md#values)."""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.util.pacing import in_slices
from agent.util.value_file import Held, Kind


class Demand(IntEnum):
    """How much a value is wanted that no unfinished run needs. The lowest gives way first."""

    SPENT = 0  # all its readers have read it
    OPEN = 1  # a reader has failed or has had no run, or no reader is known
    AWAITED = 2  # a schedule, a repair or a replay will run a reader


class Rank(IntEnum):
    """The order in which the classes of values give way. A new value displaces none of a higher rank."""

    ARTIFACT = 0
    UNCLAIMED = 1  # an upload that no run has named
    SPARE = 2
    ORDINARY = 3  # a return value, or the upload of a run


def rank_of(held: Held) -> Rank:
    """Return the rank of a value."""
    if held.kind is Kind.ARTIFACT:
        return Rank.ARTIFACT
    if held.is_unclaimed:
        return Rank.UNCLAIMED
    return Rank.SPARE if held.spare else Rank.ORDINARY


DemandOf = Callable[[Held], Awaitable[Demand]]


@dataclass(slots=True)
class Needs:
    """The values that unfinished runs need: their own, those that they keep, and those of what they await."""

    _runs: set[str] = field(default_factory=set)
    _ticks: set[tuple[str, str, str, int]] = field(default_factory=set)
    _uploads: set[str] = field(default_factory=set)
    _all_uploads_of: set[tuple[str, str]] = field(default_factory=set)

    def add(self, run: Run) -> None:
        """Add an unfinished run."""
        self._runs.update((run.id, *(one.kept.run_id for one in run.instances if one.kept is not None)))
        for plan in (gate.plan for gate in run.gates if gate.plan.kind is not GateKind.PAST):
            self._runs.add(plan.run_id)
            self._ticks.update((plan.project, run.namespace, plan.job, tick_ms) for tick_ms in plan.ticks_ms)

    def add_uploads(self, run: Run, ids: Iterable[str] | None) -> None:
        """Add the uploads that an unfinished run names. None: they are not known."""
        if ids is None:
            self._all_uploads_of.add((run.project, run.namespace))
        else:
            self._uploads.update(ids)

    def __call__(self, held: Held) -> bool:
        """Return whether a value is needed."""
        if held.kind is Kind.UPLOAD:
            return held.id in self._uploads or held.scope in self._all_uploads_of
        if held.kind is not Kind.RESULT:
            return False
        return held.run in self._runs or (held.project, held.namespace, held.job, held.tick_ms) in self._ticks


async def demands(values: Iterable[Held], size: int, demand: DemandOf) -> dict[str, Demand]:
    """Return the demand for values by their ids, oldest first, until each namespace has spent ones of a size."""
    found = {}
    spent = Counter[tuple[str, str]]()
    async for held in in_slices(sorted(values, key=lambda held: held.at_ms)):
        if rank_of(held) is Rank.ORDINARY and spent[held.project, held.namespace] < size:
            found[held.id] = await demand(held) if held.kind is Kind.RESULT else Demand.OPEN
            spent[held.project, held.namespace] += held.size if found[held.id] is Demand.SPENT else 0
    return found


def evicted_artifacts(artifacts: Iterable[Held], amount: int, weight: Callable[[Held], int]) -> list[Held]:
    """Return artifacts whose weights add up to an amount, or all of them.

    The job that uses the most loses its oldest first, starting with successful attempts. Its newest go last.
    """
    if amount <= 0:
        return []
    by_job = defaultdict[tuple[str, str], list[Held]](list)
    for held in sorted(artifacts, key=lambda held: -held.at_ms):
        by_job[held.project, held.job].append(held)
    for queue in by_job.values():  # the next to go is at the end
        queue[1:] = sorted(queue[1:], key=lambda held: not held.failed)
    largest = [(-sum(map(weight, queue)), queue[-1].at_ms, job) for job, queue in by_job.items()]
    heapq.heapify(largest)
    found = []
    while amount > 0 and largest:
        negated_use, _at_ms, job = heapq.heappop(largest)
        queue = by_job[job]
        found.append(held := queue.pop())
        amount -= weight(held)
        if queue:
            heapq.heappush(largest, (negated_use + weight(held), queue[-1].at_ms, job))
    return found


def surplus(pool: Sequence[Held], others: Sequence[Held], bytes_max: int, count_max: int) -> list[Held]:
    """Return the values of a pool that exceed the limits of their class, in the order of `evicted_artifacts`.

    others: they count towards the limits too, but cannot be deleted.
    """
    counted = [*pool, *others]
    found = evicted_artifacts(pool, sum(held.size for held in counted) - bytes_max, lambda held: held.size)
    ids = {held.id for held in found}
    rest = (held for held in pool if held.id not in ids)
    return found + evicted_artifacts(rest, len(counted) - len(found) - count_max, lambda _held: 1)


def _evicted_uploads(values: Iterable[Held], size: int, is_needed: Callable[[Held], bool], new: Held) -> list[Held]:
    """Return the oldest uploads of finished runs in a new upload's namespace. They would else block it for weeks."""
    found = []
    for held in sorted(values, key=lambda held: held.at_ms):
        is_used_up = held.kind is Kind.UPLOAD and not held.is_unclaimed and not is_needed(held)
        if size > 0 and is_used_up and held.scope == new.scope:
            found.append(held)
            size -= held.size
    return found


def evicted(
    values: Iterable[Held],
    size: int,
    is_needed: Callable[[Held], bool],
    new: Held | None = None,
    wanted: Mapping[str, Demand] | None = None,
) -> list[Held]:
    """Return values that have a size together, or less if the rest is needed.

    They give way by rank. New artifacts compete with the stored ones, so `new` itself can be in the result.

    new: the value for which the room is. An unclaimed upload displaces artifacts and its namespace's old uploads.
    wanted: the result of `demands`.
    """
    highest = Rank.ORDINARY if new is None else rank_of(new)
    ranked = defaultdict[Rank, list[Held]](list)
    for held in values:
        ranked[rank_of(held)].append(held)
    if new is not None and highest is Rank.ARTIFACT:
        return evicted_artifacts([*ranked[Rank.ARTIFACT], new], size, lambda held: held.size)
    found = evicted_artifacts(ranked[Rank.ARTIFACT], size, lambda held: held.size)
    size -= sum(held.size for held in found)
    if new is not None and highest is Rank.UNCLAIMED:
        return found + _evicted_uploads(ranked[Rank.ORDINARY], size, is_needed, new)
    unused = [held for held in ranked[Rank.UNCLAIMED] if not is_needed(held)] + ranked[Rank.SPARE]
    for held in sorted(unused, key=lambda held: (rank_of(held), held.at_ms)):
        if size > 0:
            found.append(held)
            size -= held.size
    if highest is Rank.SPARE:
        return found
    return found + _evicted_ordinary(ranked[Rank.ORDINARY], size, is_needed, new, wanted or {})


def _evicted_ordinary(
    values: list[Held], size: int, is_needed: Callable[[Held], bool], new: Held | None, wanted: Mapping[str, Demand]
) -> list[Held]:
    """Return spent values first. Then the largest namespace loses its least wanted values, and of those the oldest.

    `new` displaces only spent values of a namespace that is smaller than its own.
    """

    def demand(held: Held) -> Demand:
        return wanted.get(held.id, Demand.AWAITED)

    found = []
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
