"""Deliberate bugs in the rules for partition keys, by name. The search has to find each one."""

from __future__ import annotations

from typing import Final

from agent.days.problems import dismissing
from agent.days.reconciler import goal_ticks
from agent.days.repair.planning.missing_inputs import MissingInputs
from agent.days.stale.inherited_marks import InheritedMarks
from agent.days.stale.run_inputs import RunInputs
from agent.lineage.given_up import GivenUpTicks
from agent.runtable.handlers import members
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks import awaited_ticks, fan_in, key_history, stale_ticks
from agent.service.jobs.code import changes
from agent.service.jobs.partitions import key_ticks, sets
from tests.chaos.mutants import Patch

_OVERLAPPING: Final = key_ticks._overlapping
_ADD: Final = sets._SetEdit._add
_STALE_ROOTS: Final = RunInputs.stale_roots


def _do_nothing(*_arguments):
    return None


async def _empty(*_arguments):
    return ""


async def _only_chosen(_census, _read_job, chosen, _named):
    return chosen


def _without_partial_windows(windows, dates):
    limits = _OVERLAPPING(windows, dates)
    last_ms = windows.timeline.latest_ms(limits.through_ms) if dates.last else None
    if last_ms and windows.days(last_ms)[1].isoformat() > dates.last:
        return limits._replace(through_ms=last_ms - 1)
    return limits


def _add_and_reactivate(edit, key, first, *, reactivate):
    _ADD(edit, key, first, reactivate=True)


async def _roots_unless_fan_in(inputs, **options):
    return {} if inputs._key[1] == "total" else await _STALE_ROOTS(inputs, **options)


KEY_PATCHES: Final[dict[str, list[Patch]]] = {
    # a key's dates
    "a key's last partial window has no tick": [(key_ticks, "_overlapping", _without_partial_windows)],
    "a removal can end before the last success": [(sets, "last_loaded_day", _empty)],
    "a full copy moves the last day forward": [(sets, "last_loaded_day", key_ticks.last_needed_day)],
    # history
    "a new key misses nothing": [(key_history, "gain", _do_nothing)],
    # fan-ins
    "a fan-in waits for a new key's history": [
        (awaited_ticks, "_is_omitted", lambda table, plan, _tick_ms: plan.job not in table.rows.jobs[plan.project])
    ],
    "a fan-in omits failed keys": [(awaited_ticks, "_WITHOUT_DATA", awaited_ticks._WITHOUT_DATA | {TickState.FAILED})],
    # staleness
    "a skipped fan-in never turns stale": [(fan_in, "note_skip", _do_nothing)],
    "a fan-in is fresh although a key loaded while it ran": [(RunInputs, "stale_roots", _roots_unless_fan_in)],
    "one key's unchanged reload clears another's change": [(InheritedMarks, "make_readers_final", _empty)],
    # removal
    "a removal cancels no run": [(members, "_cancel_runs", _do_nothing)],
    "a forgotten key stays in the totals": [(stale_ticks, "input_deleted", _do_nothing)],
    "a closed customer blocks a fix for the others": [
        (GivenUpTicks, "has", _empty),
        (dismissing, "with_given_up_readers", _only_chosen),
    ],
    # dbt
    "a repair counts on a refresh that is skipped": [
        (MissingInputs, "gate_that_skips", _do_nothing),
        (goal_ticks, "skipping_gate", _do_nothing),
    ],
    # code
    "a recreated family forgets its old code": [(changes, "former_members", lambda *_arguments: [])],
    # discovery
    "discovery reactivates a removed key": [(sets._SetEdit, "_add", _add_and_reactivate)],
}
