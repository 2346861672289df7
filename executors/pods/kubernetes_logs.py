"""Reader for the logs of pods. Some running pods have a stream with a thread, and the others are read at intervals.

The last read of an ended pod never waits for a stream, so any number of pods can end at once.

A node serves only the newest file of a log, but an open stream follows it through a rotation. A silent stream therefore
stays open: a new one could not show that nothing is missing. A second request checks that it is not silent by a fault.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, asynccontextmanager, closing
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from executors.base import LogLine, Stream
from executors.container_common import Reader, ReadPosition
from executors.errors import Busy, Denied, ExecutorError, Unsettled
from executors.exit_waiters import pause
from executors.pods.kubernetes_parse import Lines, Pod, outcome_of

if TYPE_CHECKING:
    from executors.pods.kubernetes_client import KubernetesClient, Streaming
    from executors.pods.kubernetes_watch import PodWatch

STREAMS_MAX: Final = 64  # logs that are followed at the same time
READS_MAX: Final = 16  # other logs that are read at the same time
LOG_THREADS: Final = STREAMS_MAX + READS_MAX
READ_S: Final = 5.0  # at least, between two reads of a running pod without a stream
READS_PER_S: Final = 10  # of all such pods together
SILENT_S: Final = 30.0  # between checks of a silent stream, and the time limit of any other read
LATE_S: Final = 5.0  # how long a stream may lag behind such a check
# after a read that has failed or ended early; doubled after each
AGAIN_S = 1.0
AGAIN_S_MAX = 30.0
LAST_TRIES: Final = 6  # to read the log of an ended pod
CATCH_UP_S: Final = 20.0  # how long a stop waits for a read


@dataclass(slots=True, eq=False)
class _Copy:
    """The progress of one reader in the log of one pod.

    Attributes:
        wake_up: set if `pod` may be out of date.
        pod: as last seen; None = it has to be read.
        complete: a stream has followed the log to its end.
        failures: reads that have failed since the pod ended.
        caught_up: set after each read.
    """

    position: ReadPosition
    wake_up: asyncio.Event
    pod: Pod | None = None
    complete: bool = False
    failures: int = 0
    again_s: float = 0.0
    caught_up: asyncio.Event = field(default_factory=asyncio.Event)

    async def back_off(self, at_least_s: float = 0.0) -> None:
        """Wait before the next try, or until the pod has changed."""
        self.again_s = min(max(AGAIN_S, 2 * self.again_s), AGAIN_S_MAX)
        self.pod = None
        await pause(self.wake_up, max(self.again_s, at_least_s))

    def gives_up(self, pod: Pod, error: ExecutorError) -> bool:
        """Count a failed read of an ended pod, and return whether it was the last try."""
        self.failures += not isinstance(error, Busy)
        is_gone = pod.deleted_ms is not None or pod.unreported or not isinstance(error, Unsettled)
        return self.complete or self.failures >= (1 if is_gone else LAST_TRIES)


class PodLogs:
    """The log reader of one executor. For use in one event loop.

    Args:
        find: returns the Pod of an attempt.
        checks: the threads for short requests.
    """

    def __init__(
        self,
        client: KubernetesClient,
        watch: PodWatch,
        find: Callable[[str], Awaitable[Pod | None]],
        checks: ThreadPoolExecutor,
    ) -> None:
        self._client = client
        self._watch = watch
        self._find = find
        self._checks = checks
        self._pool = ThreadPoolExecutor(LOG_THREADS, thread_name_prefix="kubernetes-logs")
        self._followed = asyncio.Semaphore(STREAMS_MAX)
        self._reads = asyncio.Semaphore(READS_MAX)
        self._unstreamed: dict[_Copy, str] = {}  # of running pods that are read at intervals, with their attempts
        self._streams: set[Streaming] = set()
        self._closing = False

    async def close(self) -> None:
        """End all reads."""
        self._closing = True
        for stream in list(self._streams):
            await asyncio.to_thread(stream.hang_up)
        await asyncio.to_thread(self._pool.shutdown)

    async def of_returner(self, pod: Pod) -> bytes:
        """Return the log of the sidecar for outputs. Raises ExecutorError."""
        async with self._reads:
            while True:
                try:
                    return await asyncio.get_running_loop().run_in_executor(self._pool, self._client.returner_log, pod)
                except Busy as error:
                    await asyncio.sleep(error.after_s)

    async def catch_up(self, name: str) -> None:
        """Have the log of a running pod read now, if it is read only at intervals."""
        for copy in [copy for copy, attempt in self._unstreamed.items() if attempt == name]:
            copy.caught_up.clear()
            copy.wake_up.set()
            await pause(copy.caught_up, CATCH_UP_S)

    async def lines(self, name: str, since_ns: int, *, follow: bool) -> AsyncGenerator[LogLine]:
        """Yield the lines of an attempt with the node's times, all as stdout: Kubernetes does not separate the streams.

        A second call with since_ns = the last time seen returns the lines of that time again, in the same order, and
        all later ones. With follow, the API server may be away for a while. Raises ExecutorError if there is no such
        pod.
        """
        with self._watch.waiting(name) as wake_up:
            copy = _Copy(ReadPosition(since_ns), wake_up)
            try:
                while (pod := await self._current(name, copy, patiently=follow)) is not None:
                    is_last = not follow or outcome_of(pod) is not None or pod.unreported
                    try:
                        async with aclosing(self._read(pod, copy, may_stream=not is_last)) as lines:
                            async for line in lines:
                                yield line
                    except ExecutorError as error:  # or the node has no log of it yet, or has removed it
                        if not follow:
                            raise
                        if is_last and copy.gives_up(pod, error):
                            if not copy.complete:
                                yield _missing(copy.position.time_ns or pod.created_ms * 10**6, error)
                            return
                        await copy.back_off(error.after_s if isinstance(error, Busy) else 0.0)
                        continue
                    if is_last:
                        return
                    await self._until_next_read(pod, copy)
            finally:
                self._end_intervals(copy)

    def _end_intervals(self, copy: _Copy) -> None:
        self._unstreamed.pop(copy, None)
        copy.caught_up.set()

    async def _current(self, name: str, copy: _Copy, *, patiently: bool) -> Pod | None:
        """Return the Pod; None if it is gone and its log was read. patiently: wait for an API server that is away."""
        while copy.pod is None or copy.wake_up.is_set():
            copy.wake_up.clear()
            try:
                copy.pod = await self._find(name)
            except Unsettled:
                if not patiently:
                    raise
                await copy.back_off()
                continue
            if copy.pod is None or copy.pod.tombstone:
                if copy.complete:
                    return None
                raise ExecutorError(f"there is no pod of attempt {name}, so its output is lost")
            break
        return copy.pod

    async def _until_next_read(self, pod: Pod, copy: _Copy) -> None:
        if copy.complete:  # a node reports the end of a container a little late
            await copy.back_off()
        elif pod.running:
            if not copy.wake_up.is_set():
                copy.caught_up.set()
            await pause(copy.wake_up, max(READ_S, len(self._unstreamed) / READS_PER_S))
            copy.pod = copy.pod if self._watch.follows(pod) else None
        else:  # it has not begun
            copy.pod = None
            await self._watch.news(copy.wake_up, pod)

    @asynccontextmanager
    async def _place(self, pod: Pod, copy: _Copy, *, may_stream: bool) -> AsyncIterator[bool]:
        """Hold a thread for a read, and yield whether that is a stream."""
        streams = may_stream and not self._followed.locked()
        if streams:
            self._end_intervals(copy)
        elif may_stream:
            self._unstreamed[copy] = pod.name
        async with self._followed if streams else self._reads:
            yield streams

    async def _read(self, pod: Pod, copy: _Copy, *, may_stream: bool) -> AsyncGenerator[LogLine]:
        """Read the log once to its end, if the pod has one. Raises Unsettled if the read ends early."""
        if not pod.running and pod.end is None:
            return
        loop = asyncio.get_running_loop()
        position = copy.position
        lines = Lines()
        reader = Reader(position)
        async with self._place(pod, copy, may_stream=may_stream) as streams:
            open_log = partial(self._client.logs, pod, position.filter_ns, SILENT_S, follow=streams)
            stream = await loop.run_in_executor(self._pool, open_log)
            self._streams.add(stream)
            if streams:
                stream.allow_silence()
            is_idle = partial(_is_idle, self._client, pod, position) if streams else None
            try:
                while chunk := await self._next(stream, is_idle):
                    for line in reader.take(lines.feed(chunk)):
                        copy.complete = False
                        copy.again_s = 0.0
                        yield line
                rest = lines.end()
                if not may_stream or streams:  # else the container may continue its unfinished line
                    for line in reader.take(rest):
                        yield line
            finally:
                self._streams.discard(stream)
                stream.hang_up()  # makes a cancelled read return
                if not self._closing:
                    self._pool.submit(stream.close)
        if lines.refusal:
            raise ExecutorError(lines.refusal)
        copy.complete = streams

    async def _next(self, stream: Streaming, is_idle: Callable[[], bool] | None) -> bytes:
        """Return the next bytes of a stream; empty at its end. Raises Unsettled if it has to be opened again.

        is_idle: checks whether the stream is rightly silent; None = the stream has a time limit of its own.
        """
        loop = asyncio.get_running_loop()
        reading = loop.run_in_executor(self._pool, stream.read)
        try:
            while is_idle is not None and not await _is_done(reading, SILENT_S):
                if not await loop.run_in_executor(self._checks, is_idle) and not await _is_done(reading, LATE_S):
                    raise Unsettled("the stream of the log has stalled")
            return await reading
        finally:
            if not reading.cancel():
                reading.exception()  # the caller opens the stream again, so an error of this one does not matter


async def _is_done(reading: asyncio.Future[bytes], within_s: float) -> bool:
    await asyncio.wait((reading,), timeout=within_s)
    return reading.done()


def _is_idle(client: KubernetesClient, pod: Pod, position: ReadPosition) -> bool:
    """Return whether the container still runs and its log has nothing after `position`. It blocks meanwhile."""
    try:
        now = client.pod(pod.namespace, pod.object_name)
        if now is None or not now.running or outcome_of(now) is not None:
            return False
        lines = Lines()
        with closing(client.logs(pod, position.filter_ns, SILENT_S, follow=False)) as stream:
            while chunk := stream.read():
                if any(line.time_ns > position.time_ns for line in lines.feed(chunk)):
                    return False
    except Denied:  # a new stream would be refused, and the open one may still work
        return True
    except ExecutorError:
        return False
    return True


def _missing(time_ns: int, error: ExecutorError) -> LogLine:
    """Return a line for a log that its node removed before it was read to its end (P12: truncation is visible)."""
    return LogLine(time_ns, Stream.STDERR, f"prime: output may be missing here: {error}".replace("\n", " ").encode())
