"""Which jobs can set `keep`. The problem of any other has a key, but no place yet."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.bundle import Bundle, executor_of
from agent.jobspec.errors import Problem
from agent.jobspec.instances import tasks_of
from agent.jobspec.keep import KEY
from agent.jobspec.render.compile import spec_file


def keep_problems(bundle: Bundle) -> Iterator[Problem]:
    """Yield the reason why a job cannot have the `keep` that it sets."""
    job = bundle.job
    if not (job.keep and (why := why_unable_to_keep(bundle))):
        return
    if job.workdir:
        hint = "remove `workdir`; steps can share scratch files in $WORKSPACE, with `behavior.workspace: true`"
    else:
        hint = "remove `keep`, and store the data in `state`, a database, a bucket or a volume"
    yield Problem(spec_file(job), 1, 1, KEY, why, hint=hint)


def why_unable_to_keep(bundle: Bundle) -> str:
    """Return why a job cannot set `keep`, or "" if it can."""
    job = bundle.job
    if job.partitions or job.partition:
        return "the members of a partitioned job would overwrite each other's files"
    if job.workdir:
        return "the new files of `workdir: shared` are scratch for one run"
    plugins = ((task, bundle.plugins[task.name]) for task in tasks_of(job).values())
    scripts = [task for task, plugin in plugins if plugin.is_shell or plugin.origin == "python"]
    if not scripts:
        return "only shell and Python tasks can keep files, and this job has none"
    if any(executor_of(bundle, task) != "process" for task in scripts):
        return "only tasks that run as processes can keep files, and this job uses a container or pod"
    return ""
