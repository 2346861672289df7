"""The task of a `NAME--publish` job, which turns one event of an asset watcher into an update of its assets."""

from __future__ import annotations

from typing import Final

from ..reporting import Failure, say
from . import assets
from .attempt import Attempt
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
    if paused and paused == attempt.task["consumers"]:
        say("waiting, because all DAGs that are scheduled on this asset are paused")
        return attempt.wait(attempt.next_look())
    extra = {"from_trigger": True, "payload": attempt.runs.own.param("event").get("payload")}
    reported = [{"dest_asset_key": {"uri": uri}, "extra": extra} for uri in attempt.task["outlets"]]
    try:
        update = assets.update_of(attempt, reported)
    except Failure as failure:  # a retry would only hold up the later events
        raise Failure(f"this event cannot be published: {failure}", attempt.dag["exit_codes"]["failed"]) from None
    for event in update["all"]:
        event["source"] = list(_NO_SOURCE)
    try:
        assets.publish(attempt, {**update, "interval": []}, paused)
    except Failure as failure:
        if not _lacks_room(failure):
            raise
        say(f"waiting, because {failure}")
        return attempt.wait(attempt.next_look())
    return attempt.end("success")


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
