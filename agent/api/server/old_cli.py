"""The refusal of an apply from the CLI of 0.30.0 or earlier.

The CLI converts inline jobs and functions to specs, and selects their files. An old one does so by its own release's
defaults, so each switch between two CLIs would change what the jobs write.
"""

from __future__ import annotations

from aiohttp import web

from agent import __version__
from agent.api.server.routing import context_of
from agent.errors import Refusal
from agent.runtable import levels


def refuse_old_cli(request: web.Request) -> None:
    """Raise Refusal("cli_too_old") if such a CLI has sent the request, and every agent is upgraded."""
    headers = request.headers
    is_old = "Prime-User" in headers and headers.get("User-Agent", "").startswith("python-urllib3/")
    if is_old and context_of(request).service.catalog.table.rows.level >= levels.SAFE_DEFAULTS:
        raise Refusal(
            "cli_too_old",
            "no jobs were applied, because this CLI is from an earlier release and reads them with its old defaults",
            409,
            hint=f"upgrade it to prime {__version__}",
        )
