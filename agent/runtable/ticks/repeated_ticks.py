"""The ticks that had succeeded and run again. What their success has closed stays closed (docs/design/repairs.md).

The state of such a tick is that of its newest run, so it does not show the earlier success.
"""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable.rows.model import InstanceKind, Origin, Reason, Run
from agent.runtable.rows.tick_rows import REPEATED_MAX, TickState
from agent.runtable.table import Table


def is_repeat(table: Table, run: Run) -> bool:
    """Return whether a run repeats a tick that has had a success. Call it before the tick gets the state of the run.

    A mark and an import are no repeats, because they replace what is known of the tick.
    """
    record = table.rows.records.get(f"{run.project}/{run.job}")
    if record is None:
        return False
    tick_ms = run.scheduled_at_ms
    has_succeeded = record.states.at(tick_ms) is TickState.SUCCESS or tick_ms in record.repeated
    return has_succeeded and not is_declared(run)


def is_declared(run: Run) -> bool:
    """Return whether a run's result comes from a mark or an import, and not from its own work."""
    return run.origin is Origin.EXTERNAL or _is_marked(run)


def _is_marked(run: Run) -> bool:
    """Return whether a run has ended with a result that an operator has set."""
    if not run.final:
        return False
    tasks = (instance for instance in run.instances if instance.plan.kind is InstanceKind.TASK)
    return run.rejected or any(task.reason is Reason.MARKED for task in tasks)


def note(table: Table, path: str, tick_ms: int, *, hides_success: bool) -> None:
    """Store whether the new state of a tick hides an earlier success."""
    record = table.rows.records[path]
    if hides_success == (tick_ms in record.repeated):
        return
    ticks = {*record.repeated, tick_ms} if hides_success else {*record.repeated} - {tick_ms}
    table.put_record(path, replace(record, repeated=tuple(sorted(ticks)[-REPEATED_MAX:])))
