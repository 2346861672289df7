"""Forgetting the keys that a family's fixed list no longer contains, as after a rename."""

from __future__ import annotations

from collections.abc import Collection

from agent.lineage import job_links, partitions
from agent.lineage.job_keys import record_of
from agent.runtable.rows.partition_rows import Family
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.util.graphs import breadth_first
from agent.util.text import listed


def family_with_list(table: Table, project: str, namespace: str, name: str) -> Family | None:
    """Return the family with a fixed list that a request names in place of a set. A set of that name comes first."""
    rows = table.rows
    family = rows.families.get(f"{project}/{name}")
    if family is None or family.set_name or family.job.namespace != namespace:
        return None
    keys = rows.partition_sets.get(f"{project}/{namespace}/{name}")
    return None if keys is not None and keys.keys else family


def families_with_key(table: Table, project: str, name: str, key: str) -> dict[str, Family]:
    """Return a family, and those downstream in its namespace that read this key of it. They forget it together."""
    namespace = table.rows.families[f"{project}/{name}"].job.namespace

    def readers(family: str) -> list[str]:
        member = (project, f"{family}.{key}")
        paired = (job for job in job_links.downstreams(table, member) if partitions.are_paired(table, job, member))
        rows = (table.rows.jobs[project][job] for owner, job in paired if owner == project)
        return [row.family for row in rows if row.namespace == namespace]

    return {family: table.rows.families[f"{project}/{family}"] for family in breadth_first([name], readers)}


def rename_warning(table: Table, project: str, name: str, keys: Collection[str]) -> str:
    """Return a warning if a family's new list both adds keys and drops some that have data, or else ""."""
    family = table.rows.families[f"{project}/{name}"]
    added = [key for key in keys if key not in family.keys]
    dropped = [
        key
        for key in family.active
        if key not in keys and TickState.SUCCESS in record_of(table, (project, f"{name}.{key}")).states.states
    ]
    if not added or not dropped:
        return ""
    return (
        f"warning: {name} gains {listed(added)} and loses {listed(dropped)}, which stays part of past totals; "
        f"if you renamed a key, avoid counting it twice: `prime partition remove {name} {' '.join(dropped)} --forget`"
    )
