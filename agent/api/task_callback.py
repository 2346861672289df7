"""The callback listener on the container network: older images fetch their environment and files from it.

It serves only attempts that run on this agent. An attempt authenticates with its capability: in the path (OPTIMUS_HOST
ends with it), as a bearer token, or in the header `Prime-Capability`. Responses contain real secrets. Pods fetch `in/`
from it if that is too large for Kubernetes objects, and send it the values of functions.
`task_api.py` adds the routes for jobs with `api: true`, and `task_port.py` serves all routes for any agent's pods.
"""

from __future__ import annotations

import asyncio
import base64
import logging
from datetime import datetime
from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import task_api
from agent.api.context import ApiContext
from agent.api.schemas import schema as s
from agent.api.server import problems
from agent.api.server.routing import CONTEXT, decode, json_response, receive
from agent.errors import Refusal
from agent.jobspec.errors import SpecError
from agent.security.keyring import SecretError
from agent.util.shares import Shares
from agent.util.value_file import PIECE_BYTES
from agent.worker.start.preparation import CallbackPayload
from agent.worker.start.value_delivery import receive_value
from prime._contract import VALUE_BYTES_MAX

log = logging.getLogger(__name__)

BODY_BYTES_MAX: Final = 64 * 1024
COMPILING_MAX: Final = 4  # at a time (P12); one attempt gets at most half of them
COMPILING: Final = web.AppKey("compiling", Shares)
TYPES: Final = {"TASK": "task", "TYPE_TASK": "task", "HOOK": "hook", "TYPE_HOOK": "hook"}


class InputBody(msgspec.Struct, frozen=True):
    """The request of an older entrypoint. Unknown keys are ignored."""

    scheduled_at: Annotated[datetime, msgspec.Meta(tz=True)] | None = None
    instance_name: str = ""
    instance_type: str = ""


class InputAnswer(s.View, frozen=True, omit_defaults=True):
    """The response to an older entrypoint. files: text files by path; files_base64: the other files."""

    envs: dict[str, str]
    files: dict[str, str]
    secrets: dict[str, str]
    files_base64: dict[str, str] = msgspec.field(default_factory=dict)


class ContextView(s.View, frozen=True, omit_defaults=True):
    """An attempt's environment, including secrets, and its files."""

    envs: dict[str, str]
    files: dict[str, str]
    files_base64: dict[str, str] = msgspec.field(default_factory=dict)


class InstanceAnswer(s.View, frozen=True):
    """The response to the oldest images."""

    context: ContextView


def build_callback_app(context: ApiContext) -> web.Application:
    """Build the application of the callback listener."""
    app = web.Application(middlewares=[_only_these, problems.middleware])
    app[CONTEXT] = context
    app.on_response_prepare.append(problems.add_request_id)
    app[COMPILING] = Shares(COMPILING_MAX)
    for version in ("v1beta1", "v1"):
        base = f"/api/{version}/project/{{project}}/job/{{job}}"
        for prefix in ("", "/{capability}"):
            app.router.add_post(f"{prefix}{base}/run_input", _run_input)
            app.router.add_post(f"{prefix}{base}/instance", _instance)
    app.router.add_get("/{capability}/files", _files_packed)
    app.router.add_put("/{capability}/value", _value)
    task_api.add_to(app)
    return app


@web.middleware
async def _only_these(request: web.Request, handler: problems.Handler) -> web.StreamResponse:
    """Respond to unknown paths with an empty 404."""
    if request.match_info.http_exception is not None:
        return web.Response(status=404)
    return await handler(request)


async def _run_input(request: web.Request) -> web.Response:
    payload = await _materials(request)
    texts, binaries = _files(payload)
    return json_response(
        InputAnswer(envs=payload.environment, files=texts, secrets=payload.secrets, files_base64=binaries)
    )


async def _instance(request: web.Request) -> web.Response:
    payload = await _materials(request)
    texts, binaries = _files(payload)
    envs = {**payload.environment, **payload.secrets}  # the context has no other place for secrets
    return json_response(InstanceAnswer(context=ContextView(envs=envs, files=texts, files_base64=binaries)))


async def _files_packed(request: web.Request) -> web.StreamResponse:
    """Send `in/` as a tar archive."""
    worker = request.app[CONTEXT].worker
    if (folder := await worker.filled_folder(capability_of(request))) is None:
        task_api.refuse_unknown(worker)
    response = web.StreamResponse(headers={"Content-Type": "application/x-tar"})
    await response.prepare(request)
    if request.method == "HEAD":
        return response
    pieces = folder.packed()
    while piece := await asyncio.to_thread(next, pieces, b""):
        await response.write(piece)
    return response


async def _value(request: web.Request) -> web.Response:
    """Write the value of a pod's function to `out/` of its attempt."""
    worker = request.app[CONTEXT].worker
    capability = capability_of(request)
    if (folder := worker.pod_folder(capability)) is None:
        task_api.refuse_unknown(worker)
    if not 0 < (size := request.content_length or 0) <= VALUE_BYTES_MAX or "Content-Encoding" in request.headers:
        raise Refusal("too_large", f"expected a plain body with a Content-Length of at most {VALUE_BYTES_MAX}", 413)
    try:
        await receive_value(request.content.iter_chunked(PIECE_BYTES), size, folder, worker.values)
    except OSError as error:
        raise Refusal("disk_full", f"the agent cannot store the value: {error.strerror or error}", 507) from error
    return web.Response(status=204)


def _files(payload: CallbackPayload) -> tuple[dict[str, str], dict[str, str]]:
    texts = {}
    binaries = {}
    for path, data in payload.files.items():
        try:
            texts[path] = data.decode()
        except UnicodeDecodeError:
            binaries[path] = base64.b64encode(data).decode()
    return texts, binaries


async def _materials(request: web.Request) -> CallbackPayload:
    """Return environment and files of the attempt with this capability, if the request is about it. Raises Refusal."""
    data = await receive(request, BODY_BYTES_MAX)  # any Content-Type: `curl -d` declares JSON as a form
    sent = decode(data, InputBody)
    capability = capability_of(request)
    async with request.app[COMPILING].place(capability):
        try:
            payload = await request.app[CONTEXT].worker.callback_payload(capability)
        except (SpecError, SecretError) as error:  # the message may quote a secret, so it is not passed on
            log.warning("rendering for a callback failed", extra={"error": type(error).__name__})
            raise Refusal("not_compilable", "the instance can no longer be rendered; see its run", 409) from None
    if payload is None:
        task_api.refuse_unknown(request.app[CONTEXT].worker)
    differences = _differences(request, sent, payload)
    if differences:
        raise Refusal("forbidden", f"the capability belongs to another attempt: {', '.join(differences)} differ", 403)
    log.info("callback answered", extra={"run": payload.run_id, "instance": payload.instance})
    return payload


def _differences(request: web.Request, sent: InputBody, payload: CallbackPayload) -> list[str]:
    type_ = TYPES.get(sent.instance_type.upper(), sent.instance_type)
    at = sent.scheduled_at or payload.scheduled_at
    matches = {
        "project": request.match_info["project"] == payload.project,
        "job": request.match_info["job"] == payload.job,
        "instance_name": sent.instance_name in ("", payload.plugin, payload.instance),
        "instance_type": type_ in ("", payload.type),
        "scheduled_at": int(at.timestamp()) == int(payload.scheduled_at.timestamp()),
    }
    return [key for key, same in matches.items() if not same]


def capability_of(request: web.Request) -> str:
    """Return the capability that a request has; "" = none."""
    scheme, _space, token = request.headers.get("Authorization", "").partition(" ")
    bearer = token if scheme.lower() == "bearer" else ""
    return request.match_info.get("capability") or bearer or request.headers.get("Prime-Capability") or ""
