"""A Linux without handles on processes, as old kernels and some sandboxes are."""

import ctypes
import struct

PIDFD_OPEN = 434


def old_kernel() -> None:
    """Let pidfd_open fail with ENOSYS in this process, by a seccomp filter."""
    lines = [(0x20, 0, 0, 0), (0x15, 0, 1, PIDFD_OPEN), (6, 0, 0, 0x50000 | 38), (6, 0, 0, 0x7FFF0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in lines))
    libc = ctypes.CDLL(None)
    assert libc.prctl(38, 1, 0, 0, 0) == 0  # no new privileges
    assert libc.prctl(22, 2, struct.pack("HP", len(lines), ctypes.addressof(code)), 0, 0) == 0
