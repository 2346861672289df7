"""The HTTP socket of an agent. It is open from the start: until the agent is ready, clients get 503 with the reason."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable
from functools import partial
from typing import Final

from aiohttp import web

from agent.api.schemas import cluster_schema as c
from agent.api.server import problems
from agent.api.server.connection_limits import ConnectionLimiter, Listening
from agent.api.server.http_server import Runner
from agent.api.server.routing import CONTEXT, json_response
from agent.api.tls import Certificate
from agent.config.settings import WILDCARDS, host_port
from agent.errors import ConfigError, Refusal
from transport.listening import listen

SHUTDOWN_S: Final = 5.0  # for requests in progress
IDLE_S: Final = 630.0  # between two requests; longer than load balancers keep idle connections
TAKE_OVER_TURNS: Final = 5  # of the event loop, from an accept until a request that is there has its handler
BACKLOG: Final = 1024
CONNECTIONS_MAX: Final = 1024


class Listener:
    """A listening socket and the application that it currently serves."""

    def __init__(self, listening: socket.socket, certificate: Certificate | None, connections_max: int) -> None:
        """Serve on a listening socket. `open` creates one and describes the parameters."""
        self._listening = listening
        self.certificate = certificate
        self._limiter = ConnectionLimiter(connections_max)
        self._site: tuple[Runner, socket.socket] | None = None
        host, port = listening.getsockname()[:2]
        self.address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self.here = f"127.0.0.1:{port}" if host in WILDCARDS else self.address

    @property
    def scheme(self) -> str:
        """The scheme of its URL."""
        return "http" if self.certificate is None else "https"

    @classmethod
    def open(
        cls, address: str, flag: str, certificate: Certificate | None = None, connections_max: int = CONNECTIONS_MAX
    ) -> Listener:
        """Listen on an address. Raises ConfigError.

        Args:
            address: HOST:PORT; port 0 means any free port, host * or [::] all addresses of IPv4 and IPv6.
            flag: the setting that the address is from, for messages.
            certificate: None means plain HTTP.
            connections_max: the maximum number of open connections.
        """
        host, port = host_port(address, flag)
        try:
            listening = listen(host, port, BACKLOG)
        except OSError as error:
            in_use = "the address is in use, possibly by another agent; choose another port"
            reason = in_use if error.errno == errno.EADDRINUSE else error.strerror or error
            raise ConfigError(f"{flag} {address}: cannot listen: {reason}") from error
        return cls(listening, certificate, connections_max)

    async def show(self, app: web.Application) -> None:
        """Serve this application from now on instead of the previous one."""
        await self._hide()
        if CONTEXT in app:
            self._limiter.on_refused = partial(app[CONTEXT].metrics.limited, "connections")
        runner = Runner(
            app, access_log=None, shutdown_timeout=SHUTDOWN_S, keepalive_timeout=IDLE_S, handle_signals=False
        )
        await runner.setup()
        # A server closes its socket when it stops. So it gets a duplicate, and waiting connections stay in the queue.
        listening = Listening(self._listening.dup(), self._limiter, explains=self.certificate is None)
        self._site = runner, listening
        context = None if self.certificate is None else self.certificate.context
        await web.SockSite(runner, listening, ssl_context=context, backlog=BACKLOG).start()

    async def _hide(self) -> None:
        if self._site is not None:
            (runner, listening), self._site = self._site, None
            await accept_no_more(listening)
            await runner.cleanup()

    async def close(self) -> None:
        """Stop serving and close the socket."""
        await self._hide()
        self._listening.close()


async def accept_no_more(listening: socket.socket) -> None:
    """Stop accepting connections and let the server take over those already accepted. The socket can be closed then.

    A connection whose handler has not begun misses the shutdown of aiohttp: its request is dropped, and the shutdown
    waits for it until its time-out.
    """
    asyncio.get_running_loop().remove_reader(listening)
    for _ in range(TAKE_OVER_TURNS):
        await asyncio.sleep(0)


def build_waiting_app(reason: Callable[[], str]) -> web.Application:
    """Build the application for an agent without a run table: it reports that it is alive, and why it is not ready."""

    async def alive(_request: web.Request) -> web.Response:
        return json_response(c.StatusAnswer(status="alive"))

    async def ready(_request: web.Request) -> web.Response:
        return json_response(c.StatusAnswer(status="not ready", reason=reason()), 503, {"Retry-After": "1"})

    async def wait(_request: web.Request) -> web.Response:
        refused = problems.response(Refusal("joining", reason(), 503, retry_after_s=1))
        refused.force_close()  # otherwise a retry could use this connection, which closes with this application
        return refused

    app = web.Application(middlewares=[problems.middleware])
    app.on_response_prepare.append(problems.add_request_id)
    app.router.add_get("/healthz", alive)
    app.router.add_get("/readyz", ready)
    app.router.add_route("*", "/{path:.*}", wait)
    return app
