"""The pod template of a job's instances: which one they get, and whether the cluster offers it."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.yaml_document import nearest
from agent.runtable.table import Table
from agent.util.kept_names import KEEP, volume_label
from agent.util.pod_templates import named_by
from executors.container_paths import KEEP_DIRECTORY

KEY: Final = "metadata.kubernetes.pod_template"
EXECUTOR: Final = "kubernetes"


def template_of(job: JobSpec, executor: str) -> str:
    """Return the named template of an instance that runs with this executor; "" = none."""
    return (job.metadata.kubernetes.pod_template or "") if executor == EXECUTOR else ""


def offered(table: Table) -> frozenset[str]:
    """Return the templates that agents of the cluster offer, also agents that are away."""
    return frozenset(name for agent in table.rows.agents.values() for name in named_by(agent.labels.items()))


def not_offered(job: JobSpec, executors: Iterable[str], templates: Collection[str]) -> str:
    """Return the message for a job whose pods no agent can create; "" = there is no such problem.

    Args:
        job: the job.
        executors: those of its instances.
        templates: those that agents offer.
    """
    wanted = {template_of(job, executor) for executor in executors} - {"", *templates}
    if not wanted:
        return ""
    (name,) = wanted
    return f"no agent offers the pod template {name!r} (kubernetes-pod-templates){nearest(name, templates)}"


def with_volume(table: Table) -> frozenset[str]:
    """Return the templates that have a volume for kept folders on some agent; "" is the common one."""
    labels = {label for agent in table.rows.agents.values() for label in agent.labels.items()}
    return frozenset(name for name in ("", *offered(table)) if volume_label(name) in labels)


def without_volume(job: JobSpec, executors: Iterable[str], templates: Collection[str]) -> str:
    """Return the message for a job whose pods could keep no files; "" = there is no such problem."""
    name = template_of(job, EXECUTOR)
    if name in templates or not any(KEEP in task.config for task in tasks_of(job).values()):
        return ""
    which = f"the pod template {name!r}" if name else "the common pod template"
    cure = f"add one there, choose another template in {KEY}, or clear airflow.keep"
    text = f"airflow.keep requires a persistent volume, but no agent mounts one at {KEEP_DIRECTORY} in {which}; {cure}"
    return text if EXECUTOR in executors else ""
