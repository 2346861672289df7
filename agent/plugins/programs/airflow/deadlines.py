"""The task of a `DAG--deadline` job, which calls the callback of a missed deadline (docs/design/dags.md#deadlines)."""

from __future__ import annotations

import inspect
import os
import uuid
from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any

from prime._dag_contract import MISSED
from prime._dag_runs import Dates, time_of

from ..reporting import say
from . import partition_keys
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
    run = _late_run(attempt)  # None if retention has deleted it
    fields = _fields(run) if run else {}
    return {
        "position": missed["position"],
        "dag_run": {**fields, "dag_id": attempt.dag["dag_id"], "dag_run_id": missed["run_id"]},
        "partition": run and partition_keys.request_for(attempt.dag, run),
        "id": str(uuid.uuid5(uuid.NAMESPACE_URL, os.environ["PRIME_RUN_ID"])),
        "at": missed["at"],
    }


def _fields(run: Run) -> dict[str, Any]:
    """Return a run as Airflow's REST API has it, apart from the fields that only its DAG knows."""
    fields = {name: value for name, value in run.row.items() if name != "run_id"}
    fields |= {name: _as_json(fields[name]) for name in Dates._fields}
    start, end = fields["start_date"], fields["end_date"]
    notes = (entry["argument"] for entry in run.detail["run"]["audit"][:1] if entry["action"] == "run")
    return {
        **fields,
        "queued_at": run.detail["run"]["created_at"],
        "duration": (time_of(end) - time_of(start)).total_seconds() if start and end else None,
        "triggered_by": run.triggered_by,
        "triggering_user_name": run.user_name,
        "note": next(notes, None) if run.user_name else None,  # otherwise prime has written it
        "dag_versions": [],
        **dict.fromkeys(("bundle_version", "last_scheduling_decision", "team_name")),
    }


def _as_json(at: datetime | str | None) -> str | None:
    return None if at is None else time_of(at).isoformat().replace("+00:00", "Z")


def _partition(timetable: Any, request: Mapping[str, Any] | None) -> dict[str, str | None]:
    """Return the partition of the late run. The callback must run even if an invalid key has failed that run."""
    if request is None:
        return {"partition_key": None, "partition_date": None}
    try:
        key, date = partition_keys.partition_of(timetable, request)
    except Exception as error:  # a timetable can be the project's code
        say(f"the run has an invalid partition_key: {error}")
        return {"partition_key": request["key"], "partition_date": None}
    return {"partition_key": key, "partition_date": _as_json(date)}


def call(dag: Any, timetable: Any, order: Mapping[str, Any]) -> None:
    """In the task's process, call a deadline's callback as Airflow's triggerer or executor would.

    timetable: the DAG's, in the scheduler's form. It is needed only if the DAG is partitioned.
    """
    import asyncio
    import pkgutil

    callback = alerts_of(dag)[order["position"]].callback
    function = pkgutil.resolve_name(callback.path)
    dag_run = {
        **order["dag_run"],
        "dag_display_name": dag.dag_display_name,
        **_partition(timetable, order["partition"]),
    }
    context = {"dag_run": dag_run, "deadline": {"id": order["id"], "deadline_time": time_of(order["at"])}}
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
