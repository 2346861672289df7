"""How the members of a job family share an alert or a report entry, however many keys it has."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from agent.days.problems.problem_views import DoubtfulTickView, UncoveredView
from agent.days.problems.scopes import JOBS_MAX
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.partitions import family_key
from agent.runtable.table import Table


def family_of(table: Table, path: str) -> str:
    """Return a member's family as `project/name`, or "" for any other job."""
    family = path_of(family_key(table, job_of(path)))
    return "" if family == path else family


def family_group(table: Table, root: str, cause: str = "") -> str:
    """Return the group that a member shares with the other keys, or "" for any other job."""
    family = family_of(table, root)
    return f"{family} {cause}" if family else ""


def names_in_command(table: Table, paths: Collection[str]) -> list[str]:
    """Return the names that select some jobs. If there are many, families stand for their members."""
    return sorted(paths if len(paths) <= JOBS_MAX else {family_of(table, path) or path for path in paths})


def shared_by[View: (DoubtfulTickView, UncoveredView)](table: Table, view: View, paths: Sequence[str]) -> View:
    """Return a member's entry under its family's name, if several members share it."""
    if len(paths) <= 1:
        return view
    _project, family = family_key(table, (view.project, view.job))
    return replace(view, job=family, members=[job_of(path)[1] for path in paths])
