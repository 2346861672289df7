"""One stream of events for all containers, which wakes the tasks that wait for a container."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from executors.container_common import NAME_LABEL
from executors.errors import EngineUnreachable, ExecutorError
from executors.exit_waiters import Waiters

if TYPE_CHECKING:
    import requests

    from executors.docker_engine.docker_client import DockerClient

SILENCE_S = 30.0  # then a silent stream is reopened: this detects dead connections and checks what is running
# between tries to reach an engine that is away
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 2.0

_FILTERS = {"type": ["container"], "label": [NAME_LABEL], "event": ["kill", "die", "oom", "destroy"]}
T = TypeVar("T")

_log = logging.getLogger(__name__)


class EndWatch:
    """Wakes the tasks that wait for a container when something has happened to it.

    Its single thread follows the engine's events and reopens the stream whenever it breaks. After each opening it lists
    the running containers and wakes the tasks that wait for any other one. No end is missed, whatever the stream lost.
    A wake-up is only a hint to check the container's state.
    """

    def __init__(self, client: DockerClient) -> None:
        self._client = client
        self._loop = asyncio.get_running_loop()
        self._waiters = Waiters()
        self.waiting = self._waiters.waiting
        self._signalled: set[str] = set()  # container ids; only the thread changes it
        self._since_ns = client.opened_ns
        self._closing = threading.Event()
        self._lock = threading.Lock()
        self._response: requests.Response | None = None
        self._thread = threading.Thread(target=self._follow, name="docker-events", daemon=True)
        self._thread.start()

    def was_signalled(self, container_id: str) -> bool:
        """Return whether the daemon reported sending a signal to a container. It forgets that when it restarts."""
        return container_id in self._signalled

    async def close(self) -> None:
        """End the thread and its connection."""
        self._closing.set()
        await asyncio.to_thread(self._hang_up)
        await asyncio.to_thread(self._thread.join)

    def _hang_up(self) -> None:
        with self._lock:
            if self._response is not None:
                with contextlib.suppress(OSError, RuntimeError, ValueError):  # it has ended by itself: nothing to wake
                    self._response.raw.shutdown()

    # ---- in the thread

    def _follow(self) -> None:
        pause_s = PAUSE_S_MIN
        while not self._closing.is_set() and not self._loop.is_closed():
            try:
                self._read_one_stream()
                pause_s = PAUSE_S_MIN
            except ExecutorError as error:
                _log.info("the engine's events cannot be followed", extra={"again_s": pause_s, "error": str(error)})
                pause_s = min(pause_s * 2, PAUSE_S_MAX)
            except Exception:  # without this thread every wait would hang: log the error and continue
                if not self._loop.is_closed():
                    _log.exception("the engine's events were not understood")
            self._closing.wait(pause_s)

    def _read_one_stream(self) -> None:
        response = self._client.events(self._since_ns, _FILTERS, SILENCE_S)
        with response:
            with self._lock:
                self._response = response
            try:
                if self._closing.is_set():
                    return
                self._call_in_loop(self._wake_all_but, self._client.names({}, running=True))
                for event in self._client.each_event(response):
                    self._since_ns = event["timeNano"]
                    self._track_signals(event)
                    self._call_in_loop(self._waiters.wake, event["Actor"]["Attributes"][NAME_LABEL])
            except EngineUnreachable:
                return  # silent for long, or broken: reopening it shows which
            finally:
                with self._lock:
                    self._response = None

    def _track_signals(self, event: Mapping[str, Any]) -> None:
        if event.get("Action") == "kill":
            self._signalled.add(event["Actor"]["ID"])
        elif event.get("Action") == "destroy":
            self._signalled.discard(event["Actor"]["ID"])

    def _call_in_loop(self, function: Callable[[T], None], argument: T) -> None:
        if not self._closing.is_set():
            self._loop.call_soon_threadsafe(function, argument)

    # ---- in the event loop

    def _wake_all_but(self, running: frozenset[str]) -> None:
        for name in self._waiters.names - running:
            self._waiters.wake(name)
