"""The route for what a report for support needs from an agent: its platform and some of its settings."""

from __future__ import annotations

import platform

from aiohttp import web

from agent.api.schemas.schema import View
from agent.api.server.routing import AdminRoute, context_of


class AgentSettingsAnswer(View, frozen=True):
    """The agent that has responded.

    - `settings`: a fixed choice of its settings. URLs have no user and no query, and of a file with keys it only says
      whether it is set.
    """

    agent: str
    version: str
    python: str
    system: str
    settings: dict[str, str]


async def _settings(request: web.Request) -> AgentSettingsAnswer:
    context = context_of(request)
    return AgentSettingsAnswer(
        agent=context.agent_id,
        version=context.version,
        python=platform.python_version(),
        system=f"{platform.system()} {platform.release()} {platform.machine()}",
        settings=dict(context.settings),
    )


ROUTES = (
    AdminRoute(
        method="GET",
        path="/api/v1/cluster/settings",
        name="agentSettings",
        summary="Get this agent's platform and main settings",
        handler=_settings,
    ),
)
