"""Lets the web console of one agent send requests to the others (CORS), so that it goes on when its agent is lost.

A page may do that only if it comes from the HTTP address of an agent of this cluster. Its requests need a token like
all others. An agent that needs none accepts requests from its own host alone, whose users have all rights anyway.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web

from agent.api.context import ApiContext
from agent.api.server.routing import CONTEXT
from agent.config.settings import is_loopback

ORIGIN: Final = re.compile(r"https?://[A-Za-z0-9._-]+(:\d{1,5})?|https?://\[[0-9A-Fa-f:]+\](:\d{1,5})?")
PORTS: Final = {"http": 80, "https": 443}
METHODS: Final = "GET, POST, PUT, DELETE"
SENT: Final = "Authorization, Content-Type, Idempotency-Key, Last-Event-ID"
SHOWN: Final = "Content-Disposition, Date, Prime-Stale, Prime-Wording, Retry-After, X-Request-Id"
NAMED_MAX: Final = 8  # other agents in a response
KEPT_S: Final = 600  # for how long a browser need not ask again


def origins_of(context: ApiContext) -> frozenset[str]:
    """Return the HTTP addresses of all agents that are not lost."""
    agents = context.service.context.replica.table.rows.agents.values()
    return frozenset(agent.http for agent in agents if not agent.lost and ORIGIN.fullmatch(agent.http))


def others_of(context: ApiContext) -> list[str]:
    """Return the HTTP addresses of some other durable agents, for clients whose agent fails.

    Each agent names those after itself, so that its clients do not all go to the same one.
    """
    own = context.service.context.replica.table.rows.agents.get(context.agent_id)
    before = own.http if own is not None else ""
    brief = {agent.http for agent in context.service.context.replica.table.rows.agents.values() if agent.ephemeral}
    others = sorted(origins_of(context) - brief - {before}, key=lambda url: (url < before, url))
    return others[:NAMED_MAX]


def is_agent(request: web.Request) -> bool:
    """Return whether a request comes from the console of an agent of this cluster.

    All names of the loopback interface count as one, since users type `localhost`.
    """
    origin = _parsed(request.headers.get("Origin", ""))
    agents = request.app[CONTEXT].service.context.replica.table.rows.agents.values()
    return origin is not None and origin in {_parsed(agent.http) for agent in agents}


def _parsed(origin: str) -> tuple[str, str, int] | None:
    """Return scheme, host and port, None if it is no origin. Browsers leave out a scheme's own port."""
    if not ORIGIN.fullmatch(origin):
        return None
    parts = urlsplit(origin)
    try:
        port = parts.port or PORTS[parts.scheme]
    except ValueError:  # there is no such port
        return None
    host = parts.hostname or ""
    return parts.scheme, "localhost" if host == "localhost" or is_loopback(host) else host, port


async def allow(request: web.Request, response: web.StreamResponse) -> None:
    """Add the headers with which a browser shows a response to the console of another agent."""
    if is_agent(request):
        response.headers["Access-Control-Allow-Origin"] = request.headers["Origin"]
        response.headers["Access-Control-Expose-Headers"] = SHOWN
        response.headers.add("Vary", "Origin")


def preflight(request: web.Request) -> web.Response | None:
    """Return the response to a browser that asks whether it may send a request, None if this is no such question."""
    if request.method != "OPTIONS" or "Access-Control-Request-Method" not in request.headers or not is_agent(request):
        return None
    headers = {
        "Access-Control-Allow-Methods": METHODS,
        "Access-Control-Allow-Headers": SENT,
        "Access-Control-Max-Age": str(KEPT_S),
    }
    return web.Response(status=204, headers=headers)
