"""The root cause and the expected end of one run, for `run explain`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from agent.days.problems.census.open_kinds import KIND_BY_ENDED_STATE
from agent.days.problems.census.waits import awaited_by, ended_without_success
from agent.days.problems.freshness import patience_for_causes
from agent.days.problems.problem_views import JobTicksView, OutlookView, RootCauseView, ticks_view
from agent.days.problems.problems import PATIENCE_S, READS_MAX, Problems, unread_runs
from agent.days.problems.report.entry_remedies import retry_command
from agent.days.problems.report.expected_ends import End
from agent.days.problems.report.group_outlines import node_view
from agent.days.problems.report.remedies import remedy_of
from agent.days.problems.report.repair_options import Remedy, stale_remedy
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.root_causes import cause_of, jobs_in_causes
from agent.days.problems.survey.survey import Census, stale_id
from agent.days.problems.survey.wait_graph import WaitGraph, open_below, reachable
from agent.days.problems.tick_ranges import UNFINISHED, one_tick
from agent.lineage.job_keys import job_of, path_in, present_path, relative_name
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import RUN_UNSUCCESSFUL, Run
from agent.runtable.rows.tick_rows import StaleCause, TickState
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.data_days import JobWindows
from agent.util.clock import loop_time
from agent.util.pacing import Steps, in_slices, paced
from agent.util.suggested_commands import Argument, Verb
from agent.util.timestamps import moment

ROOTS_MAX: Final = 5  # (P12)


class Outlooks:
    """The use case."""

    def __init__(self, problems: Problems) -> None:
        self._problems = problems

    async def of(self, run: Run, within: Reach = UNLIMITED) -> OutlookView | None:
        """Return where the trouble of a run begins, and when the run will probably end.

        The result is None if it has succeeded and all is well, or if the cluster keeps no tick records.
        """
        if not self._problems.available:
            return None
        if run.final and run.state not in RUN_UNSUCCESSFUL:
            return await self._of_success(run, within)

        graph, awaited, roots = await self._follow_waits(run, within)
        shown = roots[:ROOTS_MAX]
        ends = await self._problems.reports.ends(graph, [*awaited, *shown], [path_in(run)])
        # The graph has only ticks, so the end of a run that awaits another run of its pipeline is unknown.
        waits_in_pipeline = any(gate.waits and gate.plan.kind is GateKind.RUN for gate in run.gates)
        end = None
        if not run.final and not waits_in_pipeline:
            end = ends.of_run(run, [ends.of_node[number] for number in awaited])

        windows = await self._problems.data_days.of_jobs(jobs_in_causes(graph, shown))
        return OutlookView(
            roots=[await self._root_view(graph, number, ends.of_node[number], windows) for number in shown],
            root_count=len(roots),
            expected_end=None if end is None else moment(end.at_ms),
            if_repaired=end is not None and end.if_repaired,
        )

    async def _follow_waits(self, run: Run, within: Reach) -> tuple[WaitGraph, Sequence[int], list[int]]:
        """Return the graph above a run, the nodes that the run waits for, and one root for each job at fault.

        The cause of an ended run can lead further up, so the graph is built again after unread causes were read.
        """
        finder = await self._problems.finder(all_needs=False)
        endings = self._problems.endings
        until_s = loop_time() + patience_for_causes(PATIENCE_S)
        while True:
            graph = WaitGraph(finder, endings, within)
            awaited, starts = await paced(_first_nodes(graph, run))
            reached = await paced(reachable(starts, graph.above))
            upstream = await paced(reachable(starts, graph.awaited))  # their endings decide which are at fault
            ended_runs = {graph.nodes[number].run_to_read for number in upstream}
            unread = [ended for ended in unread_runs(graph) if ended in ended_runs]
            if not unread or loop_time() > until_s:
                break
            await endings.read(unread, READS_MAX, until_s - loop_time())
        roots = [number for number in reached if not graph.above(number)]
        return graph, awaited, _one_for_each_job(graph, roots)

    async def _root_view(self, graph: WaitGraph, number: int, end: End | None, windows: JobWindows) -> RootCauseView:
        """Return a root with its cause, its expected end, and the remedy of its problem."""
        cause = cause_of(graph, number, windows.day)
        problem, remedy = await self._problem_of(graph, number, windows)
        if remedy.command and remedy.command.verb is Verb.RETRY:  # that of its problem may name another entry's run
            remedy.command = retry_command(graph.finder.table, [graph.nodes[number]])
        return RootCauseView(
            ticks=node_view(graph, [number], end, windows),
            why=cause.why,
            why_text=cause.why_text,
            output=cause.output,
            exception=cause.exception,
            problem=problem,
            command=remedy.command_line,
            hook=cause.hook,
            step=cause.step,
            advice=remedy.advice,
            names_ticks=remedy.names_ticks,
        )

    async def _problem_of(self, graph: WaitGraph, number: int, windows: JobWindows) -> tuple[str | None, Remedy]:
        """Return the id under which `prime problems` lists a root, and the remedy for the root's project.

        A root that only takes its time is no problem, and has neither.
        """
        root = graph.nodes[number]
        ticks = root.ticks
        if root.why_open is None and not ended_without_success(ticks):
            return None, Remedy()
        survey = await self._problems.survey(reach=graph.reach)
        of_job = [other async for other in in_slices(survey.group_of) if survey.graph.path_of(other) == ticks.path]
        in_survey = next((other for other in of_job if survey.graph.nodes[other].ticks.has(ticks.last_ms)), None)
        if in_survey is None:  # the survey is of another moment, and lacks this root
            return None, Remedy()

        group = survey.group_of[in_survey]
        # The tick is not open, as after a later success, but others wait for it.
        if group.closed and not graph.finder.records.is_dismissed(ticks.path, ticks.last_ms):
            own_roots = [in_survey]  # the command is for one root
        else:  # other projects share only the cause
            nodes = survey.graph.nodes
            own_roots = [other async for other in in_slices(group.roots) if nodes[other].ticks.project == ticks.project]

        below = await paced(open_below(survey.graph, group.roots))
        if len(own_roots) == len(group.roots):
            return group.id, await paced(remedy_of(survey, group, below, windows))
        own_below = await paced(open_below(survey.graph, own_roots))
        remedy = await paced(remedy_of(survey, group, below, windows, Scope(ticks.project), {*own_roots, *own_below}))
        return group.id, remedy

    async def _of_success(self, run: Run, within: Reach) -> OutlookView | None:
        """Return what a success could hide: that its tick is stale, or that other ticks of its job are open."""
        census = await self._problems.census()
        table = census.finder.table
        path = present_path(table, run)
        if not within.has_job(table, path):  # the caller may not read the job
            return None
        roots = _outdated_by(census, path, run)  # the jobs whose changes have made its tick stale
        open_ticks = census.open.get(path)
        if not roots and not open_ticks:
            return None

        windows = await self._problems.data_days.of_jobs([path])
        stale_tick = one_tick(path, run.scheduled_at_ms, TickState.STALE)
        stale_view = ticks_view(table, [stale_tick], TickState.STALE, windows)
        open_view = ticks_view(table, open_ticks, open_ticks[-1].kind, windows) if open_ticks else None
        return OutlookView(
            roots=[await paced(_stale_cause(census, root, stale_view)) for root in roots[:ROOTS_MAX]],
            root_count=len(roots),
            expected_end=None,
            if_repaired=False,
            other_open_ticks=open_view,
        )


def _outdated_by(census: Census, path: str, run: Run) -> list[str]:
    """Return the jobs because of which the tick of a run is stale, sorted. `path` is the present name of its job."""
    if run.origin not in TICK_ORIGINS or path not in census.stale:
        return []
    roots = []
    for root, by_job in census.stale_by.items():
        if any(ticks.has(run.scheduled_at_ms) for ticks in by_job.get(path, ())):
            roots.append(root)
    return sorted(roots)


def _stale_cause(census: Census, root: str, tick: JobTicksView) -> Steps[RootCauseView]:
    """Return how the job `root` has made a tick stale, with the command that repairs all that it has outdated."""
    name = relative_name(tick.project, job_of(root))
    cause = census.cause_of(root)
    if cause is StaleCause.LOOKBACK:
        why = f"{name} reloads this day (lookback)"
    elif cause is StaleCause.REVISION:
        revision = census.finder.table.rows.schedules[root].terms.revision
        why = f"its data predates revision {revision} of {name}"
    elif cause is StaleCause.FORGOTTEN_KEY:
        why = f"{name} read a partition key that was later deleted"
    elif cause is StaleCause.FAILED_RUN:
        why = f"a manual run of {name} did not finish, and may have left partial data"
    else:
        why = f"{name} has since been rerun or marked as failed"
    problem = stale_id(root)
    remedy = yield from stale_remedy(census.finder, (Argument("problem", problem),), census.marked_and_stale(root))
    return RootCauseView(
        ticks=tick, why=why, output="", problem=problem, command=remedy.command_line, advice=remedy.advice
    )


def _first_nodes(graph: WaitGraph, run: Run) -> Steps[tuple[Sequence[int], Sequence[int]]]:
    """Return the nodes that a run waits for, and those at which the search for its roots begins."""
    if run.final:  # it waits for nothing, and the search begins at its own tick
        return (), _own_node(graph, run)
    awaited_ticks = awaited_by(graph.finder.table, run)  # the ticks that it waits for
    for ticks in awaited_ticks:
        if ticks.state in UNFINISHED:  # follow its waits in steps, so that `of_waits` does not stall the event loop
            yield from graph.finder.trace(graph.finder.tick(ticks))
    return graph.of_waits(awaited_ticks, run)


def _own_node(graph: WaitGraph, run: Run) -> Sequence[int]:
    """Return the node of an ended run, if it is the newest run of its tick and that tick is open."""
    if run.origin not in TICK_ORIGINS:  # such as a manual run
        return ()
    table = graph.finder.table
    tick_ms = run.scheduled_at_ms
    path = present_path(table, run)
    for ticks in graph.finder.ended(path):
        if ticks.has(tick_ms) and ticks.state in KIND_BY_ENDED_STATE:  # it has ended without its data
            newest_id, _state = tick_run(table, *ticks.key, tick_ms) or ("", None)
            return graph.of_ticks(one_tick(path, tick_ms, ticks.state)) if newest_id == run.id else ()
    return ()


def _one_for_each_job(graph: WaitGraph, roots: list[int]) -> list[int]:
    """Return the newest root of each job. Roots that need an operator are preferred, and come first."""
    stuck = {number for number in roots if ended_without_success(graph.nodes[number].ticks)}
    preferred_last = sorted(roots, key=lambda number: (number in stuck, graph.last_ms(number)))
    by_job = {graph.path_of(number): number for number in preferred_last}  # the last one of each job stays
    return sorted(by_job.values(), key=lambda number: (number not in stuck, graph.path_of(number)))
