"""The check that no job waits for a job whose `cron` has entries with params."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.jobspec.cron_entries import NOT_REPEATED
from agent.jobspec.errors import Problem
from agent.lineage.job_keys import job_named
from agent.project.checks.between.job_set import Finding, JobSet

_CURE: Final = "make the later work a step of {job}, or use `partitions` instead of params"


def entry_dependencies(jobs: JobSet) -> Iterator[Finding]:
    """Yield an error for each dependency on such a job. It could not say which entry's run it needs."""
    with_entries = {key for key, job in jobs.jobs.items() if job.spec.schedule.entries}
    for key, job in jobs.jobs.items() if with_entries else ():
        for index, dependency in enumerate(job.spec.dependencies):
            named = job_named(key[0], dependency.job)
            upstream = jobs.renamed.get(named, named)
            if upstream not in with_entries:
                continue
            name = jobs.name_of(upstream)
            if key in jobs.checked:
                path = "schedule.after" if dependency.job == job.spec.schedule.after else f"dependencies[{index}].job"
                message = f"cannot depend on {name}, because {NOT_REPEATED}"
                yield Finding(key[1], Problem("", 1, 1, path, message, hint=_CURE.format(job=name)))
            elif upstream in jobs.checked:
                reader = jobs.name_of(key) if job.is_visible else "another team's job"
                message = f"entries cannot have `params`, because {reader} depends on this job"
                hint = f"remove that dependency first and {_CURE.format(job=name)}"
                yield Finding(upstream[1], Problem("", 1, 1, "schedule.interval", message, hint=hint))
