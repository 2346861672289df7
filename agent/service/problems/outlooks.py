"""The root cause and the expected end of one run, for `run explain`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import RUN_UNSUCCESSFUL, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.data_days import JobWindows
from agent.service.jobs.dependencies import relative_name
from agent.service.problems.open_ticks import KINDS, OpenTickFinder
from agent.service.problems.problem_views import OutlookView, RootCauseView, ticks_view
from agent.service.problems.problems import PATIENCE_S, READS_MAX, Problems, most_urgent
from agent.service.problems.remedies import Remedy, below_mark, remedy_of, stale_remedy
from agent.service.problems.reports import cause_of, node_view, open_below
from agent.service.problems.scopes import Scope
from agent.service.problems.survey import Census, Survey, stale_id
from agent.service.problems.tick_ranges import job_of, one_tick
from agent.service.problems.wait_graph import WaitGraph, reach
from agent.service.problems.waits import holders_of, is_stuck
from agent.util.clock import loop_time
from agent.util.pacing import Steps, in_slices, paced
from agent.util.timestamps import moment

ROOTS_MAX: Final = 5  # (P12)


class Outlooks:
    """The use case."""

    def __init__(self, problems: Problems) -> None:
        self._problems = problems

    async def of(self, run: Run, within: Reach = UNLIMITED) -> OutlookView | None:
        """Return the outlook of a run. None: it has succeeded and all is well, or there are no tick records."""
        if not self._problems.available:
            return None
        if run.final and run.state not in RUN_UNSUCCESSFUL:
            census = await self._problems.census()
            key = job_names.known_as(census.finder.table, f"{run.project}/{run.job}", run.created_at_ms)
            return await paced(_of_success(census, run, key, within, await self._problems.data_days.of_jobs([key])))
        finder = await self._problems.finder(all_needs=False)
        endings = self._problems.endings
        until_s = loop_time() + PATIENCE_S
        while True:
            graph = WaitGraph(finder, endings, within)
            awaited, above = await paced(_starts(graph, run))
            reached = await paced(reach(above, graph.above))
            runs = {graph.nodes[number].ended_run for number in reached}
            unread = [each for each in most_urgent(graph) if each in runs]
            if not unread or loop_time() > until_s:
                break
            await endings.read(unread, READS_MAX, until_s - loop_time())
        roots = _newest_of_each_job(graph, [number for number in reached if not graph.above(number)])
        ends = await self._problems.reports.ends(graph, [*awaited, *roots[:ROOTS_MAX]], [f"{run.project}/{run.job}"])
        in_pipeline = any(gate.waits and gate.plan.kind is GateKind.RUN for gate in run.gates)
        end = None if run.final or in_pipeline else ends.of_run(run, (ends.of_node[number] for number in awaited))
        windows = await self._problems.data_days.of_jobs(graph.nodes[number].ticks.key for number in roots[:ROOTS_MAX])
        shown = []
        for number in roots[:ROOTS_MAX]:
            cause = cause_of(graph, number)
            problem, remedy = await self._problem_of(graph, number, windows)
            ticks = node_view(graph, [number], ends.of_node[number], windows)
            shown.append(
                RootCauseView(
                    ticks=ticks,
                    why=cause.why,
                    output=cause.output,
                    problem=problem,
                    command=remedy.command,
                    hook=cause.hook,
                    step=cause.step,
                    advice=remedy.advice,
                )
            )
        return OutlookView(
            roots=shown,
            root_count=len(roots),
            expected_end=None if end is None else moment(end.at_ms),
            if_repaired=end is not None and end.if_repaired,
        )

    async def _problem_of(self, graph: WaitGraph, number: int, windows: JobWindows) -> tuple[str | None, Remedy]:
        """Return the id and the remedy of the group that has a root."""
        root = graph.nodes[number]
        if root.kind is None and not is_stuck(root.ticks):
            return None, Remedy()
        survey = await self._problems.survey(reach=graph.reach)
        same = await paced(_root_with(survey, root.ticks.key, root.ticks.last_ms))
        if same is None:
            return None, Remedy()
        found = survey.group_of[same]
        project = job_of(root.ticks.key)[0]
        nodes = survey.graph.nodes
        below = await paced(open_below(survey.graph, found.roots))
        if found.closed and not graph.finder.is_dismissed(root.ticks.key, root.ticks.last_ms):
            own = [same]  # the command is for one root
        else:  # other projects share only the cause
            own = [each async for each in in_slices(found.roots) if job_of(nodes[each].ticks.key)[0] == project]
        if len(own) == len(found.roots):
            return found.id, await paced(remedy_of(survey, found, below, windows))
        only = {*own, *await paced(open_below(survey.graph, own))}
        return found.id, await paced(remedy_of(survey, found, below, windows, Scope(project), only))


def _of_success(census: Census, run: Run, key: str, within: Reach, windows: JobWindows) -> Steps[OutlookView | None]:
    """Return what a success could hide: that its tick is stale, or that other ticks of its job are open."""
    table = census.finder.table
    tick_ms = run.scheduled_at_ms
    if not within.has_job(table, key):
        return None
    causes = census.stale_by.items() if run.origin in TICK_ORIGINS and key in census.stale else ()
    roots = [root for root, jobs in causes if any(one.first_ms <= tick_ms <= one.last_ms for one in jobs.get(key, ()))]
    open_ticks = ticks_view(table, found, found[-1].kind, windows) if (found := census.open.get(key)) else None
    if not (roots or open_ticks):
        return None
    remedies = {}
    for root in sorted(roots)[:ROOTS_MAX]:
        remedies[root] = yield from stale_remedy(census.finder, f"--problem {stale_id(root)}", below_mark(census, root))
    shown = [
        RootCauseView(
            ticks=ticks_view(table, [one_tick(key, tick_ms, TickState.STALE)], TickState.STALE, windows),
            why=_why_stale(relative_name(run.project, job_of(root)), census.revision(root)),
            output="",
            problem=stale_id(root),
            command=remedy.command,
            advice=remedy.advice,
        )
        for root, remedy in remedies.items()
    ]
    return OutlookView(
        roots=shown, root_count=len(roots), expected_end=None, if_repaired=False, other_open_ticks=open_ticks
    )


def _why_stale(root: str, revision: int | None) -> str:
    if revision is not None:
        return f"its data is from before revision {revision} of {root}"
    return f"the data of {root} has changed since, or was marked as failed"


def _starts(graph: WaitGraph, run: Run) -> Steps[tuple[Sequence[int], Sequence[int]]]:
    """Return the nodes that a run waits for, and those at which the way to its roots begins."""
    finder = graph.finder
    if run.final:
        return (), _own_node(graph, finder, run)
    holders = holders_of(finder.table, run)
    for ticks in holders:
        yield from graph.prepare(ticks)
    return graph.of_waits(holders, run)


def _own_node(graph: WaitGraph, finder: OpenTickFinder, run: Run) -> Sequence[int]:
    """Return the node of a run that has ended, if it stands for an open tick."""
    table = finder.table
    tick_ms = run.scheduled_at_ms
    key = job_names.known_as(table, f"{run.project}/{run.job}", run.created_at_ms)
    newest = tick_run(table, *job_of(key), tick_ms) if run.origin in TICK_ORIGINS else None
    state = next((ticks.state for ticks in finder.ended(key) if ticks.first_ms <= tick_ms <= ticks.last_ms), None)
    if newest is None or newest[0] != run.id or state is None or state not in KINDS:
        return ()
    return graph.of_ticks(one_tick(key, tick_ms, state))


def _newest_of_each_job(graph: WaitGraph, roots: list[int]) -> list[int]:
    """Return one root for each job, those that need an operator first."""
    nodes = graph.nodes
    roots = sorted(roots, key=lambda number: (is_stuck(nodes[number].ticks), nodes[number].ticks.last_ms))
    newest = {nodes[number].ticks.key: number for number in roots}
    return sorted(newest.values(), key=lambda number: (not is_stuck(nodes[number].ticks), nodes[number].ticks.key))


def _root_with(survey: Survey, key: str, tick_ms: int) -> Steps[int | None]:
    for number in survey.group_of:
        ticks = survey.graph.nodes[number].ticks
        if ticks.key == key and ticks.first_ms <= tick_ms <= ticks.last_ms:
            return number
        yield
    return None
