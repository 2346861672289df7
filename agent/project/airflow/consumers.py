"""The DAGs that run on assets, as the tasks with these outlets know them (`plugins/programs/airflow/assets.py`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from agent.project.airflow.facts import Dag


class Consumer(msgspec.Struct, frozen=True):
    """A DAG that runs on assets.

    Attributes:
        condition: as `Timing` has it.
        producers: DAG and task of each outlet, if it needs sets of updates. Empty: each update starts a run.
    """

    condition: Any
    assets: tuple[str, ...]
    producers: tuple[tuple[str, str], ...]


def consumers_of(dags: Sequence[Dag]) -> dict[str, Consumer]:
    """Return those of a namespace's DAGs that run on assets, by their ids."""
    tasks = [(dag.dag_id, name, one) for dag in dags for name, one in dag.tasks.items() if one.outlets or one.aliases]

    def consumer(condition: Any, assets: tuple[str, ...]) -> Consumer:
        producers = (
            (dag_id, task_id) for dag_id, task_id, task in tasks if task.aliases or {*task.outlets} & {*assets}
        )
        return Consumer(condition, assets, tuple(producers) if _needs_sets(condition) else ())

    return {dag.dag_id: consumer(dag.schedule.condition, dag.schedule.assets) for dag in dags if dag.schedule.assets}


def _needs_sets(condition: Any) -> bool:
    """Return whether a condition has `A & B` in any place."""
    if isinstance(condition, str):
        return False
    kind, *parts = condition
    return (kind == "all" and len(parts) > 1) or any(map(_needs_sets, parts))
