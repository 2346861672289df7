"""The clock of a running agent, which jumps forward on request (`allow_jumps` in the probe)."""

from __future__ import annotations

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

from tests.bench.shop.sites import until


class Clock:
    """The clock of a site with one agent. Create it before the agent starts."""

    def __init__(self, site):
        self._site = site
        self._request = site.folder / "jump"
        site.environment["SHOP_JUMP"] = str(self._request)

    def advance(self, seconds):
        """Let time pass instantly."""
        (agent,) = self._site.agents
        self._date_new_logs(agent)
        self._request.write_text(str(seconds))
        agent.process.send_signal(signal.SIGUSR1)
        until(lambda: not self._request.exists(), "the clock to jump", pause_s=0.02)
        self._site.shift_s += seconds
        agent.api("/cluster/clock/accept", method="POST")  # any command wakes the loops that wait for a deadline

    def sweep_at(self, moment_s):
        """Advance to a moment at least an hour ahead, and wait for the hourly sweep."""
        (agent,) = self._site.agents

        def sweeps():
            return agent.log.read_text().count(" swept")

        before = sweeps()
        self.advance(round(moment_s - self._site.now_s()))
        until(lambda: sweeps() > before, "a sweep", pause_s=0.1)

    def _date_new_logs(self, agent):
        """Give log files the agent's time, because the kernel has stamped them with the real one."""
        now_s = self._site.now_s()
        for folder, _folders, names in os.walk(agent.data / "logs"):
            for path in (Path(folder, name) for name in names if name.endswith(".log")):
                with suppress(FileNotFoundError):  # it has just been packed
                    if path.stat().st_mtime <= time.time():
                        os.utime(path, (now_s, now_s))
