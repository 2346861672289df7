"""The clock for durations and time-outs on the event loop. Simulations control it by running their own loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable


def loop_time() -> float:
    """Return the time of the running event loop in seconds. Outside a loop, return the clock that real loops read."""
    return loop_clock()()


def loop_clock() -> Callable[[], float]:
    """Return the clock that `loop_time` reads, for a tight loop: finding the event loop costs a system call."""
    try:
        return asyncio.get_running_loop().time
    except RuntimeError:
        return time.monotonic
