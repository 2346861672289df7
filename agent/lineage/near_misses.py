"""The dependencies that are lost because a reader and a writer name a table differently (docs/design/reads.md)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from agent.jobspec.files.project import BIGQUERY_PROJECT
from agent.lineage.lost_writers import written_tables
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.indexes.writers import Writers, loosest
from agent.runtable.rows.catalog_rows import JobResources
from agent.util.table_names import BIGQUERY, SQL, NameParts, name_parts, short_name
from agent.util.text import listed

CANDIDATES_MAX: Final = 20  # P12: of the writers that are compared with one read
_DEFAULT_SCHEMAS: Final = ("public", "main", "dbo")


class _Miss(NamedTuple):
    reader: str
    read: str
    writer: str
    written: str


def near_miss_warnings(
    project: str,
    graph: JobGraph,
    resources: Mapping[str, Mapping[str, JobResources]],
    readers: Iterable[str],
    writers: Mapping[str, str],
) -> dict[str, str]:
    """Return one warning for each kind of mismatch, by the first job that has it.

    Args:
        resources: those of all jobs, by project and name.
        readers: the project's jobs to check.
        writers: its scheduled jobs that a warning may name, each with the name under which others depend on it.
    """
    rows = resources.get(project, {})
    by_table: defaultdict[tuple[str, str], list[tuple[str, str, NameParts]]] = defaultdict(list)
    for writer in sorted(rows.keys() & writers):
        for name, parts in _comparable(written_tables(rows[writer])).items():
            by_table[parts.schema, parts.table].append((writer, name, parts))
    present = Writers(at_most=1)
    for owner, jobs in resources.items():
        for job, row in jobs.items():
            present.add((owner, job), written_tables(row))

    kinds: defaultdict[tuple[str, ...], list[_Miss]] = defaultdict(list)
    for reader in sorted(rows.keys() & readers):
        key = (project, reader)
        linked = {key, *graph.upstreams(key), *graph.downstreams(key)}
        unwritten = {read.name for read in rows[reader].reads if not present.of(read)}
        for read, wanted in _comparable([read.name for read in rows[reader].reads]).items():
            candidates = by_table[wanted.schema, wanted.table][:CANDIDATES_MAX] if read in unwritten else []
            near = [(writer, name, parts) for writer, name, parts in candidates if _is_near(read, wanted, name, parts)]
            if near and linked.isdisjoint((project, writer) for writer, _name, _parts in near):
                writer, name, parts = near[0]
                kinds[*wanted[:2], *parts[:2]].append(_Miss(reader, read, writers[writer], name))
    warnings: dict[str, str] = {}
    for misses in kinds.values():
        warnings.setdefault(misses[0].reader, "; ".join(_clauses(project, misses)))
    return warnings


def _comparable(names: Collection[str]) -> dict[str, NameParts]:
    """Return the parts of the SQL and BigQuery tables. A table that has both names keeps only the BigQuery one."""
    found = {name: name_parts(loosest(name)) for name in names if name.startswith((SQL, BIGQUERY))}
    in_bigquery = {(parts.schema, parts.table) for name, parts in found.items() if name.startswith(BIGQUERY)}
    return {
        name: parts._replace(schema="") if parts.schema in _DEFAULT_SCHEMAS else parts
        for name, parts in found.items()
        if name.startswith(BIGQUERY) or (parts.schema, parts.table) not in in_bigquery
    }


def _is_near(read: str, wanted: NameParts, written: str, parts: NameParts) -> bool:
    """Return whether one name only omits what the other spells out. Letter case alone can tell two tables apart."""
    pairs = ((wanted.database, parts.database), (wanted.catalog, parts.catalog))
    return loosest(read) != loosest(written) and not any(one and other and one != other for one, other in pairs)


def _clauses(project: str, misses: list[_Miss]) -> Iterator[str]:
    reader, read, writer, written = misses[0]
    yield f"no job writes {short_name(read, project)}, but {writer} writes {short_name(written, project)}"
    yield f"if that is the same table, add `dependencies: [{{job: {writer}}}]`"
    if read.startswith(BIGQUERY) != written.startswith(BIGQUERY):
        setting = f"{BIGQUERY_PROJECT}: {name_parts(read if read.startswith(BIGQUERY) else written).catalog}"
        yield f"to connect all `sql` jobs with `DIALECT: bigquery`, set `{setting}` in project.config"
    if others := sorted({miss.reader for miss in misses} - {reader}):
        yield f"similar mismatches affect {listed(others)}"
