"""Making a process hang."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path

from tests.framework.waiting import until


def freeze(pid: int) -> None:
    """Send SIGSTOP, and return when no thread of the process runs.

    One thread takes the signal and then stops the others. Until it gets a processor, they still answer requests.
    """
    os.kill(pid, signal.SIGSTOP)
    until(lambda: _states(pid) <= set("TZX"), f"process {pid} stands still", every_s=0.001)


def _states(pid: int) -> set[str]:
    states = set()
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has ended
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                states.add((thread / "stat").read_text().rpartition(")")[2].split()[0])
    return states
