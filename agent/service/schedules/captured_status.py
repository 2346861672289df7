"""What the newest imported capture says about a job that Airflow still owns (docs/design/capture.md, "Runs")."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.project.airflow.capture.successes import UnscheduledSuccess
from agent.runtable.handlers.states import rows_of
from agent.runtable.rows.audit import BY_APPLY
from agent.runtable.rows.schedule_rows import Off
from agent.runtable.rows.state_rows import Shelf, StoredState
from agent.runtable.table import Table
from agent.runtable.ticks.schedules import is_elsewhere, key_of, switch_of
from agent.util.text import listed
from prime._dag_contract import STATUS

NAMED_MAX: Final = 10  # jobs that a refusal names for each reason


class CapturedStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a DAG in Airflow.

    Attributes:
        running: it had runs that Airflow has yet to finish.
        complete: the import of this capture has ended.
        was_active: this or an earlier capture showed it unpaused, so it was paused for the move.
        unscheduled: the successes that only tasks see, because they belong to no tick (P13).
    """

    captured_at: datetime
    paused: bool
    running: bool
    complete: bool
    was_active: bool
    unscheduled: tuple[UnscheduledSuccess, ...] = ()

    @property
    def obstacle(self) -> str:
        """Why the job cannot be taken over yet; "" = it can."""
        if not self.paused:
            return "not paused in Airflow"
        if self.running:
            return "still running in Airflow"
        return "" if self.complete else "only partly imported"


def status_row(table: Table, project: str, name: str) -> StoredState | None:
    """Return the row with the status of an applied job, or None if no capture was imported for it."""
    job = table.rows.jobs.get(project, {}).get(name)
    return None if job is None else rows_of(table, project, job.namespace, name, Shelf.IMPORTS).get(STATUS + name)


def status_of(table: Table, project: str, name: str) -> CapturedStatus | None:
    """Return the content of `status_row`."""
    row = status_row(table, project, name)
    return None if row is None else msgspec.json.decode(row.value, type=CapturedStatus)


def before_takeover(table: Table, project: str, name: str) -> Off | None:
    """Return why a job is disabled if it was never enabled, or was handed back to another scheduler. Else None."""
    switch = switch_of(table.rows, key_of(project, name))
    off = None if switch is None else switch.off
    return off if off is not None and (is_elsewhere(off) or off.who == BY_APPLY) else None


def handed_back_ms(off: Off) -> int | None:
    """Return when an operator handed a job back to another scheduler. None: it has been disabled since its apply."""
    return off.at_ms if is_elsewhere(off) and off.text else None


def statuses_before_takeover(table: Table, project: str, names: Iterable[str]) -> dict[str, CapturedStatus]:
    """Return the status of each of some jobs that has one, and is not taken over."""
    found = {name: status_of(table, project, name) for name in names if before_takeover(table, project, name)}
    return {name: status for name, status in found.items() if status is not None}


def refuse_obstacles(statuses: dict[str, CapturedStatus]) -> None:
    """Raise Refusal("stale") if enabling one of some jobs could repeat Airflow's work."""
    names: dict[str, list[str]] = {}
    for name, status in statuses.items():
        if status.obstacle:
            names.setdefault(status.obstacle, []).append(name)
    if names:
        reasons = "; ".join(f"{obstacle}: {listed(jobs, NAMED_MAX)}" for obstacle, jobs in names.items())
        hint = (
            "pause these DAGs in Airflow, let their runs finish, and import a new capture with "
            "`prime run import --capture`. If Airflow is gone, add --ignore-capture"
        )
        raise Refusal("stale", f"the imported capture shows that both schedulers could run ({reasons})", 409, hint=hint)
