"""The task of a `NAME--publish` or `NAME--events` job, which turns one event into an update of its assets.

The event comes from an asset watcher, or from Airflow's REST API.
"""

from __future__ import annotations

from typing import Any, Final

from prime._dag_contract import EXTRA, FROM_REST_API, PARTITION_KEY

from ..reporting import Failure, say
from . import assets
from .attempt import Attempt
from .partition_keys import check_key
from .shelves import code_of

_NO_ROOM: Final = ("line_full", "namespace_full", "table_full")
_NO_SOURCE: Final = (None, None, None, -1)  # no task has caused the event


def publish_event(attempt: Attempt) -> int:
    """Start the DAGs that are scheduled on the assets, and return the exit code. Raises Failure."""
    if not attempt.runs.has_agent:
        raise Failure("this job starts other runs, and `prime job exec` has no agent; use `prime dev`")
    is_paused = _pauses(attempt)
    attempt.task["consumers"] = [*is_paused]
    paused = [dag_id for dag_id in is_paused if is_paused[dag_id]]
    are_all_paused = bool(paused) and paused == attempt.task["consumers"]
    if are_all_paused and attempt.dag["watcher"]:  # Airflow would have left the event in its source
        say("waiting, because all DAGs that are scheduled on this asset are paused")
        return attempt.wait(attempt.next_look())
    try:
        fields = _of_watcher(attempt) if attempt.dag["watcher"] else _of_request(attempt)
        reported = [{"dest_asset_key": {"uri": uri}, **fields} for uri in attempt.task["outlets"]]
        update = assets.update_of(attempt, reported)
    except Failure as failure:  # a retry would only hold up the later events
        raise Failure(f"this event cannot be published: {failure}", attempt.dag["exit_codes"]["failed"]) from None
    for event in update["all"]:
        event["source"] = list(_NO_SOURCE)
    interval = [attempt.runs.own.scheduled_at.isoformat()] if attempt.dag["major"] == 2 else []
    try:
        assets.publish(attempt, {**update, "interval": interval}, paused)
    except Failure as failure:
        if not _lacks_room(failure):
            raise
        say(f"waiting, because {failure}")
        return attempt.wait(attempt.next_look())
    return attempt.end("success")


def _of_watcher(attempt: Attempt) -> dict[str, Any]:
    return {"extra": {"from_trigger": True, "payload": attempt.runs.own.param("event").get("payload")}}


def _of_request(attempt: Attempt) -> dict[str, Any]:
    """Return the fields of an event from the REST API. Raises Failure, because `prime job run` takes any values."""
    extra = attempt.runs.own.detail["params"].get(EXTRA)
    if not isinstance(extra, dict | None):
        raise Failure(f"the param {EXTRA} must be a JSON object")
    if key := attempt.runs.own.param(PARTITION_KEY):
        try:
            check_key(key)
        except ValueError as error:
            raise Failure(str(error)) from None
    return {"extra": {} if extra is None else extra | FROM_REST_API, "partition_key": key}


def _pauses(attempt: Attempt) -> dict[str, bool]:
    """Return whether each consumer is paused. A deleted one is left out, so that it does not hold up the others."""
    is_paused = {}
    for dag_id in attempt.task["consumers"]:
        try:
            is_paused[dag_id] = attempt.runs.is_paused(dag_id)
        except Failure as failure:  # noqa: PERF203  each is a request
            if code_of(failure) != "unknown_job":
                raise
            attempt.warn(f"the DAG {dag_id} was deleted, so it does not get this event")
    return is_paused


def _lacks_room(error: BaseException | None) -> bool:
    return error is not None and (getattr(error, "code", "") in _NO_ROOM or _lacks_room(error.__cause__))
