"""The program `prime`, with a probe and a shifted clock. It works with every release.

`SHOP_SHIFT_S` is added to the wall clock. If `SHOP_PROBE` names a file, SIGUSR2 writes the probe's counters there and
resets them. A stall is the CPU time of one turn of the event loop. With `SHOP_IMPORTED_DAYS`, each imported run is
recorded for that many days, which gives a job a long history cheaply.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import signal
import sys
import time
from pathlib import Path
from typing import Any


def shift_clock(shift_s: float) -> None:
    """Move the wall clock of this process."""
    real_s, real_ns = time.time, time.time_ns
    time.time, time.time_ns = lambda: real_s() + shift_s, lambda: real_ns() + int(shift_s * 1e9)


def widen_imports(days: int) -> None:
    """Record each imported run for all ticks of the days that end with it."""
    from agent.service.submit import runs

    vars(runs)["previous_ms"] = lambda _table, _project, _job, tick_ms: tick_ms - days * 86_400_000


def install(path: Path) -> None:
    """Record the longest turn of the event loop and the longest garbage collection."""
    seen = {"stall_ms": 0.0, "gc_ms": 0.0}
    collection_s = 0.0
    run_once = asyncio.BaseEventLoop._run_once  # type: ignore[attr-defined]

    def turn(loop: asyncio.BaseEventLoop) -> None:
        before_s = time.thread_time()
        run_once(loop)
        seen["stall_ms"] = max(seen["stall_ms"], 1000 * (time.thread_time() - before_s))

    def collected(phase: str, _: Any) -> None:
        nonlocal collection_s
        if phase == "start":
            collection_s = time.thread_time()
        else:
            seen["gc_ms"] = max(seen["gc_ms"], 1000 * (time.thread_time() - collection_s))

    def dump(*_: Any) -> None:
        new = path.with_suffix(".new")
        new.write_text(json.dumps(seen))
        seen.update(dict.fromkeys(seen, 0.0))
        new.rename(path)

    asyncio.BaseEventLoop._run_once = turn  # type: ignore[attr-defined]
    gc.callbacks.append(collected)
    signal.signal(signal.SIGUSR2, dump)


if __name__ == "__main__":
    if shift := float(os.environ.pop("SHOP_SHIFT_S", "0")):
        shift_clock(shift)
    if file := os.environ.pop("SHOP_PROBE", ""):
        install(Path(file))
        if days := int(os.environ.pop("SHOP_IMPORTED_DAYS", "0")):
            widen_imports(days)

    from agent.cli.main import main

    sys.argv[0] = "prime"
    sys.exit(main())
