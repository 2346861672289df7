"""What the Python of `macos.py` runs first in every process, also with -I and -S.

The names that macOS lacks are gone for all code. prime's own code also sees the platform `darwin`, and can use neither
/proc, abstract sockets, a plain fork, nor Linux's functions of the C library. Libraries were built for Linux, and can.
"""

from __future__ import annotations

import errno
import sys
from types import FrameType, ModuleType  # before `sys` gets another class, from which it takes ModuleType

MISSING = {
    "os": "fdatasync posix_fallocate posix_fadvise O_PATH O_DIRECT O_TMPFILE pipe2 eventfd memfd_create pidfd_open "
    "getxattr setxattr listxattr sched_getaffinity setresuid setresgid getresuid waitid ST_NOEXEC copy_file_range",
    "resource": "RLIMIT_RTTIME prlimit",
    "time": "CLOCK_BOOTTIME",
    "select": "epoll EPOLLIN EPOLLET",
    "_socket": "SO_PEERCRED SOCK_CLOEXEC SOCK_NONBLOCK SOCK_SEQPACKET MSG_CMSG_CLOEXEC TCP_KEEPIDLE TCP_USER_TIMEOUT",
    "_signal": "pidfd_send_signal sigtimedwait sigwaitinfo",
    "fcntl": "F_SETPIPE_SZ",
}
PACKAGES = ("agent", "consensus", "executors", "prime", "transport")
SOCKET_PATH_MAX = 103


def _package(frame: FrameType) -> str:
    return (frame.f_globals.get("__package__") or frame.f_globals.get("__name__") or "").partition(".")[0]


def _is_prime(frame: FrameType) -> bool:
    return _package(frame) in PACKAGES or "/programs/" in frame.f_code.co_filename


def _refusal(event: str, arguments: tuple[object, ...]) -> Exception | None:
    match event, arguments:
        case "open" | "os.listdir" | "os.scandir", (path, *_) if str(path).startswith(("/proc", "/sys/")):
            return FileNotFoundError(errno.ENOENT, "macOS has no such file", path)
        case "socket.bind" | "socket.connect", (_, str(path)) if path[:1] in "\0" or len(path) > SOCKET_PATH_MAX:
            return OSError(errno.EINVAL, "macOS has no such socket", path)
        case "ctypes.dlsym", (_, "syncfs" | "prctl" | "memfd_create" | "syscall" | "posix_spawn" as name):
            return AttributeError(f"macOS lacks {name}, or gives it another meaning")
        case "os.fork", _:
            return RuntimeError("the system libraries of macOS crash after a fork without exec")
    return None


def _sysctlbyname(name: bytes, value: object, *_: object) -> int:
    assert name == b"kern.bootsessionuuid"
    value.value = b"7A1D6A52-0C3B-4E0A-9D1B-5B7E4F0C2A11"
    return 0


def audit(event: str, arguments: tuple[object, ...]) -> None:
    if event.startswith("cpython.run_"):  # no extension module can be loaded as early as this file
        _hide()
    elif event == "ctypes.dlopen":
        sys.modules["ctypes"].CDLL.sysctlbyname = staticmethod(_sysctlbyname)
    elif event.startswith(("o", "socket.", "ctypes.")) and (error := _refusal(event, arguments)):
        frame = sys._getframe(1)
        while frame.f_back and _package(frame) in sys.stdlib_module_names:
            frame = frame.f_back
        if _is_prime(frame):
            raise error


class _System(ModuleType):
    def __new__(cls, *arguments: str) -> ModuleType:  # importlib makes every module with the class of `sys`
        return ModuleType(*arguments)

    @property
    def platform(self) -> str:
        return "darwin" if _is_prime(sys._getframe(1)) else "linux"


def _hide() -> None:
    import fcntl
    import os

    for module, names in MISSING.items():
        for name in names.split():
            vars(__import__(module)).pop(name, None)
    os.__all__ = [name for name in os.__all__ if hasattr(os, name)]
    os.sync = lambda: None  # it would wait for the files of all other tests
    fcntl.F_FULLFSYNC = 51  # Linux refuses it, as a network volume of a Mac does
    del sys.platform  # specialised bytecode would read it without asking the class
    sys.__class__ = _System
