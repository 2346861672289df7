"""The tables that lose their last writer in an apply, although jobs still read them (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.writers import Writers
from agent.runtable.rows.catalog_rows import JobResources

Resources = Mapping[str, Mapping[str, JobResources]]  # by project and job


class AbandonedTable(NamedTuple):
    """A table that keeps its old rows and gets no new ones. writer: the job that wrote it until now."""

    table: str
    writer: str
    readers: list[JobKey]


def dropped_tables(before: Mapping[str, JobResources], after: Mapping[str, JobResources]) -> dict[str, list[str]]:
    """Return for the jobs of `before` what they no longer write. Jobs that still write all of it are left out."""
    found = {}
    for name, old in before.items():
        new = after.get(name, JobResources())
        if old != new and (dropped := set(written_tables(old)).difference(written_tables(new))):
            found[name] = sorted(dropped)
    return found


def abandoned_tables(
    project: str, dropped: Mapping[str, Collection[str]], resources: Resources, alone: Collection[str]
) -> list[AbandonedTable]:
    """Return those of the `dropped_tables` of a project that some job reads and none writes.

    Args:
        resources: those of all jobs after the apply.
        alone: the projects that share no tables with others.
    """
    if not dropped:
        return []
    former = Writers(at_most=1)
    for name, tables in sorted(dropped.items()):
        former.add((project, name), tables)
    rows = dict(_sharing_with(project, resources, alone))
    present = Writers(at_most=1)
    for key, row in rows.items():
        present.add(key, written_tables(row))

    readers: dict[tuple[str, str], set[JobKey]] = {}
    for key, row in rows.items():
        for read in row.reads:
            for (_project, writer), table in former.of(read).items():
                if not present.of(read):
                    readers.setdefault((table, writer), set()).add(key)
    return [AbandonedTable(table, writer, sorted(keys)) for (table, writer), keys in sorted(readers.items())]


def _sharing_with(project: str, resources: Resources, alone: Collection[str]) -> Iterator[tuple[JobKey, JobResources]]:
    owners = [project] if project in alone else [owner for owner in resources if owner not in alone]
    for owner in owners:
        for name, row in resources.get(owner, {}).items():
            yield (owner, name), row


def written_tables(row: JobResources) -> tuple[str, ...]:
    """Return all resources that a job writes."""
    if row.destinations:
        return row.destinations
    return (row.destination,) if row.destination else ()
