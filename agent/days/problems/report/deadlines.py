"""The deadlines that a problem endangers: of its own ticks, and of the next ticks of the jobs below them."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

import msgspec

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.tick_ranges import UNFINISHED
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.util.graphs import breadth_first
from agent.util.pacing import Steps

AHEAD_MS: Final = 24 * 3_600_000  # how far ticks that are not due yet are looked at
JOBS_MAX: Final = 500  # below one problem whose next ticks are looked at (P12)


class Deadline(msgspec.Struct, frozen=True, gc=False):
    """The deadline of a tick.

    Attributes:
        node: the tick's own, or that for which it will wait.
        coming: the ticks (job, time) from there down to this one, which are not due yet.
    """

    path: str
    tick_ms: int
    due_ms: int
    node: int
    coming: tuple[tuple[str, int], ...] = ()


def deadlines_of(graph: WaitGraph, newest: Mapping[str, int]) -> Steps[list[Deadline]]:
    """Return the deadlines that a problem endangers, one for each job.

    `newest` has the last node of each job in the problem. The next deadline comes first, and passed ones come last.
    """
    finder = graph.finder
    deadlines = []
    for path, number in newest.items():
        ticks = graph.nodes[number].ticks
        # An unfinished run can have an earlier deadline of its own.
        of_run_ms = finder.tick(ticks).due_ms if ticks.state in UNFINISHED else None
        due_ms = of_run_ms or finder.timelines.deadline_ms(path, ticks.last_ms)
        if due_ms is not None and not graph.is_hidden_from_caller(path):
            deadlines.append(Deadline(path, ticks.last_ms, due_ms, number))
        yield
    # A job outside the problem has a deadline, and its next tick may be in danger.
    if _jobs_with_deadlines(finder.table).difference(newest):
        deadlines += yield from _coming_deadlines(graph, newest)

    def nearest_first(deadline: Deadline) -> tuple[bool, int, str]:
        """Return the key that sorts coming deadlines before passed ones, each by their distance from now."""
        has_passed = deadline.due_ms <= finder.now_ms
        return has_passed, abs(deadline.due_ms - finder.now_ms), deadline.path

    return sorted(deadlines, key=nearest_first)


def _coming_deadlines(graph: WaitGraph, newest: Mapping[str, int]) -> Steps[list[Deadline]]:
    """Return the deadlines of the ticks below a problem that are not due yet.

    A load has failed on 5 March at 02:00. At 03:00 its report of 06:00 has no run, but its deadline of 07:00 is
    already in danger. The search also passes through jobs without a deadline, whose `due_ms` is 0.
    """
    finder = graph.finder
    deadlines = []
    seen = set(newest)
    queue = [Deadline(path, graph.last_ms(number), 0, number) for path, number in newest.items()]
    for above in queue:  # grows in the loop
        if len(seen) >= len(newest) + JOBS_MAX:
            break
        for path in _jobs_below(finder.table, above.path):
            yield
            if path in seen or graph.is_hidden_from_caller(path):
                continue
            tick_ms = _coming_tick_ms(finder, path, above.tick_ms)
            if tick_ms is None:  # its tick is due already, far ahead, or gets no run
                continue
            seen.add(path)
            due_ms = finder.timelines.deadline_ms(path, tick_ms)
            coming = (*above.coming, (path, tick_ms))
            deadline = Deadline(path, tick_ms, due_ms or 0, above.node, coming)
            queue.append(deadline)
            if due_ms is not None:
                deadlines.append(deadline)
        yield
    return deadlines


def above_deadlines(graph: WaitGraph) -> Steps[set[str]]:
    """Return the jobs that have a deadline, for each tick or for an unfinished run, and all jobs above them."""
    table = graph.finder.table
    jobs = _jobs_with_deadlines(table)
    for node in graph.nodes:
        if node.ticks.state in UNFINISHED and graph.finder.tick(node.ticks).due_ms is not None:
            jobs.add(node.ticks.path)
        yield
    for path in breadth_first(list(jobs), partial(job_links.upstream_paths, table)):
        jobs.add(path)
        yield
    return jobs


def _jobs_with_deadlines(table: Table) -> set[str]:
    """Return the jobs that have a deadline for each tick."""
    return {path for path, schedule in table.rows.schedules.items() if schedule.terms.deadlines}


def _jobs_below(table: Table, path: str) -> list[str]:
    """Return the jobs that depend directly on a job, or run after it."""
    dependents = map(path_of, job_links.downstreams(table, job_of(path)))
    return [*dependents, *job_names.followers_of(table, path)]


def _coming_tick_ms(finder: OpenTickFinder, path: str, upstream_ms: int) -> int | None:
    """Return the first tick of a job at or after an upstream tick, if it will be due within the next AHEAD_MS."""
    schedule = finder.table.rows.schedules.get(path)
    if schedule is None or not schedule.runs:  # the job has no schedule that creates runs now
        return None
    tick_ms = finder.timelines.next_ms(path, upstream_ms - 1)
    is_soon = finder.now_ms < tick_ms <= finder.now_ms + AHEAD_MS
    return tick_ms if is_soon else None
