"""The reasons for which an apply would reject planned jobs, beyond the checks of each job's own file.

A plan reports them as warnings, because its exit code only tells whether anything would change.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import msgspec

from agent.errors import Refusal
from agent.jobspec.errors import Problem, as_forecast
from agent.jobspec.job_blob import JobBlob
from agent.service import unused_state
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.linked_jobs import LinkedJobs
from agent.service.jobs.name_owners import refuse_other_namespace
from agent.service.jobs.newer_keys import refuse_newer_keys
from agent.util.pacing import in_slices


async def foreseen_rejections(
    context: Context,
    catalog: Catalog,
    project: str,
    blobs: Sequence[JobBlob],
    namespaces: Mapping[str, str],
    deleted: Collection[str],
    readable: Reach,
) -> list[Problem]:
    """Check planned jobs against the applied ones and the cluster. The arguments are as in `LinkedJobs.errors`."""
    problems = await LinkedJobs(catalog, project).errors(blobs, namespaces, deleted, readable)
    stateful = await catalog.blobs_by_name(project, [blob.job.name for blob in blobs if blob.job.state])
    async for blob in in_slices(blobs):
        name = blob.job.name
        try:
            refuse_other_namespace(catalog.table, project, namespaces[name], [name])
            if name in stateful:
                unused_state.refuse_renamed_keys(catalog.table, project, stateful[name].job, blob.job)
            await refuse_newer_keys(
                context, catalog.settings(project), [msgspec.structs.replace(blob, assets={})]
            )  # a plan stores no assets
        except Refusal as refusal:
            problems.append(Problem(blob.path, 1, 1, "", refusal.message, hint=refusal.hint))
    return [as_forecast(problem) for problem in problems]
