"""The instances of a run as Airflow's task instances. The steps and hooks that prime adds to a DAG are left out."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import Kind, StepKind, step_kind
from agent.runtable.rows.model import Attempt, Instance, InstanceState, Reason, Run, Slot

_STATES: Final = {InstanceState.PENDING: None, InstanceState.CANCELLED: "failed", InstanceState.UNKNOWN: "running"}


@dataclass(frozen=True, slots=True)
class TaskInstance:
    """A task, or one item of a mapped task. state: in Airflow's words."""

    task_id: str
    map_index: int
    state: str | None
    instance: Instance


def task_instances(run: Run, job: JobSpec) -> Iterator[TaskInstance]:
    """Yield the task instances of a run. job: from its bundle. A mapped task without items has the index -1."""
    kinds = {step.instance: step_kind(step.config) for step in job.steps or ()}
    items: dict[str, list[Instance]] = {}
    for one in (one for one in run.instances if not one.dropped):
        items.setdefault(one.plan.item_of, []).append(one)
    for whole in items.get("", ()):
        step = kinds.get(whole.plan.name, StepKind())
        for one in items.get(whole.plan.name, [whole]) if step.kind is Kind.DAG_TASK else ():
            state = _state(whole if whole.reason is Reason.MARKED else one)
            yield TaskInstance(step.task_id, int(one.plan.item) if one.plan.item_of else -1, state, one)


def tries(instance: Instance) -> list[Attempt]:
    """Return the first attempt of each try since the last clear. An attempt after a wait continues its try."""
    if instance.state in {InstanceState.UPSTREAM_FAILED, InstanceState.PENDING}:
        return []
    attempts = [one for one in instance.attempts if one.number > instance.clears]
    return [one for at, one in enumerate(attempts) if at == 0 or not attempts[at - 1].waited]


def _state(instance: Instance) -> str | None:
    last = instance.last
    if instance.state is InstanceState.UP_FOR_RETRY and last is not None and last.waited:
        return "up_for_reschedule"
    if (attempt := instance.open_attempt) is not None:
        if attempt.slot is not Slot.TAKEN and attempt.lends_pool:
            return "deferred"
        if instance.state is InstanceState.SCHEDULED:
            return "queued"
    return _STATES.get(instance.state, instance.state.value)
