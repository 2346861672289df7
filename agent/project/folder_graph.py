"""The dependency graph of a project folder's jobs."""

from __future__ import annotations

from collections.abc import Mapping

from agent.jobspec.files.job import JobSpec
from agent.jobspec.render.resources import Resources
from agent.project.resource_rows import resource_row
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.rows.catalog_rows import Dependency, DependencyKind, Job


def graph_of(project: str, jobs: Mapping[str, JobSpec], resources: Mapping[str, Resources]) -> JobGraph:
    """Return the dependencies between the jobs of a project, as an agent finds them. All arguments are by name."""

    rows: dict[str, Job] = {}
    for name, spec in jobs.items():
        named = [
            dependency.job if "/" in dependency.job else f"{project}/{dependency.job}"
            for dependency in spec.dependencies
            if dependency.job
        ]
        upstreams = tuple(Dependency(DependencyKind.JOB, *upstream.split("/")) for upstream in named)
        rows[name] = Job("", "", "", "", spec.schedule.text, "", 0, upstreams, has_entries=bool(spec.schedule.entries))
    reads = {name: resource_row(found) for name, found in resources.items()}
    return JobGraph({project: rows}, {project: reads})
