"""The process of a watcher in simulated time: the real loop, whose requests reach the real routes of its agent.

Its two threads are greenlets, which the agenda resumes one at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec
from greenlet import getcurrent, greenlet

from agent.api import task_api
from agent.api.server.routing import CONTEXT, decode
from agent.errors import Refusal
from agent.util.ids import AttemptKey
from prime._client import TEMPORARY, RequestFailed
from prime._watch import SUPERVISE_S, Call, End, Outcome, Watcher
from tests.days.warehouse.cluster import Host

HOP_S: Final = 0.001  # between a process and its agent
PATIENCE_S: Final = 300.0  # for which `prime.Client` repeats a request
_ROUTES: Final = {(route.method, route.path): route for route in task_api.ROUTES}


class _Request(dict[object, object]):
    """What the handlers need of a request from an attempt."""

    def __init__(self, host: Host, key: AttemptKey) -> None:
        super().__init__({task_api.CHECKED: key})
        self.app = {CONTEXT: SimpleNamespace(service=host.service, worker=None)}


class Process:
    """One attempt. It is its watcher's `Outside`, and its source's `Reader`.

    Attributes:
        before_event: called when an event is about to be sent. Returns whether its first response gets lost.
        exited: gets the end, unless the process is killed.
    """

    def __init__(self, host: Host, key: AttemptKey, log: Callable[[str], None]) -> None:
        self.host, self._key, self.log = host, key, log
        self.watcher = Watcher(self)
        self.is_alive = True
        self.before_event: Callable[[], bool] = lambda: False
        self.exited: Callable[[End], None] = lambda _end: None
        self._threads: list[greenlet] = []

    def start(self, load: Callable[[], Call]) -> None:
        """Start both threads."""
        for work in (lambda: self.watcher.run(load), self._supervise):
            self._threads.append(greenlet(lambda work=work: self._live(work)))
            self.host.later(0.2, self._resume, self._threads[-1])

    def close(self) -> None:
        """Free the threads at the end of a story. Nothing that they still do has an effect."""
        self.is_alive = False
        for thread in self._threads:
            thread.throw()

    def _live(self, work: Callable[[], End]) -> None:
        with suppress(GeneratorExit):  # from `sleep`
            end = work()
            self.is_alive = False
            self.host.later(0, self.exited, end)

    def _supervise(self) -> End:
        try:
            while (end := self.watcher.supervise()) is None:
                self.sleep(SUPERVISE_S)
        except RequestFailed as error:
            return End(Outcome.RETRY, str(error))
        return end

    def _resume(self, thread: greenlet) -> None:
        if self.is_alive:
            thread.switch()

    def monotonic(self) -> float:
        """See Outside."""
        return self.host.boottime_s()

    def sleep(self, seconds: float) -> None:
        """See Outside."""
        if not self.is_alive:  # Python is closing a generator, which `os._exit` would not have let it do
            raise GeneratorExit
        thread = getcurrent()
        self.host.later(seconds, self._resume, thread)
        thread.parent.switch()

    def request(self, path: str, body: Any = None) -> Any:
        """See Outside."""
        if path == "watch/event" and self.before_event():
            self._repeated(path, body)
        return self._repeated(path, body)

    def _repeated(self, path: str, body: Any) -> Any:
        until_s = self.monotonic() + PATIENCE_S
        while self.monotonic() < until_s:
            self.sleep(HOP_S)
            task = self._send(path, body) if self.host.alive else None
            if task is not None and not task.cancelled():
                try:
                    return task.result()
                except Refusal as refusal:
                    if refusal.status not in TEMPORARY:
                        raise RequestFailed(f"{refusal.message} ({refusal.code})") from None
                except Exception as error:
                    self.host.cluster.broke(error)
            self.sleep(1)
        raise RequestFailed("the agent does not respond")

    def _send(self, path: str, body: Any) -> asyncio.Task[Any]:
        """Return the task that has handled a request. It is cancelled if the agent has died meanwhile."""
        thread = getcurrent()
        task = self.host.loop.create_task(self._handle(path, body))
        task.add_done_callback(lambda _task: self.host.later(HOP_S, self._resume, thread))
        thread.parent.switch()
        return task

    async def _handle(self, address: str, body: Any) -> Any:
        path, _, query = address.partition("?")
        route = _ROUTES["GET" if body is None else "POST", f"/api/v1/{path}"]
        sent = decode(msgspec.json.encode(dict(parse_qsl(query)) if body is None else body), route._input)
        task_api._OWN.set(task_api.open_attempt(self.host.replica.table, self._key)[0])
        answer = await route.handler(_Request(self.host, self._key), sent)  # type: ignore[arg-type]
        return msgspec.json.decode(msgspec.json.encode(answer))
