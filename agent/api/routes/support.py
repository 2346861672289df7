"""The route for what a report for support needs from an agent: its platform and some of its settings."""

from __future__ import annotations

import platform
from typing import Final

from aiohttp import web

from agent.api.schemas.schema import View
from agent.api.server.routing import Routes, context_of

ROUTES: Final = Routes()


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


@ROUTES.admin("GET", "/api/v1/cluster/settings", "agentSettings")
async def _settings(request: web.Request) -> AgentSettingsAnswer:
    """Get this agent's platform and main settings."""
    context = context_of(request)
    return AgentSettingsAnswer(
        agent=context.agent_id,
        version=context.version,
        python=platform.python_version(),
        system=f"{platform.system()} {platform.release()} {platform.machine()}",
        settings=dict(context.settings),
    )
