"""Faults that prime has had where two features meet. Each takes its mend out, and the simulation has to find it."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from agent.jobspec import intervals
from agent.jobspec.timeline import Timeline
from agent.leader.schedules import timelines
from agent.runtable import commands as c
from agent.runtable.handlers import renames
from agent.runtable.rows.model import Run, RunState
from agent.runtable.rows.tick_rows import Ranges, TickRecord, TickState
from agent.runtable.runs import items, past
from agent.runtable.runs.places import Places
from agent.runtable.table import Table
from agent.runtable.ticks import awaited_ticks, followers
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.actions import retry_selection
from tests.chaos.mutants import Patch


@dataclass(frozen=True)
class Mutant:
    """A fault. finding: a part of the failure that shows it. seed: one that has found it, and is tried first."""

    patches: Callable[[], list[Patch]]
    finding: str
    seed: int


def _nothing(*_arguments: object, **_words: object) -> None:
    return None


def _downstream_without_items() -> list[Patch]:
    with_downstream = retry_selection.with_downstream

    def mutant(run: Run, names: Collection[str]) -> list[str]:
        passed_over = {instance.plan.name for instance in run.instances if instance.plan.item_of} - set(names)
        return [name for name in with_downstream(run, names) if name not in passed_over]

    return [(retry_selection, "with_downstream", mutant)]


def _gates_without_the_record() -> list[Patch]:
    def remembered(table: Table, project: str, job: str, tick_ms: int) -> tuple[str, RunState] | None:
        found = tick_run(table, project, job, tick_ms)
        return found if found is not None and found[0] else None

    return [(awaited_ticks, "_WITH_RUN", {}), (awaited_ticks, "tick_run", remembered)]


def _only_the_present_timetable() -> list[Patch]:
    recorded = timelines._timeline

    def mutant(*arguments: Any) -> Timeline:
        found = recorded(*arguments)
        return Timeline.of(found.parts[-1].spec) if found.parts else found

    return [(timelines, "_timeline", mutant)]


def _incremental_by_the_present_timetable() -> list[Patch]:
    return [(intervals, "_since_previous_tick", lambda bundle, at, _run_at: intervals._incremental(bundle.job, at))]


def _results_stay_with_the_name() -> list[Patch]:
    move_record = renames._move_record

    def mutant(table: Table, command: c.RenameJob, record: TickRecord) -> None:
        move_record(table, command, replace(record, states=Ranges()))

    return [(renames, "_move_record", mutant), (renames, "_move_runs", _nothing)]


MUTANTS: Final = {
    "a gate knows only remembered runs": Mutant(_gates_without_the_record, "which has succeeded", 21),
    "past ticks are those of the present timetable": Mutant(_only_the_present_timetable, "no tick of that job", 1),
    "an incremental window forgets the old timetable": Mutant(
        _incremental_by_the_present_timetable, "incremental windows meet", 1
    ),
    "a rename leaves the results behind": Mutant(_results_stay_with_the_name, "which was tried", 217),
    "a tick does not take the result that it follows": Mutant(
        lambda: [(awaited_ticks, "_FOLLOWED", {})], "that it follows is", 21
    ),
    "the past passes over a tick that is to come": Mutant(
        lambda: [(past, "_PASSED_OVER", past._PASSED_OVER | {TickState.FOLLOWING})], "is still to come", 540
    ),
    "a clear keeps the old list": Mutant(lambda: [(items, "cleared", _nothing)], "is a success", 22),
    "a command keeps the place of its run": Mutant(
        lambda: [(Places, "is_lent", _nothing), (Places, "is_lent_to", _nothing)], "waits for the place", 182
    ),
    "a backfill starts the jobs after it": Mutant(
        lambda: [(followers, "is_as_planned", _nothing)], "a repair is safe", 1
    ),
    "a clear passes over items": Mutant(_downstream_without_items, "is a success", 69),
}
