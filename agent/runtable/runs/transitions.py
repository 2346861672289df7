"""The transitions between the states of an instance that are allowed, each with its cause.

`lifecycle.set_state` asserts that every transition is in this table.
"""

from __future__ import annotations

from agent.runtable.rows.model import InstanceState as S

ALLOWED: dict[S, frozenset[S]] = {
    S.PENDING: frozenset(
        {
            S.SCHEDULED,  # its trigger rule is met (a fail hook: something failed)
            S.RUNNING,  # as above, and its items are known: some of them run again
            S.SKIPPED,  # its trigger rule says so, or it is a fail hook and nothing failed
            S.UPSTREAM_FAILED,  # its trigger rule says so: something before it failed
            S.CANCELLED,  # the run was cancelled or timed out
            S.SUCCESS,  # an operator marked it
            S.FAILED,  # as above, or it may have run before a restore (`new_generation.py`), or its workspace is lost
        }
    ),
    S.SCHEDULED: frozenset(
        {
            S.RUNNING,  # its agent reports the start
            S.SUCCESS,  # its agent reports a success (its start may come late or never), or an operator marked it
            S.FAILED,  # as above, or the queue time-out, or its workspace is lost
            S.SKIPPED,  # its agent reports a false `when`, or an exit code that means skipped
            S.UPSTREAM_FAILED,  # or one that means this
            S.UP_FOR_RETRY,  # its agent reports a failure, and a retry is left
            S.SCHEDULED,  # the attempt was lost before it started
            S.CANCELLED,
            S.UNKNOWN,  # its agent is lost, and the work may continue
        }
    ),
    S.RUNNING: frozenset(
        {
            S.RUNNING,  # it has found its items, which run now
            S.SUCCESS,
            S.FAILED,
            S.SKIPPED,
            S.UPSTREAM_FAILED,
            S.UP_FOR_RETRY,
            S.SCHEDULED,  # the attempt was lost through no fault of its own: it is run again at once
            S.CANCELLED,
            S.UNKNOWN,  # as above
        }
    ),
    S.UP_FOR_RETRY: frozenset(
        {
            S.SCHEDULED,  # the delay is over, or its question is decided
            S.PENDING,  # an operator has cleared it, and so withdrawn its question
            S.CANCELLED,  # a cancel takes precedence over a retry
            S.SUCCESS,  # an operator marked it
            S.FAILED,  # as above, or it may have run before a restore (`new_generation.py`), or a sensor gives up
            S.SKIPPED,  # a sensor gives up
        }
    ),
    S.UNKNOWN: frozenset(
        {
            S.RUNNING,  # its agent has returned, or another agent has adopted the work
            S.SCHEDULED,  # as above, with no report of a start; or its agent reports that the work was stopped
            S.SUCCESS,  # its agent reports a success, or an operator marked it
            S.FAILED,  # as above, or the run's time-out
            S.SKIPPED,  # its agent reports an exit code that means skipped
            S.UPSTREAM_FAILED,  # or one that means this
            S.UP_FOR_RETRY,  # its agent reports a failure, and a retry is left
            S.CANCELLED,  # an operator states that the work has ended, or its agent reports that it was stopped
        }
    ),
    # Final is final (P4): only an operator's clear or mark leads out, and earlier attempts stay in `attempts`.
    S.SUCCESS: frozenset({S.PENDING, S.FAILED}),
    S.FAILED: frozenset({S.PENDING, S.SUCCESS}),
    S.SKIPPED: frozenset({S.PENDING, S.SUCCESS, S.FAILED}),
    S.UPSTREAM_FAILED: frozenset({S.PENDING, S.SUCCESS}),
    S.CANCELLED: frozenset({S.PENDING, S.SUCCESS}),
}


def allowed(before: S, after: S) -> bool:
    """Return whether an instance may go from `before` to `after`."""
    return after in ALLOWED[before]
