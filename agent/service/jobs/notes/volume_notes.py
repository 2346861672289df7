"""The notes that `job plan` and `job apply` print about volumes that no agent offers, or that several do."""

from __future__ import annotations

from collections.abc import Iterable

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.errors import PluginError
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.volumes import volume_names
from agent.runtable.table import Table
from agent.service.jobs.job_validation import Scope
from agent.service.jobs.volume_offers import agents_with
from agent.util.pacing import in_slices
from agent.util.text import listed


async def volume_notes(table: Table, scope: Scope, blobs: Iterable[JobBlob]) -> tuple[str, ...]:
    """Return one note for each reason, with the jobs that it applies to."""
    jobs: dict[str, list[str]] = {}
    async for blob in in_slices([blob for blob in blobs if blob.job.volumes]):
        for reason in _reasons(table, scope, blob):
            jobs.setdefault(reason, []).append(blob.job.name)
    return tuple(f"{reason}: {listed(names)}" for reason, names in sorted(jobs.items()))


def _reasons(table: Table, scope: Scope, blob: JobBlob) -> list[str]:
    try:
        planned = bundles.plan(scope.bundle(blob))
    except Refusal, PluginError:  # another request has just changed a plugin; the job's next run reports that
        return []
    names = volume_names(blob.job, (instance.executor for instance in planned))
    if not names:
        place = blob.positions.get("volumes")
        is_own = place is not None and place.file == blob.path
        return ["`volumes` has no effect in these jobs, because they run no Docker container"] if is_own else []
    if not agents_with(table, names):
        return [f"these jobs cannot run until an agent offers {' and '.join(names)} in its docker-volumes setting"]
    offers = {name: agents_with(table, [name]) for name in names}
    return [
        f"the {name} volume must be the same storage on {listed(agents)}, because these jobs can run on any of them"
        for name, agents in offers.items()
        if len(agents) > 1
    ]
