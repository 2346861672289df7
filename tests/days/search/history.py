"""What an observer outside prime sees of a story: tasks, user actions and messages. It imports nothing from prime."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from tests.days.data import DAY
from tests.days.search.stories import date_of


@dataclass(frozen=True)
class Fact:
    """Something that happened. The `DayStates` method named `what` takes the `details` and explains them."""

    at: float
    what: str
    details: tuple[Any, ...]


@dataclass(frozen=True)
class Message:
    """A notification that opens, follows up or resolves an alert.

    Attributes:
        event: `problem`, `stale` or `doubtful`.
        roots: the jobs that it blames. The list is truncated, so `root_count` may be larger.
        asks_owner: its cause or advice says to ask another team.
    """

    at: float
    key: str
    namespace: str
    event: str
    kind: str
    why: str
    roots: tuple[str, ...]
    root_count: int
    command: str
    resolves: bool = False
    asks_owner: bool = False

    def __str__(self) -> str:
        text = f"{', '.join(self.roots)} {self.kind}: {self.why}"
        return f"{self.key[:4]} to {self.namespace} at {time_of(self.at)} ({text})"


def time_of(at: float) -> str:
    """Format a time as the transcript does."""
    minutes, seconds = divmod(int(at % DAY * 3600 + 0.0001), 60)
    return f"{date_of(int(at // DAY))[5:]} {minutes // 60:02}:{minutes % 60:02}:{seconds:02}"
