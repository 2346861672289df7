"""What the mirror shows of a run, and its state. Agents without a database load nothing else of it."""

from __future__ import annotations

from dataclasses import dataclass

from agent.store.history.history import Position


@dataclass(frozen=True, slots=True)
class MirroredAttempt:
    """One attempt as the database shows it. Times in milliseconds since the epoch."""

    number: int
    agent: str
    state: str
    reason: str | None
    exit_code: int | None
    started_at_ms: int | None
    finished_at_ms: int | None


@dataclass(frozen=True, slots=True)
class MirroredInstance:
    """The task or a hook of a run. type: the kind of instance."""

    name: str
    type: str
    state: str
    reason: str | None
    attempts: tuple[MirroredAttempt, ...]


@dataclass(frozen=True, slots=True)
class MirroredRun:
    """The content of a record that is not in its HistoryRow."""

    instances: tuple[MirroredInstance, ...]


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
