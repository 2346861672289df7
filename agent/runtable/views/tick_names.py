"""How explanations name a tick. The run table knows no windows, so its callers supply the days of data."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, positional
from agent.util.timestamps import timestamp
from agent.util.wording import is_plain

TickName = Callable[[str, int], str | None]
"""Takes a job (`project/job`) and the time of a tick, and returns its day in words. None = name it by its time."""


def by_time(_job: str, _tick_ms: int) -> None:
    """Name no day, so that each tick is named by its time."""


def in_wording(_job: str, tick_ms: int) -> str | None:
    """Name a tick by its time, in the wording of the current request."""
    return timestamp(tick_ms) if is_plain() else None


def suggested_replay(job: str, first_ms: int, last_ms: int) -> SuggestedCommand:
    """Return the command that runs a job for the ticks between two of them. job: `project/name`."""
    project, _slash, name = job.partition("/")
    between = map(timestamp, dict.fromkeys((first_ms, last_ms)))
    return SuggestedCommand(Verb.REPLAY, (Argument("project", project), *positional(name, *between)))


def replay_command(job: str, first_ms: int, last_ms: int) -> str:
    """Render `suggested_replay`."""
    return str(suggested_replay(job, first_ms, last_ms))


class TickWords(NamedTuple):
    """How an explanation names a tick, and the command that runs the ticks of a job from one to another."""

    day: TickName
    command: Callable[[str, int, int], str]


BY_TIME: Final = TickWords(by_time, replay_command)
