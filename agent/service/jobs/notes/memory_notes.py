"""The notes that `job plan` and `job apply` print about memory that no agent will reserve."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from agent.errors import Refusal
from agent.jobspec import bundle as bundles
from agent.jobspec.errors import PluginError
from agent.jobspec.files.pools import labels_of, of_step
from agent.jobspec.instances import written_instances
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import HookSpec, JobSpec, StepSpec, TaskSpec
from agent.jobspec.memory import memory_limit, memory_request
from agent.runtable.assignment.placement import fits
from agent.runtable.indexes.ready_queue import SchedulingKey
from agent.runtable.table import Table
from agent.service.jobs.job_validation import Scope
from agent.service.jobs.memory_requests import ON_AGENT_HOST, reserved_bytes
from agent.util.pacing import in_slices
from agent.util.text import listed

_UNRESERVED: Final = "memory requests reserve nothing, because the agents that can run these jobs lack task-memory"
_TOO_LARGE: Final = "these jobs will wait, because they request more memory than any suitable agent's task-memory"
_ONLY_LIMIT: Final = "a memory limit reserves no task-memory; add a memory request to these jobs"


async def memory_notes(table: Table, scope: Scope, blobs: Iterable[JobBlob]) -> tuple[str, ...]:
    """Return one note for each reason, with the jobs that it applies to."""
    jobs: dict[str, list[str]] = {}
    async for blob in in_slices([blob for blob in blobs if _names_memory(blob.job)]):
        for reason in {_why_not_honoured(table, need) for need in _needs(scope, blob)} - {""}:
            jobs.setdefault(reason, []).append(blob.job.name)
    return tuple(f"{reason}: {listed(names)}" for reason, names in sorted(jobs.items()))


def _names_memory(job: JobSpec) -> bool:
    """Return whether a job has a request or a limit. A request of 0 says that it should reserve nothing."""
    return any(_needs_memory(job, spec) for _path, spec in written_instances(job))


def _needs_memory(job: JobSpec, spec: TaskSpec | HookSpec) -> bool:
    request = memory_request(job, spec)
    return bool(request or memory_limit(job, spec)) and request != "0"


def _needs(scope: Scope, blob: JobBlob) -> set[SchedulingKey]:
    """Return what a job's instances require of an agent, for those that use its memory."""
    try:
        instances = bundles.plan(scope.bundle(blob))
    except Refusal, PluginError:  # another request has just changed a plugin; the job's next run reports that
        return set()
    policy_labels = scope.policy.agents if scope.policy is not None else ()
    scheduler = blob.job.metadata.scheduler
    needs = set()
    for planned in instances:
        spec = bundles.spec_of(blob.job, planned.name)
        executor = scope.executor_of(planned)
        size_bytes = reserved_bytes(blob.job, spec, executor)
        if isinstance(spec, bundles.SensorSpec) or not _needs_memory(blob.job, spec):
            continue
        if executor in ON_AGENT_HOST:
            labels = labels_of(of_step(scheduler, spec) if isinstance(spec, StepSpec) else scheduler)
            needs.add(SchedulingKey(executor, (*labels, *policy_labels), memory_bytes=size_bytes))
    return needs


def _why_not_honoured(table: Table, need: SchedulingKey) -> str:
    """Return why no agent will reserve a request; "" = one will, or none has the executor and labels."""
    without_request = need._replace(memory_bytes=0)
    sizes = {agent.memory_bytes for agent in table.rows.agents.values() if fits(agent, without_request)}
    if not need.memory_bytes:
        return _ONLY_LIMIT if any(sizes) else ""
    if not sizes or max(sizes) >= need.memory_bytes:
        return ""
    return _UNRESERVED if 0 in sizes else _TOO_LARGE
