"""The output of a local task, copied to its log in the order in which it was written.

Each stream has its own pipe, and a pipe holds one write. The next write to that stream waits until this one has been
read. `epoll` reports the pipes in the order in which they became readable. Together this is the order of all writes.

Two writes stay in one piece if a program opens /dev/stdout or /dev/stderr itself. What another stream got in between
then comes after them.

Waiting for the reader would slow down a task that writes very much. A stream that keeps writing while the other one is
silent therefore gets a large pipe, until the other one writes too or there is a pause. The same happens if a program
makes its output non-blocking: with a pipe for one write, its next write would fail.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import select
import time
from collections.abc import Sequence
from typing import Final

from executors.base import Stream
from executors.local.task_log import TaskLog
from executors.log_writer import SegmentWriter

_SMALL_BYTES: Final = 4096  # the kernel makes it one page, which holds one write
_LARGE_BYTES: Final = 256 * 1024
_READ_BYTES: Final = 64 * 1024  # from a small pipe, at least a page
_STREAK_READS: Final = 64  # reads of one stream alone, without a pause, that earn it a large pipe
_PAUSE_S: Final = 0.02
_CHECK_S: Final = 0.25


class _Pipe:
    """The pipe of one stream. The supervisor keeps the task's end as well, because it changes that end's flags."""

    def __init__(self, stream: Stream) -> None:
        self.stream = stream
        self.read_fd, self.task_fd = os.pipe()
        self.is_large = False
        os.set_blocking(self.read_fd, False)
        self.resize(large=False)

    def resize(self, *, large: bool) -> None:
        """Change how much the pipe holds. Fails silently, as it only affects order and speed."""
        flags = fcntl.fcntl(self.task_fd, fcntl.F_GETFL)
        with contextlib.suppress(OSError):  # too much unread data, or the user's pipes together are too large
            # With O_DIRECT the kernel keeps the data of each write apart (pipe(2)). A large pipe is read as a whole.
            if large:
                fcntl.fcntl(self.task_fd, fcntl.F_SETFL, flags & ~os.O_DIRECT)
            fcntl.fcntl(self.read_fd, fcntl.F_SETPIPE_SZ, _LARGE_BYTES if large else _SMALL_BYTES)
            if not large:
                fcntl.fcntl(self.task_fd, fcntl.F_SETFL, flags | os.O_DIRECT)
            self.is_large = large

    def read(self) -> bytes:
        """Return all that the pipe holds, or a large piece if its writer is fast; empty = nothing."""
        pieces = []
        left = _LARGE_BYTES
        with contextlib.suppress(BlockingIOError):
            while left > 0:  # a single read ends at a write that was kept apart
                pieces.append(os.read(self.read_fd, _LARGE_BYTES if self.is_large else _READ_BYTES))
                left = left - len(pieces[-1]) if self.is_large else 0
        return b"".join(pieces)

    def may_block(self) -> bool:
        """Return whether a write to a full pipe waits instead of failing."""
        return os.get_blocking(self.task_fd)


class TaskOutput(TaskLog):
    """Copies the task's output to its log.

    Args:
        writer: of the log; closed by `finish`.
        poll: gets the streams' descriptors. For each that it reports, call `read`.
        masked: the values that the log must not show.
    """

    def __init__(self, writer: SegmentWriter, poll: select.epoll, masked: Sequence[str] = ()) -> None:
        super().__init__(writer, masked)
        self._poll = poll
        self._events = select.EPOLLIN | select.EPOLLET  # else a stream keeps its place in the order once read
        self._latest = -1  # the descriptor that was read last
        self._streak = 0
        self._flush_at_s: float | None = None
        self._pipes = {pipe.read_fd: pipe for pipe in map(_Pipe, Stream)}
        for fd in self._pipes:
            poll.register(fd, self._events)

    @property
    def task_fds(self) -> tuple[int, int]:
        """The task's ends of the pipes: stdout, stderr."""
        ends = {pipe.stream: pipe.task_fd for pipe in self._pipes.values()}
        return ends[Stream.STDOUT], ends[Stream.STDERR]

    def read(self, fd: int) -> bool:
        """Copy one piece of a stream. Returns False if there was none."""
        pipe = self._pipes[fd]
        data = pipe.read()
        if not data:
            return False
        self._choose_size(pipe, paused=time.time_ns() - self._time_ns > _PAUSE_S * 1e9)
        self.add(pipe.stream, data)
        if self._flush_at_s is None and (pipe.is_large or self._writer.unfinished_bytes):
            self._flush_at_s = time.monotonic() + _CHECK_S
        self._poll.modify(fd, self._events)  # reports the stream again if there is more in its pipe
        return True

    def _choose_size(self, pipe: _Pipe, *, paused: bool) -> None:
        self._streak = self._streak + 1 if pipe.read_fd == self._latest and not paused else 0
        self._latest = pipe.read_fd
        if not pipe.is_large and (self._streak >= _STREAK_READS or not pipe.may_block()):
            pipe.resize(large=True)
        elif self._streak == 0:
            self._shrink()

    def _shrink(self) -> None:
        for pipe in self._pipes.values():
            if pipe.is_large and pipe.may_block():
                pipe.resize(large=False)

    def settle(self) -> float | None:
        """Record lines that have waited for their end, and end the use of large pipes after a pause.

        Returns the seconds until the next call; None = after the next read.
        """
        if self._flush_at_s is None:
            return None
        left_s = self._flush_at_s - time.monotonic()
        if left_s > 0:
            return left_s
        self._flush_at_s = None
        self.flush_old()
        paused = time.time_ns() - self._time_ns > _PAUSE_S * 1e9
        if paused:
            self._shrink()
        if not self._writer.unfinished_bytes and (paused or not any(pipe.is_large for pipe in self._pipes.values())):
            return None
        self._flush_at_s = time.monotonic() + _CHECK_S
        return _CHECK_S

    def finish(self) -> None:
        """Read the rest of the pipes and close the log. The attempt's writers are dead, so this does not wait.

        Idempotent.
        """
        if not self._pipes:
            return
        for _ in range(2 * _LARGE_BYTES // _SMALL_BYTES):  # a set-uid program that cannot be killed may write on
            read = [self.read(fd) for fd, _ in self._poll.poll(0) if fd in self._pipes]
            if not any(read):
                break
        for pipe in self._pipes.values():
            os.close(pipe.read_fd)
            os.close(pipe.task_fd)
        self._pipes = {}
        self.close()
