"""The errors of an import."""

from __future__ import annotations

from agent.errors import PrimeError


class CannotImport(PrimeError):
    """The crontab as a whole cannot be imported. hint: what to do."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint


class StaysInCron(PrimeError):
    """One line would behave differently as a job. hint: how to port it by hand, if there is a way."""

    def __init__(self, reason: str, hint: str = "") -> None:
        super().__init__(reason)
        self.hint = hint


class TooComplex(PrimeError):
    """A line is invalid, is very long, or uses syntax whose exit code prime cannot follow."""
