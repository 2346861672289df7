"""One watch per namespace for all attempts' pods, which wakes the tasks that wait for an attempt."""

from __future__ import annotations

import asyncio
import json
import logging
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from executors.container_common import NAME_LABEL
from executors.errors import ExecutorError
from executors.exit_waiters import Waiters, pause
from executors.pods.kubernetes_client import KubernetesClient, Refused, Streaming
from executors.pods.kubernetes_parse import ENDED_PHASES, Pod
from executors.pods.kubernetes_quota import QuotaQueue

LASTS_S: Final = 30  # then the server ends the stream, and reopening it detects a dead connection
LOOK_S: Final = 60.0  # between checks of a pod while its watch fails
SILENCE_S: Final = 900.0  # between checks of a pod of which a working watch reports nothing
# between tries to reach an API server that is away
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 5.0

_log = logging.getLogger(__name__)


class _TooOld(Exception):
    """The API server no longer knows the changes since that version."""


class _Change(NamedTuple):
    """An event of a watch. version: the one after it. name: of the attempt; "" = only the version is new."""

    version: str
    name: str
    is_new: bool
    has_ended: bool


class PodWatch:
    """Wakes the tasks that wait for an attempt when something has happened to its pod.

    One thread per namespace follows the changes and resumes after its last known version. Bookmarks keep that version
    recent if little happens. If the API server no longer knows the version (410), the thread starts with a new one and
    wakes all tasks.
    """

    def __init__(self, client: KubernetesClient, namespaces: Sequence[str], quotas: QuotaQueue) -> None:
        self._client = client
        self._quotas = quotas
        self._failing: set[str] = set()  # namespaces whose watch is not open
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

    async def news(self, wake_up: asyncio.Event, pod: Pod, within_s: float = SILENCE_S) -> None:
        """Return when a pod should be checked again, after `within_s` at the latest. wake_up: from `waiting`."""
        until_s = self._loop.time() + min(within_s, SILENCE_S)
        while not wake_up.is_set() and (left_s := until_s - self._loop.time()) > 0:
            await pause(wake_up, min(left_s, LOOK_S))
            if not self.follows(pod):
                return

    def follows(self, pod: Pod) -> bool:
        """Return whether changes of this pod are reported now."""
        return pod.namespace not in self._failing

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
        version = ""
        pause_s = PAUSE_S_MIN
        while not self._closing.is_set() and not self._loop.is_closed():
            try:
                if not version:
                    version = self._client.version(namespace)
                    self._call_in_loop(self._wake_all)
                for change in self._changes(namespace, version):
                    version = change.version
                    if change.name:
                        self._call_in_loop(self._pass_on, namespace, change)
                pause_s = PAUSE_S_MIN
            except _TooOld:
                version = ""
            except ExecutorError as error:
                self._failing.add(namespace)
                context = {"namespace": namespace, "again_s": pause_s, "error": str(error)}
                _log.info("the watch of pods cannot be followed", extra=context)
                pause_s = min(pause_s * 2, PAUSE_S_MAX)
            except Exception:  # without this thread every wait would be slow: log the error and continue
                self._failing.add(namespace)
                if not self._closing.is_set() and not self._loop.is_closed():
                    _log.exception("the watch of pods was not understood", extra={"namespace": namespace})
                version = ""
            self._closing.wait(pause_s)

    def _changes(self, namespace: str, version: str) -> Iterator[_Change]:
        """Yield the changes after a version, until the server ends the stream."""
        try:
            stream = self._client.watch(namespace, version, LASTS_S)
        except Refused as error:
            if error.status == HTTPStatus.GONE:
                raise _TooOld from error
            raise
        with self._lock:
            self._streams.add(stream)
        self._failing.discard(namespace)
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

    def _pass_on(self, namespace: str, change: _Change) -> None:
        self._waiters.wake(change.name)
        if change.is_new:
            self._quotas.pod_created(namespace)
        elif change.has_ended:
            self._quotas.pod_ended(namespace)

    def _wake_all(self) -> None:
        for name in self._waiters.names:
            self._waiters.wake(name)


def _event(data: Mapping[str, Any]) -> _Change:
    if data["type"] == "ERROR":  # nearly always 410; after any other error a new start does no harm
        raise _TooOld
    meta = data["object"]["metadata"]
    name = (meta.get("annotations") or {}).get(NAME_LABEL, "")
    has_ended = data["type"] == "DELETED" or (data["object"].get("status") or {}).get("phase") in ENDED_PHASES
    return _Change(meta["resourceVersion"], name, data["type"] == "ADDED", has_ended)
