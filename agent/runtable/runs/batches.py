"""Batches: runs of adjoining ticks that share one execution (docs/design/batches.md).

The newest tick's run is the *lead*, an ordinary run with a longer window. The others are *passengers*. They have no
instances, gates or deadlines, and get a copy of the lead's result in the command that finishes the lead.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from agent.runtable.rows.base_row import COUNT_MAX
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.model import Instance, Run
from agent.runtable.rows.notification_rows import NotificationRule
from agent.runtable.table import Table
from agent.runtable.ticks import stale_ticks

SKIPPED: Final = "a batch cannot be skipped, because some of its days may have data"


def lead_of(table: Table, run: Run) -> Run:
    """Return the run that does the work of an unfinished run. Outside a batch, that is the run itself."""
    return table.rows.runs.get(run.batch, run)


def merged_gates(plans: Iterable[GatePlan]) -> tuple[GatePlan, ...]:
    """Return the lead's gates, which wait for the inputs of all ticks in its batch."""
    awaited: dict[GatePlan, set[int]] = {}
    timeout_ms = 0
    for plan in plans:
        awaited.setdefault(replace(plan, ticks_ms=(), timeout_ms=None), set()).update(plan.ticks_ms)
        timeout_ms = max(timeout_ms, plan.timeout_ms or 0)
    return tuple(replace(plan, ticks_ms=tuple(sorted(ticks)), timeout_ms=timeout_ms) for plan, ticks in awaited.items())


def scaled_thresholds(lead: Run) -> tuple[NotificationRule, ...]:
    """Return the lead's notification rules, with each learned threshold multiplied by the number of its ticks."""
    ticks = len(lead.batch_ticks)
    return tuple(
        replace(rule, within_ms=min(rule.within_ms * ticks, COUNT_MAX)) if rule.per_tick and rule.within_ms else rule
        for rule in lead.wants
    )


def passenger_of(lead: Run, run_id: str, tick_ms: int, previous_ms: int | None) -> Run:
    """Return a new passenger. It keeps the notification rules for a later mark, but watches no SLA."""
    return replace(
        lead,
        id=run_id,
        scheduled_at_ms=tick_ms,
        previous_ms=previous_ms,
        instances=[],
        gates=[],
        audit=[],
        workspace=None,
        deadline_ms=0,
        max_active=0,
        missed=tuple(range(len(lead.wants))),
    )


def share_progress(table: Table, lead: Run) -> None:
    """Give the passengers the state of their unfinished lead."""
    progress = (lead.state, lead.started_at_ms, lead.begun_index)
    for run in table.replaying.passengers(lead):
        if (run.state, run.started_at_ms, run.begun_index) == progress:  # they always change together
            return
        run.state, run.started_at_ms, run.begun_index = progress
        table.size_later(run)


def share_result(lead: Run, passengers: Iterable[Run]) -> None:
    """Give the passengers the result of their lead, including when it read its inputs. Attempts stay with the lead."""
    read_index = stale_ticks.read_index(lead)
    shared = [one for one in lead.instances if not one.plan.item_of or 0 < one.read_index == read_index]
    for run in passengers:
        run.instances = [replace(instance, attempts=[]) for instance in shared]
        run.state = lead.state
        run.reason = lead.reason
        run.cancelled_by = lead.cancelled_by
        run.started_at_ms = lead.started_at_ms
        run.finished_at_ms = lead.finished_at_ms
        run.begun_index = lead.begun_index
        run.changes_data = lead.changes_data


def forbid_failure(run: Run, instance: Instance) -> None:
    """Let the failure of a step or item fail the batch, despite `allow_failure` or `decides: false`."""
    for one in run.instances:
        if one.plan.name in (instance.plan.name, instance.plan.item_of):
            one.plan = replace(one.plan, allow_failure=False, decides=True)
