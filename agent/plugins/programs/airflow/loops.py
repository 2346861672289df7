"""Unrolled loops at run time: whether an iteration runs, and which copy of a task a request means."""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator
from typing import Any

from prime._dag_contract import DagDescription, iteration_id

from .rules import BAD, SKIPPED, SUCCESS, UPSTREAM_FAILED
from .runs import Run


def airflow_id(dag: DagDescription, task_id: str) -> str:
    """Return Airflow's ID for a task of the job, which may be a copy."""
    task = dag["tasks"].get(task_id)
    return task["copy_of"] if task and task["copy_of"] else task_id


def loop_of(dag: DagDescription, named: str) -> str:
    """Return the loop that contains the task with an Airflow ID, or ""."""
    first = dag["tasks"].get(iteration_id(named, 1))
    return first["loop"] if first else ""


def nearest(dag: DagDescription, own_id: str, named: str) -> str:
    """Return the job's task for an Airflow ID: its copy in the caller's iteration, or else in the first."""
    own = dag["tasks"][own_id]
    loop = loop_of(dag, named)
    if not loop:
        return named
    return iteration_id(named, own["iteration"] if loop == own["loop"] and own["iteration"] else 1)


def is_outside(dag: DagDescription, own_id: str, named: str) -> bool:
    """Return whether an Airflow ID belongs to a loop that the caller is not in."""
    return loop_of(dag, named) not in ("", dag["tasks"][own_id]["loop"])


def reached(dag: DagDescription, named: str, run: Run) -> Iterator[str]:
    """Yield the copies of a loop's task in the iterations that a run has reached. Airflow creates only these."""
    loop = dag["loops"][loop_of(dag, named)]
    for index in range(1, loop["max_iterations"] + 1):
        yield iteration_id(named, index)
        if not _continues(run, iteration_id(loop["gate"], index)):
            return


def without_start(dag: DagDescription, task_id: str, run: Run) -> tuple[str, str] | None:
    """Return the state of a loop's task that needs no start, and why. None: it is an iteration that runs."""
    task = dag["tasks"][task_id]
    gate = dag["loops"][task["loop"]]["gate"]
    if task_id == gate:  # the end of the loop
        *_earlier, last = reached(dag, gate, run)
        state = run.states(last).get(-1)
        result = UPSTREAM_FAILED if state in BAD else SUCCESS if state == SUCCESS else SKIPPED
        return result, f"the loop ended with {last}"
    previous = iteration_id(gate, task["iteration"] - 1)
    if task["iteration"] == 1 or _continues(run, previous):
        return None
    if run.states(previous).get(-1) in BAD:
        return UPSTREAM_FAILED, "an earlier iteration failed"
    return SKIPPED, "the loop stopped before this iteration"


def context(dag: DagDescription, task_id: str) -> dict[str, Any] | None:
    """Return Airflow's `LoopContext` for a task, or None if it is not part of an iteration."""
    task = dag["tasks"][task_id]
    if not task["iteration"]:
        return None
    loop = dag["loops"][task["loop"]]
    return {
        "node_id": task["loop"],
        "index": task["iteration"],
        "max_iterations": loop["max_iterations"],
        "terminal_task_id": loop["terminal"],
        "terminal_is_mapped": dag["tasks"][iteration_id(loop["terminal"], 1)]["length"] is not None,
        "region_id": str(uuid.uuid5(uuid.NAMESPACE_URL, f"{os.environ['PRIME_RUN_ID']}/{task['loop']}")),
        "trajectory": 1,
    }


def _continues(run: Run, gate: str) -> bool:
    """Return whether a gate asked for another iteration. As in Airflow, one that was marked as successful did not."""
    return run.states(gate).get(-1) == SUCCESS and any(one.continues for one in run.records(gate).values())
