"""The route by which an event starts a run. It needs no token, so a refusal must reveal nothing (P8)."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from aiohttp import web

from agent.api.access_policy import RateLimiter, host_of
from agent.api.routes.runs import idempotency_key
from agent.api.server.auth import WEBHOOK
from agent.api.server.routing import Routes, catch_up, context_of, json_response, receive
from agent.errors import Refusal
from agent.service.submit.senders import KEY_HEADERS, MESSAGE_ID_HEADERS, Delivery, Sender
from agent.service.submit.webhooks import SECRET_CHARACTERS_MIN, DeliveryView, HandshakeView
from agent.util.clock import loop_time

log = logging.getLogger(__name__)

BODY_BYTES_MAX: Final = 256 * 1024
REFUSAL_S: Final = 0.25  # every refusal of a proof takes so long, whether or not a job and a secret had to be read
NAME_MAX: Final = 256  # characters of a name that are logged
ROUTES: Final = Routes()


@ROUTES.public(
    "POST",
    WEBHOOK,
    "submitEvent",
    status=202,
    refusals=(408, 409, 413, 422),
    idempotency_key=True,
    any_body=True,
)
async def _deliver(request: web.Request) -> DeliveryView | web.Response:
    """Trigger a job with any JSON body, using the webhook secret instead of a token; pings return 200."""
    delivery = Delivery(
        project=request.match_info["project"],
        job=request.match_info["job"],
        body=await receive(request, BODY_BYTES_MAX),
        headers={name.lower(): value.encode(errors="surrogateescape") for name, value in request.headers.items()},
        address=request.remote or "",
    )
    until_s = loop_time() + REFUSAL_S
    try:
        sender = await _admit(request, delivery)
    except Refusal as refusal:
        context_of(request).metrics.turned_away(refusal.code)
        await asyncio.sleep(until_s - loop_time())
        raise
    key = _first_key(request, KEY_HEADERS)
    message_id = "" if key else _first_key(request, MESSAGE_ID_HEADERS)
    done = await context_of(request).service.webhooks.submit(delivery, sender, key, message_id)
    return json_response(done) if isinstance(done, HandshakeView) else done


def _first_key(request: web.Request, headers: tuple[str, ...]) -> str:
    return next(filter(None, (idempotency_key(request, header) for header in headers)), "")


async def _admit(request: web.Request, delivery: Delivery) -> Sender:
    """Return the sender of a delivery. Raises Refusal unless it is proven and within its rate.

    Right proofs count for their job, and wrong ones for their address. So a stranger cannot use up the rate of the true
    sender, even behind the same proxy, and cannot make the agent remember names.
    """
    context = context_of(request)
    webhooks = context.service.webhooks
    replica = context.service.context.replica
    if isinstance(found := await webhooks.sender_of(delivery), str):
        _pace(request, context.access.wrong_proofs, host_of(delivery.address), "invalid credentials from this address")
    else:
        _pace(request, context.access.events, f"{delivery.project}/{delivery.job}", "events for this job")
    if not replica.leads:  # another agent may have changed the job or its secret a moment ago (P6)
        await catch_up(replica)
        found = await webhooks.sender_of(delivery)
    if isinstance(found, str):
        job = f"{delivery.project[:NAME_MAX]}/{delivery.job[:NAME_MAX]}"
        log.warning("webhook refused", extra={"job": job, "why": found, "address": delivery.address})
        text = (
            f"expected a job with a webhook, and its secret of at least {SECRET_CHARACTERS_MIN} characters as "
            "`Authorization: Bearer SECRET` or as a supported sender's signature; see the agent's log for the reason"
        )
        raise Refusal("bad_proof", text, 401)
    return found


def _pace(request: web.Request, limiter: RateLimiter, client: str, what: str) -> None:
    if wait_s := limiter.take(client):
        context_of(request).metrics.limited("rate")
        raise Refusal("too_many_requests", f"too many {what}; try again in a moment", 429, retry_after_s=wait_s)
