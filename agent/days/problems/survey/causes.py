"""The causes of missing ticks. A cause's value is hashed into problem IDs, so it is reworded by its display text."""

from __future__ import annotations

from typing import Final

from agent.runtable.views.run_progress import ASKING
from agent.util.phrases import Phrase

# Scripts already receive these in place of the values.
_FREED: Final = "it did not run because its input was missing; a repair can run it now"
_NOT_FOLLOWED: Final = "its upstream job (schedule.after) succeeded, but this job was not started"


class Cause(Phrase):
    """Why a tick has not succeeded."""

    # Its run ended.
    EXIT_CODE = "exit code {code}"
    RECORDED = "{reason}"
    WITH_MESSAGE = "{what}: {message}"
    ITEM_FAILED = "for {item}: {how}"
    ITEMS_FAILED = "for {item} and {count} more: {how}"
    NOT_APPROVED = "not approved: {message}"
    DEPENDENCY = "{kind} dependency: {message}"
    MARKED_FAILED = "marked as failed"
    CANCELLED = "cancelled by an operator"
    CANCELLED_BY = "cancelled by {who}"
    GAVE_UP = (
        "gave up waiting for an input that is still unfinished",
        "gave up waiting for an upstream run that has not finished yet",
    )
    FREED = "its input was missing, but no longer blocks it", _FREED, _FREED

    # Details that are added to a cause.
    WITH_DETAIL = "{cause} ({detail})"
    WITH_FORMER_CAUSE = "{cause} (at that time: {former})", "{cause} (originally: {former})"
    PARTLY_RUNNING = "{cause} (the rest of its run goes on)", "{cause} (the rest of the run is continuing)"

    # Its run cannot be read.
    UNREAD = "the cause is still being read", "the cause is still being determined"
    GONE = "its run is no longer kept", "its run has expired from the history"
    MOVED = (
        "its run belongs to the namespace that the job had before",
        "its run belongs to the job's previous namespace",
    )

    # Its state in the tick record is the cause.
    EARLIER = "never loaded, because its schedule began later", "never loaded, because it predates the job's schedule"
    NO_RUN = "no run yet"
    FORGOTTEN = "it is so old that its result is no longer known", "its result has expired"
    FAILED_ELSEWHERE = "another scheduler has reported a failure", "another scheduler reported a failure"
    LATE = "could not start within behavior.start_within"
    OVERLAP_SKIPPED = "skipped by behavior.overlap"
    OVERLAP_CANCELLED = "cancelled by behavior.overlap"
    INPUT_SKIPPED = "skipped, because a part of its input was skipped", "skipped because part of its input was skipped"
    BLOCKED = "its backfill ended before it could run", "the backfill finished without running it"
    NEW_PARTITION = (
        "the history of a new partition key has not been loaded",
        "the new partition key has not been backfilled",
    )
    OUTAGE = "prime was not running then, or could not keep up", "prime was down or overloaded at the time"
    DISABLED = "the schedule was disabled at that time", "the schedule was disabled at the time"
    FAILURES = (
        "the schedule had disabled itself after failures",
        "the schedule was disabled automatically after repeated failures",
    )
    RESTORED = (
        "prime was restored from a backup, and does not know whether it ran",
        "its result is unknown because prime was restored from a backup",
    )
    INVALID = "the job was invalid, so it could not run"
    FOLLOWED_FAILED = "the job that it runs after had failed", "its upstream job (schedule.after) failed"
    NOT_FOLLOWED = "it was not started after the job before it succeeded", _NOT_FOLLOWED, _NOT_FOLLOWED

    # Its run is unfinished.
    RUNNING = "still running"
    RUNS_AGAIN = "runs again", "rerunning"
    AWAITS_APPROVAL = "waiting for approval", ASKING, ASKING
    AWAITS_NON_TICK = (
        "waits for a run that the schedule of {job} does not have",
        "waiting for a run of {job} that is not on that job's schedule",
    )
    AWAITS_REPAIR = "waits for a repair", "waiting for a repair"
    AWAITS_TURN = "waits for its turn to start", "waiting for its turn to start"
    AWAITS_HTTP = "waits for http {name}", "waiting for the HTTP dependency {name}"
    AWAITS_SENSOR = "waits for {name}", "waiting for {name}"
    AWAITS_DEPENDENCIES = "waits for its dependencies", "waiting for its dependencies"
