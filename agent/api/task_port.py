"""The port that all agents share for pods: the routes of the callback listener, for the pods of any agent.

Each request is checked against the current run table (P8). See docs/design/tasks.md#the-port-for-pods.
"""

from __future__ import annotations

import logging
from typing import Final

import aiohttp
from aiohttp import web
from yarl import URL

from agent.api import task_api, task_callback
from agent.api.context import ApiContext
from agent.api.server import problems
from agent.api.server.routing import ROLES, catch_up, context_of
from agent.config.settings import host_port
from agent.errors import Refusal
from agent.runtable.rows.agent_rows import Agent
from agent.util import request_id
from agent.util.ids import AttemptKey
from agent.worker.attempt import attempt_name
from agent.worker.capabilities import POD_EXECUTOR, attempt_in, is_sealed_for

log = logging.getLogger(__name__)

PORT: Final = web.AppKey("port", int)
RELAYED: Final = "Prime-Relayed"
RELAY_TIMEOUT: Final = aiohttp.ClientTimeout(connect=5, sock_read=120)
_SENT_ON: Final = ("Authorization", "Prime-Capability", "Content-Type", "Idempotency-Key")
_SENT_BACK: Final = ("Content-Type", "Content-Length", "Retry-After")


def build_task_port_app(context: ApiContext, port: int) -> web.Application:
    """Build the application of the port. port: its number, which is the same on all agents."""
    app = task_callback.build_callback_app(context)
    app[PORT] = port
    app.middlewares.append(_for_any_pod)
    return app


@web.middleware
async def _for_any_pod(request: web.Request, handler: problems.Handler) -> web.StreamResponse:
    """Serve the request of a running pod, or relay it to the agent that has its attempt."""
    context = context_of(request)
    capability = task_callback.capability_of(request)
    if (key := attempt_in(capability)) is None:
        raise Refusal("forbidden", task_api.NO_ATTEMPT, 403)
    owner = await _current_owner(context, key)
    name = attempt_name(context.service.context.replica.table, *key)
    is_sealed = is_sealed_for(capability, name, context.service.context.keyring)
    is_api = request.match_info.handler in request.app[ROLES]
    if (local := context.worker.attempts.get(name)) is not None and local.fenced:  # before the table knows it
        raise Refusal("forbidden", task_api.NO_ATTEMPT, 403)
    if is_sealed and is_api:
        request[task_api.CHECKED] = key
        run = task_api.open_attempt(context.service.context.replica.table, key)[0]
        await context.service.context.fetch_missing([run.bundle])  # only a majority of the agents has it
        return await handler(request)
    if owner is None or owner.id != context.agent_id:
        return await _relay(request, owner)
    if is_sealed and not context.worker.learn_capability(name, capability):
        raise _away()
    response = await handler(request)
    if request.method == "PUT" and not is_api:  # an agent that has adopted the pod meanwhile lacks the value
        now = await _current_owner(context, key)
        if now is None or now.id != owner.id:
            raise _away()
    return response


async def _current_owner(context: ApiContext, key: AttemptKey) -> Agent | None:
    """Return the agent of a running pod; None if it is lost. Raises Refusal for any other attempt."""
    replica = context.service.context.replica
    await catch_up(replica)  # also on a leader, which may have been replaced
    _run, instance, attempt = task_api.open_attempt(replica.table, key)
    if instance.plan.executor != POD_EXECUTOR:
        raise Refusal("forbidden", task_api.NO_ATTEMPT, 403)
    owner = replica.table.rows.agents.get(attempt.agent)
    return None if owner is None or owner.lost else owner


def _away() -> Refusal:
    return Refusal("unreachable", "the agent of this attempt is away; try again", 503, retry_after_s=1)


async def _relay(request: web.Request, owner: Agent | None) -> web.StreamResponse:
    """Send a request to the same port of another agent, and its response back. Neither is held in memory (P12)."""
    if owner is None or RELAYED in request.headers:
        raise _away()
    host, _port = host_port(owner.address, "--advertise")
    url = URL.build(scheme="http", host=host, port=request.app[PORT]).join(request.rel_url)
    headers = {name: request.headers[name] for name in _SENT_ON if name in request.headers}
    headers |= {RELAYED: "1", request_id.HEADER: request_id.current()}
    if request.content_length and "Content-Encoding" not in request.headers:  # the server has decoded such a body
        headers["Content-Length"] = str(request.content_length)
    body = request.content if request.body_exists else None
    response = web.StreamResponse()
    try:
        async with aiohttp.request(
            request.method, url, headers=headers, data=body, timeout=RELAY_TIMEOUT, allow_redirects=False
        ) as received:
            response.set_status(received.status)
            response.headers.update({name: received.headers[name] for name in _SENT_BACK if name in received.headers})
            await response.prepare(request)
            async for piece in received.content.iter_any():
                await response.write(piece)
    except (aiohttp.ClientError, TimeoutError) as error:  # its text can have the capability
        log.info("the request of a pod cannot be relayed", extra={"agent": owner.id, "error": type(error).__name__})
        if not response.prepared:
            raise _away() from None
        if request.transport is not None:  # the pod must not take a part of the response for the whole
            request.transport.abort()
    return response
