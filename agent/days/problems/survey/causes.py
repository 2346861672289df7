"""The causes of missing ticks. A cause's value is hashed into problem IDs, and its text ends email subjects."""

from __future__ import annotations

from agent.runtable.views.run_progress import ASKING
from agent.util.phrases import Phrase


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
    GAVE_UP = "gave up waiting for an input that is still unfinished"
    FREED = (
        "its input was missing, but no longer blocks it",
        "it did not run because its input was missing; a repair can run it now",
    )

    # Its run cannot be read.
    UNREAD = "the cause is still being read"
    GONE = "its run is no longer kept"
    MOVED = "its run belongs to the namespace that the job had before"

    # Its state in the tick record is the cause.
    EARLIER = "never loaded, because its schedule began later"
    NO_RUN = "no run yet"
    FORGOTTEN = "it is so old that its result is no longer known"
    FAILED_ELSEWHERE = "another scheduler has reported a failure"
    LATE = "could not start within behavior.start_within"
    OVERLAP_SKIPPED = "skipped by behavior.overlap"
    OVERLAP_CANCELLED = "cancelled by behavior.overlap"
    INPUT_SKIPPED = "skipped, because a part of its input was skipped"
    BLOCKED = "its backfill ended before it could run"
    NEW_PARTITION = "the history of a new partition key has not been loaded"
    OUTAGE = "prime was not running then, or could not keep up"
    DISABLED = "the schedule was disabled at that time"
    FAILURES = "the schedule had disabled itself after failures"
    RESTORED = "prime was restored from a backup, and does not know whether it ran"
    INVALID = "the job was invalid, so it could not run"
    FOLLOWED_FAILED = "the job that it runs after had failed"
    NOT_FOLLOWED = (
        "it was not started after the job before it succeeded",
        "its upstream job (schedule.after) succeeded, but this job was not started",
    )

    # Its run is unfinished.
    RUNNING = "still running"
    RUNS_AGAIN = "runs again"
    AWAITS_APPROVAL = "waiting for approval", ASKING
    AWAITS_NON_TICK = "waits for a run that the schedule of {job} does not have"
    AWAITS_REPAIR = "waits for a repair"
    AWAITS_TURN = "waits for its turn to start"
    AWAITS_HTTP = "waits for http {name}"
    AWAITS_SENSOR = "waits for {name}"
    AWAITS_DEPENDENCIES = "waits for its dependencies"
