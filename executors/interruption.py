"""The result of work that was stopped because its host or engine shut down."""

from __future__ import annotations

from dataclasses import replace

from executors.base import Outcome


def as_interrupted(outcome: Outcome, cause: str) -> Outcome:
    """Return the outcome of work that ended after a shutdown's stop signal, so that its exit code proves nothing.

    A failure counts as lost work. A success may or may not have finished, so it fails and is not retried (P13).
    """
    if outcome.succeeded:
        message = (
            f"{cause}. It exited with code 0 after the stop signal, so its work may or may not be complete. "
            "Check its output, then use `prime run retry` or `prime run mark`"
        )
        return replace(outcome, reason="executor_error", message=message, facts={**outcome.facts, "result": "unknown"})
    message = outcome.message or f"exit code {outcome.exit_code}"
    return replace(outcome, exit_code=None, reason="agent_lost", message=f"{cause}: {message}")
