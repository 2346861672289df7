"""Starts a module of prime in a child process.

Most of an agent's start is spent on imports, and the command that starts it has already done many of them. So the child
is a fork whenever that is safe, and a new program otherwise.
"""

from __future__ import annotations

import gc
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Mapping, Sequence
from importlib import import_module
from typing import Final, NoReturn, Protocol

from agent.util.python import python_command

LOOK_S: Final = 0.005


class Child(Protocol):
    """A child process, with the methods of `subprocess.Popen`."""

    def poll(self) -> int | None: ...
    def wait(self, timeout: float | None = None) -> int: ...
    def send_signal(self, number: int, /) -> None: ...


def start_module(
    module: str, arguments: Sequence[str], environment: Mapping[str, str], *, stdin: int, log: int, plain: bool
) -> Child:
    """Run the `main` function of a module in a child process, which reads its arguments from `sys.argv`.

    The child has its own session, so Ctrl-C does not reach it.

    Args:
        stdin, log: the file descriptors for its input and for all its output.
        plain: whether the agent runs in plain mode. The system libraries of macOS do not work after a fork.
    """
    if plain or _has_threads():
        command = python_command(module, *arguments)
        return subprocess.Popen(command, env=environment, stdin=stdin, stdout=log, stderr=log, start_new_session=True)
    sys.stdout.flush()
    sys.stderr.flush()
    pid = os.fork()
    if pid == 0:
        _run(module, arguments, dict(environment), stdin, log)
    return _Fork(pid)


def _has_threads() -> bool:
    """Return whether another thread may hold a lock, which would stay locked in a fork."""
    return threading.active_count() > 1


class _Fork:
    """A forked child."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._code: int | None = None

    def poll(self) -> int | None:
        if self._code is None:
            ended, status = os.waitpid(self._pid, os.WNOHANG)
            if ended:
                self._code = os.waitstatus_to_exitcode(status)
        return self._code

    def wait(self, timeout: float | None = None) -> int:
        began_s = time.monotonic()
        while (code := self.poll()) is None:
            if timeout is not None and time.monotonic() - began_s > timeout:
                raise subprocess.TimeoutExpired(str(self._pid), timeout)
            time.sleep(LOOK_S)
        return code

    def send_signal(self, number: int, /) -> None:
        if self.poll() is None:
            os.kill(self._pid, number)


def _run(module: str, arguments: Sequence[str], environment: Mapping[str, str], stdin: int, log: int) -> NoReturn:
    """Run a module in this fork, and exit without returning to the parent's code."""
    code = 1
    try:
        _detach(environment, stdin, log)
        sys.argv = [module, *arguments]
        import_module(module).main()
        code = 0
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else int(end.code is not None)
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(code)


def _detach(environment: Mapping[str, str], stdin: int, log: int) -> None:
    """Give this fork what a new program would have: its own session, files, environment and signal handlers."""
    os.setsid()
    gc.freeze()  # collecting the parent's file objects would close descriptors that are in use again
    os.dup2(stdin, 0)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.closerange(3, max(map(int, os.listdir("/proc/self/fd"))) + 1)  # noqa: PTH208  only the names are needed
    sys.stdin = os.fdopen(0, closefd=False)
    sys.stdout = os.fdopen(1, "w", buffering=1, errors="backslashreplace", closefd=False)
    sys.stderr = sys.stdout
    os.environ.clear()
    os.environ.update(environment)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
