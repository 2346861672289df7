"""Which agents offer the volumes that a job mounts."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from agent.errors import Refusal
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.volumes import volume_names
from agent.runtable.rows.model import InstancePlan
from agent.runtable.table import Table
from agent.util import docker_volumes


def agents_with(table: Table, volumes: Collection[str]) -> list[str]:
    """Return the agents that offer all these volumes, including agents that are away."""
    agents = table.rows.agents.values()
    return sorted(agent.id for agent in agents if set(volumes) <= set(docker_volumes.named_by(agent.labels.items())))


def refuse_missing_volumes(table: Table, job: JobSpec, plans: Iterable[InstancePlan]) -> None:
    """Raise Refusal("invalid") if no agent can run these containers. A test must not wait for one."""
    names = volume_names(job, (plan.executor for plan in plans))
    if names and not agents_with(table, names):
        hint = f"set PRIME_DOCKER_VOLUMES={','.join(f'{name}=FOLDER' for name in names)}, or the agents' docker-volumes"
        raise Refusal("invalid", f"no agent offers the volumes that {job.name} mounts", 422, hint=hint)
