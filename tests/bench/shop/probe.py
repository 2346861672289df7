"""The program `prime`, with a probe and a shifted clock. It works with every release.

`SHOP_SHIFT_S` is added to the wall clock. If `SHOP_PROBE` names a file, SIGUSR2 writes the probe's counters there and
resets them. A stall is the CPU time of one turn of the event loop. With `SHOP_IMPORTED_DAYS`, each imported run is
recorded for that many days, which gives a job a long history cheaply. If `SHOP_JUMP` names a file, SIGUSR1 lets the
seconds in that file pass instantly, and then deletes it. `SHOP_BOUNDS_DIVISOR` shrinks the caches and buffers. If
`SHOP_HEAP` names a file, SIGWINCH writes a census of the heap there.
"""

from __future__ import annotations

import asyncio
import functools
import gc
import json
import os
import signal
import sys
import time
from pathlib import Path
from typing import Any

SMALLEST_BOUND = 128  # smaller caches would not hold what one request needs


def shift_clock(shift_s: float) -> None:
    """Move the wall clock of this process."""
    real_s, real_ns = time.time, time.time_ns
    time.time, time.time_ns = lambda: real_s() + shift_s, lambda: real_ns() + int(shift_s * 1e9)


def allow_jumps(path: Path) -> None:
    """Move the wall clock and the cluster's steady clock on request, and end the sleeps that the jump outlasts.

    Timeouts and leases keep the real time, so the agent does not notice that it was absent.
    """
    from agent.replication.cluster_clock import ClusterClock, boottime_ms

    real_s, real_ns, real_sleep = time.time, time.time_ns, asyncio.sleep
    passed_s = 0
    sleepers: dict[asyncio.Future[None], float] = {}  # each with the value of `passed_s` that wakes it

    async def sleep(delay_s: float, result: Any = None) -> Any:
        if delay_s < 1:
            return await real_sleep(delay_s, result)
        woken = asyncio.get_running_loop().create_future()
        sleepers[woken] = passed_s + delay_s
        try:
            await asyncio.wait([woken], timeout=delay_s)
        finally:
            del sleepers[woken]
        return result

    def jump() -> None:
        nonlocal passed_s
        passed_s += int(path.read_text())
        for woken, due_s in sleepers.items():
            if due_s <= passed_s and not woken.done():
                woken.set_result(None)
        path.unlink()

    time.time, time.time_ns = lambda: real_s() + passed_s, lambda: real_ns() + passed_s * 10**9
    ClusterClock.__init__.__defaults__ = (lambda: boottime_ms() + 1000 * passed_s,)
    vars(asyncio)["sleep"] = sleep
    signal.signal(signal.SIGUSR1, lambda *_: asyncio.get_running_loop().call_soon_threadsafe(jump))


def shrink_bounds(divisor: int) -> None:
    """Divide the sizes of the caches, the change lists and the Raft log's tail. Call it before importing prime."""

    def shrunk(size: int) -> int:
        return max(size // divisor, min(size, SMALLEST_BOUND))

    real_cache = functools.lru_cache

    def lru_cache(maxsize: Any = 128, **options: bool) -> Any:
        return real_cache(shrunk(maxsize) if isinstance(maxsize, int) else maxsize, **options)

    vars(functools)["lru_cache"] = lru_cache

    from agent.runtable.indexes import change_list
    from agent.util.recent import Recent
    from consensus.disk.durable_log import TRAILING_BYTES, TRAILING_ENTRIES, DurableLog

    real_init = Recent.__init__
    Recent.__init__ = lambda cache, weight_max: real_init(cache, shrunk(weight_max))  # type: ignore[method-assign]
    vars(change_list)["KEPT_MAX"] = shrunk(change_list.KEPT_MAX)
    DurableLog.trim.__defaults__ = (shrunk(TRAILING_BYTES), shrunk(TRAILING_ENTRIES))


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
        if divisor := int(os.environ.pop("SHOP_BOUNDS_DIVISOR", "0")):
            shrink_bounds(divisor)
        if days := int(os.environ.pop("SHOP_IMPORTED_DAYS", "0")):
            widen_imports(days)
        if jump_file := os.environ.pop("SHOP_JUMP", ""):
            allow_jumps(Path(jump_file))
        if heap_file := os.environ.pop("SHOP_HEAP", ""):
            from tests.bench.shop.heap import write_census

            signal.signal(signal.SIGWINCH, lambda *_: write_census(Path(heap_file)))

    from agent.cli.main import main

    sys.argv[0] = "prime"
    sys.exit(main())
