"""The ticks that a schedule has passed while the table's time was ahead (docs/design/cluster.md#time).

When the time is set back, the marks go back with it, and the schedule comes to these ticks again. A tick that has had a
run keeps it and gets no second one (P2). Every other one is decided anew.
"""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.rows.model import NEVER, Origin
from agent.runtable.rows.schedule_rows import Missed, MissedReason, Schedule
from agent.runtable.rows.tick_rows import FOR_EVER, MISSED, Period, Span, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, tick_record
from agent.runtable.ticks.tick_runs import tick_run


def set_back(table: Table) -> None:
    """Set marks, schedules and tick records back to the table's time."""
    rows = table.rows
    now_ms = table.rows.time_ms
    for key, row in list(rows.schedules.items()):
        record = rows.records[key]
        if record.periods or record.names:
            table.put_record(key, record := _record_at(record, now_ms))
        table.put_schedule(key, _schedule_at(row, rows.high_water.get(key, NEVER), now_ms))
        after_ms = _undecided_after_ms(row, record, now_ms)
        if not MISSED.isdisjoint(record.states.states):
            tick_record.store(table, key, Span(after_ms, FOR_EVER, TickState.NONE), MISSED)
        if rows.high_water.get(key, NEVER) > now_ms:
            table.put_mark(key, after_ms)
    for key in [key for key, mark_ms in rows.high_water.items() if mark_ms > now_ms]:  # of former names
        table.put_mark(key, now_ms)
    rows.high_water_dropped = min(rows.high_water_dropped, now_ms)


def _undecided_after_ms(row: Schedule, record: TickRecord, now_ms: int) -> int:
    """Return the time after which ticks are decided anew: now, or the start of the outage that the jump looked like.

    The latest tick that has become due since then gets its run, as after a real outage.
    """
    if row.terms.after or record.states.at(now_ms + 1) is not TickState.OUTAGE:
        return now_ms
    return max(next(record.states.back_from(now_ms + 1)).after_ms, record.begun_ms)


def _schedule_at(row: Schedule, mark_ms: int, now_ms: int) -> Schedule:
    return replace(
        row,
        revision=row.revision + 1,
        off=None if row.off is None else replace(row.off, at_ms=min(row.off.at_ms, now_ms)),
        earlier=tuple(replace(stretch, until_ms=min(stretch.until_ms, now_ms)) for stretch in row.earlier),
        missed=tuple(ticks for ticks in row.missed if ticks.last_ms <= now_ms),
        since_ms=min(row.since_ms, now_ms),
        skip_ms=min(row.skip_ms, now_ms),
        overdue_ms=min(row.overdue_ms, now_ms),
        followed_ms=min(row.followed_ms, now_ms),
        early_ms=max(row.early_ms, mark_ms) if mark_ms > now_ms else row.early_ms,
    )


def _record_at(record: TickRecord, now_ms: int) -> TickRecord:
    periods: list[Period] = []
    for period in record.periods:
        if not periods or periods[-1].until_ms < now_ms:
            periods.append(replace(period, until_ms=min(period.until_ms, now_ms)))
    names = tuple(replace(former, until_ms=min(former.until_ms, now_ms)) for former in record.names)
    return replace(record, periods=tuple(periods), names=names)


def pass_if_run(table: Table, cmd: c.ScheduleTicks) -> Missed | None:
    """Return why a tick needs no run if the schedule has run it early, and give its whole span that run's state."""
    key = f"{cmd.project}/{cmd.job}"
    tick_ms = cmd.through_ms
    if tick_ms > table.rows.schedules[key].early_ms:
        return None
    state = tick_record.state_of(table, cmd.project, cmd.job, tick_ms)
    last = tick_run(table, cmd.project, cmd.job, tick_ms)
    if last is None and state is not TickState.FORGOTTEN:
        return None
    run_id = last[0] if last is not None else ""
    row = table.rows.runs.get(run_id) or table.rows.finished.get(run_id)
    if row is not None and row.origin is not Origin.SCHEDULE:
        return None
    tick_record.put(
        table, key, Span(cmd.previous_ms or tick_ms - 1, tick_ms, state), {TickState.NONE, TickState.RUNNING}
    )
    return Missed(tick_ms, tick_ms, 1, MissedReason.RAN_EARLY, run_id)


def narrow(table: Table, key: str) -> None:
    """Leave each early run of a job and its followers only its own millisecond: their ticks have changed (P13)."""
    now_ms = table.rows.time_ms
    if table.rows.schedules[key].early_ms <= now_ms:
        return
    jobs = [key]
    for job in jobs:  # grows in the loop
        jobs += [follower for follower in job_names.followers_of(table, job) if follower not in jobs]
        project, _, name = job.partition("/")
        after_ms = now_ms
        for tick_ms in (*table.past.within((project, name), now_ms, FOR_EVER), FOR_EVER):
            tick_record.store(table, job, Span(after_ms, tick_ms - 1, TickState.NONE))
            after_ms = tick_ms
