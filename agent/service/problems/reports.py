"""The groups of a survey as clients see them: with what they block, their deadlines, expected ends and commands."""

from __future__ import annotations

import heapq
import math
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from agent.lineage import job_links
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.views.explain import explain
from agent.runtable.views.run_progress import ASKING
from agent.service.auth.reach import Reach, namespace_of
from agent.service.data_days import DataDayFinder, JobWindows
from agent.service.problems import problem_views as v
from agent.service.problems.cause_patterns import differ_in_words
from agent.service.problems.changed_jobs import ChangedJobs
from agent.service.problems.deadlines import Deadline, above_deadlines, deadlines_of
from agent.service.problems.endings import Ending
from agent.service.problems.expected_ends import End, ExpectedEnds, UsualDurations
from agent.service.problems.open_ticks import OpenKind, OpenTickFinder
from agent.service.problems.remedies import CHANGED_TASK, remedy_of, stale_remedy
from agent.service.problems.scopes import JOBS_MAX, Scope, selection
from agent.service.problems.survey import Census, Group, Survey, kind_of, stale_id, total
from agent.service.problems.tick_ranges import UNFINISHED, Ticks, job_of
from agent.service.problems.wait_graph import RUNS_AGAIN, Node, WaitGraph, reach
from agent.service.problems.waits import is_stuck
from agent.util.pacing import Steps, in_slices, paced
from agent.util.timestamps import moment, timestamp

LISTED: Final = 10  # jobs in each list of a group (P12)
LISTED_OF_ONE: Final = 1000  # the same if one group is asked for
COMPARED_MAX: Final = 10  # roots of a group whose job is compared with the applied one
READERS_ADVISED: Final = 3

ByJob = Mapping[str, Sequence[Ticks]]


class Affected(NamedTuple):
    """The keys of `ProblemGroupView` with these names. Only the models are cut."""

    tables: list[str]
    models: list[v.ProblemModelView]
    ready_readers: list[str]


AffectedBy = Callable[[OpenTickFinder, Reach, ByJob, Sequence[str]], Awaitable[Affected]]
"""Takes the root ticks and the blocked jobs of a problem (`tables/affected.py`)."""


class Reports:
    """The views of surveys."""

    def __init__(
        self, durations: UsualDurations, changed: ChangedJobs, days: DataDayFinder, affected_by: AffectedBy
    ) -> None:
        self._durations = durations
        self._changed = changed
        self._days = days
        self._affected_by = affected_by

    async def of(self, survey: Survey, scope: Scope, only: str | None, limit: int) -> v.ProblemReport:
        """Return what is wrong with some jobs. only: the id of the one group to show. limit: of groups."""
        census = survey.census
        listed = LISTED if only is None else LISTED_OF_ONE
        table = census.finder.table
        open_ticks = await self._chosen(census, census.open, scope)
        stale_ticks = await self._chosen(census, census.stale, scope)
        above = await paced(_nodes_above(survey, open_ticks, all_days=scope.days is None))
        groups = [group for group in await paced(_groups_of(survey, above)) if only is None or only in group.ids]
        stale = [
            (root, by_job)
            for root, by_job in census.stale_by.items()
            if only in (None, stale_id(root)) and _concerns(table, root, by_job, scope, stale_ticks)
        ]
        most = heapq.nsmallest(limit, stale, key=lambda each: (-len(each[1]), each[0]))
        shown = await paced(_within_limit(survey.graph, groups, limit))
        problems = [await self._problem(survey, group, listed, scope, above) for group in shown]
        return v.ProblemReport(
            open_ticks=sum(map(total, open_ticks.values())),
            open_jobs=len(open_ticks),
            stale_ticks=sum(map(total, stale_ticks.values())),
            problems=sorted(problems, key=_urgency),
            problem_count=len(groups),
            stale=[await self._stale(census, root, listed, scope) for root, _by_job in most],
            stale_count=len(stale),
            unread=survey.unread,
            index=census.index,
        )

    async def _chosen(self, census: Census, by_job: ByJob, scope: Scope) -> ByJob:
        """Return those of some ticks that a scope has."""
        finder = census.finder
        found = {key: ticks async for key, ticks in in_slices(by_job.items()) if scope.has(finder.table, key)}
        if scope.days is None:
            return found
        windows = await self._days.of_jobs(found)
        async for key, ranges in in_slices(found.items()):
            bounds = windows.ticks(key, scope.days, finder.now_ms)
            found[key] = [part for ticks in ranges if bounds and (part := finder.timelines.cut(ticks, *bounds))]
        return {key: ranges for key, ranges in found.items() if ranges}

    async def _stale(self, census: Census, root: str, listed: int, scope: Scope) -> v.StaleGroupView:
        by_job = census.stale_by[root]
        keys = await paced(_stale_above(census.finder.table, by_job, scope))
        shown = heapq.nsmallest(listed, by_job)
        windows = await self._days.of_jobs([root, *shown, *keys[:JOBS_MAX]])
        return await paced(_stale(census, root, keys, shown, scope, windows, listed))

    async def ends(self, graph: WaitGraph, numbers: Iterable[int], more_jobs: Iterable[str] = ()) -> ExpectedEnds:
        """Return the expected ends of some nodes. more_jobs: whose durations are needed too."""
        wanted = list(numbers)
        above = await paced(reach(wanted, graph.awaited))
        usual = await self._durations.of({*(graph.nodes[number].ticks.key for number in above), *more_jobs})
        ends = ExpectedEnds(graph, usual)
        await paced(ends.compute(wanted))
        return ends

    async def _problem(
        self, survey: Survey, group: Group, listed: int, scope: Scope, above: Container[int] | None
    ) -> v.ProblemGroupView:
        graph = survey.graph
        below = await paced(open_below(graph, group.roots))
        roots = await paced(_by_job(graph, group.roots))
        blocks = await paced(_by_job(graph, below))
        newest = {key: numbers[-1] for key, numbers in (*roots.items(), *blocks.items())}
        deadlines = await paced(deadlines_of(graph, newest))
        first = heapq.nsmallest(listed, roots.values(), key=lambda numbers: _order(graph, numbers, above))
        is_other = partial(_is_other, graph, scope)
        nearest = [blocks[key] for key in heapq.nsmallest(listed, blocks, key=is_other)]
        urgent = heapq.nsmallest(listed, deadlines, key=lambda deadline: is_other(deadline.key))
        oldest = min((graph.nodes[numbers[0]].ticks for numbers in roots.values()), key=attrgetter("first_ms"))
        keys = (graph.nodes[numbers[0]].ticks.key for numbers in (*first, *nearest))
        windows = await self._days.of_jobs([oldest.key, *keys, *(deadline.key for deadline in urgent)])
        remedy = whole = await paced(remedy_of(survey, group, below, windows, scope))
        if above is not None:
            remedy = await paced(remedy_of(survey, group, below, windows, scope, above))
        inputs = await self._days.of_jobs(ticks.key for ticks in remedy.inputs)
        ends = await self.ends(
            graph,
            [*(numbers[-1] for numbers in (*first, *nearest)), *(deadline.node for deadline in urgent)],
            (key for deadline in urgent for key, _tick_ms in deadline.coming),
        )
        shown = await paced(_views(graph, first, ends, windows))
        for place, numbers in enumerate(first[:COMPARED_MAX]):
            node = graph.nodes[numbers[-1]]
            if node.ending is not None and await self._changed.since(node.ticks.key, node.ending):
                shown[place] = replace(shown[place], changed=True)
                if node.ticks.state is TickState.FAILED_AFTER_TASK and CHANGED_TASK not in remedy.advice:
                    remedy.advice.append(CHANGED_TASK)
        is_due = group.kind == OpenKind.REPAIRING and is_stuck(graph.nodes[first[0][-1]].ticks)
        cause = Ending(RUNS_AGAIN) if is_due else cause_of(graph, first[0][-1])
        lines = ((root.job, graph.cause(numbers[-1]).output) for root, numbers in zip(shown, first, strict=True))
        if group.kind != OpenKind.REPAIRING and differ_in_words(islice(lines, COMPARED_MAX)):
            remedy.advice.append("the errors of these jobs differ in a word; `prime run explain JOB` shows each")
        own = {
            key: [graph.nodes[one].ticks for one in some] for key, some in roots.items() if not graph.is_foreign(key)
        }
        blocked = [key for key in blocks if not graph.is_foreign(key)]
        tables, models, ready = await self._affected_by(graph.finder, graph.reach, own, blocked)
        if group.kind != OpenKind.REPAIRING:
            for key in ready[:READERS_ADVISED]:
                remedy.advice.append(_ready_advice(graph.nodes[blocks[key][-1]].ticks, await self._days.of_jobs([key])))
        return v.ProblemGroupView(
            id=group.id,
            kind=group.kind,
            why=cause.why,
            output=cause.output,
            instance=cause.instance,
            hook=cause.hook,
            step=cause.step,
            since=moment(oldest.first_ms),
            data=windows.of(oldest.key, oldest.first_ms),
            roots=shown,
            root_jobs=len(roots),
            root_ticks=group.ticks,
            blocks=await paced(_views(graph, nearest, ends, windows)),
            blocked_jobs=len(blocks),
            blocked_ticks=total(graph.nodes[number].ticks for number in below),
            deadlines=[_deadline(graph, deadline, ends, windows) for deadline in urgent],
            deadline_count=len(deadlines),
            changed_jobs=sum(root.changed for root in shown),
            replay=remedy.replay,
            repairable=whole.repairable,
            repair_options=whole.options,
            command=remedy.command,
            narrowed=above is not None and not all(number in above for number in group.roots),
            advice=remedy.advice,
            tables=tables[:listed],
            table_count=len(tables),
            models=models,
            ready_readers=ready[:LISTED_OF_ONE],
            dismissed_inputs=[
                replace(v.ticks_view(graph.finder.table, [ticks], kind_of(Node(ticks, None)), inputs), closed=True)
                for ticks in remedy.inputs
            ],
        )


def _ready_advice(ticks: Ticks, windows: JobWindows) -> str:
    """Return how to run the newest tick of a blocked job that reads no affected model."""
    project, job = job_of(ticks.key)
    data = windows.of(ticks.key, ticks.last_ms)
    when = f"--day {data.label}" if data and data.label == str(data.first) else f"--at {timestamp(ticks.last_ms)}"
    command = f"prime job run {job} {when} -p {project}"
    return f"{job} reads only complete tables: `{command}` runs it now, and the repair runs that day again"


def _tables(table: Table, keys: Iterable[str]) -> Steps[list[str]]:
    """Return the tables that some jobs write, each once, in the order of the jobs."""
    found: dict[str, None] = {}
    for key in keys:
        found |= dict.fromkeys(job_links.written_by(table, job_of(key)))
        yield
    return list(found)


def _nodes_above(survey: Survey, chosen: ByJob, *, all_days: bool) -> Steps[set[int] | None]:
    """Return the nodes of some open ticks, and the nodes that hold them up. None = all nodes."""
    if all_days and len(chosen) == len(survey.nodes):
        return None
    numbers = ((number, ranges) for key, ranges in chosen.items() for number in survey.nodes[key])
    own = (number for number, ranges in numbers if all_days or _overlap([survey.graph.nodes[number].ticks], ranges))
    return set((yield from reach(own, survey.graph.above)))


def _overlap(some: Sequence[Ticks], chosen: Sequence[Ticks]) -> bool:
    """Return whether some ticks of a job are among those that were chosen by their days."""
    return bool(chosen) and any(
        one.first_ms <= chosen[-1].last_ms and chosen[0].first_ms <= one.last_ms for one in some
    )


def _concerns(table: Table, root: str, by_job: ByJob, scope: Scope, chosen: ByJob) -> bool:
    """Return whether a scope has the root or some ticks of a stale group. chosen: the stale ticks that it has."""
    if scope.days is None:
        return any(scope.has(table, key) for key in (root, *by_job))
    return any(_overlap(ranges, chosen.get(key, ())) for key, ranges in by_job.items())


def _groups_of(survey: Survey, numbers: Iterable[int] | None) -> Steps[list[Group]]:
    """Return the groups that have a root among some nodes. None = all nodes."""
    if numbers is None:
        return list(survey.groups.values())
    found = {}
    for number in numbers:
        if (group := survey.group_of.get(number)) is not None:
            found[group.id] = group
        yield
    return list(found.values())


def _within_limit(graph: WaitGraph, groups: Sequence[Group], limit: int) -> Steps[list[Group]]:
    """Return the groups to show. If there are too many, prefer those that can endanger a deadline."""
    watched = (yield from above_deadlines(graph)) if len(groups) > limit else set()
    harmless = set()
    if watched:
        for group in groups:
            if group.kind == OpenKind.REPAIRING or watched.isdisjoint(
                graph.nodes[one].ticks.key for one in group.roots
            ):
                harmless.add(group.id)
            yield
    return heapq.nsmallest(limit, groups, key=lambda group: (group.id in harmless, group.order))


def _urgency(problem: v.ProblemGroupView) -> tuple[bool, float]:
    """Return the place of a problem by its deadlines: the next one first, then those that have passed."""
    deadlines = [] if problem.kind == OpenKind.REPAIRING else problem.deadlines
    return not deadlines, min((one.due.timestamp() for one in deadlines if not one.passed), default=math.inf)


def open_below(graph: WaitGraph, roots: Sequence[int]) -> Steps[list[int]]:
    """Return the open nodes that some roots hold up, the nearest first."""
    found = yield from reach(roots, graph.under)
    return [number for number in found[len(roots) :] if graph.nodes[number].kind is not None]


def cause_of(graph: WaitGraph, number: int) -> Ending:
    """Return the cause of a root. For an unfinished run it has more details than that by which roots are grouped."""
    node = graph.nodes[number]
    cause = graph.cause(number)
    run = graph.finder.table.rows.runs.get(node.run_id) if node.ticks.state in UNFINISHED else None
    if run is not None and node.kind is OpenKind.FAILED:
        return replace(cause, why=f"{cause.why} (the rest of its run goes on)")
    return cause if run is None or any(gate.waits for gate in run.gates) else _with_details(graph, run, cause)


def _with_details(graph: WaitGraph, run: Run, cause: Ending) -> Ending:
    if asking := graph.finder.table.asking.get(run.id):
        return replace(cause, instance=min(asking), why=ASKING if cause.why == ASKING else f"{cause.why} ({ASKING})")
    going = {instance.plan.name for instance in run.instances if not instance.final}
    first = next((each for each in explain(graph.finder.table, run) if each.instance in going), None)
    return cause if first is None else replace(cause, instance=first.instance, why=f"{cause.why} ({first.why})")


def node_view(graph: WaitGraph, numbers: Sequence[int], end: End | None, windows: JobWindows) -> v.JobTicksView:
    """Return nodes of one job, oldest first, as one entry. end: of the last one."""
    last = graph.nodes[numbers[-1]]
    return replace(
        v.ticks_view(graph.finder.table, (graph.nodes[number].ticks for number in numbers), kind_of(last), windows),
        run=last.run_id or None,
        closed=last.kind is None and is_stuck(last.ticks),
        expected_end=None if end is None else moment(end.at_ms),
        if_repaired=end is not None and end.if_repaired,
    )


def _views(
    graph: WaitGraph, jobs: Iterable[Sequence[int]], ends: ExpectedEnds, windows: JobWindows
) -> Steps[list[v.JobTicksView]]:
    found = []
    for numbers in jobs:
        found.append(node_view(graph, numbers, ends.of_node[numbers[-1]], windows))
        yield
    return found


def _by_job(graph: WaitGraph, numbers: Iterable[int]) -> Steps[dict[str, tuple[int, ...]]]:
    """Return nodes by their job, each job's oldest first. Tuples cost the cycle collector nothing."""
    found: dict[str, tuple[int, ...]] = {}
    for number in numbers:
        ticks = graph.nodes[number].ticks
        others = found.get(ticks.key, ())
        place = bisect_left(others, ticks.last_ms, key=lambda other: graph.nodes[other].ticks.last_ms)
        found[ticks.key] = (*others[:place], number, *others[place:])
        yield
    return found


def _is_other(graph: WaitGraph, scope: Scope, key: str) -> bool:
    return not scope.has(graph.finder.table, key)


def _order(graph: WaitGraph, numbers: Sequence[int], wanted: Container[int] | None) -> tuple[bool, bool, str]:
    """Return the place of a job among the roots of a group: first the wanted ones, then those that hold up others."""
    is_other = wanted is not None and not any(number in wanted for number in numbers)
    return is_other, not any(map(graph.under, numbers)), graph.nodes[numbers[0]].ticks.key


def _deadline(graph: WaitGraph, deadline: Deadline, ends: ExpectedEnds, windows: JobWindows) -> v.DeadlineView:
    end = ends.of_node[deadline.node]
    project, job = job_of(deadline.key)
    for key, tick_ms in deadline.coming:
        end = ends.after(key, tick_ms, [end])
    return v.DeadlineView(
        project=project,
        namespace=namespace_of(graph.finder.table, (project, job)),
        job=job,
        tick=moment(deadline.tick_ms),
        data=windows.of(deadline.key, deadline.tick_ms),
        due=moment(deadline.due_ms),
        passed=deadline.due_ms <= graph.finder.now_ms,
        expected_end=None if end is None else moment(end.at_ms),
        if_repaired=end is not None and end.if_repaired,
    )


def _stale_above(table: Table, by_job: Mapping[str, list[Ticks]], scope: Scope) -> Steps[list[str]]:
    """Return the jobs of a stale group that are in a scope or above these. All, if the scope has only the root."""
    found = [key for key in by_job if scope.has(table, key)] or list(by_job)
    seen = set(found)
    if len(found) >= len(by_job):
        return found
    for key in found:  # grows in the loop
        for upstream in map("/".join, job_links.upstreams(table, job_of(key))):
            if upstream not in seen and upstream in by_job:
                seen.add(upstream)
                found.append(upstream)
        yield
    return found


def _stale(
    census: Census, root: str, keys: Sequence[str], names: Sequence[str], scope: Scope, windows: JobWindows, listed: int
) -> Steps[v.StaleGroupView]:
    """Return a stale group. keys: the jobs that its command is for. names: those to list."""
    table = census.finder.table
    by_job = census.stale_by[root]
    starts = list(chain(census.marked(root), *map(by_job.__getitem__, keys)))
    whole = len(keys) == len(by_job)
    project, job = job_of(root)
    shown = []
    for key in names:
        shown.append(v.ticks_view(table, by_job[key], TickState.STALE, windows))
        yield
    begin = selection(table, stale_id(root), scope, starts, windows, whole=whole)
    remedy = yield from stale_remedy(census.finder, begin, starts)
    tables = yield from _tables(table, sorted(by_job))
    return v.StaleGroupView(
        id=stale_id(root),
        project=project,
        namespace=namespace_of(table, (project, job)),
        job=job,
        ticks=shown,
        stale_jobs=len(by_job),
        stale_ticks=sum(map(total, by_job.values())),
        command=remedy.command,
        narrowed=not whole,
        tables=tables[:listed],
        table_count=len(tables),
        advice=remedy.advice,
        revision=census.revision(root),
    )
