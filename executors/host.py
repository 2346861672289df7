"""The steady clock, the id of the boot and the sync of a file, on Linux and on macOS.

The supervisor, the watchdog and the keeper import this file, so it uses the standard library only.
"""

from __future__ import annotations

import functools
import os
import sys
import time
from pathlib import Path
from typing import Final

BOOT_ID_FILE: Final = Path("/proc/sys/kernel/random/boot_id")

if sys.platform == "linux":
    STEADY_CLOCK: Final = time.CLOCK_BOOTTIME
else:
    STEADY_CLOCK: Final = time.CLOCK_MONOTONIC  # on macOS it counts sleep, and `time.monotonic` does not


def boottime_s() -> float:
    """Return the steady clock: the seconds since the boot, including time asleep."""
    return time.clock_gettime(STEADY_CLOCK)


@functools.cache
def boot_id() -> str:
    """Return the kernel's id of this boot. Pids and deadlines of another boot have no meaning. Raises OSError."""
    if sys.platform == "linux":
        return BOOT_ID_FILE.read_text(encoding="ascii").strip()
    else:
        import ctypes

        value = ctypes.create_string_buffer(64)
        size = ctypes.c_size_t(len(value))
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.sysctlbyname(b"kern.bootsessionuuid", value, ctypes.byref(size), None, ctypes.c_size_t(0)):
            raise OSError(ctypes.get_errno(), "sysctl cannot read kern.bootsessionuuid")
        return value.value.decode()


def sync_data(fd: int) -> None:
    """Write the content of a file to its disk. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(fd)
    else:
        os.fsync(fd)
