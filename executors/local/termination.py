"""The supervisor's own SIGTERM, which tells it that the host is shutting down.

At the end of a shutdown, systemd freezes all remaining processes, sends them SIGTERM and resumes them. A task can then
exit before a signal handler in the supervisor has run. The supervisor therefore blocks the signal and never accepts it.
It stays pending, so every thread sees it from the moment it was sent.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import ctypes
import os
import signal
from typing import Final

_SIGSET_BYTES: Final = 128  # signal.h, the same in glibc and musl

_libc: Final = ctypes.CDLL(None, use_errno=True)


class Termination:
    """Create it before any other thread starts. fd: readable once the signal has arrived; never read from it."""

    def __init__(self) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        signals = ctypes.create_string_buffer(_SIGSET_BYTES)
        _libc.sigaddset(signals, signal.SIGTERM)
        self.fd: int = _libc.signalfd(-1, signals, os.O_CLOEXEC)
        if self.fd < 0:
            code = ctypes.get_errno()
            raise OSError(code, f"signalfd: {os.strerror(code)}")

    @property
    def has_arrived(self) -> bool:
        """Whether the supervisor has been sent SIGTERM."""
        return signal.SIGTERM in signal.sigpending()
