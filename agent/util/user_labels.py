"""The labels by which an agent reports a problem with the users of its tasks."""

from __future__ import annotations

from typing import Final

EXPOSED_KEYS: Final = "tasks-can-read/keys"  # the agent requires tokens, but its local tasks can read its keys


def refusal_label(executor: str, user: str) -> str:
    """Return the name of the label for a user of the policy that an executor cannot use. Its value is the reason."""
    return f"cannot-run-as/{executor}/{user}"
