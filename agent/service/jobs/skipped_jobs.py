"""The refusal of an apply that would give a job new variables without the edit that goes with them."""

from __future__ import annotations

from collections.abc import Mapping

from agent.errors import Refusal
from agent.service.auth.reach import Reach
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.changes import variables_in
from agent.service.jobs.unchanged_jobs import applied_digest
from agent.util.pacing import in_slices
from agent.util.text import listed


async def refuse_skipped_readers(planning: Catalog, project: str, skipped: Mapping[str, str], reach: Reach) -> None:
    """Raise Refusal("skipped_job") if an edited job is left out of an apply that changes a variable which it reads.

    planning: from `Catalog.planning`. skipped: as in `Changes`.
    """
    visible = reach.definitions_of(planning.table, project) if skipped else {}
    edited = [name for name, digest in skipped.items() if name in visible and applied_digest(visible[name]) != digest]
    if readers := await readers_of_changes(planning, project, edited):
        text = f"this apply changes variables that {listed(readers)} read, but skips their edited files"
        raise Refusal("skipped_job", text, 409, hint="fix any errors in those jobs, and apply the whole project")


async def readers_of_changes(planning: Catalog, project: str, names: list[str]) -> list[str]:
    """Return those of some applied jobs that read a variable which an apply changes."""
    code = planning.code_changes(project)
    settings = planning.settings(project)
    readers = []
    async for name, blob in in_slices((await planning.blobs_by_name(project, names)).items()):
        row = planning.defined(project, name)
        if row is not None and await code.reads_changed(row, blob, variables_in(settings, row.namespace)):
            readers.append(name)
    return sorted(readers)
