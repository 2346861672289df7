"""The tables of all applied jobs, each with its writers and readers. They follow from the rows of the jobs alone."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from agent.lineage.job_keys import job_of
from agent.lineage.job_links import written_by
from agent.lineage.listing import identity
from agent.runtable.indexes.writers import Writers
from agent.runtable.rows.catalog_rows import JobResources, TableRead
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.util.pacing import Steps
from agent.util.table_names import SQL, WILDCARD

MATCHES_MAX: Final = 500  # P12: tables that one name with a wildcard stands for


@dataclass(slots=True, eq=False)
class Entry:
    """A table in the index.

    Attributes:
        name: its whole name, as its first writer spells it, or else its first reader.
        identity: its name without quotes, letter case and partition. All spellings of a table have the same one.
        writers, readers: the paths of these jobs, such as `shop/orders`, sorted.
        named_by: the readers that name it. The others only have a wildcard that matches it, such as `events_*`.
    """

    name: str
    identity: str
    writers: tuple[str, ...] = ()
    readers: tuple[str, ...] = ()
    named_by: dict[str, None] = field(default_factory=dict)

    def is_visible(self, table: Table, reach: Reach) -> bool:
        """Return whether a caller may know it: one of the caller's jobs writes it, or reads it by its name (P8)."""
        jobs = (*self.writers, *self.named_by)
        return any(reach.has_job(table, path) for path in jobs)


@dataclass(slots=True)
class TableIndex:
    """All tables, without those of projects for tests.

    Attributes:
        entries: in the order of `place_of`.
        written, read: by the path of a job, the tables that it writes and those that it reads.
    """

    entries: list[Entry] = field(default_factory=list)
    written: dict[str, tuple[Entry, ...]] = field(default_factory=dict)
    read: dict[str, tuple[Entry, ...]] = field(default_factory=dict)
    by_identity: dict[str, Entry] = field(default_factory=dict)

    def named(self, name: str) -> Entry | None:
        """Return the table with a whole name in any of its spellings, or None."""
        return self.by_identity.get(identity(name))

    def add(self, name: str) -> Entry:
        """Return the table with a name, which is created if it is new."""
        table_identity = identity(name)
        return self.by_identity.setdefault(table_identity, Entry(name, table_identity))


_JobsByTable = dict[Entry, list[str]]


def place_of(name: str) -> tuple[bool, str, str]:
    """Return the key that sorts tables by name. Those of databases come first, as they are shown without `sql://`."""
    is_in_database = name.startswith(SQL)
    return not is_in_database, name.lower(), name


def build_index(table: Table) -> Steps[TableIndex]:
    """Return the index of the tables that the applied jobs write or read."""
    resources = _resources_by_job(table)
    index = TableIndex()
    written_names = yield from _empty_name_search(resources.values())
    writers = yield from _add_written(index, table, resources, written_names)
    readers = yield from _add_read(index, resources, written_names)
    for entry in index.by_identity.values():
        entry.writers = tuple(writers.get(entry, ()))
        entry.readers = tuple(readers.get(entry, ()))
        yield
    index.entries = sorted(index.by_identity.values(), key=lambda entry: place_of(entry.name))
    return index


def _resources_by_job(table: Table) -> dict[str, JobResources]:
    """Return what each job reads and writes, sorted by its path. The projects of `prime test` are left out."""
    resources = {}
    for project in sorted(table.rows.projects):
        if table.rows.projects[project].for_tests:
            continue
        of_project = table.rows.resources.get(project, {})
        for name, row in sorted(of_project.items()):
            resources[f"{project}/{name}"] = row
    return resources


def _empty_name_search(resources: Iterable[JobResources]) -> Steps[Writers]:
    """Return an empty search for written names, prepared for each way in which some jobs compare names.

    One SQL dialect ignores letter case, and another ignores partitions. The search builds its index for a dialect at
    the first question, in one long step. Asking while it is empty avoids that, because each `add` then extends it.
    """
    dialects = set()
    for row in resources:
        for read in row.reads:
            dialects.add((read.any_case, read.partitions))
        yield
    search = Writers(MATCHES_MAX)
    for any_case, partitions in dialects:
        search.of(TableRead("", any_case, partitions))
    return search


def _add_written(index: TableIndex, table: Table, paths: Iterable[str], written_names: Writers) -> Steps[_JobsByTable]:
    """Add the tables that some jobs write to the index and to the search for names. Return the writers of each."""
    writers: _JobsByTable = {}
    searchable = set()
    for path in paths:
        entries: dict[Entry, None] = {}
        for name in written_by(table, job_of(path)):
            entry = index.add(name)
            if entry not in entries:  # a job can spell one table in several ways
                entries[entry] = None
                writers.setdefault(entry, []).append(path)
            if name not in searchable:
                searchable.add(name)
                # The search returns one name for each job. So each name poses as a job, and a wildcard finds them all.
                written_names.add((name, ""), (name,))
            yield
        index.written[path] = tuple(entries)
    return writers


def _add_read(index: TableIndex, resources: Mapping[str, JobResources], written_names: Writers) -> Steps[_JobsByTable]:
    """Add the tables that some jobs read to the index, and return the readers of each.

    A read of `events_*` stands for all written tables that match. A name that matches none is a table of its own.
    """
    readers: _JobsByTable = {}
    for path, row in resources.items():
        entries: dict[Entry, None] = {}
        for read in row.reads:
            matches = written_names.of(read).values()
            is_named = WILDCARD not in read.name or not matches
            for name in matches or (read.name,):
                entry = index.add(name)
                if entry not in entries:
                    entries[entry] = None
                    readers.setdefault(entry, []).append(path)
                if is_named:
                    entry.named_by[path] = None
            yield
        index.read[path] = tuple(entries)
    return readers
