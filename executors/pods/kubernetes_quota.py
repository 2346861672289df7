"""The attempts that a ResourceQuota has refused, and the search for room for them.

A refused attempt ends as `blocked` and frees its slot. It stays in a line with those whose pods have the same size.
A dry run of one such pod shows whether the quota has room for the first of them. It is made when a pod has ended, and
at growing intervals, because Kubernetes counts an end a little late and other programs can free the quota too.

The lines are in memory only. Without them, the run table repeats a blocked attempt after its own delay.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from executors.errors import ExecutorError, NoRoom, Unsettled
from executors.exit_waiters import pause
from executors.pods.kubernetes_manifest import TEMPLATE_LABEL

TRY_S_MIN: Final = 0.25  # after the end of a pod, and after any refused dry run
TRY_S_MAX: Final = 15.0
FULL_S: Final = 1.0  # how long a refusal also holds for other pods of that size, without a request
START_S: Final = 3.0  # how long room is left to the attempt that it was found for
LINE_MAX: Final = 20_000  # attempts (P12)

Manifest = Mapping[str, Any]
_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Line:
    """The refused attempts of one namespace whose pods have the same size. Times are those of `time.monotonic`.

    Attributes:
        manifest: of the pod that was last refused.
        refusal: the API server's message, which holds until `full_until_s`.
        try_at_s: the time of the next dry run, which follows the last one after `pause_s`.
    """

    namespace: str
    manifest: Manifest
    names: deque[str] = field(default_factory=lambda: deque(maxlen=LINE_MAX))
    refusal: str = ""
    full_until_s: float = 0.0
    try_at_s: float = math.inf
    pause_s: float = TRY_S_MIN

    def try_soon(self) -> None:
        """Begin again with the shortest interval."""
        self.try_at_s = min(self.try_at_s, time.monotonic() + TRY_S_MIN)
        self.pause_s = TRY_S_MIN


class QuotaQueue:
    """The lines of one executor. For use in one event loop.

    Args:
        try_pod: makes a dry run in a namespace. Raises ExecutorError.
        at_once: how many pods are created at a time.
    """

    def __init__(self, try_pod: Callable[[str, Manifest], Awaitable[None]], at_once: int) -> None:
        self._try_pod = try_pod
        self._creations = asyncio.Semaphore(at_once)  # so that the others of a burst see the first refusal
        self._lines: dict[tuple[str, str], _Line] = {}  # by namespace and size
        self._left_until_s: dict[str, float] = {}  # by namespace, see START_S
        self._changed = asyncio.Event()

    @asynccontextmanager
    async def creating(self, name: str, namespace: str, manifest: Manifest) -> AsyncIterator[None]:
        """Surround the request that creates the pod of an attempt. Raises NoRoom, and the attempt is then in line."""
        key = namespace, _size(manifest)
        async with self._creations:
            line = self._lines.get(key)
            if line is None or time.monotonic() >= line.full_until_s:
                try:
                    yield
                except NoRoom as error:
                    line = self._lines.setdefault(key, _Line(namespace, manifest))
                    line.manifest = manifest
                    line.refusal = str(error)
                    line.full_until_s = time.monotonic() + FULL_S
                else:
                    return
        if not line.names:
            line.try_soon()
            self._changed.set()
        line.names.append(name)
        raise NoRoom(line.refusal.replace(line.manifest["metadata"]["name"], manifest["metadata"]["name"]))

    def pod_created(self, namespace: str) -> None:
        """Note that a pod has taken its part of the quota."""
        if self._left_until_s.pop(namespace, None) is not None:
            self._changed.set()

    def pod_ended(self, namespace: str) -> None:
        """Note that a pod is about to free its part of the quota."""
        for line in self._lines.values():
            if line.namespace == namespace:
                line.full_until_s = 0.0
                line.try_soon()
                self._changed.set()

    async def next_with_room(self, is_waiting: Callable[[str], bool]) -> str:
        """See `Rationed.next_with_room`."""
        while True:
            key, line = await self._next_due()
            while line.names and not is_waiting(line.names[0]):
                line.names.popleft()
            if not line.names:
                del self._lines[key]
                continue
            line.pause_s = min(2 * line.pause_s, TRY_S_MAX)
            line.try_at_s = time.monotonic() + line.pause_s
            try:
                await self._try_pod(line.namespace, line.manifest)
            except NoRoom, Unsettled:
                await asyncio.sleep(TRY_S_MIN)
            except ExecutorError as error:  # the next attempts will report it
                _log.info("room in a quota cannot be checked", extra={"namespace": line.namespace, "error": str(error)})
                del self._lines[key]
            else:
                line.full_until_s = 0.0
                line.try_at_s = time.monotonic()
                line.pause_s = TRY_S_MIN
                self._left_until_s[line.namespace] = time.monotonic() + START_S
                return line.names.popleft()

    async def _next_due(self) -> tuple[tuple[str, str], _Line]:
        """Wait until a line is due for a dry run, and return it with its key."""
        while True:
            self._changed.clear()
            due_s = {
                key: max(line.try_at_s, self._left_until_s.get(line.namespace, 0.0))
                for key, line in self._lines.items()
            }
            if not due_s:
                await self._changed.wait()
                continue
            key = min(due_s, key=lambda key: (due_s[key], self._lines[key].try_at_s))
            if (left_s := due_s[key] - time.monotonic()) <= 0:
                return key, self._lines[key]
            await pause(self._changed, left_s)


def _size(manifest: Manifest) -> str:
    """Return a text that is equal for pods that take the same part of a quota."""
    containers = [*manifest["spec"]["containers"], *(manifest["spec"].get("initContainers") or ())]
    amounts = [container.get("resources") for container in containers]
    return json.dumps([manifest["metadata"]["labels"].get(TEMPLATE_LABEL), amounts], sort_keys=True, default=str)
