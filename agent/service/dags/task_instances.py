"""The instances of a run as Airflow's task instances. The steps and hooks that prime adds to a DAG are left out."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import Kind, StepKind, step_kind
from agent.runtable.rows.model import Attempt, Instance, Reason, Run
from prime._dag_runs import task_state, try_starts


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
        if step.kind is not Kind.DAG_TASK:
            continue
        for one in items.get(whole.plan.name, [whole]):
            state = _state(whole if whole.reason is Reason.MARKED else one)
            yield TaskInstance(step.task_id, int(one.plan.item) if one.plan.item_of else -1, state, one)


def tries(instance: Instance) -> list[Attempt]:
    """Return the first attempt of each try since the last clear."""
    attempts = instance.current
    return [attempts[at] for at in try_starts(instance.state, [one.waited for one in attempts])]


def _state(instance: Instance) -> str | None:
    if (last := instance.last) is None:
        return task_state(instance.state.value)
    return task_state(
        instance.state.value, instance.reason, waited=last.waited, is_open=last.open, lends_pool=last.lends_pool
    )
