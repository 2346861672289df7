"""Control of Python's cycle collector."""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

OLDEST: Final = 2  # the generation that a full collection includes
FULL_EVERY: Final = 3  # collections of the middle generation between two full ones; Python's default is 10
SURVIVORS_MAX: Final = 20_000  # a collection of so many objects takes about 5 ms
_NEVER: Final = 2**31 - 1  # as a threshold
COMPARE_S: Final = 86_400.0


@contextmanager
def paused_collections() -> Iterator[None]:
    """Start no collection during the block. Blocks of several threads may overlap, and the first one ends the pause."""
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


@contextmanager
def uncollected() -> Iterator[None]:
    """Exclude all objects created inside from the cycle collector.

    A collection of them would block every thread. A state that is dropped later is freed by its reference counts. Only
    cyclic garbage from this moment stays, until `ShortCollections` includes all objects again.
    """
    with paused_collections():
        try:
            yield
        finally:
            gc.freeze()


@contextmanager
def rare_collections() -> Iterator[None]:
    """Collect seldom during the block, and only new objects. That is for a command that keeps most of its objects."""
    thresholds = gc.get_threshold()
    gc.set_threshold(SURVIVORS_MAX, _NEVER)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


class ShortCollections:
    """A callback of the collector that keeps its full collections short, however many objects live long.

    A full collection blocks every thread, for 0.3 s with 5,000 jobs. So its survivors are excluded from later ones once
    they are many. Reference counts still free them, unless they become cyclic garbage. To bound that garbage (P12),
    memory is compared once a day. If it has doubled, the next full collection includes all objects.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._compare_s = clock() + COMPARE_S
        self._blocks: int | None = None  # of memory, after the first day or the last collection of all objects
        self._includes_all = False

    def __call__(self, phase: str, info: Mapping[str, int]) -> None:
        """Decide what the next full collection includes."""
        if phase != "stop" or info["generation"] != OLDEST:
            return
        if self._includes_all:
            self._blocks = sys.getallocatedblocks()
            self._includes_all = False
            gc.freeze()
        elif self._has_doubled():
            self._includes_all = True
            gc.unfreeze()
        elif _count_survivors() > SURVIVORS_MAX:
            gc.freeze()

    def _has_doubled(self) -> bool:
        if self._clock() < self._compare_s:
            return False
        self._compare_s = self._clock() + COMPARE_S
        blocks = sys.getallocatedblocks()
        self._blocks = self._blocks or blocks
        return blocks > 2 * self._blocks


def _count_survivors() -> int:
    """Return the number of objects in the oldest generation.

    No other thread may run while their list exists. The list can reference a tuple that such a thread is still
    building, and Python raises SystemError there when it resizes a tuple with a second reference. `map` creates,
    measures and drops the list without returning to the interpreter, so no thread switch can occur.
    """
    return next(map(len, map(gc.get_objects, [OLDEST])))


@contextmanager
def short_collections(clock: Callable[[], float] = time.monotonic) -> Iterator[None]:
    """Use `ShortCollections` during the block."""
    thresholds = gc.get_threshold()
    callback = ShortCollections(clock)
    gc.set_threshold(*thresholds[:OLDEST], FULL_EVERY)
    gc.callbacks.append(callback)
    try:
        yield
    finally:
        gc.callbacks.remove(callback)
        gc.set_threshold(*thresholds)
