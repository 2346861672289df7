"""How a function ends when its attempt is cancelled or times out: as after Ctrl-C, and then by the signal.

The calls of the watching thread are imported by name, because gevent and eventlet replace them in their modules.
"""

from __future__ import annotations

import atexit
import faulthandler
import os
import signal
import sys
from _thread import allocate_lock, start_new_thread
from contextlib import suppress
from os import read, write
from time import sleep
from types import FrameType

from prime._contract import STOPPED

_OF_THE_LOOP = ("asyncio.base_events", "asyncio.events")
_REACTION_S = 1.0
_ALL_SIGNALS = signal.valid_signals()
_NO_REACTION = "the function has not reacted to the stop within a second, so it ends without its `finally`\n"


class Stopped(KeyboardInterrupt):
    """The attempt was stopped. For this base class asyncio cancels its tasks, and drivers cancel their queries."""


def _raise_stopped() -> None:
    raise Stopped


class Stoppable:
    """A block in which SIGTERM raises `Stopped`, unless the user's code has its own handler.

    The process ends with the block then, also if the function has caught the exception: its work is incomplete.
    """

    def __init__(self) -> None:
        self._is_stopped = False
        self._was_blocked = False
        self._starting = allocate_lock()

    def __enter__(self) -> None:
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._stop)
            os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._in_child)
            self._start_watching()

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._restore()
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

    def _start_watching(self) -> None:
        """Start the thread that ends a function which cannot react, such as one whose DELETE waits for a lock.

        Python calls `_stop` only when a call into C has returned. `faulthandler` writes to a pipe as soon as the signal
        arrives. Unlike `signal.set_wakeup_fd`, no event loop takes it over, and the user's own handler replaces it.
        """
        reading, writing = os.pipe()
        os.set_blocking(writing, False)
        faulthandler.register(signal.SIGTERM, writing, all_threads=False, chain=True)
        signal.siginterrupt(signal.SIGTERM, True)
        self._starting.acquire()
        start_new_thread(self._watch, (reading,))  # code that joins all threads of `threading` does not see it
        self._starting.acquire()

    def _watch(self, pipe: int) -> None:
        signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)  # they are for the function's threads
        self._starting.release()
        if not read(pipe, 1):  # the function has closed all descriptors
            return
        sleep(_REACTION_S)
        if self._is_stopped:
            return
        try:
            write(2, _NO_REACTION.encode())
        finally:
            os._exit(STOPPED)

    def _stop(self, _number: int, frame: FrameType | None) -> None:
        if self._is_stopped:  # a second signal must not interrupt the clean-up
            return
        self._is_stopped = True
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
