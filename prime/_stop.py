"""How a function ends when its attempt is cancelled or times out: as after Ctrl-C, and then by the signal.

The calls of the watching thread are imported by name, because gevent and eventlet replace them in their modules.
"""

from __future__ import annotations

import atexit
import faulthandler
import os
import signal
import sys
from _signal import pthread_sigmask  # type: ignore[import-not-found]  # `signal` converts each number to an enum
from _thread import allocate_lock, start_new_thread
from contextlib import suppress
from os import fstat, write
from pathlib import Path
from types import FrameType

from prime._contract import STOPPED

_OF_THE_LOOP = ("asyncio.base_events", "asyncio.events")
_UNHANDLED_STOP_FILE = ".unhandled-stop"  # `executors/local/supervised_attempt.py` has this name too
_LOOK_S = 0.2
_REACTION_S = 1.0
_ALL_SIGNALS = signal.valid_signals()
_NO_REACTION = "the function did not stop within a second, so it exits without running its `finally` blocks"


class Stopped(KeyboardInterrupt):
    """The attempt was stopped. For this base class asyncio cancels its tasks, and drivers cancel their queries."""


def _raise_stopped() -> None:
    raise Stopped


class Stoppable:
    """A block in which SIGTERM raises `Stopped`, unless the user's code has its own handler.

    The process ends with the block then, also if the function has caught the exception: its work is incomplete.
    """

    def __init__(self, attempt_folder: Path) -> None:
        self._attempt_folder = attempt_folder
        self._is_stopped = False
        self._was_blocked = False
        self._watch: _StopWatch | None = None

    def __enter__(self) -> None:
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._stop)
            os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._in_child)
            self._watch = _StopWatch(self._attempt_folder)

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._restore()
        if self._watch is not None:
            self._watch.close()
        if not self._is_stopped:
            return
        try:
            if isinstance(error, Exception):  # the clean-up has failed
                sys.excepthook(type(error), error, error.__traceback__)
            atexit._run_exitfuncs()  # noqa: SLF001  there is no public way
            sys.stdout.flush()
            sys.stderr.flush()
        finally:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.raise_signal(signal.SIGTERM)
            os._exit(STOPPED)  # the first process of a container does not get that signal

    def _stop(self, _number: int, frame: FrameType | None) -> None:
        if self._is_stopped:  # a second signal must not interrupt the clean-up
            return
        self._is_stopped = True
        if self._watch is not None:
            self._watch.cancel()
        if frame is not None and frame.f_globals.get("__name__") in _OF_THE_LOOP:
            # An exception here can drop the next step of a task, and asyncio would wait for that task for ever.
            with suppress(RuntimeError, AttributeError):  # no loop runs, or asyncio is still being imported
                sys.modules["asyncio"].get_running_loop().call_soon_threadsafe(_raise_stopped)
                return
        raise Stopped

    def _block(self) -> None:
        """Hold the signal back during a fork. A pool ends its workers with it, and a new child would forget it."""
        self._was_blocked = signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def _unblock(self) -> None:
        if not self._was_blocked:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    def _in_child(self) -> None:
        self._restore()
        self._unblock()

    def _restore(self) -> None:
        if signal.getsignal(signal.SIGTERM) == self._stop:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


class _StopWatch:
    """The end of a stopped function that cannot react, such as one whose DELETE waits for a lock.

    Python calls the handler of a signal only when a call into C has returned. `faulthandler` writes to a file as soon
    as the signal arrives. Unlike `signal.set_wakeup_fd`, no event loop takes it over, and the user's own handler
    replaces it. So a file with content means a stop that is not handled yet.

    A thread watches the file. It cannot run while the call holds Python's global lock, so the supervisor of a local
    process looks at the file too.
    """

    def __init__(self, attempt_folder: Path) -> None:
        self._file = attempt_folder.absolute() / _UNHANDLED_STOP_FILE  # not in `out/`, which is the function's
        self._pid = os.getpid()
        self._is_cancelled = False
        self._descriptor = _create(self._file)
        self._created = fstat(self._descriptor)
        faulthandler.register(signal.SIGTERM, self._descriptor, all_threads=False, chain=True)
        signal.siginterrupt(signal.SIGTERM, True)

        # Two locks serve as events: each is released when that has happened.
        self._closed = allocate_lock()
        self._closed.acquire()
        self._thread_ended = allocate_lock()
        self._thread_ended.acquire()

        blocked = pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)  # signals are for the function's threads
        try:
            start_new_thread(self._watch, ())  # code that joins all threads of `threading` does not see it
        finally:
            pthread_sigmask(signal.SIG_SETMASK, blocked)

    def cancel(self) -> None:
        """Let the function have its grace period, because it has begun to handle the stop."""
        self._is_cancelled = True
        with suppress(OSError):  # the file has no name, or the function has given up the right to remove it
            self._file.unlink()

    def close(self) -> None:
        """Remove the file, and wait for the end of the thread. A forked child of the function owns neither."""
        if os.getpid() != self._pid:
            return
        self.cancel()
        self._closed.release()
        self._thread_ended.acquire()

    def _watch(self) -> None:
        try:
            while not self._closed.acquire(timeout=_LOOK_S):
                if self._is_stop_unhandled():
                    self._await_reaction()
                    return
        finally:
            self._thread_ended.release()

    def _await_reaction(self) -> None:
        self._closed.acquire(timeout=_REACTION_S)
        if self._is_cancelled:
            return
        with suppress(OSError):  # the function has closed the descriptor
            write(2, f"{_NO_REACTION}\n".encode())
        os._exit(STOPPED)

    def _is_stop_unhandled(self) -> bool:
        try:
            status = fstat(self._descriptor)
        except OSError:  # the function has closed the descriptor
            return False
        is_own_file = os.path.samestat(status, self._created)  # after such a close, another file can get its number
        return is_own_file and status.st_size > 0 and not self._is_cancelled


def _create(file: Path) -> int:
    """Return the descriptor of a new file in the attempt's folder.

    The user of a container may be able to write only to `out/`. No supervisor looks there, so the file needs no name.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
    with suppress(OSError):
        return os.open(file, flags, 0o600)
    unnamed = file.parent / "out" / file.name
    descriptor = os.open(unnamed, flags, 0o600)
    unnamed.unlink()
    return descriptor
