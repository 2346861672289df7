"""The test whether a system has what the supervisor and the watchdog need. Commands on any system import this file."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

_PR_GET_CHILD_SUBREAPER: Final = 37


def lack_of_system() -> str:
    """Return why this system can run agents only in plain mode; "" = it lacks nothing."""
    return _lack_of_linux() if sys.platform == "linux" else "this is not Linux"


def _lack_of_linux() -> str:
    import ctypes

    from executors.pidfd import missing_call

    libc = ctypes.CDLL(None)
    if missing := missing_call():
        return f"this system blocks {missing.partition(':')[0]}"
    if libc.prctl(_PR_GET_CHILD_SUBREAPER, ctypes.byref(ctypes.c_int()), 0, 0, 0):
        return "this system blocks prctl"
    if (fd := libc.memfd_create(b"prime", 0)) < 0:
        return "this system blocks memfd_create"
    os.close(fd)
    return "" if Path("/proc/self/limits").exists() else "this system lacks /proc/self/limits"
