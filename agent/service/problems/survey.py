"""All open and stale ticks of the cluster at one time, and their roots grouped by cause."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from typing import Final

from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import past
from agent.runtable.ticks import job_names
from agent.service.auth.reach import Reach
from agent.service.problems.cause_patterns import common_patterns
from agent.service.problems.endings import Endings
from agent.service.problems.open_ticks import KINDS, OpenKind, OpenTickFinder, OpenTicks
from agent.service.problems.tick_ranges import Ticks, job_of, one_tick
from agent.service.problems.wait_graph import APART_MAX, Node, WaitGraph, reach
from agent.service.problems.waits import is_stuck
from agent.util.pacing import Steps

APART_TOTAL: Final = 20_000  # ticks with a cause of their own, beyond one for each range (P12)
ID_CHARACTERS: Final = 8
UNFINISHED_KIND: Final = "unfinished"  # of roots that are not open themselves
_URGENCY: Final = {kind: place for place, kind in enumerate((*OpenKind, UNFINISHED_KIND))}


@dataclass(frozen=True, slots=True)
class Census:
    """The open and the stale ticks, by `project/job`.

    Attributes:
        index: the log index that it includes.
        stale_by: the same stale ticks by their root, then by job.
        kinds: the number of open ticks.
    """

    finder: OpenTickFinder
    index: int
    open: dict[str, tuple[OpenTicks, ...]]
    stale: dict[str, list[Ticks]]
    stale_by: dict[str, dict[str, list[Ticks]]]
    kinds: Counter[OpenKind] = field(default_factory=Counter)

    def revision(self, root: str) -> int | None:
        """Return the revision of a root if that is why its own ticks are stale, else None."""
        table = self.finder.table
        own = self.stale_by[root].get(root)
        former = table.rows.records[root].revisions if own and root in table.rows.records else ()
        if not (own and former):
            return None
        by_past = past.is_needed(table, root) and own[0].first_ms > former[-1].until_ms
        return None if by_past else table.rows.schedules[root].terms.revision

    def marked(self, root: str) -> list[Ticks]:
        """Return the open ticks of a root of stale ticks that were marked as failed. Their repair begins there."""
        return [ticks for ticks in self.open.get(root, ()) if ticks.state is TickState.MARKED_FAILED]


@dataclass(slots=True)
class Group:
    """The roots with one cause, or those that one repair or replay has.

    Attributes:
        kind: why they are open, or would be; UNFINISHED_KIND if they only take their time.
        closed: they have ended and are not open, but hold up open ticks.
        former: the ids that the roots of a repair would have by their causes, unless other groups have them.
    """

    id: str
    kind: str
    closed: bool
    roots: list[int] = field(default_factory=list)
    ticks: int = 0
    blocks: bool = False
    former: dict[int, str] = field(default_factory=dict)

    @property
    def ids(self) -> set[str]:
        """All ids that select some of its roots."""
        return {self.id, *self.former.values()}

    def is_selected(self, root: int, ids: Container[str]) -> bool:
        """Return whether one of some ids selects a root of this group."""
        return self.id in ids or self.former.get(root) in ids

    @property
    def order(self) -> tuple[int, bool, int, str]:
        """Its place in a list apart from deadlines, the most urgent first."""
        return _URGENCY[self.kind], not self.blocks, -self.ticks, self.id


@dataclass(frozen=True, slots=True)
class Survey:
    """A census with its graph.

    Attributes:
        nodes: those of the open ticks, by job.
        groups, group_of: by id, and by root.
        unread: how many runs have a cause that is not read yet.
    """

    census: Census
    graph: WaitGraph
    nodes: dict[str, tuple[int, ...]]
    groups: dict[str, Group]
    group_of: dict[int, Group]
    unread: int


def total(ticks: Iterable[Ticks]) -> int:
    """Return the number of ticks in some ranges."""
    return sum(each.count for each in ticks)


def id_of(*cause: str) -> str:
    """Return the id of a group. It is the same on every agent, for as long as the group has this cause."""
    return hashlib.sha256("\0".join(cause).encode(errors="replace")).hexdigest()[:ID_CHARACTERS]


def stale_id(root: str) -> str:
    """Return the id of the ticks that are stale because of a job."""
    return id_of(TickState.STALE, root)


def take_census(finder: OpenTickFinder, index: int) -> Steps[Census]:
    """Return the open and the stale ticks of all jobs."""
    census = Census(finder, index, {}, {}, {})
    table = finder.table
    for key, record in list(table.rows.records.items()):
        project, job = job_of(key)
        for tick in map(finder.tick, finder.going(key)):
            if not tick.decided:
                yield from finder.decide(tick)
        if found := finder.open_ticks(project, job):
            census.open[key] = tuple(found)
        for each in found:
            census.kinds[each.kind] += each.count
        if record.stale.ends and (stale := finder.stale_ticks(project, job)):
            census.stale[key] = stale
            for by in record.stale_by:
                if stale := finder.stale_ticks(project, job, by.ticks):
                    census.stale_by.setdefault(job_names.meant(table, by.root), {}).setdefault(key, []).extend(stale)
        yield
    return census


def part_of(census: Census, within: Reach) -> Steps[Census]:
    """Return the part of a census that is within a reach, without `kinds`."""
    if within.everywhere:
        return census
    table = census.finder.table
    part = Census(census.finder, census.index, {}, {}, {})
    for key, open_ticks in census.open.items():
        if within.has_job(table, key):
            part.open[key] = open_ticks
        yield
    for key, stale in census.stale.items():
        if within.has_job(table, key):
            part.stale[key] = stale
        yield
    for root, by_job in census.stale_by.items():
        if own := {key: stale for key, stale in by_job.items() if key in part.stale}:
            part.stale_by[root] = own
        yield
    return part


def follow(
    census: Census, endings: Endings, within: Reach
) -> Steps[tuple[WaitGraph, dict[str, tuple[int, ...]], list[int]]]:
    """Return the graph of a census, the nodes of each job's open ticks, and the roots."""
    ranges = sum(map(len, census.open.values()))
    graph = WaitGraph(census.finder, endings, within, min(APART_MAX, APART_TOTAL // max(1, ranges)))
    nodes = {}
    for key, open_ticks in census.open.items():
        nodes[key] = graph.of_job(key, open_ticks)
        yield
    reached = yield from reach((number for numbers in nodes.values() for number in numbers), graph.above)
    return graph, nodes, [number for number in reached if not graph.nodes[number].above]


def group(graph: WaitGraph, roots: list[int]) -> Steps[tuple[dict[str, Group], dict[int, Group]]]:
    """Return the groups of some roots, by id and by root. A foreign job shares no group with another job."""
    lines = []
    heads = []
    for number in roots:
        node = graph.nodes[number]
        cause = graph.cause(number)
        lines.append((job_of(node.ticks.key)[1], cause.output if cause.explains else cause.how))
        how = node.ticks.key if graph.is_foreign(node.ticks.key) else cause.how if cause.explains else ""
        heads.append((kind_of(node), node.kind is None and is_stuck(node.ticks), how))
        yield
    patterns = yield from common_patterns(lines)
    ids: dict[object, str] = {}
    groups: dict[str, Group] = {}
    group_of = {}
    for number, head, pattern in zip(roots, heads, patterns, strict=True):
        if (head, pattern) not in ids:
            ids[head, pattern] = id_of(*map(str, head), *pattern)
        by_cause = ids[head, pattern]
        repair = _repair_of(graph, graph.nodes[number])
        own_id = by_cause if repair is None else id_of(OpenKind.REPAIRING, repair)
        found = groups.get(own_id)
        if found is None:
            found = groups[own_id] = Group(own_id, head[0] if repair is None else OpenKind.REPAIRING, head[1])
        if repair is not None:
            found.former[number] = by_cause
        found.roots.append(number)
        found.ticks += graph.nodes[number].ticks.count
        found.blocks = found.blocks or number in graph.below
        group_of[number] = found
        yield
    for found in groups.values():
        found.former = {number: by_cause for number, by_cause in found.former.items() if by_cause not in groups}
        yield
    return groups, group_of


def _repair_of(graph: WaitGraph, node: Node) -> str | None:
    """Return the repair or replay that runs an open root again, or has yet to come to it."""
    ticks = node.ticks
    finder = graph.finder
    is_due = node.kind is OpenKind.REPAIRING or (node.kind is not None and is_stuck(ticks))
    found = finder.replay_of(ticks) if is_due and not graph.is_foreign(ticks.key) else None
    return found if found and finder.replay_of(one_tick(ticks.key, ticks.first_ms, ticks.state)) == found else None


def kind_of(node: Node) -> str:
    """Return why some ticks are open, or would be if they were not closed."""
    if node.kind is not None or not is_stuck(node.ticks):
        return node.kind or UNFINISHED_KIND
    return KINDS.get(node.ticks.state, OpenKind.MISSED)
