"""The task of a `NAME--publish` job, which turns one event of an asset watcher into an update of its assets."""

from __future__ import annotations

from typing import Final

from ..reporting import Failure, say
from . import assets
from .attempt import Attempt

_NO_ROOM: Final = ("line_full", "namespace_full", "table_full")
_NO_SOURCE: Final = (None, None, None, -1)  # no task has caused the event


def publish_event(attempt: Attempt) -> int:
    """Start the DAGs that are scheduled on the assets, and return the exit code. Raises Failure."""
    if not attempt.runs.has_agent:
        raise Failure("this job starts other runs, and `prime job exec` has no agent; use `prime dev`")
    if all(map(attempt.runs.is_paused, attempt.task["consumers"])):
        say("waiting, because all DAGs that are scheduled on this asset are paused")
        return attempt.wait(attempt.next_look())
    extra = {"from_trigger": True, "payload": attempt.runs.own.param("event").get("payload")}
    reported = [{"dest_asset_key": {"uri": uri}, "extra": extra} for uri in attempt.task["outlets"]]
    update = assets.update_of(attempt, reported)
    for event in update["all"]:
        event["source"] = list(_NO_SOURCE)
    try:
        assets.publish(attempt, {**update, "interval": []})
    except Failure as failure:
        if not _lacks_room(failure):
            raise
        say(f"waiting, because {failure}")
        return attempt.wait(attempt.next_look())
    return attempt.end("success")


def _lacks_room(error: BaseException | None) -> bool:
    return error is not None and (getattr(error, "code", "") in _NO_ROOM or _lacks_room(error.__cause__))
