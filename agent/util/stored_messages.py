"""Display text for the messages of attempts and instances.

These messages are replicated, hashed into problem IDs and matched by pipeline tests, so the stored text is fixed.
"""

from __future__ import annotations

from typing import Final

# Keys are the stored phrases. Keep them long, so that they are unlikely to match user text inside a message.
REWORDED: Final = {
    # Steps, items and dependencies
    "a step before it has failed": "an upstream step failed",
    "its list has no values": "its list of items is empty",
    "another dependency of the run was not met": "another of the run's dependencies was not met",
    "a later tick of the job is due": "the job's next scheduled run is due",
    "the state stays, because": "the job's state was not saved, because",
    "starts from the present state": "reruns the job with its current state",
    "was marked, and has loaded nothing": "was marked manually, so it did not load the job's state",
    # Approvals
    "its question cannot be asked": "cannot request approval",
    "nobody has approved it; a retry asks again": "not approved; retry the run to request approval again",
    "nobody has decided in time; a retry asks again": "the approval request timed out; retry the run to send a new one",
    "has changed since the question; a repair asks again": "changed, so a repair must request approval again",
    "its step does not run again": "its step is not being rerun",
    # Return values
    "its value is gone": "its return value is unavailable",
    "its process has ended without returning one": "the process exited without returning a value",
    "its outputs did not come back": "could not retrieve the pod's outputs",
    "has no outputs; replay it": "has no outputs; reload it with `prime backfill --again`",
    "; replay that tick": "; load it with `prime backfill --again`",
    "run this job again when that has ended": "rerun this job after it finishes",
    # Lost agents
    "may have run since what is known here; `run retry` runs it again": "may already have run; use `prime run retry`",
    "and the work goes on without it": "but the task is still running",
    "and the work may go on there": "and the task may still be running there",
    "the agent's lease had ended while the agent was dead or cut off": "its agent was down or unreachable for too long",
    "the agent ended before the start; nothing was started": "the agent stopped before it could start the task",
    "it had started, but its engine no longer has it": "the task started, but its executor can no longer find it",
    "whatever still ran of it was stopped": "its remaining processes were stopped",
    "after its not-after": "after the deadline for starting this attempt",
    "is lost or removed, and has the workspace": "holds the run's workspace, but was lost or removed",
    "as happens when a node is started again": "possibly because the node restarted",
}


def reworded(text: str) -> str:
    """Return a stored message, or a sentence that quotes one, in its display wording."""
    for stored, shown in REWORDED.items():
        text = text.replace(stored, shown)
    return text
