"""The command that ends a problem, and what an operator should know before typing it."""

from __future__ import annotations

import heapq
import shlex
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice, product, starmap
from typing import Final

from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.rows.tick_rows import WITHOUT_RUN, WROTE, TickState
from agent.runtable.runs.workspaces import is_unusable
from agent.runtable.table import Table
from agent.runtable.ticks.job_names import followed_jobs
from agent.runtable.ticks.replay_ticks import key_of
from agent.runtable.ticks.tick_data import has_newer_data, last_run
from agent.runtable.views.explain_gates import replay_command
from agent.service.data_days import JobWindows
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.scopes import ALL_JOBS, Scope, selection
from agent.service.problems.survey import Census, Group, Survey
from agent.service.problems.tick_ranges import Ticks, job_of, one_tick
from agent.service.problems.wait_graph import Node, WaitGraph
from agent.service.problems.waits import is_stuck
from agent.util.pacing import Steps
from agent.util.text import listed
from agent.util.timestamps import timestamp

NAMED_MAX: Final = 3  # ticks in a command
DISMISSED_MAX: Final = 10  # the same for dismissed ticks
RESUMED_MAX: Final = 10  # cancelled ticks whose replay is looked for
_NAMED: Final = frozenset(
    {
        TickState.CANCELLED,
        TickState.CANCELLED_AFTER_TASK,
        TickState.OVERLAP_CANCELLED,
        TickState.RESTORED,
        TickState.LATE,
        TickState.STARTED_LATE,
        TickState.FAILED_ELSEWHERE,
        TickState.LOST,
    }
)
_NO_RUN: Final = WITHOUT_RUN | {TickState.FAILED_ELSEWHERE}
CHANGED_TASK: Final = "only a hook has failed; if the task has changed too, the repair needs --stale and runs it again"
_NO_FILES: Final = "the workspace of a successful task is gone, so the repair needs --stale and runs that task again"
_PARTLY: Final = (
    "first give its dependency `trigger_rule: none_failed_min_one_success` and apply the job, or it is skipped again; "
    "if it needs all its input, dismiss the tick"
)
_MAY_RUN: Final = "lost work may still run on its agent; make sure that it has ended, because --tick confirms that"
_RISKS: Final = {
    "older": "--older runs ticks after a later one; leave it out if each run replaces all data; "
    "a job with `needs_ticks: all` does not need it",
    "stale": "--stale runs tasks again that have succeeded; a load that appends doubles its rows",
}


@dataclass(slots=True)
class Remedy:
    """What to do about a problem. See `ProblemGroupView`."""

    command: str = ""
    repairable: bool = False
    options: list[str] = field(default_factory=list)
    advice: list[str] = field(default_factory=list)
    replay: str | None = None
    inputs: list[Ticks] = field(default_factory=list)


def remedy_of(
    survey: Survey,
    group: Group,
    below: Sequence[int],
    windows: JobWindows,
    scope: Scope = ALL_JOBS,
    only: Container[int] | None = None,
) -> Steps[Remedy]:
    """Return what to do about a group.

    Args:
        below: the nodes that its roots hold up.
        windows: of the jobs of its roots, for a command by days.
        scope: the jobs for which the command is.
        only: the nodes that count, with at least one of its roots. None = all.
    """
    roots, below = ([each for each in some if only is None or each in only] for some in (group.roots, below))
    graph = survey.graph
    finder = survey.census.finder
    remedy = Remedy()
    if group.closed:
        return (yield from _for_closed_roots(graph, [graph.nodes[number] for number in roots], below, windows))
    if graph.is_foreign(graph.nodes[roots[0]].ticks.key):
        return remedy
    named = list[Ticks]()
    stopped = dict[str, None]()
    options = set[str]()
    starts: dict[int, Ticks] = {}
    lacks_files = False
    for place, number in enumerate((*roots, *below)):
        node = graph.nodes[number]
        ticks = node.ticks
        is_root = place < len(roots)
        stuck = is_stuck(ticks)
        replay = finder.replay_of(ticks) if is_root or stuck else None
        remedy.replay = remedy.replay or replay
        needs_run = stuck or (ticks.state is TickState.RUNNING and finder.tick(ticks).no_tick is not None)
        if node.kind is not None and needs_run and replay is None and (is_root or remedy.replay is None):
            remedy.repairable = True
            starts[number] = ticks
            named += [ticks] if ticks.state in _NAMED else []
            options.update(_options(finder, node))
            lacks_files = lacks_files or _lacks_files(finder, node)
            if is_root:
                stopped |= dict.fromkeys(_stopped_jobs(finder, ticks))
        yield
    for key in {ticks.key for ticks in starts.values() if ticks.state is TickState.MARKED_FAILED}:
        options.update((yield from stale_options(finder, below_mark(survey.census, key))))
    remedy.options = sorted(options)
    if remedy.repairable:
        if all(number in starts for number in roots):  # the ticks below them follow
            starts = {number: starts[number] for number in roots}
        whole = len(roots) == len(group.roots)
        begin = selection(finder.table, group.id, scope, list(starts.values()), windows, whole=whole)
        _complete(remedy, begin, finder, named, list(stopped), windows)
        remedy.advice += [_NO_FILES] if lacks_files and "stale" not in options else []
        remedy.advice += [_PARTLY] if any(ticks.state is TickState.INPUT_SKIPPED for ticks in starts.values()) else []
        yield from _add_resume(remedy, finder.table, named)
        yield from _add_lost_inputs(remedy, graph, roots, {graph.nodes[number].ticks.key for number in starts})
    elif remedy.replay is not None:
        command = row.command if (row := finder.table.rows.replays.get(remedy.replay)) else "prime replay"
        kind = "backfill" if row is not None and row.kind == "backfill" else "repair"
        remedy.advice.append(f"a {kind} is under way: `{command} show {remedy.replay}`")
    remedy.advice += _about_approvals(graph, group, roots, repairable=remedy.repairable)
    return remedy


def _about_approvals(graph: WaitGraph, group: Group, roots: Sequence[int], *, repairable: bool) -> Iterator[str]:
    """Yield what to do about roots that are waiting for approval, or did not get it."""
    nodes = [graph.nodes[number] for number in roots]
    if run_id := next((node.run_id for node in nodes if node.run_id in graph.finder.table.asking), None):
        yield f"a person must decide: `prime run show {run_id}` has the question"
    if repairable and any(node.ending is not None and node.ending.unapproved for node in nodes):
        dismiss = f"prime problems dismiss --problem {group.id} --reason TEXT"
        yield f"a repair asks for approval again; to do without this data: `{dismiss}`"


def _options(finder: OpenTickFinder, node: Node) -> Iterator[str]:
    """Yield the options without which a repair leaves out some ticks."""
    job = job_of(node.ticks.key)
    if finder.needs(*job).by_window and (node.older or has_newer_data(finder.table, *job, node.ticks.first_ms)):
        yield "older"
    if node.ticks.state is TickState.MARKED_FAILED:
        yield "stale"


def below_mark(census: Census, root: str) -> Iterator[Ticks]:
    """Yield the marked ticks of a job, and the ticks that are stale because of the job."""
    return chain(census.marked(root), *census.stale_by.get(root, {}).values())


def stale_options(finder: OpenTickFinder, ranges: Iterable[Ticks]) -> Steps[list[str]]:
    """Return the options without which a repair leaves out some stale or marked ticks."""
    for ticks in ranges:
        if "older" in _options(finder, Node(ticks, None)):
            return ["older", "stale"]
        yield
    return ["stale"]


def stale_remedy(finder: OpenTickFinder, begin: str, ranges: Iterable[Ticks]) -> Steps[Remedy]:
    """Return the command that repairs some stale or marked ticks. begin: the arguments that select them."""
    options = yield from stale_options(finder, ranges)
    command = " ".join(("prime repair", begin, *(f"--{option}" for option in options)))
    return Remedy(command, repairable=True, options=options, advice=[_RISKS["older"]] if "older" in options else [])


def _lacks_files(finder: OpenTickFinder, node: Node) -> bool:
    """Return whether a task has succeeded, and the hooks after it could not use its workspace any more."""
    ending = node.ending if node.ticks.state in WROTE else None
    return ending is not None and is_unusable(finder.table, ending.workspace, ending.ended_ms, finder.now_ms)


def _complete(
    remedy: Remedy, begin: str, finder: OpenTickFinder, named: list[Ticks], stopped: list[str], windows: JobWindows
) -> None:
    options = [f"--{option}" for option in remedy.options]
    remedy.advice += map(_RISKS.__getitem__, remedy.options)
    if any(ticks.state is TickState.LOST for ticks in named):
        remedy.advice.append(_MAY_RUN)
    if sum(ticks.count for ticks in named) > NAMED_MAX:
        remedy.advice.append("a repair runs these ticks only if you name them; its plan lists them")
        longest = max(named, key=lambda ticks: ticks.count)
        if longest.count > 1 and longest.state in WITHOUT_RUN:
            command = replay_command(longest.key, longest.first_ms, longest.last_ms)
            remedy.advice.append(f"a replay takes a range, and runs it even after later ticks: `{command}`")
    elif named:
        times = ((ticks.key, at_ms) for ticks in named for at_ms in finder.timelines.newest(ticks, NAMED_MAX)[::-1])
        options += starmap(_tick_option, times)
        risk = "--tick runs work that may have been done or stopped on purpose"
        first = named[0]
        instead = f"use `{_import(first.key, first.first_ms, windows)}`" if first.state in _NO_RUN else "mark it"
        remedy.advice.append(f"{risk}; if its data is there, {instead} instead")
    if stopped:
        project, job = job_of(stopped[0])
        more = f", as have {len(stopped) - 1} more" if len(stopped) > 1 else ""
        remedy.advice.append(f"the schedule of {job} has disabled itself{more}: `prime job enable {job} -p {project}`")
    remedy.command = " ".join(("prime repair", begin, *options))


def _add_resume(remedy: Remedy, table: Table, named: Sequence[Ticks]) -> Steps[None]:
    """Name a cancelled replay or repair that had the last run of one of these ticks. It needs none of them named."""
    cancelled = [each for each in table.rows.replays.values() if each.cancelled_by is not None] if named else []
    for ticks, replay in product(named[:RESUMED_MAX], cancelled):
        position = replay.plan.position(*job_of(ticks.key))
        own = None if position is None else table.rows.ticks.get(key_of(replay, position, ticks.last_ms))
        if ticks.state is TickState.CANCELLED and own == last_run(table, *job_of(ticks.key), ticks.last_ms)[0]:
            remedy.advice.append(
                f"`{replay.command} resume {replay.parts[0]}` runs the ticks that its cancel has ended"
            )
            return
        yield


def _add_lost_inputs(remedy: Remedy, graph: WaitGraph, roots: Sequence[int], repaired: Container[str]) -> Steps[None]:
    """Name the inputs that have failed after the runs of the roots. repaired: the jobs at which the command begins."""
    finder = graph.finder
    dismissed = set[Ticks]()
    others = set[str]()
    for number in roots:
        for ticks in graph.lost_inputs(number):
            times = finder.timelines.of(ticks.key).within(ticks.first_ms - 1, ticks.last_ms)
            for at_ms in islice(times, DISMISSED_MAX + 1):
                if finder.is_dismissed(ticks.key, at_ms) and not finder.is_superseded(ticks.key, at_ms):
                    dismissed.add(one_tick(ticks.key, at_ms, ticks.state))
                elif ticks.key not in repaired:
                    others.add(ticks.key)
        yield
    if dismissed:
        names = listed(sorted({job_of(ticks.key)[1] for ticks in dismissed}))
        remedy.advice.append(f"it needs dismissed ticks of {names}; repair them with it, or mark their runs as success")
        inputs = heapq.nsmallest(DISMISSED_MAX + 1, (Node(ticks, None) for ticks in dismissed), key=_age)
        remedy.inputs = [node.ticks for node in inputs[:DISMISSED_MAX]]
        _add_dismissed(remedy, finder, inputs)
    if others:
        names = listed(sorted(job_of(key)[1] for key in others))
        remedy.advice.append(f"its input from {names} has failed since; repair that first")


def _stopped_jobs(finder: OpenTickFinder, ticks: Ticks) -> list[str]:
    """Return the job of some ticks, and those for whose runs they wait, as far as they have disabled themselves."""
    above = followed_jobs(finder.table, ticks.key) if ticks.state is TickState.FAILURES else []
    rows = ((key, finder.table.rows.schedules.get(key)) for key in (ticks.key, *above))
    return [
        key for key, row in rows if row is not None and row.off is not None and row.off.reason is OffReason.FAILURES
    ]


def _for_closed_roots(
    graph: WaitGraph, roots: Sequence[Node], below: Sequence[int], windows: JobWindows
) -> Steps[Remedy]:
    """Return what lets runs go on that wait for closed ticks. The owner of foreign ones sees no problem of its own."""
    if graph.is_foreign(roots[0].ticks.key):
        remedy = Remedy(advice=_choice_of_needs(graph.finder, roots))
    elif dismissed := (yield from _dismissed(graph.finder, roots)):
        remedy = _for_dismissed(graph.finder, dismissed, windows)
    else:
        remedy = _for_closed(graph.finder, roots, windows)
    yield from _warn_of_old_runs(remedy, graph, roots, below)
    return remedy


def _dismissed(finder: OpenTickFinder, roots: Sequence[Node]) -> Steps[list[Node]]:
    """Return the roots that were dismissed, and that a repair runs if they are named."""
    found = []
    for node in roots:
        key = node.ticks.key
        tick_ms = node.ticks.last_ms
        project, job = job_of(node.ticks.key)
        is_applied = job in finder.table.rows.jobs.get(project, ())
        if is_applied and finder.is_dismissed(key, tick_ms) and not finder.is_superseded(key, tick_ms):
            found.append(node)
        yield
    return found


def _for_dismissed(finder: OpenTickFinder, nodes: Sequence[Node], windows: JobWindows) -> Remedy:
    """Return what lets runs go on that wait for dismissed ticks."""
    what = "the tick was dismissed; to go on without its data"
    count = sum(node.ticks.count for node in nodes)
    if count > 1:
        what = f"{count} ticks were dismissed; to go on without the data of the last"
    remedy = Remedy("prime repair", advice=[f"{what}: `{_give_up(max(nodes, key=_age), windows)}`"])
    _add_dismissed(remedy, finder, nodes)
    return remedy


def _add_dismissed(remedy: Remedy, finder: OpenTickFinder, nodes: Sequence[Node]) -> None:
    """Name the oldest of some dismissed ticks in the command, with the options that they need."""
    first = heapq.nsmallest(DISMISSED_MAX, nodes, key=_age)
    options = sorted({option for node in first for option in _options(finder, node)} - {*remedy.options})
    times = (
        (ticks.key, at_ms)
        for ticks in (node.ticks for node in first)
        for at_ms in finder.timelines.of(ticks.key).within(ticks.first_ms - 1, ticks.last_ms)
    )
    named = starmap(_tick_option, islice(times, DISMISSED_MAX))
    remedy.command = " ".join((remedy.command, *(f"--{option}" for option in options), *named))
    remedy.advice += map(_RISKS.__getitem__, options)
    if sum(node.ticks.count for node in nodes) > DISMISSED_MAX:
        remedy.advice.append(f"the command names the oldest {DISMISSED_MAX}; `prime problems` then names the next")


def _age(node: Node) -> tuple[int, str]:
    return node.ticks.first_ms, node.ticks.key


def _give_up(node: Node, windows: JobWindows) -> str:
    """Return the command that lets runs go on without the data of a node's last tick."""
    if node.run_id:
        return f"prime run mark {node.run_id} success --reason 'its data is not needed'"
    return _import(node.ticks.key, node.ticks.last_ms, windows)


def _import(key: str, tick_ms: int, windows: JobWindows) -> str:
    """Return the command that gives a success to a tick without a run."""
    project, job = job_of(key)
    days = windows.span([key], tick_ms, tick_ms)
    when = f"--day {days.first}" if days else f"--at {timestamp(tick_ms)}"
    return f"prime run import {job} --project {project} {when} --state success"


def _for_closed(finder: OpenTickFinder, nodes: Sequence[Node], windows: JobWindows) -> Remedy:
    """Return what lets runs go on that wait for other closed ticks."""
    node = nodes[-1]
    ticks = node.ticks
    project, job = job_of(node.ticks.key)
    give_up = _give_up(node, windows)
    if job not in finder.table.rows.jobs.get(project, ()):
        return Remedy(advice=[f"{job} is not applied: apply it again, or cancel the runs that wait for it"])
    if finder.is_superseded(ticks.key, ticks.last_ms):
        why = "a later tick has succeeded, so no repair runs this one; a mark ends only the waits for one tick"
        return Remedy(give_up, advice=[*_choice_of_needs(finder, nodes), why])
    advice = f"no repair runs this tick; to go on without its data: `{give_up}`"
    return Remedy(replay_command(ticks.key, ticks.first_ms, ticks.last_ms), advice=[advice])


def _choice_of_needs(finder: OpenTickFinder, nodes: Sequence[Node]) -> list[str]:
    """Return the ways to end all waits for ticks that a later success has closed by default."""
    keys = {node.ticks.key for node in nodes if finder.is_superseded(node.ticks.key, node.ticks.last_ms)}
    names = listed(sorted(key for key in keys if not finder.table.rows.schedules[key].terms.supersedes))
    ways = [
        f"if each run of {names} replaces all data, applying `behavior.needs_ticks: latest` there ends all waits",
        "if each loads its own part, `behavior.needs_ticks: all` lets a repair run these ticks",
    ]
    return ways if names else []


def _warn_of_old_runs(remedy: Remedy, graph: WaitGraph, roots: Sequence[Node], below: Sequence[int]) -> Steps[None]:
    """Name the jobs whose waiting runs a repair would not start, although a mark or a replay above them does.

    The graph lacks the runs of closed ticks, so the waits are followed in the table.
    """
    table = graph.finder.table
    old = dict[str, str]()
    seen = set[str]()
    line = [node.ticks for node in (*roots, *map(graph.nodes.__getitem__, below))]
    for ticks in line:  # grows in the loop
        for run_id in table.awaiting.waiters_within(job_of(ticks.key), ticks.first_ms - 1, ticks.last_ms):
            run = table.rows.runs[run_id]
            key = f"{run.project}/{run.job}"
            needs = graph.finder.needs(run.project, run.job)
            if run.origin in TICK_ORIGINS and run_id not in seen and not graph.is_foreign(key):
                seen.add(run_id)
                line.append(one_tick(key, run.scheduled_at_ms, TickState.RUNNING))
                if (needs.by_window or not needs.all) and has_newer_data(table, *job_of(key), run.scheduled_at_ms):
                    old[run_id] = key
        yield
    if old:
        risk = f"waiting runs of {listed(sorted({*old.values()}))} would write after later ticks"
        advice = f"if each replaces all data, first cancel them ({listed(list(old))}), and dismiss what is left"
        remedy.advice.insert(0, f"{risk}; {advice}")


def _tick_option(key: str, tick_ms: int) -> str:
    return f"--tick {shlex.quote(f'{key}@{timestamp(tick_ms)}')}"
