"""The jobs of a family: how one member is stored, ended and forgotten (docs/design/partitions.md)."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers import catalog
from agent.runtable.indexes import families
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.audit import Audit, By
from agent.runtable.rows.base_row import FOR_EVER, NEVER
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.model import Reason
from agent.runtable.rows.partition_rows import Member
from agent.runtable.rows.schedule_rows import OnStale, Stretch, TickLimits
from agent.runtable.runs import lifecycle
from agent.runtable.table import Table
from agent.runtable.ticks import codes, followers, former_windows, key_history, schedule_ticks, schedules


def put(table: Table, cmd: c.PutScheduledJobs, family_name: str, key: str, member: Member) -> TickLimits | None:
    """Create or update a member from its stored family. Return its previous limits, or None if it is new."""
    project = cmd.project
    family = table.rows.families[f"{project}/{family_name}"]
    name = f"{family_name}.{key}"
    path = f"{project}/{name}"
    jobs = table.rows.jobs[project]
    old = jobs.get(name)
    unsettled = followers.name_taken(table, path)
    jobs[name] = replace(family.job, verdict=b"", family=family_name, partition=key)
    table.size(f"job/{project}/{name}", jobs[name])
    resources = member.resources or family.resources
    table.put_resources(project, name, None if resources == JobResources() else resources)
    if old is None:
        former_windows.reapplied(table, path)
    elif (defined_as := old.family or name) in cmd.windows:  # an adopted job had its own definition
        former_windows.ended(table, path, cmd.windows[defined_as])
    if old is None and path in table.rows.records:  # it was deleted with its family
        codes.rejoined(table, path, f"{project}/{family_name}")
    elif cmd.codes is not None and family_name in cmd.codes:
        codes.jobs_applied(table, project, {name: old}, {name: cmd.codes[family_name]})

    before = table.rows.schedules.get(path)
    template = table.rows.schedules.get(f"{project}/{family_name}")
    if template is not None or before is not None:
        terms = replace(family.terms, after=_followed(table, family.terms.after, key), limits=member.limits)
        schedules.apply_terms(table, project, name, old, terms, template.off if template else None)
    if before is not None:
        _change_limits(table, project, name, before.terms.ticks, cmd.by)
    elif path in table.rows.schedules:
        _forget_runs(table, project, name)
        _inherit_past(table, f"{project}/{family_name}", key)
    for follower in unsettled:
        followers.follow_anew(table, follower)
    return None if before is None else before.terms.ticks


def _followed(table: Table, after: str, key: str) -> str:
    """Return the job that a member runs after. `after` is the job or family that its own family runs after."""
    project, _, name = after.partition("/")
    family = families.named(table.rows.families, (project, name))
    return f"{project}/{family}.{key}" if family else after


def _forget_runs(table: Table, project: str, name: str) -> None:
    """Drop the runs that a forgotten key left under a new member's name, so that they do not count for its ticks."""
    for tick_ms in list(table.past.within((project, name), NEVER, FOR_EVER)):
        for run_id in filter(table.rows.finished.__contains__, table.awaiting.runs_of(project, name, tick_ms)):
            table.forget_finished(run_id)


def _inherit_past(table: Table, family: str, key: str) -> None:
    """Give a new member its family's former timetables, windows and code versions, so that all keys share ticks."""
    path = f"{family}.{key}"
    past = table.rows.records[family]
    record = replace(table.rows.records[path], periods=past.periods, known_periods=past.known_periods)
    table.put_record(path, replace(record, windows=past.windows, codes=past.codes, filled=True))
    schedule = table.rows.schedules[path]
    timetable = schedule.terms.timetable
    if schedule.terms.on_stale is OnStale.IGNORE:  # not even `catch_up` runs its history
        schedule_ticks.move(table, path, table.rows.time_ms)
    elif timetable.catch_up:
        earlier = tuple(
            Stretch(replace(period.timetable, catch_up=True, start_date=timetable.start_date), period.until_ms)
            for period in past.periods
        )
        table.put_schedule(path, replace(schedule, earlier=earlier))


def _change_limits(table: Table, project: str, name: str, before: TickLimits, by: By) -> None:
    """Stop the ticks that a member has lost, or move its schedule past the ticks that it has regained."""
    path = f"{project}/{name}"
    terms = table.rows.schedules[path].terms
    if terms.ticks.through_ms < before.through_ms:
        _cancel_runs(table, project, name, terms.ticks.through_ms, by)
        key_history.lose(table, path)
    had_ended = schedule_ticks.mark_ms(table.rows, project, name) >= before.through_ms
    catches_up = terms.timetable.catch_up and terms.on_stale is not OnStale.IGNORE
    if terms.ticks != before and not catches_up:
        schedule_ticks.move(table, path, min(table.rows.time_ms, FOR_EVER if had_ended else before.after_ms))


def _cancel_runs(table: Table, project: str, name: str, after_ms: int, by: By) -> None:
    for run_id in sorted(table.listing.newest(project, name)):
        run = table.rows.runs[run_id]
        is_unattended = run.origin in TICK_ORIGINS or run.waits_for_time
        if is_unattended and run.scheduled_at_ms > after_ms and run.cancelled_by is None:
            run.cancelled_by = by.who
            run.audit.append(Audit(table.rows.time_ms, by.who, by.via, "cancel: its partition key was removed"))
            lifecycle.end_early(table, run, Reason.CANCELLED, teardown=False, close_lost=False)
            table.woken.append(run_id)


def forget(table: Table, project: str, name: str, by: By) -> None:
    """Delete a job with its tick record, so that a job of the same name would start from scratch."""
    _cancel_runs(table, project, name, NEVER, by)
    catalog.delete_job(table, c.DeleteJob(0, project, table.rows.jobs[project][name].namespace, name))
    if f"{project}/{name}" in table.rows.schedules:
        table.forget_schedule(f"{project}/{name}")
