"""What to tell a user who names a family where a job is needed, or whose family has no keys."""

from __future__ import annotations

from collections.abc import Iterable

from agent.errors import Refusal
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import TableImage
from agent.util.text import listed


def empty_set_notes(rows: TableImage, jobs: Iterable[JobKey]) -> list[str]:
    """Return a note for each empty set that is used by one of these jobs."""
    users: dict[str, list[str]] = {}
    for project, name in jobs:
        family = rows.families.get(f"{project}/{name}")
        if family is not None and not family.keys:
            users.setdefault(family.set_name, []).append(name)
    return [
        f"{listed(names)} cannot run until partition set {name} has a key: `prime partition add {name} KEY`"
        for name, names in users.items()
    ]


def unlisted_notes(rows: TableImage, project: str, names: Iterable[str]) -> list[str]:
    """Return a note for each of these jobs that has active keys which its fixed list no longer contains."""
    return [
        f"{name}: these keys are no longer listed, but keep running until you apply with --prune: {listed(keys)}"
        for name in names
        if (family := rows.families.get(f"{project}/{name}")) and (keys := family.unlisted)
    ]


def refuse_family(rows: TableImage, project: str, name: str) -> None:
    """Raise Refusal("partition_needed") if a request for a single job names a family."""
    if f"{project}/{name}" not in rows.families:
        return
    member = families.sample(rows, project, name)
    text = f"{name} runs once per partition key; add --partition KEY, or name one key's job, such as {member}"
    raise Refusal("partition_needed", "".join(empty_set_notes(rows, [(project, name)])) or text, 422)


def refuse_member(rows: TableImage, project: str, name: str) -> None:
    """Raise Refusal("partition_member") if a family reserves a name, so that it cannot be changed on its own."""
    if family := families.owner(rows.families, project, name):
        text = (
            f"the name {name} is reserved for a key of partitioned job {family}, so it cannot be applied, renamed "
            f"or deleted on its own; change {family}, or manage its keys with `prime partition`"
        )
        row = rows.families[f"{project}/{family}"]
        key = name.removeprefix(f"{family}.")
        if not row.set_name and key in row.keys and key not in row.listed:
            text += f", as in `prime partition remove {family} {key} --forget`"
        raise Refusal("partition_member", text, 422)
