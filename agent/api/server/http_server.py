"""The HTTP server: aiohttp's, with error responses for invalid HTTP and a time limit for request heads.

Invalid HTTP gets a problem document like every other error, and one line in the log.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web
from aiohttp.http_exceptions import ContentEncodingError, HttpProcessingError, InvalidURLError, LineTooLong
from aiohttp.streams import EMPTY_PAYLOAD, StreamReader

from agent.api.server import problems
from agent.api.server.routing import unknown_coding
from agent.errors import Refusal
from agent.util import request_id

log = logging.getLogger(__name__)
Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

SAID_MAX = 200  # characters of a parser's message in a response; it may quote the request
HEAD_WAIT_S = 20.0  # for the whole first request head, and for the rest of a later one


class Runner(web.AppRunner):
    """`web.AppRunner` with a server that does not log invalid requests as errors of the agent."""

    async def _make_server(self) -> web.Server:
        server = await super()._make_server()
        return _Server(server, self._kwargs)


class _Server(web.Server):
    def __init__(self, server: web.Server, options: dict[str, Any]) -> None:
        super().__init__(
            _noting_begin(server.request_handler),
            request_factory=server.request_factory,
            handler_cancellation=server.handler_cancellation,
        )
        self._options = {key: value for key, value in options.items() if key != "handler_cancellation"}

    def __call__(self) -> web.RequestHandler:
        """Return the protocol of a new connection."""
        return _Connection(self, loop=self._loop, **self._options)


def _noting_begin(handler: Handler) -> Handler:
    """Return the handler, extended to mark its connection as busy while it runs."""

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        connection = request.protocol
        assert isinstance(connection, _Connection)
        connection.begin(request.content)
        try:
            return await handler(request)
        finally:
            connection.at_work = False

    return handle


class _Connection(web.RequestHandler):
    at_work = False
    _head_due: asyncio.TimerHandle | None = None
    _body: StreamReader = EMPTY_PAYLOAD

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait a limited time for the first request."""
        super().connection_made(transport)
        self._await_head()

    def data_received(self, data: bytes) -> None:
        """Parse data, and start the time limit if it begins a request head. A refused request's body may still come."""
        is_body = self.at_work or not self._body.is_eof()
        super().data_received(data)
        if data and not is_body and self._head_due is None:  # aiohttp also calls this without data, to resume parsing
            self._await_head()

    def _await_head(self) -> None:
        self._head_due = asyncio.get_running_loop().call_later(HEAD_WAIT_S, self.force_close)

    def begin(self, body: StreamReader) -> None:
        """Note that a request head is complete. The body has a time limit of its own."""
        self.at_work = True
        self._body = body
        self._stop_waiting()

    def connection_lost(self, exc: BaseException | None) -> None:
        """Stop the time limit."""
        self._stop_waiting()
        super().connection_lost(exc)

    def _stop_waiting(self) -> None:
        if self._head_due is not None:
            self._head_due.cancel()
            self._head_due = None

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Log an invalid request in one line, and any other exception with its traceback."""
        error = kw.get("exc_info")
        if isinstance(error, HttpProcessingError | web.RequestPayloadError):
            log.warning("a request cannot be read", extra={"error": type(error).__name__})  # it may quote a token
        else:
            super().log_exception(*args, **kw)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Return the error response for invalid HTTP. Raises ConnectionError if a response has already begun."""
        request_id.begin()  # the headers, which may contain one, are not available
        super().handle_error(request, status, exc, message)  # logs the error, and raises if a response has begun
        if isinstance(exc, ContentEncodingError):
            refusal = unknown_coding()
        elif status < 500:
            refusal = Refusal(
                "bad_request", f"this is not a valid HTTP request: {_description(exc or message)}", status
            )
        else:
            refusal = Refusal("internal", "internal error; see the agent's log for the cause", status)
        response = problems.response(refusal)
        response.headers[request_id.HEADER] = request_id.current()
        response.force_close()
        return response


def _description(error: BaseException | str | None) -> str:
    """Return the error in one line. It quotes at most a short part of the request."""
    if isinstance(error, LineTooLong):
        return "the request line or a header is too long"
    if isinstance(error, InvalidURLError):
        return "the request line has an invalid URL"
    text = error.message if isinstance(error, HttpProcessingError) else str(error)
    return " ".join(text.split())[:SAID_MAX]
