"""The DAGs that run on assets, as the tasks with these outlets know them (`plugins/programs/airflow/assets.py`)."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

import msgspec

from agent.project.airflow.facts import Dag, Task, Timing
from prime._dag_contract import ALIAS


class Consumer(msgspec.Struct, frozen=True, omit_defaults=True):
    """A DAG that runs on assets.

    Attributes:
        condition: as `Timing` has it.
        producers: DAG and task of each outlet, if it needs sets of updates. Empty: each update starts a run.
        partitioned: producers start its job for partitions instead, which keeps its sets.
    """

    condition: Any
    assets: tuple[str, ...]
    producers: tuple[tuple[str, str], ...]
    partitioned: bool = False

    @property
    def needs_sets(self) -> bool:
        """Whether its producers must know each other, to tell when a set of updates is complete."""
        return not self.partitioned and _needs_sets(self.condition)


def consumers_of(dags: Sequence[Dag]) -> dict[str, Consumer]:
    """Return those of a namespace's DAGs that run on assets, by their ids."""
    tasks = [(dag.dag_id, name, one) for dag in dags for name, one in dag.tasks.items() if one.outlets or one.aliases]

    def consumer(timing: Timing) -> Consumer:
        condition = timing.condition
        assets = timing.assets
        if timing.partitioned:
            return Consumer(condition, assets, (), partitioned=True)
        producers = (
            (dag_id, task_id) for dag_id, task_id, task in tasks if task.aliases or {*task.outlets} & {*assets}
        )
        return Consumer(condition, assets, tuple(producers) if _needs_sets(condition) else ())

    return {dag.dag_id: consumer(dag.schedule) for dag in dags if dag.schedule.assets}


def inlets_of(task: Task) -> list[str]:
    """Return the URIs and aliases whose past events a task can read."""
    return sorted({*task.inlets, *(ALIAS + name for name in task.inlet_aliases)})


def histories_of(dags: Sequence[Dag]) -> frozenset[str]:
    """Return the URIs and aliases whose past events a namespace keeps."""
    return frozenset(name for dag in dags for task in dag.tasks.values() for name in inlets_of(task))


def updated_by(task: Task, names: Collection[str]) -> list[str]:
    """Return those of some URIs and aliases that a task can update. Through an alias, that is any URI."""
    own = {*task.outlets, *(ALIAS + name for name in task.aliases)}
    uris = (name for name in names if not name.startswith(ALIAS)) if task.aliases else ()
    return sorted({*(name for name in own if name in names), *uris})


def _needs_sets(condition: Any) -> bool:
    """Return whether a condition has `A & B` in any place."""
    if isinstance(condition, str):
        return False
    kind, *parts = condition
    return (kind == "all" and len(parts) > 1) or any(map(_needs_sets, parts))
