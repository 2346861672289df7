"""What to do about runs that wait for closed ticks, which no repair runs by itself."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Container, Iterable, Sequence
from itertools import islice
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.report.lost_inputs import lost_inputs
from agent.days.problems.report.repair_options import Remedy, import_command, needed_options
from agent.days.problems.scopes import selection_by_name
from agent.days.problems.survey.survey import total
from agent.days.problems.survey.wait_graph import WaitGraph, reachable
from agent.days.problems.survey.wait_nodes import Node
from agent.days.problems.tick_ranges import Ticks, one_tick
from agent.lineage import job_links
from agent.lineage.job_keys import applied_job, path_in, path_of
from agent.lineage.partitions import fans_in
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks.tick_data import has_newer_data
from agent.service.auth.reach import ask_owner
from agent.service.data_days import JobWindows
from agent.service.day_options import tick_argument
from agent.service.tick_commands import backfill_command
from agent.util.pacing import Steps
from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, positional
from agent.util.text import listed

DISMISSED_MAX: Final = 10  # dismissed ticks in a command


def is_abandoned(graph: WaitGraph, root: int) -> bool:
    """Return whether a root belongs to a deleted job, and has ended or is itself waiting for missing data."""
    node = graph.nodes[root]
    is_deleted = applied_job(graph.finder.table, node.ticks.key) is None
    return is_deleted and (node.is_closed or node.has_faulty_input)


def remedy_of_closed(
    graph: WaitGraph, roots: Sequence[int], below: Sequence[int], windows: JobWindows
) -> Steps[Remedy]:
    """Return what lets the runs `below` go on, which wait for the closed ticks `roots`.

    A closed tick has no success and is not open, as after a dismissal or a later success.
    """
    finder = graph.finder
    nodes = [graph.nodes[number] for number in roots]
    if all(is_abandoned(graph, root) for root in roots):
        remedy = yield from _for_deleted(graph, roots, below, windows)
    # The owner sees no problem, so the caller must pass the advice on.
    elif graph.is_hidden_from_caller(nodes[0].ticks.path):
        remedy = Remedy(advice=_advice_on_needs(finder, nodes))
    elif dismissed := (yield from _dismissed_roots(finder, nodes)):
        remedy = _for_dismissed(finder, dismissed, windows)
    else:
        applied = [graph.nodes[root] for root in roots if not is_abandoned(graph, root)]
        remedy = _for_other_closed(finder, applied, windows)

    # Waiting runs that could overwrite newer data.
    old_runs = yield from _old_waiting_runs(graph, graph.ticks_of((*roots, *below)))
    if old_runs:
        jobs = listed(sorted(set(old_runs.values())))
        risk = f"waiting runs of {jobs} could overwrite newer data"
        advice = f"if each run replaces all data, cancel them first ({listed(list(old_runs))}), then dismiss the rest"
        remedy.advice.insert(0, f"{risk}; {advice}")
    return remedy


def add_lost_inputs(
    remedy: Remedy, graph: WaitGraph, roots: Sequence[int], repaired: Container[str], windows: JobWindows
) -> Steps[None]:
    """Add to a remedy the inputs of its roots that have failed since their runs.

    The command names those that were dismissed. The advice names the others, unless their job is among `repaired`.
    """
    finder = graph.finder
    dismissed = set[Ticks]()
    failed_jobs = set[JobKey]()
    for number in roots:
        for ticks in lost_inputs(graph, number):
            omits_dismissed = fans_in(finder.table, graph.nodes[number].ticks.key, ticks.key)
            for tick_ms in islice(finder.timelines.times(ticks), DISMISSED_MAX + 1):
                is_dismissed = finder.records.is_only_dismissed(ticks.path, tick_ms)
                if is_dismissed and not omits_dismissed:
                    dismissed.add(one_tick(ticks.path, tick_ms, ticks.state))
                elif not is_dismissed and ticks.path not in repaired:
                    failed_jobs.add(ticks.key)
        yield

    if dismissed:
        add_dismissed_inputs(remedy, graph, dismissed, windows)
    if failed_jobs:
        names = listed(sorted(name for _project, name in failed_jobs))
        remedy.advice.append(f"its input from {names} failed later; repair that first")


def add_dismissed_inputs(remedy: Remedy, graph: WaitGraph, inputs: Collection[Ticks], windows: JobWindows) -> None:
    """Name in a repair the dismissed ticks without which it would run nothing. For hidden ones, name their owners."""
    finder = graph.finder
    hidden = {ticks.key for ticks in inputs if graph.is_hidden_from_caller(ticks.path)}
    if hidden:
        owner = ask_owner(finder.table, min(hidden))
        remedy.advice.append(f"it needs dismissed days that another team must repair first: {owner}")
    dismissed = [ticks for ticks in inputs if ticks.key not in hidden]
    if not dismissed:
        return
    names = listed(sorted({ticks.job_name for ticks in dismissed}))
    remedy.advice.append(f"it needs dismissed days of {names}. Repair them too, or mark their runs as successful")
    remedy.inputs = heapq.nsmallest(DISMISSED_MAX, dismissed, key=_oldest_first)
    _name_dismissed(remedy, finder, dismissed, windows)


def _dismissed_roots(finder: OpenTickFinder, roots: Sequence[Node]) -> Steps[list[Node]]:
    """Return the roots that were dismissed, and that a repair runs if they are named."""
    found = []
    for node in roots:
        ticks = node.ticks
        is_applied = applied_job(finder.table, ticks.key) is not None
        if is_applied and finder.records.is_only_dismissed(ticks.path, ticks.last_ms):
            found.append(node)
        yield
    return found


def _for_dismissed(finder: OpenTickFinder, nodes: Sequence[Node], windows: JobWindows) -> Remedy:
    """Return a repair of dismissed ticks, with advice on how to go on without their data instead."""
    count = sum(node.ticks.count for node in nodes)
    if count > 1:
        what = f"{count} runs were dismissed, but others wait for them. To continue without the last one's data"
    else:
        what = "it was dismissed, but other runs wait for it. To continue without its data"
    newest = max(nodes, key=lambda node: _oldest_first(node.ticks))
    remedy = Remedy(SuggestedCommand(Verb.REPAIR), advice=[f"{what}: `{_give_up_command(newest, windows)}`"])
    _name_dismissed(remedy, finder, [node.ticks for node in nodes], windows)
    return remedy


def _name_dismissed(remedy: Remedy, finder: OpenTickFinder, ranges: Sequence[Ticks], windows: JobWindows) -> None:
    """Name the oldest of some dismissed ticks in the command, with the options that they need."""
    options = set[str]()
    arguments: list[Argument] = []
    for ticks in heapq.nsmallest(DISMISSED_MAX, ranges, key=_oldest_first):
        options.update(needed_options(finder, ticks))
        times = islice(finder.timelines.times(ticks), DISMISSED_MAX - len(arguments))
        arguments += [tick_argument(ticks.path, windows.known.get(ticks.path), tick_ms) for tick_ms in times]
    remedy.add_options(sorted(options.difference(remedy.options)))
    remedy.add_arguments(arguments)
    remedy.names_ticks = True
    if total(ranges) > DISMISSED_MAX:
        remedy.advice.append(f"the command covers the oldest {DISMISSED_MAX}; see `prime problems` for the rest")


def _for_deleted(graph: WaitGraph, roots: Sequence[int], below: Sequence[int], windows: JobWindows) -> Steps[Remedy]:
    """Return a repair of the runs that wait for a deleted job, unless their own jobs still depend on it.

    The command names their jobs. A deleted job has no namespace, so the problem's ID depends on the caller's grants.
    """
    table = graph.finder.table
    deleted = {ticks.key for ticks in graph.ticks_of(roots)}
    dependents = {path_of(job) for key in deleted for job in job_links.downstreams(table, key)}
    still_waiting = [number for number in below if graph.path_of(number) in dependents]
    stuck = set((yield from reachable(still_waiting, graph.held_up_by)))
    freed = graph.ticks_of(number for number in below if number not in stuck)
    freed = [ticks for ticks in freed if not graph.is_hidden_from_caller(ticks.path)]

    names = listed(sorted(name for _project, name in deleted))
    remedy = Remedy()
    if freed:
        selected = selection_by_name(table, freed, windows)
        options = sorted({option for ticks in freed for option in needed_options(graph.finder, ticks)})
        command = SuggestedCommand(Verb.REPAIR, selected.arguments)
        remedy = Remedy(command, repairable=True, options=options, project=selected.project)
        remedy.advice.append(f"these runs predate the deletion of {names}; a repair runs them without that data")
        remedy.add_options(options)
    if stuck or not freed:
        remedy.advice.append(f"{names} is not deployed; apply it again, or remove the dependency on it and then repair")
    return remedy


def _for_other_closed(finder: OpenTickFinder, nodes: Sequence[Node], windows: JobWindows) -> Remedy:
    """Return the remedy for awaited ticks that are superseded or were never due."""
    ticks = nodes[-1].ticks
    give_up = _give_up_command(nodes[-1], windows)
    if finder.records.is_superseded(ticks.path, ticks.last_ms):
        why = "a later run succeeded, so repairs skip this one. The command only releases the runs that wait for it"
        return Remedy(give_up, advice=[*_advice_on_needs(finder, nodes), why])
    advice = f"to continue without its data: `{give_up}`"
    options = needed_options(finder, ticks)
    # Runs with overlapping windows await overlapping ranges.
    first_ms = min(one.ticks.first_ms for one in nodes if one.ticks.path == ticks.path and one.ticks.overlaps(ticks))
    command = backfill_command(ticks.path, first_ms, ticks.last_ms, windows, options)
    return Remedy(command, advice=[advice], names_ticks=True)


def _advice_on_needs(finder: OpenTickFinder, nodes: Sequence[Node]) -> list[str]:
    """Return the advice to set `needs_ticks`, for jobs whose superseded ticks still keep other runs waiting."""
    superseded = {
        node.ticks.path for node in nodes if finder.records.is_superseded(node.ticks.path, node.ticks.last_ms)
    }
    schedules = finder.table.rows.schedules
    # These jobs lack a written `needs_ticks: latest`, so their later success opens no gate.
    undeclared = sorted(path for path in superseded if not schedules[path].terms.supersedes)
    if not undeclared:
        return []
    names = listed(undeclared)
    return [
        f"if each run of {names} replaces all data, set `behavior.needs_ticks: latest` to unblock the waiting runs",
        "if each run loads its own day, set `behavior.needs_ticks: all`, then repair",
    ]


def _old_waiting_runs(graph: WaitGraph, awaited: Iterable[Ticks]) -> Steps[dict[str, str]]:
    """Return the runs below some ticks that could overwrite newer data once they start, each with its job.

    Such is a waiting run of 3 March, if its job has written 4 March and may replace all data in each run. The graph
    lacks the runs of closed ticks, so the waits are followed in the table.
    """
    table = graph.finder.table
    old_runs = {}
    seen = set[str]()
    queue = list(awaited)
    for ticks in queue:  # grows in the loop
        for run_id in table.awaiting.waiters_within(ticks.key, ticks.first_ms - 1, ticks.last_ms):
            run = table.rows.runs[run_id]
            path = path_in(run)
            # A manual run is of no tick.
            if run_id in seen or run.origin not in TICK_ORIGINS or graph.is_hidden_from_caller(path):
                continue
            seen.add(run_id)
            queue.append(one_tick(path, run.scheduled_at_ms, TickState.RUNNING))
            kind = graph.finder.needs(path).kind
            if kind.may_replace_all and has_newer_data(table, run.project, run.job, run.scheduled_at_ms):
                old_runs[run_id] = path
        yield
    return old_runs


def _give_up_command(node: Node, windows: JobWindows) -> SuggestedCommand:
    """Return the command that lets runs go on without the data of a node's last tick."""
    if node.run_id:
        reason = Argument("reason", "its data is not needed")
        return SuggestedCommand(Verb.MARK, positional(node.run_id, "success"), (reason,))
    return import_command(node.ticks, node.ticks.last_ms, windows)  # it has no run to mark, so import a success


def _oldest_first(ticks: Ticks) -> tuple[int, str]:
    """Return the key that sorts ranges by their first tick, and then by their job."""
    return ticks.first_ms, ticks.path
