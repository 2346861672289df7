"""A Linux without handles on processes, as old kernels and some sandboxes are, or without hard links."""

import ctypes
import errno
import platform
import struct

PIDFD_OPEN = 434
LINK_CALLS = {"x86_64": (86, 265), "aarch64": (37,)}  # link and linkat


def old_kernel() -> None:
    """Let pidfd_open fail with ENOSYS in this process, by a seccomp filter."""
    _refuse(PIDFD_OPEN, errno.ENOSYS)


def without_hard_links() -> None:
    """Let hard links fail in this process, as they do on FAT and on many network shares."""
    for call in LINK_CALLS[platform.machine()]:
        _refuse(call, errno.EPERM)


def _refuse(call: int, error: int) -> None:
    lines = [(0x20, 0, 0, 0), (0x15, 0, 1, call), (6, 0, 0, 0x50000 | error), (6, 0, 0, 0x7FFF0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in lines))
    libc = ctypes.CDLL(None)
    assert libc.prctl(38, 1, 0, 0, 0) == 0  # no new privileges
    assert libc.prctl(22, 2, struct.pack("HP", len(lines), ctypes.addressof(code)), 0, 0) == 0
