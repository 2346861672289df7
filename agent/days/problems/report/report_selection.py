"""Which ticks and groups of a survey a report shows, and in which order."""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterable, Sequence
from itertools import product

from agent.days.problems.census.open_kinds import OpenKind
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.problem_views import ProblemGroupView
from agent.days.problems.report.deadlines import above_deadlines
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.groups import Group
from agent.days.problems.survey.survey import Census, Survey
from agent.days.problems.survey.wait_graph import WaitGraph, reachable
from agent.days.problems.tick_ranges import ByJob, Ticks
from agent.service.data_days import DataDayFinder
from agent.util.pacing import Steps, in_slices, paced


async def ticks_in_scope(finder: OpenTickFinder, by_job: ByJob, scope: Scope, days: DataDayFinder) -> ByJob:
    """Return those of some ticks that belong to the jobs of a scope, and have data of its days."""
    of_jobs = {path: ranges async for path, ranges in in_slices(by_job.items()) if scope.has(finder.table, path)}
    if scope.days is None:
        return of_jobs

    windows = await days.of_jobs(of_jobs)
    of_days: dict[str, list[Ticks]] = {}
    async for path, ranges in in_slices(of_jobs.items()):
        for ticks, span in product(ranges, windows.spans(path, scope.days, finder.now_ms)):
            part = finder.timelines.cut(ticks, *span)
            if part is not None:
                of_days.setdefault(path, []).append(part)
    return of_days


def relevant_nodes(survey: Survey, selected: ByJob, *, all_days: bool) -> Steps[set[int] | None]:
    """Return the nodes of the selected open ticks, and the nodes that hold them up. None stands for all nodes.

    `all_days` is True if the request has not limited the days.
    """
    if all_days and len(selected) == len(survey.nodes):  # each job with open ticks is selected
        return None
    graph = survey.graph
    starts = [
        number
        for path, ranges in selected.items()
        for number in survey.nodes[path]
        if all_days or _is_in_period(graph.nodes[number].ticks, ranges)
    ]
    reached = yield from reachable(starts, graph.above)
    return set(reached)


def _is_in_period(ticks: Ticks, selected: Sequence[Ticks]) -> bool:
    """Return whether a range has a tick between the first and the last selected tick of its job."""
    if not selected:
        return False
    return ticks.first_ms <= selected[-1].last_ms and selected[0].first_ms <= ticks.last_ms


def concerns_scope(census: Census, root: str, scope: Scope, selected: ByJob) -> bool:
    """Return whether the ticks that are stale because of the job `root` concern a scope.

    Without days, the scope must have the root or a stale job. With days, one of its `selected` ticks must be stale.
    """
    by_job = census.stale_by[root]
    if scope.days is None:
        return any(scope.has(census.finder.table, path) for path in (root, *by_job))
    for path, ranges in by_job.items():
        of_job = selected.get(path, ())
        if any(_is_in_period(ticks, of_job) for ticks in ranges):
            return True
    return False


async def groups_with_roots(survey: Survey, numbers: Iterable[int] | None) -> list[Group]:
    """Return the groups that have a root among some nodes. None stands for all nodes."""
    if numbers is None:
        return list(survey.groups.values())
    groups = [survey.group_of[number] async for number in in_slices(numbers) if number in survey.group_of]
    return list({group.id: group for group in groups}.values())


async def first_groups(graph: WaitGraph, groups: Sequence[Group], limit: int) -> list[Group]:
    """Return the most urgent groups. If not all fit in the limit, prefer those that can endanger a deadline."""
    harmless = set[str]()
    if len(groups) > limit and (critical_jobs := await paced(above_deadlines(graph))):
        async for group in in_slices(groups):
            if group.kind == OpenKind.REPAIRING or critical_jobs.isdisjoint(map(graph.path_of, group.roots)):
                harmless.add(group.id)
    return heapq.nsmallest(limit, groups, key=lambda group: (group.id in harmless, group.order))


def by_next_deadline(problem: ProblemGroupView) -> tuple[bool, float]:
    """Return the key that sorts problems: by their next deadline, then those with passed ones, then all others.

    The deadlines of a problem that is being repaired do not count.
    """
    deadlines = [] if problem.kind == OpenKind.REPAIRING else problem.deadlines
    coming = [deadline.due.timestamp() for deadline in deadlines if not deadline.passed]
    return not deadlines, min(coming, default=math.inf)
