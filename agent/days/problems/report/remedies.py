"""The command that ends a problem, and what an operator should know before typing it."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Final

from agent.days.problems.census.open_kinds import ONLY_NAMED
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.census.waits import ended_without_success
from agent.days.problems.removed_keys import dismissal_advice
from agent.days.problems.report.closed_remedies import add_lost_inputs, is_abandoned, remedy_of_closed
from agent.days.problems.report.entry_remedies import entry_advice, retry_command
from agent.days.problems.report.repair_options import (
    Remedy,
    import_command,
    needed_options,
    stale_options,
)
from agent.days.problems.scopes import ALL_JOBS, Scope, selection
from agent.days.problems.survey.causes import Cause
from agent.days.problems.survey.groups import Group
from agent.days.problems.survey.root_causes import general_cause
from agent.days.problems.survey.survey import Survey, total
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.survey.wait_nodes import Node
from agent.days.problems.tick_ranges import Ticks
from agent.lineage.job_keys import has_entries, job_of
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.rows.tick_rows import WITHOUT_RUN, WROTE, TickState
from agent.runtable.runs.workspaces import is_unusable
from agent.runtable.table import Table
from agent.runtable.ticks.job_names import followed_jobs
from agent.runtable.ticks.replay_ticks import key_of
from agent.runtable.ticks.tick_data import last_run
from agent.service.data_days import JobWindows
from agent.service.day_options import tick_argument
from agent.service.tick_commands import backfill_command
from agent.util.pacing import Steps
from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, positional

NAMED_MAX: Final = 3  # ticks in a command
RESUMED_MAX: Final = 10  # cancelled ticks whose replay is looked for
_NO_RUN: Final = WITHOUT_RUN | {TickState.FAILED_ELSEWHERE}
CHANGED_TASK: Final = "only a hook failed. If you also changed the task, add --stale to rerun it"
_NO_FILES: Final = "the task succeeded, but its files are gone. Add --stale to rerun the task"
_SKIPPED_INPUT_ADVICE: Final = (
    "a repair would skip it again. Dismiss it, or run it with partial input: "
    "first set `trigger_rule: none_failed_min_one_success` on its dependency"
)
_FAILED_BATCH: Final = "one bad day fails the whole batch; --batch-size 1 runs each day separately"
_MAY_RUN: Final = "it may have finished, or may still be running on a lost agent. Check before you repair it"
_HAS_RUN: Final = "its task did its work before it failed, and a repair repeats that work. Check before you repair it"
_IS_DONE: Final = "its task did its work, and a repair would repeat it. Mark each such run instead"


@dataclass(slots=True)
class _Work:
    """What a new repair of a group would have to do.

    Attributes:
        to_run: the ticks that need a new run, by their node.
        of_entries: those that no repair runs, because entries of their job's `cron` have params.
        options: those that these ticks need, such as `older`.
        disabled_jobs: the jobs of the roots whose schedules have disabled themselves, as an ordered set.
        lacks_files: only a hook is left to run for some tick, but its workspace is gone.
        has_failed_batch: some ticks failed together, perhaps because of just one of them.
        replay: the first repair or replay that is already under way for the group.
    """

    to_run: dict[int, Ticks] = field(default_factory=dict)
    of_entries: dict[int, Node] = field(default_factory=dict)
    options: set[str] = field(default_factory=set)
    disabled_jobs: dict[str, None] = field(default_factory=dict)
    lacks_files: bool = False
    has_failed_batch: bool = False
    replay: str | None = None

    def starts(self, roots: Sequence[int]) -> list[Ticks]:
        """Return the ticks that the command must select. If all roots run, the ticks below follow by themselves."""
        if all(number in self.to_run for number in roots):
            return [self.to_run[number] for number in roots]
        return list(self.to_run.values())


def remedy_of(
    survey: Survey,
    group: Group,
    below: Sequence[int],
    windows: JobWindows,
    scope: Scope = ALL_JOBS,
    only: Container[int] | None = None,
) -> Steps[Remedy]:
    """Return what to do about a group: usually a repair, or to wait for the one that is under way.

    Args:
        below: the nodes that its roots hold up.
        windows: of the jobs of its roots, for a command by days.
        scope: the jobs for which the command is.
        only: the nodes that count, with at least one of its roots. None = all.
    """
    graph = survey.graph
    finder = survey.census.finder
    roots = group.roots
    if only is not None:
        roots = [number for number in roots if number in only]
        below = [number for number in below if number in only]
    # Its roots are not open, as after a dismissal or a deletion, but other ticks wait for them.
    if group.closed or all(is_abandoned(graph, root) for root in roots):
        return (yield from remedy_of_closed(graph, roots, below, windows))
    if graph.is_hidden_from_caller(graph.path_of(roots[0])):
        return Remedy()

    work = yield from _find_work(survey, roots, below)
    ended = work.to_run.keys() | work.of_entries.keys()
    if all(number in ended and _is_done(graph.nodes[number]) for number in roots):
        run = positional(graph.nodes[roots[0]].run_id, "success")
        return Remedy(SuggestedCommand(Verb.MARK, run, (Argument("reason", "its work is done"),)), advice=[_IS_DONE])
    remedy = Remedy(repairable=bool(work.to_run), options=sorted(work.options), replay=work.replay)
    if of_entries := list(work.of_entries.values()):
        remedy.command = retry_command(finder.table, of_entries)
        remedy.advice += entry_advice(finder.table, of_entries, windows, dismiss_command(group))
    if work.to_run:
        starts = work.starts(roots)
        has_all_roots = len(roots) == len(group.roots)
        selected = selection(finder.table, group.id, scope, starts, windows, whole=has_all_roots)
        remedy.command = SuggestedCommand(Verb.REPAIR, selected.arguments)
        remedy.project = selected.project
        remedy.advice += dismissal_advice(finder.table, (one.key for one in starts if one.state is TickState.FAILED))
        remedy.add_options(remedy.options)
        if work.has_failed_batch:
            remedy.add_arguments([Argument("batch-size", "1")])
            remedy.advise_on_command(_FAILED_BATCH)

        to_name = [ticks for ticks in work.to_run.values() if ticks.state in ONLY_NAMED]
        remedy.advice += _about_done_work(graph, work)
        _name_ticks(remedy, finder, to_name, windows)
        remedy.advice += _about_obstacles(work, starts)
        if general_cause(graph, roots[0]).cause is Cause.NOT_FOLLOWED:  # such as a mail, after `backfill --except`
            dismissal = dismiss_command(group)
            remedy.advise_on_command(f"if you skipped it on purpose, dismiss it instead: `{dismissal}`")
        yield from _advise_resume(remedy, finder.table, to_name)
        # Inputs that have failed since the roots ran would hold up the repair.
        yield from add_lost_inputs(remedy, graph, roots, {ticks.path for ticks in starts}, windows)
    elif work.replay is not None:
        remedy.advise_on_command(_about_replay(finder.table, work.replay))
    remedy.advice += _about_approvals(graph, group, roots, repairable=remedy.repairable)
    return remedy


def _is_done(node: Node) -> bool:
    """Return whether a node's last run has done all its work, and failed only because of the files that it left."""
    ending = node.ending
    return node.ticks.state is TickState.LOST and ending is not None and ending.is_done and ending.run_id == node.run_id


def dismiss_command(group: Group) -> str:
    """Return the command that dismisses a problem."""
    return f"prime problems dismiss --problem {group.id} --reason TEXT"


def _find_work(survey: Survey, roots: Sequence[int], below: Sequence[int]) -> Steps[_Work]:
    """Find the ticks of a problem that need a new run, and that no repair under way will run."""
    finder = survey.census.finder
    nodes = survey.graph.nodes
    work = _Work()
    for number in roots:
        node = nodes[number]
        replay = finder.replay_of(node.ticks) or finder.superseding_repair(node.ticks)
        work.replay = work.replay or replay
        if replay is None and _needs_new_run(finder, node):
            _add_work(work, finder, number, node)
            work.disabled_jobs |= dict.fromkeys(_self_disabled_jobs(finder.table, node.ticks))
        yield

    for number in below:  # once a repair is found to be under way, the ticks below are left to it
        node = nodes[number]
        if work.replay is None and ended_without_success(node.ticks):
            work.replay = finder.replay_of(node.ticks)
        if work.replay is None and _needs_new_run(finder, node):
            _add_work(work, finder, number, node)
        yield

    marked_jobs = {ticks.path for ticks in work.to_run.values() if ticks.state is TickState.MARKED_FAILED}
    for path in marked_jobs:  # the repair also runs the ticks that have read the bad data
        options = yield from stale_options(finder, survey.census.marked_and_stale(path))
        work.options.update(options)
    return work


def _needs_new_run(finder: OpenTickFinder, node: Node) -> bool:
    """Return whether open ticks have ended, or have a run that waits for a time which never gets a result."""
    if node.why_open is None:
        return False
    if node.ticks.state is TickState.RUNNING:
        return finder.tick(node.ticks).awaited_non_tick is not None
    return ended_without_success(node.ticks)


def _add_work(work: _Work, finder: OpenTickFinder, number: int, node: Node) -> None:
    """Note that a node needs a new run, with which options, and whether the files of its successful task are gone."""
    if has_entries(finder.table, node.ticks.key):
        work.of_entries[number] = node
        return
    work.to_run[number] = node.ticks
    work.options.update(needed_options(finder, node.ticks))
    ending = node.ending
    if ending is not None and ending.lacked_input:  # its upstream tick must run again first
        work.options.add("stale")
    if ending is not None and ending.in_batch:
        work.has_failed_batch |= node.ticks.state is TickState.FAILED
        if ending.has_written:  # a batch's steps are never reused, so they would run again
            work.options.add("stale")
    if ending is not None and node.ticks.state in WROTE:  # its task has succeeded, but not its run
        work.lacks_files |= is_unusable(finder.table, ending.workspace, ending.ended_ms, finder.now_ms)


def _self_disabled_jobs(table: Table, ticks: Ticks) -> Iterator[str]:
    """Yield the job of some ticks, and the jobs that they run after, if these have disabled themselves."""
    paths = [ticks.path]
    if ticks.state is TickState.FAILURES:  # they got no run, as a schedule had stopped after failures
        paths += followed_jobs(table, ticks.path)
    for path in paths:
        schedule = table.rows.schedules.get(path)
        off = None if schedule is None else schedule.off
        if off is not None and off.reason is OffReason.FAILURES:
            yield path


def _name_ticks(remedy: Remedy, finder: OpenTickFinder, to_name: Sequence[Ticks], windows: JobWindows) -> None:
    """Add `--tick` for the ticks that a repair runs only by name, such as cancelled ones.

    Beyond NAMED_MAX ticks, the command stays as it is. If the longest range has had no runs, as after a restore from a
    backup, or ran as a batch, the advice then has a backfill of that range.
    """
    if not to_name:
        return
    if total(to_name) > NAMED_MAX:
        remedy.advise_on_command("a repair runs these days only if you select them explicitly; the plan shows how")
        longest = max(to_name, key=lambda ticks: ticks.count)
        period = _first_batch(finder.table, to_name)
        if longest.count > 1 and longest.state in WITHOUT_RUN:
            period = [longest]
        if period:
            options = ["again", *needed_options(finder, period[0])]
            command = backfill_command(period[0].path, period[0].first_ms, period[-1].last_ms, windows, options)
            remedy.advice.append(f"to run the whole period, even after newer days: `{command}`")
        return

    for ticks in to_name:
        times = reversed(finder.timelines.newest(ticks, NAMED_MAX))
        remedy.add_arguments(tick_argument(ticks.path, windows.known.get(ticks.path), tick_ms) for tick_ms in times)
    remedy.names_ticks = True
    first = to_name[0]
    instead = "mark its run as successful"
    if first.state in _NO_RUN:
        instead = f"use `{import_command(first, first.first_ms, windows)}`"
    risk = "it may have run already, or was stopped on purpose"
    remedy.advise_on_command(f"{risk}. If its data already exists, {instead} instead")


def _first_batch(table: Table, ranges: Sequence[Ticks]) -> list[Ticks]:
    """Return the ranges whose last runs belong to the oldest batch among them, in order."""
    batches: dict[str, list[Ticks]] = {}
    for ticks in sorted(ranges, key=lambda ticks: ticks.first_ms):
        _run_id, row = last_run(table, *ticks.key, ticks.last_ms)
        if row and row.batch:
            batches.setdefault(row.batch, []).append(ticks)
    return next(iter(batches.values()), [])


def _about_done_work(graph: WaitGraph, work: _Work) -> Iterator[str]:
    """Yield a caution if the repair may repeat the work of failed runs."""
    endings = [graph.nodes[number].ending for number, ticks in work.to_run.items() if ticks.state is TickState.LOST]
    if endings:
        yield _HAS_RUN if all(ending is not None and ending.edited_files for ending in endings) else _MAY_RUN


def _about_obstacles(work: _Work, starts: Sequence[Ticks]) -> Iterator[str]:
    """Yield advice on what the repair alone does not mend: a disabled schedule, lost files, or a skipped input."""
    if work.disabled_jobs:
        first, *others = work.disabled_jobs
        project, job = job_of(first)
        more = f" (and {len(others)} more)" if others else ""
        yield f"the schedule of {job}{more} was disabled after failures; run `prime job enable {job} -p {project}`"
    if work.lacks_files and "stale" not in work.options:
        yield _NO_FILES
    if any(ticks.state is TickState.INPUT_SKIPPED for ticks in starts):
        yield _SKIPPED_INPUT_ADVICE


def _about_replay(table: Table, replay_id: str) -> str:
    """Return the advice that a repair or backfill is under way, with the command that shows it."""
    replay = table.rows.replays.get(replay_id)
    command = "prime replay" if replay is None else replay.command
    is_backfill = replay is not None and replay.kind == "backfill"
    kind = "backfill" if is_backfill else "repair"
    return f"a {kind} is in progress: `{command} show {replay_id}`"


def _about_approvals(graph: WaitGraph, group: Group, roots: Sequence[int], *, repairable: bool) -> Iterator[str]:
    """Yield what to do about roots that are waiting for approval, or did not get it."""
    nodes = [graph.nodes[number] for number in roots]
    for node in nodes:
        if node.run_id in graph.finder.table.asking:
            yield f"approval is needed: `prime run show {node.run_id}` shows the request"
            break
    was_refused = any(node.ending is not None and node.ending.unapproved for node in nodes)
    if repairable and was_refused:
        yield f"a repair requests approval again; to skip this data: `{dismiss_command(group)}`"


def _advise_resume(remedy: Remedy, table: Table, to_name: Sequence[Ticks]) -> Steps[None]:
    """If cancelling a replay or repair has ended one of these ticks, advise to resume it. That needs no `--tick`."""
    if not to_name:
        return
    cancelled = [replay for replay in table.rows.replays.values() if replay.cancelled_by is not None]
    for ticks, replay in product(to_name[:RESUMED_MAX], cancelled):
        if ticks.state is TickState.CANCELLED and _had_last_run(table, replay, ticks):
            command = f"{replay.command} resume {replay.public_id}"
            remedy.advice.append(f"these runs were cancelled together. To resume them: `{command}`")
            return
        yield


def _had_last_run(table: Table, replay: Replay, ticks: Ticks) -> bool:
    """Return whether the newest run of the last tick of a range belongs to a replay."""
    project, job = ticks.key
    position = replay.plan.position(project, job)
    run_of_replay = None
    if position is not None:
        run_of_replay = table.rows.ticks.get(key_of(replay, position, ticks.last_ms))
    newest_run, _row = last_run(table, project, job, ticks.last_ms)
    return run_of_replay == newest_run
