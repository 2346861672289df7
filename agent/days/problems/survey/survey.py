"""All open and stale ticks of the cluster at one time: the census lists them, and the survey adds their causes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import Final, TypeVar

from agent.days.problems.census.open_kinds import OpenKind, OpenTicks
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.survey.endings import Endings
from agent.days.problems.survey.groups import Group, group_roots, id_of
from agent.days.problems.survey.wait_graph import WaitGraph, reachable
from agent.days.problems.survey.wait_nodes import APART_MAX
from agent.days.problems.tick_ranges import Ticks
from agent.lineage.stale_causes import causes_at
from agent.runtable.rows.tick_rows import Doubt, StaleCause, TickRecord, TickState
from agent.runtable.ticks import job_names, stale_ticks
from agent.service.auth.reach import Reach
from agent.util.pacing import Steps, in_slices

APART_TOTAL: Final = 20_000  # ticks with a cause of their own, beyond one for each range (P12)
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Census:
    """The open and the stale ticks, by `project/job`.

    Attributes:
        index: the log index that it includes.
        stale_by: the same stale ticks by their root, then by job.
        kinds: the number of open ticks.
        doubts: the doubtful ticks.
    """

    finder: OpenTickFinder
    index: int
    open: dict[str, tuple[OpenTicks, ...]]
    stale: dict[str, list[Ticks]]
    stale_by: dict[str, dict[str, list[Ticks]]]
    kinds: Counter[OpenKind] = field(default_factory=Counter)
    doubts: dict[str, list[Doubt]] = field(default_factory=dict)

    def cause_of(self, root: str) -> StaleCause:
        """Return why a job has made ticks stale: the cause that its own stale ticks show, or else INPUT."""
        if root not in self.stale_by[root]:
            return StaleCause.INPUT
        finder = self.finder
        timeline = finder.timelines.of(root)
        causes = set()
        for entry in finder.table.rows.records.get(root, TickRecord()).stale_by:
            for ticks in finder.stale_ticks(root, entry.ticks):
                causes.add(causes_at(finder.table, ticks.key, timeline, ticks.first_ms).get(ticks.key))
        by_priority = (StaleCause.REVISION, StaleCause.FAILED_RUN, StaleCause.LOOKBACK, StaleCause.FORGOTTEN_KEY)
        return next((cause for cause in by_priority if cause in causes), StaleCause.INPUT)

    def marked_and_stale(self, root: str) -> Iterator[Ticks]:
        """Yield the ticks of a job that were marked as failed, and all ticks that are stale because of the job."""
        yield from self.marked_as_failed(root)
        for ranges in self.stale_by.get(root, {}).values():
            yield from ranges

    def marked_as_failed(self, root: str) -> list[Ticks]:
        """Return the open ticks of a root of stale ticks that were marked as failed. Their repair begins there."""
        return [ticks for ticks in self.open.get(root, ()) if ticks.state is TickState.MARKED_FAILED]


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


def stale_id(root: str) -> str:
    """Return the id of the ticks that are stale because of a job."""
    return id_of(TickState.STALE, root)


def take_census(finder: OpenTickFinder, index: int) -> Steps[Census]:
    """Return the open and the stale ticks of all jobs. `index` is the log index that the table has reached."""
    census = Census(finder, index, open={}, stale={}, stale_by={})
    for path, record in list(finder.table.rows.records.items()):
        for tick in map(finder.tick, finder.unfinished_ticks(path)):
            if not tick.is_traced:  # it is not known yet whether this unfinished tick is blocked
                yield from finder.trace(tick)  # `open_ticks` would do this without a pause
        open_ticks = finder.open_ticks(path)
        if open_ticks:
            census.open[path] = tuple(open_ticks)
        for ticks in open_ticks:
            census.kinds[ticks.kind] += ticks.count
        if not record.stale.is_empty:
            _add_stale_ticks(census, path, record)
        if record.doubts and (doubts := finder.records.doubts(path)):
            census.doubts[path] = doubts
        yield
    return census


def _add_stale_ticks(census: Census, path: str, record: TickRecord) -> None:
    """Enter the stale ticks of a job in a census: all together, and under each job that has outdated them."""
    finder = census.finder
    all_stale = finder.stale_ticks(path)
    if not all_stale:
        return
    census.stale[path] = all_stale
    for stored_root, marks in stale_ticks.by_root(record).items():
        stale = finder.stale_ticks(path, marks)
        if stale:
            root = job_names.meant(finder.table, stored_root)
            by_job = census.stale_by.setdefault(root, {})
            by_job.setdefault(path, []).extend(stale)


async def part_of(census: Census, within: Reach) -> Census:
    """Return the part of a census whose jobs a caller may read. Its `kinds` are not counted."""
    if within.everywhere:
        return census

    async def readable(by_job: dict[str, T]) -> dict[str, T]:
        table = census.finder.table
        return {path: value async for path, value in in_slices(by_job.items()) if within.has_job(table, path)}

    open_ticks = await readable(census.open)
    stale = await readable(census.stale)
    part = Census(census.finder, census.index, open_ticks, stale, stale_by={}, doubts=await readable(census.doubts))
    async for root, by_job in in_slices(census.stale_by.items()):
        if of_root := {path: ticks for path, ticks in by_job.items() if path in stale}:
            part.stale_by[root] = of_root
    return part


def take_survey(census: Census, endings: Endings, within: Reach) -> Steps[Survey]:
    """Follow the open ticks of a census up to their roots, and group these by the causes that have been read."""
    range_count = sum(map(len, census.open.values()))
    # The newest ticks of each range get a cause of their own. With many ranges, fewer do.
    nodes_per_range = min(APART_MAX, APART_TOTAL // max(1, range_count))
    graph = WaitGraph(census.finder, endings, within, nodes_per_range)
    nodes = {}
    for path, open_ticks in census.open.items():
        nodes[path] = graph.of_job(path, open_ticks)
        yield
    reached = yield from reachable(chain.from_iterable(nodes.values()), graph.above)
    roots = [number for number in reached if not graph.nodes[number].at_fault]  # no other tick is at fault for these
    groups, group_of = yield from group_roots(graph, roots)
    return Survey(census, graph, nodes, groups, group_of, len(graph.unread))
