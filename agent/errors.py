"""The agent's exceptions.

PrimeError
├── Refusal         a rejected request: `code`, `status` (HTTP) and a message for the client
├── ConfigError     an invalid setting; the message names it and says what to do
└── AgentStopped    the agent stopped because it could no longer keep its promises; has the reason (P9)
    └── AgentRemoved    the agent was removed from its cluster; its data directory cannot be used to start it again
"""

from __future__ import annotations

from collections.abc import Sequence

from agent.jobspec.errors import Problem
from agent.util.text import with_hint


class PrimeError(Exception):
    """Base of the agent's own errors."""


class Refusal(PrimeError):
    """A rejected request.

    Args:
        code: a stable identifier for programs.
        message: the reason, for people.
        status: the HTTP status.
        retry_after_s: after how many seconds the client can try again.
        problems: errors in submitted files, with file, line and key.
        project: the project that is unknown, or that lacks a job.
        hint: what to do about it. It is appended to the message, and a terminal shows it on its own line.
    """

    def __init__(
        self,
        code: str,
        message: str,
        status: int = 400,
        *,
        retry_after_s: float | None = None,
        problems: Sequence[Problem] = (),
        project: str = "",
        hint: str = "",
    ) -> None:
        self.message = with_hint(message, hint)
        super().__init__(self.message)
        self.code = code
        self.hint = hint
        self.status = status
        self.retry_after_s = retry_after_s
        self.problems = tuple(problems)
        self.project = project


class ConfigError(PrimeError):
    """An invalid setting."""


class AgentStopped(PrimeError):
    """The agent stopped because continuing could break a promise."""


class AgentRemoved(AgentStopped):
    """The agent was removed from its cluster permanently."""
