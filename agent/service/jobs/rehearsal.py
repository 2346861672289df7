"""A scratch copy of the run table, which shows the jobs as a command would leave them."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from agent.errors import Refusal
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS, apply
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.rows.model import TableImage
from agent.runtable.table import Table
from agent.service.context import STATUS


class _ScratchTable(Table):
    """A run table that can borrow the live dependency graph. Deriving a new one is most of a small plan's cost."""

    def use_graph(self, graph: JobGraph) -> None:
        """Adopt a graph that matches the rows. The table must not change afterwards."""
        self._graph = graph
        self._graph_changes = {}


async def rehearse(live: Table, command: c.PutScheduledJobs, settings: Project, graph: JobGraph | None = None) -> Table:
    """Apply a command to a copy of the jobs. Pass the live graph if the command leaves it unchanged. Raises Refusal."""
    image = _copy_catalog(live.rows)
    image.projects[command.project] = replace(settings, namespaces=dict(settings.namespaces))

    def applied() -> Table:
        table = _ScratchTable(image)
        code = apply(table, image.index + 1, codec.encode(command)).code
        if code != "ok":
            raise Refusal(code, REFUSALS[code], STATUS.get(code, 409))
        table.use_graph(graph or table.graph)
        return table

    return await asyncio.to_thread(applied)


def _copy_catalog(rows: TableImage) -> TableImage:
    """Copy the jobs and their schedules, without any runs. The rows themselves are shared with the live table."""
    return TableImage(
        index=rows.index,
        time_ms=rows.time_ms,
        level=rows.level,
        limits=rows.limits,
        access=rows.access,
        projects=dict(rows.projects),
        jobs={project: dict(jobs) for project, jobs in rows.jobs.items()},
        resources={project: dict(resources) for project, resources in rows.resources.items()},
        schedules=dict(rows.schedules),
        high_water=dict(rows.high_water),
        records=dict(rows.records),
        dags=dict(rows.dags),
        triggered=dict(rows.triggered),
        families=dict(rows.families),
        partition_sets=dict(rows.partition_sets),
    )
