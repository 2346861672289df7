"""What a read with `consistent=true` demands: a response that does not depend on the speed of the machine.

Other reads may get a kept result, and wait only briefly for the causes of failures. The demand belongs to the task of
the request, so it reaches the problems through whichever use case asks for them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from agent.util.clock import loop_time

CONSISTENT_PATIENCE_S: Final = 10.0  # for causes, so that an agent that does not send its logs cannot hold a read


@dataclass(frozen=True, slots=True)
class ConsistentRead:
    """A read that began at a time of the event loop, when the agent had applied the log up to `index`."""

    began_s: float
    index: int


_CURRENT: Final[ContextVar[ConsistentRead | None]] = ContextVar("consistent read", default=None)


@contextmanager
def consistent_read(index: int) -> Iterator[None]:
    """Let the code in this block serve a consistent read, which must include a log index."""
    token = _CURRENT.set(ConsistentRead(loop_time(), index))
    try:
        yield
    finally:
        _CURRENT.reset(token)


def is_too_old(made_s: float, index: int) -> bool:
    """Return whether a consistent read is being served, and a result with this time and log index is older."""
    read = _CURRENT.get()
    if read is None:
        return False
    return made_s < read.began_s or index < read.index


def patience_for_causes(usual_s: float) -> float:
    """Return how many seconds the present request may still wait for causes. A consistent read waits longer."""
    read = _CURRENT.get()
    if read is None:
        return usual_s
    left_s = read.began_s + CONSISTENT_PATIENCE_S - loop_time()
    return max(usual_s, left_s)
