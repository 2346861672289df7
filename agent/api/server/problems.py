"""Error responses as RFC 9457 problem details with stable codes."""

from __future__ import annotations

import http
import logging
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
from aiohttp import web

from agent.api.schemas import schema as s
from agent.api.views import problems as shown
from agent.errors import AgentStopped, Refusal
from agent.jobspec.errors import SpecError
from agent.store.errors import StoreError, is_full
from agent.util import request_id

log = logging.getLogger(__name__)

CONTENT_TYPE: Final = "application/problem+json"
UNREADABLE: Final = frozenset({"bad_body", "body_timeout"})
EXPECTED: Final = {
    "media_type": {"Accept": "application/json"},
    "content_encoding": {"Accept-Encoding": "gzip, deflate"},
}
"""Headers of a 415 response, by error code (RFC 9110, 12.5)."""

CHALLENGES: Final = {"bad_proof": 'Basic realm="webhook", Bearer'}  # Amazon SNS sends its password only after that
NO_ROUTE: Final = "unknown"
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

_HTTP_CODES: Final = {404: "not_found", 405: "method_not_allowed", 413: "too_large", 400: "bad_request"}


def response(refusal: Refusal, headers: dict[str, str] | None = None) -> web.Response:
    """Return the error response for a refusal."""
    status = http.HTTPStatus(refusal.status)
    details = s.ProblemDetails(
        type=f"urn:prime:problem:{refusal.code}",
        title=status.phrase,
        status=refusal.status,
        detail=refusal.message,
        code=refusal.code,
        problems=shown(refusal.problems),
        retry_after=refusal.retry_after_s,
        request_id=request_id.current(),
        project=refusal.project,
        hint=refusal.hint,
    )
    headers = {**EXPECTED.get(refusal.code, {}), **(headers or {})}
    if refusal.status == http.HTTPStatus.UNAUTHORIZED:
        headers["WWW-Authenticate"] = CHALLENGES.get(refusal.code, "Bearer")
    if refusal.retry_after_s is not None:
        headers["Retry-After"] = str(max(1, round(refusal.retry_after_s)))
    return web.Response(
        body=msgspec.json.encode(details), status=refusal.status, content_type=CONTENT_TYPE, headers=headers
    )


def route_of(request: web.Request) -> str:
    """Return the path template of the route. The path itself may contain secrets, as for the callback listener."""
    resource = request.match_info.route.resource
    return resource.canonical if resource is not None else NO_ROUTE


async def add_request_id(_request: web.Request, response: web.StreamResponse) -> None:
    """Add the request id to a response. For `on_response_prepare`, which covers streams too."""
    if request_id.current():
        response.headers[request_id.HEADER] = request_id.current()


def raw(refusal: Refusal) -> bytes:
    """Return the bytes of a whole HTTP response, for a connection that is closed before any request is read."""
    refused = response(refusal, {"Connection": "close"})
    assert isinstance(refused.body, bytes)
    lines = [f"HTTP/1.1 {refused.status} {refused.reason}", f"Content-Length: {len(refused.body)}"]
    lines += [f"{name}: {value}" for name, value in refused.headers.items() if name != "Content-Length"]
    return "\r\n".join([*lines, "", ""]).encode() + refused.body


@web.middleware
async def middleware(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Turn every exception of a handler into an error response. Unexpected ones are logged with the request id."""
    headers = request.headers
    current_id = request_id.begin(headers.get(request_id.HEADER, ""), headers.get(request_id.TRACEPARENT, ""))
    try:
        return await handler(request)
    except Refusal as refusal:
        refused = response(refusal)
        if refusal.code in UNREADABLE:  # the end of the body is unknown, so the connection cannot be reused
            refused.force_close()
        return refused
    except SpecError as error:
        return response(Refusal("spec_invalid", str(error), 422, problems=error.problems))
    except AgentStopped as error:
        return response(Refusal("agent_stopped", str(error), 503, retry_after_s=5))
    except StoreError as error:
        fields = {"route": route_of(request), "error": str(error)}
        log.exception("the store failed", extra=fields, exc_info=not is_full(error))
        return response(_of_store(error))
    except web.HTTPException as error:
        return _of_aiohttp(request, error)
    except ConnectionResetError:
        raise  # the client has disconnected
    except Exception:
        log.exception("a request failed", extra={"route": route_of(request)})
        return response(Refusal("internal", f"internal error; see the agent's log for request ID {current_id}", 500))


def _of_store(error: StoreError) -> Refusal:
    if is_full(error):
        return Refusal("disk_full", str(error), 507, retry_after_s=30)
    return Refusal("store_failed", str(error), 503, retry_after_s=30)


def _of_aiohttp(request: web.Request, error: web.HTTPException) -> web.StreamResponse:
    if error.status < 400:
        raise error
    allowed = {"Allow": f"{error.headers['Allow']},OPTIONS"} if "Allow" in error.headers else None
    if allowed is not None and request.method == "OPTIONS":
        return web.Response(status=204, headers=allowed)
    code = _HTTP_CODES.get(error.status, "http_error")
    details = {
        "not_found": "no such path; GET /openapi.json lists all paths",
        "method_not_allowed": f"{request.method} is not allowed here, only {error.headers.get('Allow', 'none')}",
        "too_large": "the request body is too large",
    }
    return response(Refusal(code, details.get(code, error.text or error.reason), error.status), allowed)
