"""Starts an agent of any release under Valgrind, so that it does the same work for a run as it would at full speed.

Valgrind slows the agent down, but not its timers. Every task would look long, and periodic work would be shared among
far fewer runs. So the first SKIP signal slows the event loop's clock down too, and each one makes it skip SKIP_S.

This file runs as a script, and must not import `tests`.
"""

from __future__ import annotations

import asyncio
import os
import re
import selectors
import signal
import sys
import time
from pathlib import Path

SKIP = signal.SIGRTMIN
SKIP_S = 10.5  # the agent removes an attempt after a second, and indexes new runs every ten
SLOWDOWN = 100  # enough for a busy machine too


class SlowClock:
    def __init__(self):
        self.slowdown = 1
        self._real_s = self._shown_s = 0.0  # at the last skip

    def time(self):
        return self._shown_s + (time.monotonic() - self._real_s) / self.slowdown

    def skip(self, *_):
        self._shown_s = self.time() + SKIP_S
        self._real_s = time.monotonic()
        self.slowdown = SLOWDOWN


def install(clock):
    select = selectors.EpollSelector.select

    def select_slowly(selector, timeout=None):
        return select(selector, timeout and timeout * clock.slowdown)

    selectors.EpollSelector.select = select_slowly
    asyncio.BaseEventLoop.time = clock.time
    signal.signal(SKIP, clock.skip)


def send_signal(pidfd, number):
    """Stand in for pidfd_send_signal(2), which Valgrind does not implement. No successful run calls it."""
    pid = int(re.search(r"Pid:\s+(\S+)", Path(f"/proc/self/fdinfo/{pidfd}").read_text())[1])
    if pid <= 0:
        raise ProcessLookupError
    os.kill(pid, number)


if __name__ == "__main__":
    install(SlowClock())
    signal.pidfd_send_signal = send_signal
    del sys.argv[1 : sys.argv.index("agent")]  # the usual command, up to `agent start`
    from prime._start import main

    main()
