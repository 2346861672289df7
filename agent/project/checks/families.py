"""The checks between a folder's partitioned jobs and its other jobs. An agent repeats them on apply."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from agent.jobspec.checks.job_checks import dependency_key
from agent.jobspec.errors import Problem
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.partitions import dependency_problem, split_member


def family_problems(jobs: Collection[ParsedJob]) -> Iterator[Problem]:
    """Yield an error for each name that could collide with a member, and each dependency whose keys do not match."""
    families = {parsed.job.name: parsed.job.partitions for parsed in jobs if parsed.job and parsed.job.partitions}
    for parsed in jobs:
        job = parsed.job
        if job is None:
            continue
        if member := split_member(job.name, families):
            message = f"names that begin with `{member[0]}.` are reserved for that job's partitions; rename this job"
            yield Problem(*parsed.positions["name"], "name", message)
        for index, dependency in enumerate(job.dependencies):
            partitions = families.get(dependency.job)
            if partitions and (mismatch := dependency_problem(job, dependency.job, partitions)):
                key = dependency_key(job, index, parsed.positions)
                yield Problem(*parsed.positions[key], key, mismatch)
