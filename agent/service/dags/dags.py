"""The applied jobs that are DAGs."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from agent.runtable.rows.catalog_rows import Job
from agent.service.auth.reach import Reach
from agent.service.context import Context, not_found
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dag_descriptions import description_of
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from prime._dag_contract import DeadlineTerms, job_name

CACHED_MAX: Final = 10_000  # jobs with steps (P12)


@dataclass(frozen=True, slots=True, kw_only=True)
class Dag:
    """A DAG and its job.

    Attributes:
        name: of the job.
        major: the version of Airflow with which it was applied.
        operators: the class of each task.
        params: those of the job.
        partitioned: as in `DagDescription`.
        consumers: the URIs and aliases in the schedule of each DAG that its tasks can start.
    """

    id: str
    project: str
    name: str
    row: Job
    major: int
    file: str
    tags: tuple[str, ...]
    operators: dict[str, str | None]
    params: frozenset[str]
    description: str
    max_active_runs: int
    max_active_tasks: int
    disable_after: int
    limits_tasks: bool
    partitioned: str
    deadlines: tuple[DeadlineTerms, ...]
    publishers: tuple[str, ...]
    consumers: dict[str, tuple[str, ...]]


class Dags:
    """The reads of DAGs."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._cached = Recent[tuple[str, str], tuple[Job, Dag | None]](CACHED_MAX)

    async def get(self, project: str, name: str) -> Dag:
        """Return the DAG of a job. Raises Refusal("unknown_project", "unknown_job")."""
        if (dag := await self.find(project, name)) is None:
            raise not_found("unknown_job", f"DAG in project {project} called", name, (), project)
        return dag

    async def find(self, project: str, name: str) -> Dag | None:
        """Return the DAG of a job, None for another kind of job. Raises Refusal("unknown_project", "unknown_job")."""
        return await self._read(project, name, self._catalog.job(project, name))

    async def all(self, project: str, reach: Reach) -> list[Dag]:
        """Return the DAGs of a project that a caller may read. Raises Refusal("unknown_project")."""
        self._catalog.project(project)
        jobs = list(reach.jobs_of(self._catalog.table, project).items())
        return [dag async for name, row in in_slices(jobs) if (dag := await self._read(project, name, row))]

    async def _read(self, project: str, name: str, row: Job) -> Dag | None:
        if row.task != "steps":
            return None
        cached = self._cached.get((project, name))
        if cached is None or cached[0] != row:
            dag = await self._load(project, name, row)
            cached = self._cached.put((project, name), (row, dag))
        return cached[1]

    async def _load(self, project: str, name: str, row: Job) -> Dag | None:
        blob = await self._catalog.job_blob(row)
        if (asset := await description_of(self._context, blob)) is None:
            return None
        behavior = blob.job.behavior
        return Dag(
            id=asset["dag_id"] if job_name(asset["dag_id"]) == name else name,  # else the job was renamed
            project=project,
            name=name,
            row=row,
            major=asset["major"],
            file=asset["file"],
            tags=tuple(asset["tags"]),
            operators={task_id: task["operator"] for task_id, task in asset["tasks"].items()},
            params=frozenset(blob.job.params),
            description=blob.job.description,
            max_active_runs=behavior.max_active_runs or 0,
            max_active_tasks=behavior.max_active_steps or 0,
            disable_after=behavior.disable_after or 0,
            limits_tasks=any(step.max_active for step in blob.job.steps or ()),
            partitioned=asset["partitioned"],
            deadlines=tuple(asset["deadlines"]),
            publishers=tuple(asset["publishers"]),
            consumers={dag_id: tuple(one["assets"]) for dag_id, one in asset["consumers"].items()},
        )
