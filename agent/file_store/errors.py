"""The exceptions of the file store."""

from __future__ import annotations

from agent.errors import PrimeError


class NotSaveable(PrimeError):
    """Some changes cannot be stored whole. The message continues "cannot be saved, because"."""
