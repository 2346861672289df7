"""Notifications about ticks that got no run.

    the leader passes ticks over -> missed        a replay has run them -> filled        a deadline passes -> overdue

Missed ticks are notified at once, to the channels of the job's failures. The notifications of one range of ticks share
an incident in PagerDuty, which a replay of the whole range resolves.

A deadline that counts from a tick is one of the tick's run (`sla.py`). If there is no run, whatever the reason, the
leader notices that the deadline has passed (`agent/leader/schedules/tick_deadlines.py`). A run that is created later
does not notify of the same deadline again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.notify import notifications
from agent.runtable.notify.notifications import Subject
from agent.runtable.rows.model import NEVER, Run
from agent.runtable.rows.notification_rows import EventKind, NotificationRule
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.rows.schedule_rows import SETTLED_ELSEWHERE, Missed, MissedReason, OffReason, Schedule
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.runtable.ticks.awaited_ticks import NoRun, missed_range
from agent.runtable.ticks.tick_runs import tick_run
from agent.util.timestamps import timestamp

SILENT: Final = SETTLED_ELSEWHERE | {MissedReason.DISABLED, MissedReason.FAILURES}


def missed(table: Table, cmd: c.ScheduleTicks) -> None:
    """Create notifications for ticks that were passed over, one for each range and endpoint.

    The rules are those of the run in the command.
    """
    run = cmd.run
    row = table.rows.schedules[f"{cmd.project}/{cmd.job}"]
    if run is None:
        return
    for place, new in enumerate(cmd.missed):
        ticks = missed_range(row.missed, new.last_ms)
        if ticks is not None and ticks.reason not in SILENT:
            subject = notifications.of_ticks(cmd, run, ticks.first_ms)
            _notify(table, subject, EventKind.MISSED, place, _rules(run.wants), ticks)


def filled(table: Table, replay: Replay) -> None:
    """Create notifications for missed ticks that a successful replay has run, where an incident is open for them."""
    for job in replay.plan.jobs:
        row = table.rows.schedules.get(f"{job.project}/{job.job}")
        run = codec.run_of(job)
        if row is None:
            continue
        for place, ticks in enumerate(row.missed):
            if ticks.reason not in SILENT and _has_all(job, ticks):
                subject = notifications.of_ticks(job, run, ticks.first_ms)
                resolving = (rule for rule in _rules(run.wants) if rule.resolves)
                _notify(table, subject, EventKind.RESOLVED, place, resolving, ticks)


# -- deadlines ---------------------------------------------------------------------------------------------------------


def has_no_run(table: Table, project: str, job: str, tick_ms: int) -> bool:
    """Return whether a tick of a schedule should have a run by now, and has none."""
    rows = table.rows
    key = f"{project}/{job}"
    row = rows.schedules.get(key)
    if row is None or job not in rows.jobs.get(project, {}) or tick_ms <= row.since_ms:
        return False
    if row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER:
        return False
    if tick_run(table, project, job, tick_ms) is not None:
        return False
    ticks = missed_range(row.missed, tick_ms)
    if ticks is not None:
        return ticks.reason not in SETTLED_ELSEWHERE
    begun_ms = row.earlier[-1].until_ms if row.earlier else NEVER  # earlier ticks are those of another timetable
    return tick_ms > begun_ms and (bool(row.terms.after) or tick_ms > schedule_ticks.mark_ms(rows, project, job))


def overdue(table: Table, cmd: c.TickOverdue) -> str:
    """Create notifications for a tick without a run whose deadline has passed, once for each deadline."""
    rows = table.rows
    key = f"{cmd.project}/{cmd.job}"
    if not has_no_run(table, cmd.project, cmd.job, cmd.tick_ms) or cmd.due_ms <= rows.schedules[key].overdue_ms:
        return "stale"
    if cmd.due_ms > rows.time_ms:
        return "early"
    row = rows.schedules[key]
    run = cmd.run
    subject = notifications.of_ticks(cmd, run, cmd.tick_ms)
    reason, why = _why_no_run(row, cmd.tick_ms)
    fields: dict[str, str | int] = {
        "state": NoRun.MISSING.value,
        "reason": reason,
        "message": f"there is no run by {timestamp(cmd.due_ms)}{why}",
    }
    for number, rule in enumerate(run.wants):
        if rule.due_ms is not None and row.overdue_ms < rule.due_ms <= cmd.due_ms:
            notifications.add(table, subject, rule, number, EventKind.SLA_MISS, fields)
    table.put_schedule(key, replace(row, overdue_ms=cmd.due_ms))
    return "ok"


def _why_no_run(row: Schedule, tick_ms: int) -> tuple[str, str]:
    """Return why a tick has no run, as a code and as text."""
    ticks = missed_range(row.missed, tick_ms)
    if ticks is not None:
        return ticks.reason, f"; it was missed ({ticks.reason})"
    if row.off is not None:
        return row.off.reason, f"; the schedule is disabled{': ' if row.off.text else ''}{row.off.text}"
    return ("invalid", f"; {row.terms.obstacle}") if row.terms.obstacle else ("", "")


def notified(table: Table, run: Run) -> tuple[int, ...]:
    """Return the places in `run.wants` of deadlines that passed before the run of a tick was created."""
    row = table.rows.schedules[f"{run.project}/{run.job}"]
    due = ((number, rule.due_ms) for number, rule in enumerate(run.wants))
    return tuple(number for number, due_ms in due if due_ms is not None and due_ms <= row.overdue_ms)


# -- rules -------------------------------------------------------------------------------------------------------------


def _has_all(job: ReplayJob, ticks: Missed) -> bool:
    return any(first_ms <= ticks.first_ms and ticks.last_ms <= last_ms for first_ms, last_ms in job.stretches)


def _rules(wants: Iterable[NotificationRule]) -> Iterator[NotificationRule]:
    """Yield one rule for each endpoint that is notified of missed ticks."""
    endpoints = set()
    for rule in wants:
        if rule.on in {EventKind.MISSED, EventKind.FAILURE} and rule.endpoint not in endpoints:
            endpoints.add(rule.endpoint)
            yield rule


def _notify(
    table: Table, subject: Subject, kind: EventKind, place: int, rules: Iterable[NotificationRule], ticks: Missed
) -> None:
    """Create notifications about a range of ticks. place: of the range in the command."""
    fields: dict[str, str | int] = {
        "state": NoRun.MISSED.value,
        "reason": ticks.reason.value,
        "message": ticks.message,
        "last_tick_ms": ticks.last_ms,
        "ticks": ticks.count,
    }
    for number, rule in enumerate(rules):
        notifications.add(table, subject, rule, place * notifications.WANTED_MAX + number, kind, fields)
