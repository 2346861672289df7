"""HTTP sensors: the leader polls the HTTP dependencies of runs and proposes each result as a command.

A change of leader costs one request at most, because the next leader sends it again. docs/design/reads.md describes
gates.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from http import HTTPStatus
from typing import Final

import aiohttp
from yarl import URL

from agent import outbound_http
from agent.errors import PrimeError, Refusal
from agent.jobspec.errors import SpecError
from agent.jobspec.render.http_dependency import HttpRequest
from agent.leader.due_requests import CONCURRENT_MAX, Busy, DueRequests, Send
from agent.rendering.renderer import Renderer
from agent.replication.replica import Replica
from agent.request_errors import describe
from agent.runtable import commands as c
from agent.runtable.indexes.gate_index import GateKey
from agent.runtable.rows.model import Run
from agent.security.keyring import SecretError
from agent.store.errors import BlobError
from agent.util.clock import loop_time
from agent.util.proxies import Proxy

log = logging.getLogger(__name__)

REFUSED_WAIT_S: Final = 1.0
SLOW_S: Final = 1.0  # a dependency that took longer may hang the next time
SLOW_MAX: Final = 10_000  # remembered slow dependencies

Dependency = tuple[str, str, str]  # project, job, name


class HttpGates:
    """The poller of all runs' HTTP gates, active while this agent leads."""

    def __init__(
        self,
        replica: Replica,
        renderer: Renderer,
        fetch_blobs: Callable[[Iterable[str]], Awaitable[None]],
        proxy: Proxy | None = None,
    ) -> None:
        """fetch_blobs: brings the blobs with these names to this disk. Raises BlobError."""
        self._replica = replica
        self._renderer = renderer
        self._fetch_blobs = fetch_blobs
        self._proxy = proxy
        self._slow: dict[Dependency, None] = {}  # the newest last

    async def run_forever(self) -> None:
        """Send requests when they are due, while this agent leads. Ends when cancelled, with all requests in flight."""
        async with outbound_http.session(CONCURRENT_MAX, self._proxy) as client:
            due = partial(self._due, client)
            await DueRequests(self._replica, due, self._next_ms, self._is_slow, self._any_waits).run_forever()

    def _any_waits(self) -> bool:
        return self._replica.table.awaiting.next_poll_ms((), slow_too=True) is not None

    def _due(self, client: outbound_http.Client, now_ms: int, busy: Busy[GateKey]) -> Iterator[tuple[GateKey, Send]]:
        awaiting = self._replica.table.awaiting
        slow_too = not busy.slow
        polls = awaiting.polls_due(now_ms, CONCURRENT_MAX, busy.keys, self._is_slow, slow_too=slow_too)
        for _ms, run_id, number in polls:
            yield (run_id, number), partial(self._poll, client, (run_id, number))

    def _next_ms(self, _now_ms: int, busy: Busy[GateKey]) -> int | None:
        return self._replica.table.awaiting.next_poll_ms(busy.keys, slow_too=not busy.slow)

    def _is_slow(self, key: GateKey) -> bool:
        run = self._replica.table.rows.runs.get(key[0])
        return run is not None and _dependency(run, key[1]) in self._slow

    def _record_duration(self, dependency: Dependency, took_s: float) -> None:
        self._slow.pop(dependency, None)
        if took_s > SLOW_S:
            self._slow[dependency] = None
            if len(self._slow) > SLOW_MAX:
                del self._slow[next(iter(self._slow))]

    async def _poll(self, client: outbound_http.Client, key: GateKey, term: int) -> None:
        """Send one request, and wait until its result is in the table."""
        run_id, number = key
        run = self._replica.table.rows.runs.get(run_id)
        if run is None:
            return
        gate = run.gates[number]
        name = gate.plan.name
        response_count = gate.asked
        began_s = loop_time()
        met, message = await self._send(client, run, name)
        self._record_duration(_dependency(run, number), loop_time() - began_s)
        extra = {"run": run_id, "dependency": name}
        log.info("polled an http dependency", extra={**extra, "met": met, "response": message})
        command = c.GateAnswered(self._replica.clock.now_ms(), run_id, number, response_count, met, message)
        try:
            await self._replica.propose_in_term(command, term)
        except Refusal as refusal:
            log.warning("the result of a poll was not accepted", extra={**extra, "code": refusal.code})
            await asyncio.sleep(REFUSED_WAIT_S)

    async def _send(self, client: outbound_http.Client, run: Run, name: str) -> tuple[bool, str]:
        """Return whether the dependency is met, and a description of the response.

        The description has no part of the request, which may contain secrets.
        """
        try:
            await self._fetch_blobs([run.bundle])
            sealed = self._renderer.secrets(self._replica.table, run.project, run.namespace)
            request = await self._renderer.in_thread(run.project, self._renderer.request, run, name, sealed)
            return await get(client, request)
        except SpecError as error:
            return False, f"the request cannot be rendered: {error}"
        except (BlobError, PrimeError, SecretError) as error:
            return False, f"this agent cannot prepare the request: {error}"
        except Exception as error:  # a job must not be able to stop the leader
            log.exception("unexpected error in a request", extra={"run": run.id, "dependency": name})
            return False, f"internal error ({type(error).__name__}); see the log of the agent"


def _dependency(run: Run, number: int) -> Dependency:
    return run.project, run.job, run.gates[number].plan.name


async def get(client: outbound_http.Client, request: HttpRequest) -> tuple[bool, str]:
    """Send a GET request. Returns whether the response is 2xx, and its status."""
    try:
        url = URL(request.url)
        async with client.request("GET", url, headers=request.headers, params=request.params) as response:
            return 200 <= response.status < 300, _status_text(response.status)
    except (aiohttp.ClientError, OSError, ValueError, TypeError) as error:
        return False, describe(error)


def _status_text(status: int) -> str:
    """Return a status with its standard phrase. The server's own phrase may repeat the URL, and so a secret."""
    try:
        return f"{status} {HTTPStatus(status).phrase}"
    except ValueError:
        return str(status)
