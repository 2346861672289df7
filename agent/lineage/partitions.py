"""Which members of a family a job reads (docs/design/partitions.md#dependencies).

Specs and bundles name only families. Their keys are looked up when they are needed, so a retry sees today's keys.
"""

from __future__ import annotations

from dataclasses import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.partitions import with_members
from agent.lineage.job_keys import applied_job, job_named, key_meant, path_of, record_of
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import counted_ticks


def family_key(table: Table, key: JobKey) -> JobKey:
    """Return the family of a member, or any other job itself."""
    job = applied_job(table, key)
    return (key[0], job.family) if job is not None and job.family else key


def removed_key(table: Table, key: JobKey) -> str:
    """Return a member's partition key if that has been removed, or else ""."""
    job = applied_job(table, key)
    if job is None or not job.family:
        return ""
    return "" if table.rows.families[f"{key[0]}/{job.family}"].keys[job.partition].is_active else job.partition


def members_read(table: Table, bundle: Bundle, name: str) -> dict[str, JobKey] | None:
    """Return the members, by key, that a declared dependency stands for. Return None if it names no family."""
    project, _job = key = job_named(bundle.project, name)
    family = "" if applied_job(table, key) else families.named(table.rows.families, key)
    if not family:
        return None
    keys = families.awaited_keys(table.rows.families[f"{project}/{family}"], bundle.job.partition or "")
    return {partition: (project, f"{family}.{partition}") for partition in keys}


def resolved(table: Table, bundle: Bundle) -> Bundle:
    """Return a bundle whose dependencies and inputs name members instead of families. It must not be stored."""
    if not table.rows.families:
        return bundle
    declared = {}
    for dependency in bundle.job.dependencies:
        found = members_read(table, bundle, dependency.job)
        if found is not None:
            declared[dependency.job] = [path_of(key) if "/" in dependency.job else key[1] for key in found.values()]
    job = replace(with_members(bundle.job, declared), schedule=bundle.job.schedule) if declared else bundle.job
    inferred = [path for path in bundle.upstreams if members_read(table, bundle, path) is None]
    own = key_meant(table, f"{bundle.project}/{job.name}")
    inferred += (path_of(key) for key in table.graph.inferred(own) if family_key(table, key) != key)
    return replace(bundle, job=job, upstreams=tuple(dict.fromkeys(inferred)))


def are_paired(table: Table, reader: JobKey, upstream: JobKey) -> bool:
    """Return whether two jobs are members of families that depend on each other key by key."""
    return families.are_paired(table.rows.families, family_key(table, reader), family_key(table, upstream))


def fans_in(table: Table, reader: JobKey, upstream: JobKey) -> bool:
    """Return whether a job reads a member as one of all its family's keys, and so can omit it."""
    return family_key(table, upstream) != upstream and not are_paired(table, reader, upstream)


def without_other_keys(table: Table, key: JobKey, others: list[JobKey], *, are_upstream: bool) -> list[JobKey]:
    """Filter the jobs on the far side of a full rebuild from a member, dropping other keys of paired families."""
    own = applied_job(table, key)
    if own is None or not own.family:
        return others
    paired: dict[JobKey, bool] = {}
    found = []
    for other in others:
        job = applied_job(table, other)
        if job is not None and job.partition not in ("", own.partition):
            family = (other[0], job.family)
            if family not in paired:
                paired[family] = are_paired(table, key, other) if are_upstream else are_paired(table, other, key)
            if paired[family]:
                continue
        found.append(other)
    return found


def omits(table: Table, run: Run, member: JobKey, tick_ms: int) -> bool:
    """Return whether a fan-in's run goes ahead without the value of a member's tick.

    A key can be added or start loading after the gates were made. Its first success makes the run's tick stale.
    """
    if not counted_ticks(table, GatePlan(GateKind.TICKS, *member, ticks_ms=(tick_ms,), fan_in=True)):
        return True
    record = record_of(table, member)
    has_succeeded = record.states.at(tick_ms) is TickState.SUCCESS or tick_ms in record.repeated
    return run.origin in TICK_ORIGINS and not has_succeeded
