"""The deadlines that a problem endangers: of its own ticks, and of the next ticks of the jobs below them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from agent.lineage import job_links
from agent.runtable.ticks import job_names
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.tick_ranges import UNFINISHED, job_of
from agent.service.problems.wait_graph import WaitGraph
from agent.util.pacing import Steps

AHEAD_MS: Final = 24 * 3_600_000  # how far ticks that are not due yet are looked at
JOBS_MAX: Final = 500  # below one problem whose next ticks are looked at (P12)


class Deadline(msgspec.Struct, frozen=True, gc=False):
    """The deadline of a tick.

    Attributes:
        node: the tick's own, or that for which it will wait.
        coming: the ticks (job, time) from there down to this one, which are not due yet.
    """

    key: str
    tick_ms: int
    due_ms: int
    node: int
    coming: tuple[tuple[str, int], ...] = ()


def deadlines_of(graph: WaitGraph, newest: Mapping[str, int]) -> Steps[list[Deadline]]:
    """Return a deadline for each job that has one: those to come first. newest: by job, the last node in a problem."""
    finder = graph.finder
    found = list[Deadline]()
    todo = []
    for key, number in newest.items():
        ticks = graph.nodes[number].ticks
        own_ms = finder.tick(ticks).due_ms if ticks.state in UNFINISHED else None
        due_ms = own_ms or finder.timelines.deadline_ms(key, ticks.last_ms)
        if due_ms is not None and not graph.is_foreign(key):
            found.append(Deadline(key, ticks.last_ms, due_ms, number))
        todo.append(Deadline(key, ticks.last_ms, 0, number))
        yield
    seen = set(newest)
    others = any(row.terms.deadlines and key not in seen for key, row in finder.table.rows.schedules.items())
    if others:
        for above in todo:  # grows in the loop
            if len(seen) < len(newest) + JOBS_MAX:
                for key in _below(finder, above.key):
                    tick_ms = (
                        None if key in seen or graph.is_foreign(key) else _next_awaiting(finder, key, above.tick_ms)
                    )
                    if tick_ms is not None:
                        seen.add(key)
                        due_ms = finder.timelines.deadline_ms(key, tick_ms)
                        todo.append(Deadline(key, tick_ms, due_ms or 0, above.node, (*above.coming, (key, tick_ms))))
                        found += todo[-1:] if due_ms is not None else ()
                    yield
            yield
    return sorted(found, key=lambda one: (one.due_ms <= finder.now_ms, abs(one.due_ms - finder.now_ms), one.key))


def above_deadlines(graph: WaitGraph) -> Steps[set[str]]:
    """Return the jobs that have a deadline, for each tick or for an unfinished run, and all jobs above them."""
    table = graph.finder.table
    found = {key for key, row in table.rows.schedules.items() if row.terms.deadlines}
    for node in graph.nodes:
        if node.ticks.state in UNFINISHED and graph.finder.tick(node.ticks).due_ms is not None:
            found.add(node.ticks.key)
        yield
    line = list(found)
    for key in line:  # grows in the loop
        new = {*map("/".join, job_links.upstreams(table, job_of(key)))} - found
        found |= new
        line += new
        yield
    return found


def _below(finder: OpenTickFinder, key: str) -> list[str]:
    table = finder.table
    return [*map("/".join, job_links.downstreams(table, job_of(key))), *job_names.followers_of(table, key)]


def _next_awaiting(finder: OpenTickFinder, key: str, upstream_ms: int) -> int | None:
    """Return the first tick of a job at or after a tick above it, if that is soon but not due yet."""
    row = finder.table.rows.schedules.get(key)
    tick_ms = finder.timelines.next_ms(key, upstream_ms - 1) if row is not None and row.runs else None
    return tick_ms if tick_ms is not None and finder.now_ms < tick_ms <= finder.now_ms + AHEAD_MS else None
