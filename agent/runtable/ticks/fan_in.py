"""The runs that are skipped because a partition key has no data yet (docs/design/partitions.md#fan-in)."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable.indexes import families
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import Origin, Run, RunState
from agent.runtable.rows.tick_rows import FOR_EVER, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.awaited_ticks import NoRun, awaited_tick, awaited_tick_states
from agent.runtable.ticks.tick_record import withheld


def awaits_history(table: Table, plan: GatePlan) -> bool:
    """Return whether a member's scheduled run needs a tick from its own key's unloaded history.

    Such a run must not wait, because every fan-in would wait with it. Its tick joins that history instead.
    """
    record = table.rows.records.get(f"{plan.project}/{plan.job}")
    if record is None or record.key_history.is_empty or plan.fan_in or plan.disabled is None:
        return False
    if lacks_first_rebuild(table, plan):
        return True
    unloaded = (tick_ms for tick_ms in plan.ticks_ms if record.states.at(tick_ms) is TickState.NEW_PARTITION)
    return any(awaited_tick(table, plan, tick_ms)[1] is NoRun.MISSED for tick_ms in unloaded)


def lacks_first_rebuild(table: Table, plan: GatePlan) -> bool:
    """Return whether a gate's ticks precede a new key's first rebuild, which stands for them and is still missing."""
    if not plan.on_build or plan.fan_in or plan.disabled is None:
        return False
    record = table.rows.records.get(f"{plan.project}/{plan.job}", TickRecord())
    later = () if record.builds else record.states.within(max(plan.ticks_ms, default=FOR_EVER), FOR_EVER)
    return any(span.state is TickState.NEW_PARTITION for span in later) and record.dismissed.is_empty


def gate_before_key(table: Table, run: Run) -> int | None:
    """Return the position of a gate that skips a member's scheduled run, if all its key's inputs predate the key.

    A first key misses nothing, so these ticks count as met. But the run, which may be an email, would have no data.
    Backfills and catch-ups are not skipped, because another scheduler may have loaded their days.
    """
    schedule = table.rows.schedules.get(f"{run.project}/{run.job}") if run.partition else None
    if schedule is None or run.origin is not Origin.SCHEDULE:
        return None
    own = {number: gate.plan for number, gate in enumerate(run.gates) if _is_on_own_key(table, gate.plan)}
    lacks_data = all(_predates_key(table, run, plan, is_rebuild=schedule.terms.can_build) for plan in own.values())
    return min(own, default=None) if lacks_data else None


def _is_on_own_key(table: Table, plan: GatePlan) -> bool:
    is_direct = bool(plan.ticks_ms) and not (plan.fan_in or plan.on_source)
    return is_direct and bool(families.partition_of(table.rows, plan.project, plan.job))


def _predates_key(table: Table, run: Run, plan: GatePlan, *, is_rebuild: bool) -> bool:
    """Return whether a gate's ticks were due before their member began. For a rebuild, any other tick would do."""
    upstream = f"{plan.project}/{plan.job}"
    if any(awaited_tick(table, plan, tick_ms)[1] is not NoRun.EARLIER for tick_ms in reversed(plan.ticks_ms)):
        return False
    is_catching_up = run.scheduled_at_ms <= table.rows.schedules[upstream].since_ms
    has_data = (is_rebuild or plan.on_build) and TickState.SUCCESS in table.rows.records[upstream].states.states
    return not (is_catching_up or has_data) and withheld(table, upstream).is_empty


def note_skip(table: Table, run: Run, plan: GatePlan) -> None:
    """Note that a gate skipped a run, if the cause is a key without data. That day may still be loaded."""
    records = table.rows.records
    upstream = f"{plan.project}/{plan.job}"
    chain = (records.get(path, TickRecord()) for path in (upstream, *job_names.followed_jobs(table, upstream)))
    path = f"{run.project}/{run.job}"
    is_keyed = plan.fan_in or families.partition_of(table.rows, plan.project, plan.job)
    if path in records and (is_keyed or any(record.lacked_keys for record in chain)):
        table.put_record(path, replace(records[path], lacked_keys=True))


def had_no_key(table: Table, run: Run) -> bool:
    """Return whether its gates skipped a run, and none of the members that they waited for has data."""
    if run.state is not RunState.SKIPPED or run.shut_by is None:
        return False
    if not run.shut_by.plan.fan_in:
        return gate_before_key(table, run) is not None
    plans = (gate.plan for gate in run.gates if gate.plan.fan_in and not gate.plan.on_source)
    return not any(RunState.SUCCESS in awaited_tick_states(table, plan) for plan in plans)
