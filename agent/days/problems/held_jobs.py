"""The jobs whose next task will fail before it starts, because nobody has decided about their held changes.

A job whose applied version covers its held changes is no problem, although they stay held until its next task.
"""

from __future__ import annotations

import asyncio
import shlex
from typing import Final, NamedTuple

from agent.days.problems.problem_views import FailingJobView
from agent.days.problems.survey.survey import Survey
from agent.file_store.backends import Place, Version
from agent.lineage.job_keys import job_of
from agent.runtable.rows.catalog_rows import Job
from agent.security.keyring import SecretError
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.util.recent import Recent
from agent.util.timestamps import moment
from agent.worker.file_starts import released
from agent.worker.kept_files import messages

KNOWN_MAX: Final = 1000  # verdicts in memory, because each takes reading two manifests (P12)


class Hold(NamedTuple):
    """What keeps a job from running. run: the one that left the changes; "" = unknown. why: "" = nothing does."""

    place: Place
    run: str
    since_ms: int
    why: str

    def explains(self, run_id: str, ended_ms: int | None) -> bool:
        """Return whether a failed run of the job has left the changes, or was held back by them."""
        return bool(self.run) and (run_id == self.run or (ended_ms or 0) >= self.since_ms)

    def explains_missing_tick(self, survey: Survey) -> bool:
        """Return whether such a run is the cause of one of the job's missing ticks."""
        numbers = survey.nodes.get(f"{self.place.project}/{self.place.job}", ())
        roots = (survey.graph.nodes[number] for number in numbers if number in survey.group_of)
        return any(self.explains(node.run_id, node.ending.ended_ms if node.ending else None) for node in roots)

    def view(self) -> FailingJobView:
        """Return the job as clients see it."""
        project, namespace, job = self.place
        return FailingJobView(
            project=project,
            namespace=namespace,
            job=job,
            watcher_of=None,
            since=moment(self.since_ms),
            failures=0,
            disabled=False,
            run=None,
            why=self.why,
            command=f"prime files list --held {shlex.quote(job)} -p {project}",
            held_run=self.run or None,
        )


class HeldJobs:
    """The verdicts on the jobs that have held changes."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._known = Recent[tuple[Place, Version, str], Hold](KNOWN_MAX)

    async def hold_of(self, path: str) -> Hold | None:
        """Return what keeps a job (`project/job`) from running, if anything does."""
        project, name = job_of(path)
        job = self._catalog.applied(project, name)
        if job is None or self._catalog.table.is_test(project):
            return None
        place = Place(project, job.namespace, name)
        key = place, self._catalog.file_store.backend.version(place), job.spec
        try:
            hold = self._known.get(key) or self._known.put(key, await self._read(place, job))
        except (BlobError, SecretError) as error:
            return Hold(place, "", job.updated_at_ms, f"{name} is held, and {messages.unreadable(error)}")
        return hold if hold.why else None

    async def _read(self, place: Place, job: Job) -> Hold:
        view = await self._catalog.file_store.read(place)
        blob = await self._catalog.job_blob(job)
        if view.held is not None:
            try:
                await asyncio.to_thread(released, view.kept, view.held, blob.job)
            except ValueError as error:
                return Hold(place, view.held.run, view.held.since_ms, str(error))
        return Hold(place, "", 0, "")
