"""The type of routes, and the reading of queries and bodies. Routing and the OpenAPI document use the same routes."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, StrEnum
from functools import cache, cached_property
from typing import Any, Final, TypeVar, get_args, get_origin, get_type_hints

import msgspec
from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from agent.api.context import ApiContext
from agent.api.schemas.schema import NoQuery, ReadQuery, Request, WaitQuery
from agent.errors import Refusal
from agent.jobspec.errors import Problem
from agent.jobspec.yaml_document import nearest
from agent.replication.replica import Replica
from agent.runtable.rows.catalog_rows import Role
from agent.services import Service
from agent.util import booleans
from agent.util.clock import loop_time

CONTEXT: Final = web.AppKey("context", ApiContext)
ROLES: Final = web.AppKey[dict[object, Role | None]]("roles")  # by the handler that the router has
READS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
WITH_BODY: Final = frozenset({"POST", "PUT", "PATCH"})
CODINGS: Final = frozenset({"", "identity", "gzip", "deflate", "br", "zstd"})  # aiohttp decompresses or rejects these
BODY_BYTES_MAX: Final = 1024 * 1024
JOBS_BODY_BYTES_MAX: Final = 96 * 1024 * 1024  # 64 MiB of assets in base64
BODY_WAIT_S: Final = 300.0
LATE_BODY_S: Final = 1.0  # if a body takes longer, the token is checked again
LATE_BODY: Final = web.AppKey[Callable[[web.Request], Awaitable[None]]]("late_body")
MIN_INDEX_WAIT_S: Final = 5.0
CATCH_UP_S: Final = 5.0
Handler = Callable[[web.Request], Awaitable[object]] | Callable[[web.Request, Any], Awaitable[object]]
HandlerT = TypeVar("HandlerT", bound=Handler)

_INTEGER: Final = re.compile(r"-?[0-9]{1,18}")
_NUMBER: Final = re.compile(r"-?[0-9]{1,18}(\.[0-9]{1,18})?")
_encoder: Final = msgspec.json.Encoder()


class Within(StrEnum):
    """Where the caller of a route needs its role. `scopes.py` checks it before the handler runs."""

    PUBLIC = "public"  # nowhere: the route needs no token
    ANY = "any"  # in any scope: the route shows nothing of a project
    FILTERED = "filtered"  # in any scope: the handler shows and changes only what `caller(request).rights` allow
    CLUSTER = "cluster"  # `*`
    IN_PROJECT = "in_project"  # in any namespace of the named project; the handler leaves out the others
    PROJECT = "project"  # in the whole {project}
    NAMESPACE = "namespace"  # in `namespace` of the path, query or body; without one, in the whole {project}
    JOB = "job"  # in the namespace of {job}
    JOBS = "jobs"  # in the namespace of each of the body's `jobs`
    RUN = "run"  # in the namespace in which {run} was created


PATH_OF: Final = {  # what the path of a route with this scope must have
    Within.PROJECT: "{project}",
    Within.NAMESPACE: "{project}",
    Within.JOB: "{job}",
    Within.JOBS: "{project}",
    Within.RUN: "{run}",
}


@dataclass(frozen=True)
class Route:
    """One operation of the API. Its types are those in the signature of its handler.

    Args:
        role: the lowest role that may use the route, None if it needs no token.
        scope: where the caller needs that role.
        handler: takes the request and, if the route has any, its decoded input: the body of `WITH_BODY`, otherwise
            the query. Returns the value of the JSON response, or a response of its own, such as a stream.
        status: the status of the JSON response.
        headers: further headers of the JSON response.
        media: the type of a response that is not JSON.
        events: names and types of server-sent events, if the route can send them.
        refusals: error statuses, in addition to `openapi.EVERY_ROUTE`.
        body_optional: whether an empty body means `{}`.
        idempotency_key: whether requests can have the header Idempotency-Key.
        ranges: whether requests can ask for a part of the response with the header Range.
        any_body: the body is any JSON value, and the handler reads its bytes.
        binary_body: the body is a file, and the handler reads it in pieces.
        query_of_write: the parameters that a request with a body can have. They are only checked.
    """

    method: str
    path: str
    name: str
    summary: str
    role: Role | None
    scope: Within
    handler: Handler
    status: int = 200
    headers: dict[str, str] | None = None
    media: str = "application/json"
    events: tuple[tuple[str, type], ...] = ()
    refusals: tuple[int, ...] = ()
    body_bytes_max: int = BODY_BYTES_MAX
    body_optional: bool = False
    idempotency_key: bool = False
    ranges: bool = False
    any_body: bool = False
    binary_body: bool = False
    query_of_write: type[Request] = NoQuery

    def __post_init__(self) -> None:
        needed = PATH_OF.get(self.scope, "")
        spans = self.scope in {Within.ANY, Within.FILTERED} and ("{job}" in self.path or "{run}" in self.path)
        if (self.role is None) != (self.scope is Within.PUBLIC) or needed not in self.path or spans:
            raise ValueError(f"route {self.name}: scope {self.scope} does not match the route's role and path")

    @cached_property
    def _input(self) -> type[Request] | None:
        _request, *inputs, _result = get_type_hints(self.handler).values()
        return inputs[0] if inputs else None

    @property
    def body(self) -> type[Request] | None:
        """The type of the request body, None if it has none."""
        return self._input if self.method in WITH_BODY else None

    @property
    def query(self) -> type[Request]:
        """The type of the query parameters."""
        if self.method in WITH_BODY:
            return self.query_of_write
        return self._input or NoQuery

    @property
    def response(self) -> type | None:
        """The type of the JSON response, None if the response is `media` instead."""
        result = get_type_hints(self.handler)["return"]
        return next((kind for kind in get_args(result) or [result] if not issubclass(kind, web.StreamResponse)), None)

    async def read(self, request: web.Request, parameters: Request) -> Request:
        """Return the input of the handler: the body, or else `parameters`, the result of `read_query`."""
        if self.body is None:
            return parameters
        return await _body(request, self.body, self.body_bytes_max, optional=self.body_optional)

    async def respond(self, request: web.Request, sent: Request) -> web.StreamResponse:
        """Call the handler with the result of `read`, and encode its result."""
        handler: Callable[..., Awaitable[object]] = self.handler
        result = await (handler(request) if self._input is None else handler(request, sent))
        return result if isinstance(result, web.StreamResponse) else json_response(result, self.status, self.headers)


class Routes(list[Route]):
    """The routes of a module. Its methods decorate handlers, and their `options` are further fields of `Route`."""

    def add(
        self, method: str, path: str, name: str, role: Role | None, scope: Within, **options: Any
    ) -> Callable[[HandlerT], HandlerT]:
        """Add a route. The first line of the handler's docstring is its public summary."""

        def register(handler: HandlerT) -> HandlerT:
            assert handler.__doc__, f"the handler of {name} needs a docstring"
            summary = handler.__doc__.splitlines()[0].removesuffix(".")
            self.append(Route(method, path, name, summary, role, scope, handler, **options))
            return handler

        return register

    def read(self, path: str, name: str, scope: Within, **options: Any) -> Callable[[HandlerT], HandlerT]:
        """Add a GET route for any viewer in its scope."""
        return self.add("GET", path, name, Role.VIEWER, scope, **options)

    def preview(self, path: str, name: str, scope: Within, **options: Any) -> Callable[[HandlerT], HandlerT]:
        """Add a POST route that changes nothing, for any viewer in its scope."""
        return self.add("POST", path, name, Role.VIEWER, scope, **options)

    def operate(self, path: str, name: str, scope: Within, **options: Any) -> Callable[[HandlerT], HandlerT]:
        """Add a POST route for any operator in its scope."""
        return self.add("POST", path, name, Role.OPERATOR, scope, **options)

    def admin(self, method: str, path: str, name: str, **options: Any) -> Callable[[HandlerT], HandlerT]:
        """Add a route for cluster admins only."""
        return self.add(method, path, name, Role.ADMIN, Within.CLUSTER, **options)

    def public(self, method: str, path: str, name: str, **options: Any) -> Callable[[HandlerT], HandlerT]:
        """Add a route that needs no token."""
        return self.add(method, path, name, None, Within.PUBLIC, **options)


def context_of(request: web.Request) -> ApiContext:
    """Return the parts of the agent that handlers use."""
    return request.app[CONTEXT]


async def with_tracking(request: web.Request) -> Service:
    """Return the service once it has the use cases of data tracking. Only startup routes need to ask for that."""
    service = context_of(request).service
    await service.load_tracking()
    return service


def role_of(request: web.Request) -> Role | None:
    """Return the role that the route of a request requires, None if it needs no token.

    A request without a route needs a token too, before it gets its 404 or 405.
    """
    return request.app[ROLES].get(request.match_info.handler, Role.VIEWER if request.method in READS else Role.USER)


async def read_query(request: web.Request, kind: type[Request]) -> Request:
    """Return the query parameters, for a read as soon as this agent is as fresh as they demand. Raises Refusal."""
    parameters = _query(request, kind)
    began_s = loop_time()
    if isinstance(parameters, ReadQuery):
        await _await_freshness(context_of(request).service.context.replica, parameters)
    if isinstance(parameters, WaitQuery):  # that wait counts towards the timeout of a long poll
        return msgspec.structs.replace(parameters, timeout=parameters.timeout - (loop_time() - began_s))
    return parameters


def _query(request: web.Request, kind: type[Request]) -> Request:
    """Return the query parameters. Raises Refusal("invalid") that names the invalid one."""
    values: dict[str, Any] = {}
    expected = _expected(kind)
    for key, value in request.query.items():
        kinds = expected.get(key, frozenset())
        if tuple in kinds:
            values.setdefault(key, []).append(_scalar(value, kinds))
        elif key in values:
            raise Refusal("invalid", f"query: duplicate parameter {key!r}", 400)
        else:
            values[key] = _scalar(value, kinds)
    try:
        return msgspec.convert(values, kind)
    except msgspec.ValidationError as error:
        raise Refusal("invalid", f"query: {error}{_hint(error, kind)}", 400) from error


def _hint(error: msgspec.ValidationError, kind: type[msgspec.Struct]) -> str:
    """Return a suggestion if the error is an unknown key or an unknown enum value, else ""."""
    fields = {field.encode_name: field.type for field in msgspec.structs.fields(kind)}
    if key := re.search(r"unknown field `([^`]*)`$", str(error)):
        return nearest(key[1], fields)
    if value := re.search(r"enum value '([^']*)' - at `\$\.(\w+)`$", str(error)):
        return nearest(value[1], _words(fields[value[2]]))
    return ""


def _words(kind: Any) -> list[str]:
    """Return the allowed words of an enum or literal type."""
    if isinstance(kind, type) and issubclass(kind, Enum):
        return [str(member.value) for member in kind]
    return [
        value
        for argument in get_args(kind)
        for value in ([argument] if isinstance(argument, str) else _words(argument))
    ]


@cache
def _expected(kind: type[Request]) -> dict[str, frozenset[type]]:
    """Return the plain types that each field accepts. With `tuple`, its parameter can be repeated."""
    return {field.name: frozenset(_plain_types(field.type)) for field in msgspec.structs.fields(kind)}


def _plain_types(kind: Any) -> Iterator[type]:
    if isinstance(kind, type):
        yield kind
    if get_origin(kind) is tuple:
        yield tuple
    for argument in get_args(kind):
        yield from _plain_types(argument)


def _scalar(text: str, kinds: frozenset[type]) -> Any:
    """Convert the text of a parameter to a type that its field accepts, or leave it a text, which validation rejects.

    msgspec's lax conversion would turn a job called "null" into None.
    """
    if bool in kinds:
        with suppress(ValueError):
            return booleans.parse(text)
    if int in kinds and _INTEGER.fullmatch(text):
        return int(text)
    if float in kinds and _NUMBER.fullmatch(text):
        return float(text)
    return text


async def _await_freshness(replica: Replica, parameters: ReadQuery) -> None:
    """Wait until this agent is fresh enough for `min_index` and `consistent` (P6)."""
    if parameters.consistent:
        await catch_up(replica)
    if not await replica.wait_applied(parameters.min_index, replica.patience_s(MIN_INDEX_WAIT_S)):
        message = f"this agent is at log index {replica.applied_index}, and has not reached {parameters.min_index} yet"
        raise Refusal("not_applied_yet", message, 504, retry_after_s=1)


async def catch_up(replica: Replica) -> None:
    """Wait until this agent has applied every write that was acknowledged so far. Raises Refusal("no_leader")."""
    try:
        async with asyncio.timeout(replica.patience_s(CATCH_UP_S)):
            await replica.caught_up()
    except TimeoutError as error:
        text = (
            "there is no leader, because too few agents can reach each other; nothing was changed. Reads without "
            "`consistent` still work"
        )
        raise Refusal("no_leader", text, 503, retry_after_s=1) from error


async def _body[BodyT: msgspec.Struct](
    request: web.Request, kind: type[BodyT], bytes_max: int, *, optional: bool
) -> BodyT:
    """Read and decode the JSON body. With `optional`, an empty body means `{}`.

    Raises Refusal: "bad_json", "invalid", "too_large", "media_type", "body_timeout".
    """
    content_type = request.headers.get("Content-Type")
    if request.can_read_body and content_type is not None and request.content_type != "application/json":
        raise Refusal("media_type", f"expected Content-Type application/json, got {request.content_type}", 415)
    return decode(await receive(request, bytes_max) or (b"{}" if optional else b""), kind)


def decode[BodyT: msgspec.Struct](data: bytes, kind: type[BodyT]) -> BodyT:
    """Decode a JSON text. Raises Refusal("bad_json", "invalid") that names the place of the error."""
    try:
        return msgspec.json.decode(data, type=kind)
    except msgspec.ValidationError as error:
        raise Refusal("invalid", f"body: {error}{_hint(error, kind)}", 400) from error
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        line, column = _place(data, str(error))
        message = f"the body is not valid JSON: {error}" if data else "the request needs a JSON body"
        problem = Problem("body", line, column, "", message)
        raise Refusal("bad_json", f"{message}; line {line}, column {column}", 400, problems=[problem]) from error


def _place(data: bytes, message: str) -> tuple[int, int]:
    """Return line and column of the byte that a decoder error names, or of the end if it names none."""
    position = re.search(r"(?:byte|position) (\d+)", message)
    before = data[: int(position[1])] if position else data
    return before.count(b"\n") + 1, len(before) - before.rfind(b"\n")


def unknown_coding() -> Refusal:
    """Return the refusal of a body with an unsupported Content-Encoding."""
    return Refusal("content_encoding", "unsupported Content-Encoding; use gzip, deflate or none", 415)


async def receive(request: web.Request, bytes_max: int) -> bytes:
    """Read the body. It never holds more than `bytes_max` bytes in memory (P12)."""
    if request.headers.get("Content-Encoding", "").strip().lower() not in CODINGS:
        raise unknown_coding()
    too_large = Refusal("too_large", f"the body is too large; the limit is {_size(bytes_max)}", 413)
    if request.content_length is not None and request.content_length > bytes_max:
        raise too_large
    data = bytearray()
    began_s = loop_time()
    try:
        async with asyncio.timeout(BODY_WAIT_S):
            async for piece in request.content.iter_any():
                data += piece
                if len(data) > bytes_max:
                    raise too_large
    except TimeoutError as error:
        raise Refusal("body_timeout", f"the body did not arrive within {BODY_WAIT_S:.0f} seconds", 408) from error
    except (HttpProcessingError, web.RequestPayloadError) as error:
        raise Refusal("bad_body", f"cannot read the request body: {' '.join(str(error).split())}", 400) from error
    if loop_time() - began_s >= LATE_BODY_S and LATE_BODY in request.app:
        await request.app[LATE_BODY](request)
    return bytes(data)


def _size(count: int) -> str:
    return f"{count // 2**20} MiB" if count >= 2**20 else f"{count // 2**10} KiB"


def json_response(value: object, status: int = 200, headers: dict[str, str] | None = None) -> web.Response:
    """Return a JSON response."""
    return web.Response(
        body=_encoder.encode(value), status=status, content_type="application/json", headers=headers or {}
    )
