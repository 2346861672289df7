"""Control of Python's cycle collector."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def uncollected() -> Iterator[None]:
    """Exclude all objects created inside from the cycle collector, for good.

    A collection of them would block every thread. A state that is dropped later is freed by its reference counts. Only
    cyclic garbage from this moment stays.
    """
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if collects:
            gc.enable()
