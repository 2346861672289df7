"""What an apply or a rollback means for the runs that start later (docs/reference/schedules.md#later-starts)."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from agent.jobspec.instances import plugins_named
from agent.runtable.indexes import families
from agent.runtable.rows.deployment_rows import Deployments
from agent.runtable.rows.model import Run
from agent.runtable.table import Table
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.notes.waiting_runs import NAMED_MAX
from agent.service.jobs.skipped_jobs import readers_of_changes
from agent.util.text import listed
from agent.util.timestamps import timestamp

_RETRY: Final = "`prime run retry RUN --latest`"


async def outdated(planning: Catalog, project: str, jobs: Collection[str], plugins: Collection[str]) -> list[Run]:
    """Return the runs that wait for their time, and whose job, plugins or variables an apply changes.

    planning: from `Catalog.planning`. jobs, plugins: the names of those that change.
    """
    table = planning.table
    behind = (run_id for job in table.rows.jobs.get(project, ()) for run_id in table.concurrency.behind((project, job)))
    runs = [run for run in map(table.rows.runs.__getitem__, behind) if run.waits_for_time]
    if not runs:
        return []
    changed = set(families.expanded(table.rows, project, jobs))
    others = sorted({run.job for run in runs} - changed)
    for name, blob in (await planning.blobs_by_name(project, others)).items():
        if any(plugin in plugins for plugin in plugins_named(blob.job).values()):
            changed.add(name)
    changed.update(await readers_of_changes(planning, project, others))
    return sorted((run for run in runs if run.job in changed), key=lambda run: (run.due_since_ms, run.id))


def undone(table: Table, project: str, number: int, runs: Sequence[Run]) -> tuple[str, ...]:
    """Return the IDs of those `outdated` runs that have the version from a deployment. number: 0 = none."""
    for record in table.rows.deployments.get(project, Deployments()).records:
        if record.stamp.number == number:
            return tuple(run.id for run in runs if run.created_at_ms >= record.stamp.at_ms)
    return ()


def notes(runs: Sequence[Run], cancelled: Collection[str]) -> Iterator[str]:
    """Name the `outdated` runs after an apply. cancelled: the IDs of those that it has `undone`."""
    if ended := [run for run in runs if run.id in cancelled and not run.begun]:
        text = f"cancelled the runs that would have started later with the undone version: {_listed(ended)}"
        yield f"{text}; to request one again, use {_RETRY}"
    if removed := [run for run in runs if run.cancelled_by is not None and run.id not in cancelled]:
        yield f"cancelled the runs that would have started later: {_listed(removed)}"
    if waiting := [run for run in runs if run.cancelled_by is None and run.id not in cancelled]:
        text = f"runs that start later keep their code and variables: {_listed(waiting)}"
        yield f"{text}; to update one, cancel it and use {_RETRY}"


def _listed(runs: Sequence[Run]) -> str:
    return listed([f"{run.id} of {run.job} at {timestamp(run.due_since_ms)}" for run in runs], NAMED_MAX)
