"""The unrolling of a DAG's loops into one copy of their tasks per iteration (docs/design/dags.md#loops)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from agent.project.airflow.facts import Dag, Task
from prime._dag_contract import iteration_id, step_name


def copies(dag: Dag, task: Task) -> int:
    """Return how many copies of a task the job of a DAG has, before `unrolled`."""
    return dag.loops[task.loop].max_iterations if task.loop else 1


def clashes(dag: Dag) -> Iterator[str]:
    """Yield the IDs that both a task and the copy of a loop's task would have."""
    for task_id, task in dag.tasks.items():
        if task.loop:
            yield from (one for one in _copy_ids(dag, task_id) if one in dag.tasks)


def unrolled(dag: Dag) -> Dag:
    """Return a DAG without loops in its graph.

    The gate's own ID goes to an empty task that ends the loop, so the tasks after the loop need no change.
    """
    if not dag.loops:
        return dag
    tasks: dict[str, Task] = {}
    for task_id, task in dag.tasks.items():
        if not task.loop:
            outer_setups = tuple(one for one in task.setups if not dag.tasks[one].loop)
            tasks[task_id] = replace(task, setups=outer_setups)
            continue
        for index, copy_id in enumerate(_copy_ids(dag, task_id), 1):
            tasks[copy_id] = _copy(dag, task_id, index)
    for group_id, loop in dag.loops.items():
        gates = tuple(_copy_ids(dag, loop.gate))
        tasks[loop.gate] = Task(step=step_name(loop.gate), after=gates, rule="all_done", empty=True, loop=group_id)
    return replace(dag, tasks=tasks)


def previous_gate(dag: Dag, task: Task) -> str | None:
    """Return the gate that decides whether a task of an unrolled DAG runs at all, if there is one."""
    return iteration_id(dag.loops[task.loop].gate, task.iteration - 1) if task.iteration > 1 else None


def _copy_ids(dag: Dag, task_id: str) -> Iterator[str]:
    return (iteration_id(task_id, index) for index in range(1, copies(dag, dag.tasks[task_id]) + 1))


def _copy(dag: Dag, task_id: str, index: int) -> Task:
    task = dag.tasks[task_id]

    def in_iteration(other: str) -> str:
        return iteration_id(other, index) if dag.tasks[other].loop == task.loop else other

    setups = (one for one in task.setups if dag.tasks[one].loop in ("", task.loop))
    return replace(
        task,
        step=step_name(iteration_id(task_id, index)),
        after=tuple(map(in_iteration, task.after)),
        setups=tuple(map(in_iteration, setups)),
        length=task.length and _renamed(task.length, in_iteration),
        iteration=index,
        copy_of=task_id,
    )


def _renamed(formula: list[Any], rename: Callable[[str], str]) -> list[Any]:
    """Return the formula for a mapped task's length with other task IDs."""
    kind, *parts = formula
    if kind == "xcom":
        return [kind, rename(parts[0]), *parts[1:]]
    return formula if kind == "fixed" else [kind, *(_renamed(part, rename) for part in parts)]
