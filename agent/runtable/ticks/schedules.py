"""The transitions of schedules: what an apply, a command of an operator and the leader's decisions change.

The rules are in docs/design/schedules.md. Each row is replaced as a whole, with a higher revision, so a decision that
the leader made about an older one has no effect.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable import levels
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import NEVER, RUN_FAILED, Origin, Run, RunState, tick_key
from agent.runtable.rows.schedule_rows import (
    Missed,
    MissedReason,
    Off,
    OffReason,
    Schedule,
    ScheduleTerms,
    Stretch,
    Timetable,
    shared,
)
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks

RUNS_MAX: Final = (
    50_000  # unfinished runs, unless an operator has set another limit: thousands of jobs are due at midnight
)
STRETCHES_MAX: Final = 20  # replaced timetables with ticks that are due (P12)
PENDING_MAX: Final = 1000  # ticks of an upstream that wait for their runs; later ones are missed (P12)
MISSED_MAX: Final = 20  # rows of missed ticks of one schedule (P12)


def key_of(project: str, job: str) -> str:
    """Return the key of a schedule and its mark."""
    return f"{project}/{job}"


# -- applying jobs -----------------------------------------------------------------------------------------------------


def refuse_terms(table: Table, project: str, terms: Mapping[str, ScheduleTerms]) -> str | None:
    """Return why these schedules cannot be applied now, or None."""
    for name, new in terms.items():
        old = table.rows.schedules.get(key_of(project, name))
        if old is not None and old.runs and len(old.earlier) >= STRETCHES_MAX and old.terms != new:
            return "schedule_behind"
    return None


def apply_terms(
    table: Table, project: str, name: str, before: Job | None, terms: ScheduleTerms, *, external: bool
) -> None:
    """Store the schedule of a job that was applied.

    Args:
        before: the job as it was applied before, if it was.
        external: another scheduler runs it if it is new.
    """
    key, now_ms, terms = key_of(project, name), table.rows.time_ms, shared(terms)
    old = table.rows.schedules.get(key)
    if old is not None:
        row = _edited(old, terms, now_ms)
        if row.off is None and (before is None or (old.terms.obstacle and not terms.obstacle)):
            row = _resumed(row, now_ms)
        if before is None or _deadline_terms(old.terms) != _deadline_terms(terms):
            row = _with_new_deadlines(table, row)
        if row != old:
            table.put_schedule(key, replace(row, revision=old.revision + 1))
        return
    ran_elsewhere = before is not None and bool(before.interval)  # a release without schedules has stored it
    if not (terms.scheduled or ran_elsewhere):
        return
    off = Off(OffReason.NOT_TAKEN_OVER, now_ms) if ran_elsewhere or external else None
    from_start = off is None and terms.timetable.catch_up and bool(terms.timetable.start_date)
    schedule_ticks.move(table, key, now_ms if off is None and not from_start else NEVER)
    row = Schedule(terms, off=off, since_ms=NEVER if from_start else now_ms)
    table.put_schedule(key, _with_new_deadlines(table, row))


def _deadline_terms(terms: ScheduleTerms) -> tuple[object, ...]:
    """Return the terms that decide when deadlines pass."""
    return terms.deadlines, terms.timetable, terms.after


def _with_new_deadlines(table: Table, row: Schedule) -> Schedule:
    """Return a schedule whose deadlines count from now on: no run could have met those that have already passed."""
    if table.rows.level < levels.ALERT_DETAILS or not row.terms.deadlines:
        return row
    return replace(row, overdue_ms=table.rows.time_ms)


def _edited(old: Schedule, terms: ScheduleTerms, now_ms: int) -> Schedule:
    """Return the schedule with new terms. Ticks of the old timetable that were due stay due."""
    earlier = old.earlier
    if old.terms.timetable != terms.timetable and (old.runs or not earlier):
        earlier = (*earlier, Stretch(old.terms.timetable, now_ms))
    return replace(old, terms=terms, earlier=earlier)


def _resumed(row: Schedule, now_ms: int) -> Schedule:
    """Return a schedule that runs again: what was due meanwhile gets its run only if the job catches up."""
    row = replace(row, failures=0)
    return row if row.terms.timetable.catch_up else _skip(row, now_ms, MissedReason.DISABLED)


def _skip(row: Schedule, until_ms: int, reason: MissedReason) -> Schedule:
    """Return a schedule that gives no run to ticks up to a time, nor to those of an upstream that are pending."""
    missed = _with_range(row.missed, _pending_range(row, reason)) if row.pending else row.missed
    return replace(row, skip_ms=until_ms, skip_reason=reason, pending=(), missed=missed)


def _pending_range(row: Schedule, reason: MissedReason) -> Missed:
    return Missed(min(row.pending), max(row.pending), len(row.pending), reason)


def _with_range(missed: tuple[Missed, ...], new: Missed) -> tuple[Missed, ...]:
    return (*missed, new)[-MISSED_MAX:]


def deleted(table: Table, project: str, name: str, job: Job) -> None:
    """Keep what is known of the schedule of a job that is deleted, for the day on which it is applied again."""
    key = key_of(project, name)
    if job.interval and key not in table.rows.schedules and table.rows.level >= levels.SCHEDULES:
        off = Off(OffReason.NOT_TAKEN_OVER, table.rows.time_ms)
        schedule_ticks.move(table, key, NEVER)
        table.put_schedule(key, Schedule(ScheduleTerms(Timetable(job.interval)), off=off))


def renamed(table: Table, cmd: c.RenameJob) -> None:
    """Give the schedule of a job to its new name. The old name keeps its mark, in case another job gets that name."""
    rows, old_key, key = table.rows, key_of(cmd.project, cmd.job), key_of(cmd.project, cmd.name)
    row, at_ms = rows.schedules.get(old_key), schedule_ticks.mark_ms(rows, cmd.project, cmd.job)
    table.drop_schedule(key)
    table.drop_schedule(old_key)
    if row is not None:
        schedule_ticks.move(table, key, at_ms)
        since_ms = max(row.since_ms, at_ms)  # the runs of earlier ticks have the old name
        table.put_schedule(key, replace(row, terms=cmd.schedule, since_ms=since_ms, revision=row.revision + 1))


# -- operators ---------------------------------------------------------------------------------------------------------


def enable(table: Table, cmd: c.EnableSchedules) -> str:
    """Let schedules run. Those of jobs that another scheduler ran begin with their next tick."""
    jobs, now_ms = table.rows.jobs.get(cmd.project, {}), table.rows.time_ms
    if not cmd.jobs.keys() <= jobs.keys():
        return "unknown_job"
    for name, terms in cmd.jobs.items():
        key = key_of(cmd.project, name)
        old = table.rows.schedules.get(key)
        if old is not None and old.off is None:
            continue
        if old is None or (old.off is not None and old.off.reason is OffReason.NOT_TAKEN_OVER):
            schedule_ticks.move(table, key, now_ms)
            revision = old.revision + 1 if old is not None else 0
            row = Schedule(old.terms if old is not None else terms, revision, since_ms=now_ms)
            row = _with_new_deadlines(table, row)
        else:
            row = replace(_resumed(old, now_ms), off=None, revision=old.revision + 1)
        table.put_schedule(key, row)
    return "ok"


def disable(table: Table, cmd: c.DisableSchedules) -> str:
    """Stop schedules. One that was not taken over stays so: it is still another scheduler's."""
    jobs = table.rows.jobs.get(cmd.project, {})
    if not jobs.keys() >= set(cmd.jobs):
        return "unknown_job"
    for name in cmd.jobs:
        key = key_of(cmd.project, name)
        old = table.rows.schedules.get(key)
        if old is None or (old.off is not None and old.off.reason is OffReason.NOT_TAKEN_OVER):
            continue
        at_ms = old.off.at_ms if old.off is not None and not cmd.external else table.rows.time_ms
        reason = OffReason.NOT_TAKEN_OVER if cmd.external else OffReason.OPERATOR
        off = Off(reason, at_ms, cmd.by.who, cmd.reason)
        table.put_schedule(key, replace(old, off=off, revision=old.revision + 1))
    return "ok"


def restored(table: Table) -> None:
    """Give no run to ticks that are older than the new generation: the cluster may have run them before."""
    for key, row in list(table.rows.schedules.items()):
        row = _skip(row, table.rows.time_ms, MissedReason.RESTORED)
        table.put_schedule(key, replace(row, revision=row.revision + 1))


def count_failures(table: Table, run: Run) -> str:
    """Disable the schedule of a run that has just ended if too many have failed in a row. Return what to tell then."""
    key = key_of(run.project, run.job)
    row = table.rows.schedules.get(key)
    if row is None or not row.terms.disable_after or run.origin is not Origin.SCHEDULE:
        return ""
    failed = run.state in RUN_FAILED
    failures = row.failures + 1 if failed else 0 if run.state is RunState.SUCCESS else row.failures
    if failures < row.terms.disable_after or row.off is not None:
        if failures != row.failures:
            table.put_schedule(key, replace(row, failures=failures))
        return ""
    text = f"{failures} runs have failed in a row"
    off = Off(OffReason.FAILURES, table.rows.time_ms, "", text)
    table.put_schedule(key, replace(row, off=off, failures=failures, revision=row.revision + 1))
    return f"the schedule is disabled, because {text}; `job enable` starts it again"


def is_overtaken(table: Table, run: Run) -> bool:
    """Return whether a later tick of the run's job is due, so that this run is not the latest one."""
    row = table.rows.schedules.get(key_of(run.project, run.job))
    if row is not None and row.terms.after:  # an apply moves the mark of such a job, whatever ticks follow
        latest_ms = max(row.followed_ms, *row.pending) if row.pending else row.followed_ms
    else:
        latest_ms = schedule_ticks.mark_ms(table.rows, run.project, run.job)
    return run.origin in TICK_ORIGINS and (run.overtaken or run.scheduled_at_ms < latest_ms)


def succeeded(table: Table, run: Run) -> None:
    """Make a tick that has succeeded a tick of the jobs that run after it, once.

    A replay that still has such a job with this tick to run does that itself.
    """
    if run.origin not in TICK_ORIGINS or run.state is not RunState.SUCCESS:
        return
    rows, tick_ms = table.rows, run.scheduled_at_ms
    for key in sorted(table.schedule_changes.followers.get(key_of(run.project, run.job), ())):
        row = rows.schedules[key]
        project, _, job = key.partition("/")
        elsewhere = row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER
        known = tick_ms in row.pending or tick_key(project, job, tick_ms, Origin.SCHEDULE) in rows.ticks
        if known or elsewhere or job not in rows.jobs.get(project, {}) or _is_replayed(table, project, job, tick_ms):
            continue
        if len(row.pending) < PENDING_MAX:
            table.put_schedule(key, replace(row, pending=(*row.pending, tick_ms)))
        else:
            missed = Missed(tick_ms, tick_ms, 1, MissedReason.OUTAGE, "too many ticks wait for their runs")
            rows.ticks_missed[missed.reason] = rows.ticks_missed.get(missed.reason, 0) + 1
            table.put_schedule(key, replace(row, missed=_with_range(row.missed, missed)))


def _is_replayed(table: Table, project: str, job: str, tick_ms: int) -> bool:
    jobs = (each for replay in table.rows.replays.values() if replay.goes_on for each in replay.plan.jobs)
    return any((each.project, each.job) == (project, job) and each.has(tick_ms) for each in jobs)


def skip_uncertain(table: Table, key: str) -> None:
    """Give no run to ticks from before the newest generation.

    The job was applied later, but may have been applied before as well.
    """
    row = _skip(table.rows.schedules[key], table.rows.generation_ms, MissedReason.RESTORED)
    table.put_schedule(key, replace(row, revision=row.revision + 1))


# -- the leader's decisions --------------------------------------------------------------------------------------------


def refuse(table: Table, cmd: c.ScheduleTicks) -> str | None:
    """Return why a decision about ticks has no effect, or None."""
    rows = table.rows
    job, row = rows.jobs.get(cmd.project, {}).get(cmd.job), rows.schedules.get(key_of(cmd.project, cmd.job))
    if job is None or row is None:
        return "unknown_job"
    seen = (cmd.spec, cmd.revision, cmd.mark_ms)
    if not row.runs or seen != (job.spec, row.revision, schedule_ticks.mark_ms(rows, cmd.project, cmd.job)):
        return "stale"
    if cmd.gives and cmd.run is None:
        return "invalid"
    if cmd.follows:
        return None if cmd.through_ms in row.pending else "stale"
    if cmd.through_ms <= cmd.mark_ms:
        return "invalid"
    return "early" if cmd.through_ms > rows.time_ms else None


def settle(table: Table, cmd: c.ScheduleTicks, missed: Iterable[Missed]) -> None:
    """Move the mark of a schedule, and record the ticks that got no run."""
    key = key_of(cmd.project, cmd.job)
    row, counts = table.rows.schedules[key], table.rows.ticks_missed
    ranges = list(row.missed)
    for new in missed:
        counts[new.reason] = counts.get(new.reason, 0) + new.count
        last = ranges[-1] if ranges else None
        if last is not None and last.last_ms == cmd.mark_ms and _alike(last, new):
            ranges[-1] = replace(last, last_ms=new.last_ms, count=last.count + new.count)
        else:
            ranges.append(new)
    earlier = tuple(stretch for stretch in row.earlier if stretch.until_ms > cmd.through_ms)
    pending = tuple(tick_ms for tick_ms in row.pending if not cmd.follows or tick_ms != cmd.through_ms)
    followed_ms = max(row.followed_ms, cmd.through_ms) if cmd.follows else row.followed_ms
    new_row = replace(
        row, earlier=earlier, missed=tuple(ranges[-MISSED_MAX:]), pending=pending, followed_ms=followed_ms
    )
    if new_row != row:
        table.put_schedule(key, new_row)
    schedule_ticks.move(table, key, cmd.through_ms)


def _alike(last: Missed, new: Missed) -> bool:
    return (last.reason, last.message) == (new.reason, new.message)
