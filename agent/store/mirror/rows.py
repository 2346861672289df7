"""The state of the mirror. Agents without a database load nothing else of it."""

from __future__ import annotations

from dataclasses import dataclass

from agent.store.history.history import Position


@dataclass(frozen=True, slots=True)
class MirrorStatus:
    """The state of the mirror since this agent started.

    Attributes:
        watermark: position up to which the database has the records; None: not seen yet.
        behind: waiting records; None: unknown.
        last_error: why the last step failed; None: it succeeded.
    """

    watermark: Position | None
    behind: int | None
    last_error: str | None
