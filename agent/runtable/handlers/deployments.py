"""The handler of `Deploy`, which evaluates every refusal before its first change (docs/design/deployments.md)."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers import catalog, family_commands
from agent.runtable.indexes import families
from agent.runtable.rows.audit import BY_APPLY, By
from agent.runtable.rows.catalog_rows import Job, Namespace, Project
from agent.runtable.rows.deployment_rows import KEPT_PER_NAMESPACE, Deployed, Deployments
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.schedule_rows import OffCause, ScheduleTerms, Timetable
from agent.runtable.runs import withdrawal
from agent.runtable.table import Table
from agent.runtable.ticks import awaited_ticks, held_watchers, schedules
from agent.util.stamps import Stamp

QUIET: Final = "the environment has `schedules: false`"


def deploy(table: Table, cmd: c.Deploy) -> str:
    """Store settings, plugins and jobs, and delete jobs, all or none."""
    if code := _refuse(table, cmd):
        return code
    if cmd.settings is not None:
        catalog.store_project(table, cmd.settings)
    if cmd.plugins is not None:
        catalog.store_plugins(table, cmd.plugins)
    for name in cmd.dropped_plugins:
        table.rows.plugins.get(cmd.project, {}).pop(name, None)
        table.size(f"plugin/{cmd.project}/{name}", None)
    stamp = None if cmd.record is None else _record(table, cmd.project, cmd.record)
    if cmd.jobs is not None:
        edited = set(cmd.edited)
        jobs = {name: replace(job, deployment=stamp) if name in edited else job for name, job in cmd.jobs.jobs.items()}
        family_commands.store_jobs(table, replace(cmd.jobs, jobs=jobs))
    if cmd.switched_off is not None:
        _switch(table, cmd.switched_off)
    for deletion in cmd.deletions:
        family_commands.delete_job(table, deletion)
    withdrawal.rolled_back(table, cmd.undone_runs)
    if cmd.schedules is False:
        table.rows.quiet.setdefault(cmd.project, table.rows.time_ms)
    elif cmd.schedules and table.rows.quiet.pop(cmd.project, None) is not None:
        _end_quiet(table, cmd.project)
    if cmd.project in table.rows.quiet and (cmd.settings or cmd.jobs):
        _keep_quiet(table, cmd.project, cmd.holders)
    return "ok"


def _keep_quiet(table: Table, project: str, holders: Collection[str]) -> None:
    """Disable the enabled jobs in some namespaces, or in all. The leader has not seen the new ones yet."""
    rows = table.rows
    jobs = rows.jobs.get(project, {}) | families.definitions(rows, project)
    offs = {name: switch.off for name in jobs if (switch := schedules.switch_of(rows, f"{project}/{name}"))}
    enabled = [name for name, off in offs.items() if off is None or held_watchers.is_held(off)]
    names = tuple(name for name in enabled if not holders or jobs[name].namespace in holders)
    _switch(table, c.DisableSchedules(0, project, names, QUIET, By(BY_APPLY), cause=OffCause.ENVIRONMENT))


def _end_quiet(table: Table, project: str) -> None:
    """Enable only what `schedules: false` has disabled, including the schedules that deleted jobs have left."""
    rows = table.rows
    jobs = {}
    for key in [key for key in (*rows.schedules, *rows.dags, *rows.triggered) if key.startswith(f"{project}/")]:
        switch = schedules.switch_of(rows, key)
        name = key.partition("/")[2]
        if switch is None or switch.off is None or switch.off.cause is not OffCause.ENVIRONMENT:
            continue
        if families.definition(rows, project, name) is None:
            table.put_schedule(key, replace(rows.schedules[key], off=None))
        else:
            jobs[name] = ScheduleTerms(Timetable(""))  # it counts only for a takeover
    command = c.EnableSchedules(0, project, jobs, exact=True)
    schedules.enable(table, command)
    table.woken += awaited_ticks.waiting_runs(table, command)


def _switch(table: Table, cmd: c.DisableSchedules) -> None:
    schedules.disable(table, cmd)
    table.woken += awaited_ticks.waiting_runs(table, cmd)


def _record(table: Table, project: str, record: Deployed) -> Stamp:
    """Give a deployment the next number, and forget those that no namespace counts among its newest."""
    rows = table.rows
    earlier = rows.deployments.get(project, Deployments()).records
    stamp = replace(record.stamp, number=earlier[0].stamp.number + 1 if earlier else 1, at_ms=rows.time_ms)
    kept = [replace(record, stamp=stamp, index=rows.index)]
    newer = Counter(record.namespaces)
    for one in earlier:
        if any(newer[namespace] < KEPT_PER_NAMESPACE for namespace in one.namespaces):
            kept.append(one)
        newer.update(one.namespaces)
    rows.deployments[project] = Deployments(tuple(kept))
    table.size(f"deployments/{project}", rows.deployments[project])
    return stamp


def _refuse(table: Table, cmd: c.Deploy) -> str | None:
    rows = table.rows
    if cmd.settings is None and cmd.project not in rows.projects:
        return "unknown_project"
    seen = settings_hash(rows, cmd.project), jobs_hash(cmd, partial(families.definition, rows, cmd.project))
    if seen != (cmd.settings_seen, cmd.jobs_seen):
        return "deployed_meanwhile"
    if cmd.settings is not None and (code := catalog.refuse_project(table, cmd.settings)):
        return code
    if cmd.plugins is not None and (code := catalog.refuse_if_full(table)):
        return code
    for deletion in cmd.deletions:
        if code := family_commands.refuse_deletion(table, deletion):
            return code
    return None if cmd.jobs is None else family_commands.refuse_jobs(table, cmd.jobs)


def settings_hash(rows: TableImage, project: str) -> bytes:
    """Return the hash of a project's settings and plugins. A namespace without values counts as absent."""
    row = rows.projects.get(project, Project())
    namespaces = {name: values for name, values in row.namespaces.items() if values != Namespace()}
    plugins = {name: plugin.yaml for name, plugin in rows.plugins.get(project, {}).items()}
    environment = rows.environments.get(project), project in rows.quiet
    return _hash((row.config, row.variables, row.presets, namespaces, plugins, environment))


def jobs_hash(cmd: c.Deploy, applied: Callable[[str], Job | None]) -> bytes:
    """Return the hash of the applied jobs that a command replaces or deletes."""
    names = (*(cmd.jobs.jobs if cmd.jobs else ()), *(deletion.job for deletion in cmd.deletions))
    return _hash({name: (job.namespace, job.spec) for name in names if (job := applied(name))})


def _hash(value: object) -> bytes:
    return hashlib.sha256(msgspec.msgpack.encode(value, order="deterministic")).digest()
