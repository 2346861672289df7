"""Applying, deleting and renaming jobs that may be families (docs/design/partitions.md).

These are handlers of `apply.py`. They pass unpartitioned jobs on to `catalog.py` and `renames.py`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import chain

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers import catalog, members, renames
from agent.runtable.indexes import families
from agent.runtable.rows.audit import ITSELF
from agent.runtable.rows.catalog_rows import Job, JobResources, Namespace
from agent.runtable.rows.partition_rows import Family, FamilyChange, KeyDates, PartitionChanges, PartitionSet
from agent.runtable.rows.tick_rows import NAMES_MAX, TickRecord
from agent.runtable.runs import withdrawal
from agent.runtable.table import Table
from agent.runtable.ticks import awaited_ticks, codes, former_windows, key_history, schedules, stale_ticks, triggered
from agent.util.text import listed


def put_jobs(table: Table, cmd: c.PutScheduledJobs) -> str:
    """Store jobs, families and keys, all or none."""
    if cmd.project not in table.rows.projects:
        return "unknown_project"
    return refuse_jobs(table, cmd) or store_jobs(table, cmd)


def refuse_jobs(table: Table, cmd: c.PutScheduledJobs) -> str | None:
    """Return why a command's jobs, families and keys cannot be stored, or None."""
    changes = cmd.partitions or PartitionChanges(table.rows.index)
    return _refuse(table, cmd, changes) or catalog.refuse_jobs(table, cmd, _new_members(table, cmd, changes))


def store_jobs(table: Table, cmd: c.PutScheduledJobs) -> str:
    """Store what `refuse_jobs` has accepted."""
    changes = cmd.partitions or PartitionChanges(table.rows.index)
    _release_names(table, cmd.project, cmd.jobs)
    disabled = schedules.disabled_jobs(table.rows, cmd.project, cmd.jobs)
    for name in cmd.jobs if cmd.ended_watchers else ():
        if triggered.watcher_of(table.rows, cmd.project, name) in cmd.ended_watchers:
            _delete_watcher(table, cmd.project, name)
    for name in cmd.jobs:
        _drop_other_kind(table, cmd, name, changes.families.get(name))
    plain = {name: job for name, job in cmd.jobs.items() if name not in changes.families}
    catalog.store_jobs(table, replace(cmd, jobs=plain, by=ITSELF))
    schedules.keep_disabled(table, cmd.project, disabled)
    if not changes.sets:
        catalog.record_change(table, cmd.by, f"put job/{cmd.project}/{listed(cmd.jobs or changes.families)}")
    for path, keys in changes.sets.items():
        old = table.rows.partition_sets.get(path, PartitionSet())
        table.put_partition_set(path, PartitionSet(_with_keys(old.keys, keys), table.rows.index))
        words = [_key_words(key, dates) for key, dates in keys.items()]
        catalog.record_change(table, cmd.by, f"change partitions/{path}: {listed(words, 20)}")
    _put_families(table, cmd, changes.families)
    for span in changes.outdated:
        stale_ticks.input_deleted(table, *span)
    return "ok"


def _key_words(key: str, dates: KeyDates | None) -> str:
    if dates is None:
        return f"forget {key}"
    if dates.last:
        return f"remove {key} after {dates.last}"
    return f"add {key} from {dates.first}" if dates.first else f"add {key}"


def _with_keys(old: Mapping[str, KeyDates], changed: Mapping[str, KeyDates | None]) -> dict[str, KeyDates]:
    return {key: dates for key, dates in sorted({**old, **changed}.items()) if dates is not None}


def _refuse(table: Table, cmd: c.PutScheduledJobs, changes: PartitionChanges) -> str | None:
    """Repeat the service's checks that another command can have outdated."""
    rows = table.rows
    applied = families.of_project(rows.families, cmd.project)
    sets = (row for path, row in rows.partition_sets.items() if path.startswith(f"{cmd.project}/"))
    if any(row.index > changes.seen_index for row in chain[Family | PartitionSet](applied.values(), sets)):
        return "stale"
    if (applied and cmd.partitions is None) or changes.families.keys() - applied.keys() - cmd.jobs.keys():
        return "stale"
    users = {path for path, _after_ms, _through_ms in changes.outdated}  # of the keys to forget
    for name, change in changes.families.items():
        for key, member in change.members.items():
            record = rows.records.get(f"{cmd.project}/{name}.{key}", TickRecord())
            if member is None and (cmd.project, f"{name}.{key}") in table.replaying.of_jobs:
                return "job_in_replay"
            if member is None:
                users.add(f"{cmd.project}/{name}.{key}")
            elif key_history.last_success_ms(record) > member.limits.through_ms:
                return "stale"
    is_used = users and any(run.begun and f"{run.project}/{run.job}" in users for run in rows.runs.values())
    return "partition_in_use" if is_used else None


def _new_members(table: Table, cmd: c.PutScheduledJobs, changes: PartitionChanges) -> dict[str, Job]:
    """Return the definitions of the members that a command stores, by name."""
    found: dict[str, Job] = {}
    for name, change in changes.families.items():
        job = cmd.jobs.get(name) or table.rows.families[f"{cmd.project}/{name}"].job
        found |= {f"{name}.{key}": job for key in change.members}
    return found


def _release_names(table: Table, project: str, names: Collection[str]) -> None:
    """Stop resolving these names to the renamed families that once had them."""
    for name, family in families.of_project(table.rows.families, project).items():
        kept = tuple(former for former in family.former_names if former not in names)
        if kept != family.former_names:
            table.put_family(project, name, replace(family, former_names=kept))


def _drop_other_kind(table: Table, cmd: c.PutScheduledJobs, name: str, change: FamilyChange | None) -> None:
    """Make way for a job that gains or loses `partitions`, or gets another set. None of its ticks has run."""
    project = cmd.project
    path = f"{project}/{name}"
    old = table.rows.families.get(path)
    new_place = change and (change.set_name, cmd.jobs[name].namespace)
    if old is not None and (old.set_name, old.job.namespace) != new_place:
        for member in families.members(table.rows, project, name):
            members.forget(table, project, member, cmd.by)
        table.put_family(project, name, None)
    if change is not None and name in table.rows.jobs.get(project, ()):
        members.forget(table, project, name, cmd.by)
    schedule = table.rows.schedules.get(path)
    if schedule is not None and schedule.terms.of_family != (change is not None):
        table.forget_schedule(path)


def _put_families(table: Table, cmd: c.PutScheduledJobs, changes: Mapping[str, FamilyChange]) -> None:
    """Store the families, then their members, and then the new members' history, which depends on all of those."""
    project = cmd.project
    histories = {}
    for name, change in changes.items():
        _put_family(table, cmd, name, change)
        histories[name] = key_history.of_members(table, project, families.members(table.rows, project, name))
    grown = []
    for name, change in changes.items():
        for key, member in change.members.items():
            if member is None:
                members.forget(table, project, f"{name}.{key}", cmd.by)
            elif (before := members.put(table, cmd, name, key, member)) != member.limits:
                grown.append((f"{project}/{name}.{key}", before, histories[name], change.needed_after_ms))
        awaited_ticks.wake_for(table, project, [f"{name}.{key}" for key in change.members])
    for path, before, history, needed_after_ms in grown:
        if path in table.rows.schedules:
            key_history.gain(table, path, before, history, needed_after_ms)


def _put_family(table: Table, cmd: c.PutScheduledJobs, name: str, change: FamilyChange) -> None:
    """Store a family's row. Its own schedule and tick record never get a run, but new members start from them."""
    project = cmd.project
    path = f"{project}/{name}"
    old = family = table.rows.families.get(path)
    if name in cmd.jobs:
        family = Family(cmd.jobs[name], cmd.schedules[name], cmd.resources.get(name, JobResources()))
        if old is not None:
            family = replace(family, keys=old.keys, former_names=old.former_names)
    assert family is not None
    keys = _with_keys(family.keys, {key: None if one is None else one.dates for key, one in change.members.items()})
    table.put_family(project, name, replace(family, set_name=change.set_name, listed=change.listed, keys=keys))
    table.rows.projects[project].namespaces.setdefault(family.job.namespace, Namespace())
    table.size(f"project/{project}", table.rows.projects[project])
    if name not in cmd.jobs or table.is_test(project):
        return
    before = None if old is None else old.job
    codes.jobs_applied(table, project, {name: before}, cmd.codes)
    catalog.end_window(table, cmd, name, is_new=old is None)
    off = schedules.first_off(table, external=cmd.external, disabled=name in cmd.disabled)
    schedules.apply_terms(table, project, name, before, replace(family.terms, of_family=True), off)
    if schedule := table.rows.schedules.get(path):  # no tick of a replaced timetable is due
        table.put_schedule(path, replace(schedule, earlier=()))


def refuse_deletion(table: Table, cmd: c.DeleteJob) -> str | None:
    """Return why a job or family cannot be deleted, or None."""
    if families.partition_of(table.rows, cmd.project, cmd.job):
        return "partition_member"
    job = families.definition(table.rows, cmd.project, cmd.job)
    if job is None or job.namespace != cmd.namespace:
        return "unknown_job"
    names = families.expanded(table.rows, cmd.project, [cmd.job])
    return "job_in_replay" if any((cmd.project, name) in table.replaying.of_jobs for name in names) else None


def delete_job(table: Table, cmd: c.DeleteJob) -> str:
    """Delete a job, or a family with all its members. The family's set stays."""
    if code := refuse_deletion(table, cmd):
        return code
    path = f"{cmd.project}/{cmd.job}"
    family = table.rows.families.get(path)
    names = families.expanded(table.rows, cmd.project, [cmd.job])
    for name in names:
        withdrawal.job_deleted(table, cmd.project, name, cmd.by)
    if family is None:
        catalog.delete_job(table, cmd)
        _delete_watcher(table, cmd.project, cmd.job)
        return "ok"
    for name in names:
        catalog.delete_job(table, replace(cmd, job=name, by=ITSELF))
    schedules.deleted(table, cmd.project, cmd.job, family.job)
    former_windows.ended(table, path, cmd.window)
    table.put_family(cmd.project, cmd.job, None)
    awaited_ticks.wake_for(table, cmd.project, names)
    catalog.record_change(table, cmd.by, f"delete job/{path}")
    return "ok"


def _delete_watcher(table: Table, project: str, job: str) -> None:
    """Delete a job's watcher, if it has one. Its running attempt notices that, and ends."""
    if name := triggered.watcher_of(table.rows, project, job):
        withdrawal.cancel_queued(table, project, name, ITSELF, "its job was deleted")
        catalog.delete_job(table, c.DeleteJob(0, project, table.rows.jobs[project][name].namespace, name))


def rename_job(table: Table, cmd: c.RenameJob) -> str:
    """Rename a job with its watcher, or a family with all its members."""
    rows = table.rows
    family = rows.families.get(f"{cmd.project}/{cmd.job}")
    if families.partition_of(table.rows, cmd.project, cmd.job) or families.owner(rows.families, cmd.project, cmd.name):
        return "partition_member"
    parts = [] if family is None else [_member_rename(table, cmd, key) for key in family.keys]
    if watcher := triggered.watcher_of(rows, cmd.project, cmd.job):
        if cmd.watcher is None:
            return "stale"
        row, schedule = cmd.watcher
        name = cmd.name + triggered.WATCHER_SUFFIX
        parts = [replace(cmd, job=watcher, name=name, row=row, resources=JobResources(), schedule=schedule)]
    for part in (cmd, *parts):
        if code := renames.refuse(table, part):
            return code
    _release_names(table, cmd.project, [cmd.name])
    if family is None:
        renames.rename_jobs(table, [cmd, *parts])
    else:
        former_names = (*(name for name in family.former_names if name != cmd.name), cmd.job)[-NAMES_MAX:]
        renames.move_ticks(table, replace(cmd, schedule=replace(family.terms, of_family=True)))
        table.put_family(cmd.project, cmd.job, None)
        table.put_family(cmd.project, cmd.name, replace(family, job=cmd.row, former_names=former_names))
        renames.rename_jobs(table, parts)
    catalog.record_change(table, cmd.by, f"rename job/{cmd.project}/{cmd.job} to {cmd.name}")
    return "ok"


def _member_rename(table: Table, cmd: c.RenameJob, key: str) -> c.RenameJob:
    name = f"{cmd.job}.{key}"
    schedule = table.rows.schedules.get(f"{cmd.project}/{name}")
    return replace(
        cmd,
        job=name,
        name=f"{cmd.name}.{key}",
        row=replace(cmd.row, family=cmd.name, partition=key),
        resources=table.rows.resources.get(cmd.project, {}).get(name, JobResources()),
        schedule=cmd.schedule if schedule is None else schedule.terms,
    )
