"""Lookups between job families and their members (docs/design/partitions.md). They only read rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.partition_rows import Family

Families = Mapping[str, Family]  # like `TableImage.families`


def of_project(families: Families, project: str) -> dict[str, Family]:
    """Return a project's families by name."""
    prefix = f"{project}/"
    return {path.removeprefix(prefix): row for path, row in families.items() if path.startswith(prefix)}


def of_set(families: Families, project: str, namespace: str, set_name: str) -> list[str]:
    """Return the names of the families that use a set, sorted."""
    rows = of_project(families, project).items()
    return sorted(name for name, row in rows if (row.job.namespace, row.set_name) == (namespace, set_name))


def definition(rows: TableImage, project: str, name: str) -> Job | None:
    """Return the row of an applied job or family."""
    family = rows.families.get(f"{project}/{name}")
    return rows.jobs.get(project, {}).get(name) if family is None else family.job


def definitions(rows: TableImage, project: str) -> dict[str, Job]:
    """Return a project's jobs as its files define them, with each family in place of its members."""
    plain = {name: job for name, job in rows.jobs.get(project, {}).items() if not job.family}
    return plain | {name: family.job for name, family in of_project(rows.families, project).items()}


def partition_of(rows: TableImage, project: str, name: str) -> str:
    """Return a member's key, or "" for any other name."""
    job = rows.jobs.get(project, {}).get(name)
    return "" if job is None else job.partition


def members(rows: TableImage, project: str, name: str) -> list[str]:
    """Return the names of a family's members. Any other name has none."""
    family = rows.families.get(f"{project}/{name}")
    return [] if family is None else [f"{name}.{key}" for key in family.keys]


def expanded(rows: TableImage, project: str, names: Iterable[str]) -> list[str]:
    """Return job names with each family replaced by its members."""
    found: list[str] = []
    for name in names:
        found += members(rows, project, name) if f"{project}/{name}" in rows.families else [name]
    return found


def with_members[T](rows: TableImage, project: str, by_name: Mapping[str, T]) -> dict[str, T]:
    """Return a mapping in which members also get their family's value."""
    inherited = {member: value for name, value in by_name.items() for member in members(rows, project, name)}
    return {**inherited, **by_name}


def sample(rows: TableImage, project: str, name: str) -> str:
    """Return the member that represents a family in checks and notes. Without one, return the name itself."""
    family = rows.families.get(f"{project}/{name}")
    if family is None or not family.keys:
        return name
    longest = min(family.active or family.keys, key=lambda key: family.keys[key].first)
    return f"{name}.{longest}"


def owner(families: Families, project: str, name: str) -> str:
    """Return the family that reserves a name, as `load` reserves `load.*`, or ""."""
    while name := name.rpartition(".")[0]:
        if f"{project}/{name}" in families:
            break
    return name


def named(families: Families, key: JobKey) -> str:
    """Return the present name of the family that a dependency names, or "" if it names none."""
    project, name = key
    if f"{project}/{name}" in families:
        return name
    renamed = (path.partition("/") for path, family in families.items() if name in family.former_names)
    return next((present for found, _, present in renamed if found == project), "")


def awaited_keys(family: Family, partition: str) -> Iterable[str]:
    """Return the keys that a declared dependency stands for: a member's own, or all for an unpartitioned job."""
    return family.keys.keys() & {partition} if partition else family.keys


def are_paired(families: Families, reader: JobKey, upstream: JobKey) -> bool:
    """Return whether one family reads another key by key, because the other has all its keys."""
    own = families.get("/".join(reader))
    other = families.get("/".join(upstream))
    if own is None or other is None or own.set_name != other.set_name:
        return False
    if own.set_name:
        return (reader[0], own.job.namespace) == (upstream[0], other.job.namespace)
    return own.listed == other.listed or all(key in other.keys for key in own.listed)


def for_cycles(families: Families) -> dict[JobKey, Job]:
    """Return the families as the cycle check sees them: as plain jobs, also under their former names."""
    found: dict[JobKey, Job] = {}
    for path, family in families.items():
        project, _, name = path.partition("/")
        found |= {(project, one): family.job for one in (name, *family.former_names)}
    return found
