"""The task of a `DAG--deadline` job, which calls the callback of a missed deadline (docs/design/dags.md#deadlines)."""

from __future__ import annotations

import inspect
import os
import uuid
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from prime._dag_contract import MISSED
from prime._dag_runs import time_of

from ..reporting import say
from .runs import Run, now

if TYPE_CHECKING:
    from .attempt import Attempt


def without_callback(attempt: Attempt) -> int | None:
    """Return the exit code if the deadline is still ahead or was met, or else None. Raises Failure."""
    due = time_of(attempt.runs.own.param(MISSED)["at"])
    if due > now():
        say(f"waiting until {due.isoformat()}, in case a retry succeeds in time")
        return attempt.wait(due)
    run = _late_run(attempt)
    if run is not None and run.state == "success" and time_of(run.row["end_date"]) <= due:
        say(f"the run {run.run_id} succeeded before its deadline")
        return attempt.end("success")
    return None


def order_of(attempt: Attempt) -> dict[str, Any]:
    """Return what `call` needs: the deadline's position, and the callback's context. Raises Failure."""
    missed = attempt.runs.own.param(MISSED)
    dag_run = {"dag_id": attempt.dag["dag_id"], "dag_run_id": missed["run_id"]}
    if run := _late_run(attempt):  # unless retention has deleted it
        fields = {name: value for name, value in run.row.items() if name != "run_id"}
        dag_run = {**fields, "queued_at": run.detail["run"]["created_at"], **dag_run}
    own_id = str(uuid.uuid5(uuid.NAMESPACE_URL, os.environ["PRIME_RUN_ID"]))
    return {"position": missed["position"], "dag_run": dag_run, "id": own_id, "at": missed["at"]}


def call(dag: Any, order: Mapping[str, Any]) -> None:
    """In the task's process, call a deadline's callback as Airflow's triggerer or executor would."""
    import asyncio
    import pkgutil

    callback = alerts_of(dag)[order["position"]].callback
    function = pkgutil.resolve_name(callback.path)
    context = {"dag_run": order["dag_run"], "deadline": {"id": order["id"], "deadline_time": time_of(order["at"])}}
    parameters = inspect.signature(function).parameters.values()
    takes_context = any(one.name == "context" or one.kind is one.VAR_KEYWORD for one in parameters)
    result = function(**callback.kwargs, **({"context": context} if takes_context else {}))
    if type(callback).__name__ == "AsyncCallback":
        asyncio.run(_awaited(result))
    elif callable(result):  # the path names a class, such as a notifier
        result(context)


def alerts_of(dag: Any) -> list[Any]:
    """Return the `DeadlineAlert` objects of a DAG."""
    given = getattr(dag, "deadline", None) or []
    return given if isinstance(given, list) else [given]


async def _awaited(awaitable: Any) -> None:
    await awaitable


def _late_run(attempt: Attempt) -> Run | None:
    return attempt.runs.find(attempt.dag["dag_id"], attempt.runs.own.param(MISSED)["run_id"])
