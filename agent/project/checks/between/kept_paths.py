"""The check that two jobs never save the same kept file at once."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.errors import Problem
from agent.jobspec.files.pools import of_step
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.keep import KEY, overlaps
from agent.project.checks.between.job_set import Finding, JobSet


def shared_kept_paths(jobs: JobSet) -> Iterator[Finding]:
    """Yield an error for each job that keeps a path of another in its namespace, unless they take turns."""
    keepers = {key: job.bundle for key, job in jobs.jobs.items() if job.spec.keep and key[0] == jobs.project}
    for key in (key for key in jobs.checked if key in keepers):
        own = keepers[key]
        for other_key, other in keepers.items():
            if other_key == key or other.namespace != own.namespace:
                continue
            shared = [path for path in own.job.keep or () if overlaps(other.job.keep or (), path)]
            if shared and not _take_turns(jobs, own.job, other.job):
                message = f"{other_key[1]} keeps {shared[0]} too, so each job could overwrite the other's changes"
                hint = (
                    "remove it from a job that only reads it; if both write it, give them the same `pool`, and "
                    "give that pool one slot with `pool.NAME: 1` in the project's `config`"
                )
                if other_key not in jobs.checked:  # it may exist only on the cluster
                    hint += f"; if you renamed the job, first run `prime job rename {other_key[1]} {key[1]}`"
                yield Finding(key[1], Problem("", 1, 1, KEY, message, hint=hint))
                break


def _take_turns(jobs: JobSet, *specs: JobSpec) -> bool:
    """Return whether all tasks of some jobs need the same pool's only slot."""
    pools = set()
    for spec in specs:
        scheduler = spec.metadata.scheduler
        pools |= {of_step(scheduler, step).pool for step in spec.steps} if spec.steps else {scheduler.pool}
    return len(pools) == 1 and jobs.pools.get(pools.pop(), 2) <= 1
