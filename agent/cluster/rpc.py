"""Requests and responses between agents, for everything except consensus and gossip.

A request is a struct, and its class name identifies it on the wire. A handler is a coroutine for one class of requests.
If it raises `Refusal`, the sender gets the same refusal, with the same code.

    request: [number, name, body, request id]      response: [number, body] or [number, None, refusal]

The request id is that of the client's request on whose behalf an agent sends this one, if any (`request_id.py`).

Requests are not repeated here. The sender gets a response, or learns that no handler got the request ("unreachable")
or that the outcome is unknown ("no_answer"). Only the sender knows what may be repeated.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final, Protocol, TypeVar

import msgspec

from agent.errors import PrimeError, Refusal
from agent.jobspec.errors import Problem
from agent.util import request_id
from transport.errors import PayloadTooLarge, TransportClosed
from transport.frames import Frame, Lane

log = logging.getLogger(__name__)

PENDING_MAX: Final = 4096  # unanswered requests of this agent (P12)
SERVING_MAX: Final = 4096  # requests of other agents in progress
TIMEOUT_S: Final = 5.0


class Request(msgspec.Struct, array_like=True, frozen=True):
    """Base of all requests."""


class Response(msgspec.Struct, array_like=True, frozen=True):
    """Base of all responses."""


@dataclass(frozen=True, slots=True)
class Sender:
    """The sender of a request. node: its number; 0 for an outsider, an agent that belongs to no cluster yet."""

    node: int
    outsider: bool


class _RefusalData(msgspec.Struct, array_like=True, frozen=True):
    code: str
    message: str
    status: int
    retry_after_s: float | None = None
    problems: tuple[Problem, ...] = ()


class _RequestEnvelope(msgspec.Struct, array_like=True, frozen=True):
    number: int
    name: str
    body: msgspec.Raw
    request: str = ""


class _ResponseEnvelope(msgspec.Struct, array_like=True, frozen=True):
    number: int
    body: msgspec.Raw
    refused: _RefusalData | None = None


RequestT = TypeVar("RequestT", bound=Request)
ResponseT = TypeVar("ResponseT", bound=Response)
Handler = Callable[[Sender, Any], Awaitable[Response]]

_encode: Final = msgspec.msgpack.Encoder().encode
_decode_request: Final = msgspec.msgpack.Decoder(_RequestEnvelope).decode
_decode_response: Final = msgspec.msgpack.Decoder(_ResponseEnvelope).decode
_NOTHING: Final = msgspec.Raw(_encode(None))
_READ_ERRORS: Final = (msgspec.DecodeError, RecursionError)  # a ValidationError is a DecodeError


class Wire(Protocol):
    """The transport of requests and responses (`agent.replication.peers.Peers`)."""

    on_request: Callable[[Frame], None]
    on_answer: Callable[[Frame], None]

    def send_request(self, to: int, lane: Lane, payload: bytes) -> bool:
        """Send a request. Returns False if it was certainly not sent."""

    def send_answer(self, frame: Frame, payload: bytes) -> bool:
        """Send a response on the connection of the request's frame."""


@dataclass(frozen=True, slots=True)
class _Served:
    read: Callable[[msgspec.Raw], Request]
    handler: Handler
    outsiders: bool


class Calls:
    """The requests that one agent sends and serves. Belongs to one event loop."""

    def __init__(self, wire: Wire) -> None:
        """wire: its `on_request` and `on_answer` are set to this object."""
        self._wire = wire
        self._loop = asyncio.get_running_loop()
        self._numbers = itertools.count(1)
        self._waiting: dict[int, tuple[int, asyncio.Future[_ResponseEnvelope]]] = {}
        self._served: dict[str, _Served] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.malformed = 0
        self.phase = ""  # "starting" or "stopping": a missing handler is then no sign of an older release
        wire.on_request = self._on_request
        wire.on_answer = self._on_response

    # -- sending -----------------------------------------------------------------------------------------------------

    async def request(
        self,
        node: int,
        request: Request,
        response: type[ResponseT],
        *,
        timeout_s: float = TIMEOUT_S,
        lane: Lane = Lane.CONTROL,
    ) -> ResponseT:
        """Send a request to a node and return the response. lane: BULK if either may be larger than 64 KiB.

        Raises Refusal: the handler's own; "unreachable", "too_large", "overloaded" or "unavailable" if nothing was
        sent; "no_answer" if the outcome is unknown.
        """
        if len(self._waiting) >= PENDING_MAX:
            raise Refusal(
                "overloaded", "too many requests to other agents are unanswered; try again", 429, retry_after_s=1
            )
        number = next(self._numbers)
        payload = _encode(
            _RequestEnvelope(number, type(request).__name__, msgspec.Raw(_encode(request)), request_id.current())
        )
        future: asyncio.Future[_ResponseEnvelope] = self._loop.create_future()
        self._waiting[number] = (node, future)
        try:
            self._send(node, lane, payload)
            async with asyncio.timeout(timeout_s):
                reply = await future
        except TimeoutError:
            text = f"another agent did not respond within {timeout_s:g} s; the outcome is unknown"
            raise Refusal("no_answer", text, 504) from None
        finally:
            del self._waiting[number]
        return _read_response(reply, response)

    def _send(self, node: int, lane: Lane, payload: bytes) -> None:
        try:
            sent = self._wire.send_request(node, lane, payload)
        except PayloadTooLarge as error:
            raise Refusal("too_large", f"cannot send the request to another agent: {error}", 413) from error
        except TransportClosed as error:
            raise Refusal("unavailable", "the agent is stopping", 503, retry_after_s=1) from error
        if not sent:
            raise Refusal("unreachable", "cannot reach the other agent", 503, retry_after_s=1)

    def _on_response(self, frame: Frame) -> None:
        try:
            reply = _decode_response(frame.payload)
        except _READ_ERRORS:
            self.malformed += 1
            return
        node, future = self._waiting.get(reply.number, (0, None))
        if future is not None and not future.done() and (node == frame.sender or node < 0):
            future.set_result(reply)

    # -- serving -----------------------------------------------------------------------------------------------------

    def serve(
        self,
        request: type[RequestT],
        handler: Callable[[Sender, RequestT], Awaitable[Response]],
        *,
        outsiders: bool = False,
    ) -> None:
        """Serve requests of this class from now on. outsiders: also from agents that belong to no cluster yet."""
        self._served[request.__name__] = _Served(msgspec.msgpack.Decoder(request).decode, handler, outsiders)

    def _on_request(self, frame: Frame) -> None:
        try:
            envelope = _decode_request(frame.payload)
            served = self._served.get(envelope.name)
            request = served.read(envelope.body) if served is not None else None
        except _READ_ERRORS as error:
            self.malformed += 1
            log.warning("an unreadable request was ignored", extra={"sender": frame.sender, "error": str(error)})
            return
        if served is None and self.phase:
            text = f"the other agent is {self.phase}; try again"
            self._refuse(frame, envelope.number, Refusal("unreachable", text, 503, retry_after_s=1))
        elif request is None or served is None or (frame.outsider and not served.outsiders):
            self._refuse(
                frame, envelope.number, Refusal("unknown_question", f"{envelope.name} is not served by this agent", 501)
            )
        elif len(self._tasks) >= SERVING_MAX:
            text = "the other agent is busy; try again"
            self._refuse(frame, envelope.number, Refusal("overloaded", text, 429, retry_after_s=1))
        else:
            task = self._loop.create_task(self._respond(frame, envelope, served.handler, request))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _respond(self, frame: Frame, envelope: _RequestEnvelope, handler: Handler, request: Request) -> None:
        number = envelope.number
        request_id.go_on(envelope.request)
        if request_id.current():  # other requests are too frequent to log
            log.debug("a request was received", extra={"node": frame.sender, "question": envelope.name})
        try:
            response = await handler(Sender(frame.sender, frame.outsider), request)
        except Refusal as refusal:
            self._refuse(frame, number, refusal)
        except PrimeError as error:
            self._refuse(frame, number, Refusal("unavailable", str(error), 503))
        except Exception:
            log.exception("a request has failed", extra={"sender": frame.sender})
            self._refuse(
                frame,
                number,
                Refusal("internal", "the other agent could not handle the request; see its log for details", 500),
            )
        else:
            self._send_response(frame, number, response)

    def _send_response(self, frame: Frame, number: int, response: Response) -> None:
        try:
            self._wire.send_answer(frame, _encode(_ResponseEnvelope(number, msgspec.Raw(_encode(response)))))
        except PayloadTooLarge as error:
            log.exception("a response is too large", extra={"response": type(response).__name__})
            self._refuse(frame, number, Refusal("internal", f"the other agent's response is too large: {error}", 500))

    def _refuse(self, frame: Frame, number: int, refusal: Refusal) -> None:
        refusal_data = _RefusalData(
            refusal.code, refusal.message, refusal.status, refusal.retry_after_s, tuple(refusal.problems)
        )
        self._wire.send_answer(frame, _encode(_ResponseEnvelope(number, _NOTHING, refusal_data)))

    async def close(self) -> None:
        """Stop serving. Requests of this agent that are in progress fail with "no_answer". Idempotent."""
        self.phase = "stopping"
        self._served.clear()
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for _node, future in self._waiting.values():
            if not future.done():
                future.set_exception(Refusal("no_answer", "the agent is stopping", 504))


def _read_response[ResponseT: Response](reply: _ResponseEnvelope, response: type[ResponseT]) -> ResponseT:
    if reply.refused is not None:
        refused = reply.refused
        raise Refusal(
            refused.code,
            refused.message,
            refused.status,
            retry_after_s=refused.retry_after_s,
            problems=refused.problems,
        )
    try:
        return msgspec.msgpack.decode(reply.body, type=response)
    except _READ_ERRORS as error:
        raise Refusal("no_answer", f"cannot read another agent's response: {error}", 504) from error
