"""The decisions of Airflow's scheduler that the run table does not make: skips, mapped tasks, teardowns, the past."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from prime._dag_contract import TaskDescription

from .runs import Run

SUCCESS = "success"
FAILED = "failed"
SKIPPED = "skipped"
UPSTREAM_FAILED = "upstream_failed"
BAD: Final = frozenset({FAILED, UPSTREAM_FAILED})
_COMBINED: Final[dict[str, Callable[[list[int]], int]]] = {"min": min, "max": max, "sum": sum, "product": math.prod}

Tasks = Mapping[str, TaskDescription]


def by_rule(rule: str, states: Iterable[str | None]) -> str | None:
    """Return the state that a trigger rule gives a task whose upstreams have ended; None = it runs."""
    found = set(states)
    bad = bool(found & BAD)
    good = SUCCESS in found
    skipped = SKIPPED in found
    fails, skips = {
        "all_success": (bad, skipped),
        "all_failed": (False, good or skipped),
        "all_skipped": (False, good or bad),
        "all_done_min_one_success": (not good and not skipped, skipped),
        "all_done_setup_success": (bad and not good, not good),  # over the setups of a teardown
        "none_failed": (bad, False),
        "none_failed_min_one_success": (bad, not good),
        "none_skipped": (False, skipped),
        "one_done": (False, not good and FAILED not in found),
        "one_failed": (False, not bad),
        "one_success": (bad and not good, not good),
    }.get(rule if found else "", (False, False))
    return UPSTREAM_FAILED if fails else SKIPPED if skips else None


def without_start(tasks: Tasks, task_id: str, index: int, run: Callable[[], Run]) -> tuple[str, str] | None:
    """Return the state of a task instance that must not start, and why; None = it starts."""
    task = tasks[task_id]

    def paired(upstream: str) -> int | None:
        """Return the only index of an upstream task that counts. In one mapped group, item n follows item n."""
        same = task["group"] and task["group"] == tasks[upstream]["group"]
        return index if same and index in run().states(upstream) else None

    def states(upstreams: Iterable[str]) -> list[str | None]:
        return [state for one in upstreams for at, state in run().states(one).items() if paired(one) in (None, at)]

    for skipper in task["skippers"]:
        at = index if tasks[skipper]["length"] else -1
        if any(task_id in record.skips for record in run().records(skipper, at).values()):
            return SKIPPED, f"{skipper} has skipped it"
    if not task["judges"]:
        return None
    if state := by_rule("all_success", states(task["setups"])):
        return state, "its setup has not succeeded"
    judged = [one for one in task["after"] if task["rule"] != "all_done_setup_success" or tasks[one]["setup"]]
    if state := by_rule(task["rule"], states(judged)):
        return state, f"its trigger rule {task['rule']} is not met by {', '.join(judged)}"
    return None


def length(tasks: Tasks, formula: Sequence[Any], run: Run) -> int | str:
    """Return the number of items of a mapped task, or its state if a list is missing."""
    kind, *parts = formula
    if kind == "fixed":
        return int(parts[0])
    if kind == "xcom":
        return _length_of_xcom(tasks, parts[0], parts[1], run)
    lengths = [length(tasks, part, run) for part in parts]
    if states := {one for one in lengths if isinstance(one, str)}:
        return UPSTREAM_FAILED if UPSTREAM_FAILED in states else SKIPPED
    return _COMBINED[kind]([int(one) for one in lengths])


def _length_of_xcom(tasks: Tasks, task_id: str, key: str, run: Run) -> int | str:
    states = run.states(task_id)
    if -1 in states and states[-1] != SUCCESS:
        return SKIPPED if states[-1] == SKIPPED else UPSTREAM_FAILED
    records = run.records(task_id)
    if tasks[task_id]["length"]:
        return sum(key in record.xcom for record in records.values())
    found = records[-1].length(key) if records else None
    return UPSTREAM_FAILED if found is None else found


def blocks(previous: Run, tasks: Tasks, task_id: str) -> str | None:
    """Return the task of the previous run for which one with `depends_on_past` must wait; None = it can start."""
    below = [name for name, one in tasks.items() if task_id in one["after"]] if tasks[task_id]["past_below"] else []
    return next((one for one in (task_id, *below) if not {*previous.states(one).values()} <= {SUCCESS, SKIPPED}), None)
