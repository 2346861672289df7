"""One watch per namespace for all attempts' pods, which wakes the tasks that wait for an attempt."""

from __future__ import annotations

import asyncio
import json
import logging
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

from executors.container_common import NAME_LABEL
from executors.errors import ExecutorError
from executors.exit_waiters import Waiters
from executors.pods.kubernetes_client import KubernetesClient, Refused, Streaming

LASTS_S: Final = 30  # then the server ends the stream, and reopening it detects a dead connection
PAUSE_S_MIN, PAUSE_S_MAX = 0.1, 5.0  # between tries to reach an API server that is away

_log = logging.getLogger(__name__)


class _TooOld(Exception):
    """The API server no longer knows the changes since that version."""


class PodWatch:
    """Wakes the tasks that wait for an attempt when something has happened to its pod.

    One thread per namespace follows the changes and resumes after its last known version. Bookmarks keep that version
    recent if little happens. If the API server no longer knows the version (410), the thread starts with a new one and
    wakes all tasks.
    """

    def __init__(self, client: KubernetesClient, namespaces: Sequence[str]) -> None:
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._waiters = Waiters()
        self.waiting = self._waiters.waiting
        self._closing = threading.Event()
        self._lock = threading.Lock()
        self._streams: set[Streaming] = set()
        self._threads = [
            threading.Thread(target=self._follow, args=(namespace,), name=f"pods {namespace}", daemon=True)
            for namespace in namespaces
        ]
        for thread in self._threads:
            thread.start()

    async def close(self) -> None:
        """End the threads and their connections."""
        self._closing.set()
        with self._lock:
            streams = list(self._streams)
        for stream in streams:
            await asyncio.to_thread(stream.hang_up)
        for thread in self._threads:
            await asyncio.to_thread(thread.join)

    # ---- in the threads

    def _follow(self, namespace: str) -> None:
        version, pause_s = "", PAUSE_S_MIN
        while not self._closing.is_set() and not self._loop.is_closed():
            try:
                if not version:
                    version = self._client.version(namespace)
                    self._call_in_loop(self._wake_all)
                for new_version, name in self._changes(namespace, version):
                    version = new_version
                    if name:
                        self._call_in_loop(self._waiters.wake, name)
                pause_s = PAUSE_S_MIN
            except _TooOld:
                version = ""
            except ExecutorError as error:
                context = {"namespace": namespace, "again_s": pause_s, "error": str(error)}
                _log.info("the watch of pods cannot be followed", extra=context)
                pause_s = min(pause_s * 2, PAUSE_S_MAX)
            except Exception:  # without this thread every wait would be slow: log the error and continue
                if not self._closing.is_set() and not self._loop.is_closed():
                    _log.exception("the watch of pods was not understood", extra={"namespace": namespace})
                version = ""
            self._closing.wait(pause_s)

    def _changes(self, namespace: str, version: str) -> Iterator[tuple[str, str]]:
        """Yield the version after each change, and the attempt that changed ("" = only the version is new)."""
        try:
            stream = self._client.watch(namespace, version, LASTS_S)
        except Refused as error:
            if error.status == HTTPStatus.GONE:
                raise _TooOld from error
            raise
        with self._lock:
            self._streams.add(stream)
        try:
            rest = b""
            while not self._closing.is_set() and (chunk := stream.read()):
                *lines, rest = (rest + chunk).split(b"\n")
                yield from (_event(json.loads(line)) for line in lines if line)
        finally:
            with self._lock:
                self._streams.discard(stream)
            stream.close()

    def _call_in_loop(self, function: Callable[..., None], *arguments: object) -> None:
        if not self._closing.is_set():
            self._loop.call_soon_threadsafe(function, *arguments)

    # ---- in the event loop

    def _wake_all(self) -> None:
        for name in self._waiters.names:
            self._waiters.wake(name)


def _event(data: Mapping[str, Any]) -> tuple[str, str]:
    if data["type"] == "ERROR":  # nearly always 410; after any other error a new start does no harm
        raise _TooOld
    meta = data["object"]["metadata"]
    return meta["resourceVersion"], (meta.get("annotations") or {}).get(NAME_LABEL, "")
