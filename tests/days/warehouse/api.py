"""The public API without sockets: the product's routes, with JSON in both directions."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from multidict import CIMultiDict

from agent.api.all_routes import ROUTES
from agent.api.routes import runs
from agent.api.server import auth
from agent.api.server.routing import CONTEXT, decode
from agent.api.wait_reasons import WaitReasons
from agent.errors import Refusal
from agent.project.job_digests import job_digest
from agent.service.auth.caller import Caller
from agent.service.context import JobFile
from agent.services import Service
from agent.util.shares import Shares
from tests.days.warehouse.specs import PROJECT

BY_NAME: Final = {route.name: route for route in ROUTES}


class Refused(Exception):
    """A response with a status from 400 to 499."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


async def _nothing(*_arguments: object) -> None:
    return None


async def _no_waits(_run: object, _silent: object) -> WaitReasons:
    return WaitReasons({})


class Api:
    """The API of one agent. counts: of accepted requests, by the name of their route."""

    def __init__(self, service: Service, counts: Counter[str]) -> None:
        vars(service)["outlooks"] = SimpleNamespace(of=_nothing)  # no check reads them, and they cost the most
        self.service = service
        gossip = SimpleNamespace(provisional=lambda _run: {})
        context = SimpleNamespace(
            backups=None, service=service, agent_id="a3", gossip=gossip, leader_view=_nothing, wait_reasons=_no_waits
        )
        self._app = {CONTEXT: context, runs.LISTS: Shares(runs.LISTS_MAX)}
        self._counts = counts

    async def __call__(self, operation: str, sent: object = None, /, **path: str) -> Any:
        """Return the response of a route, which has its name in OpenAPI. sent: its body or query. Raises Refused."""
        route, path = BY_NAME[operation], {"project": PROJECT, **path}
        request = SimpleNamespace(app=self._app, match_info=path, headers=CIMultiDict(), path=route.path.format(**path))
        inputs = [decode(msgspec.json.encode(sent or {}), route._input)] if route._input else []
        auth._CALLER.set(Caller())
        try:
            result = await route.handler(request, *inputs)  # type: ignore[arg-type]
        except Refusal as refusal:
            if refusal.status >= 500:
                raise
            problems = "".join(f"\n{problem}" for problem in refusal.problems)
            raise Refused(refusal.code, refusal.message + problems) from refusal
        self._counts[operation] += 1
        return msgspec.json.decode(msgspec.json.encode(result))

    async def apply(self, file: dict[str, str], namespace: str) -> None:
        """Apply a job as the command does: its file is sent only if the agent finds it changed."""
        digest = job_digest(JobFile(file["path"], file["yaml"]), {})
        found = (await self("findUnchangedJobs", {"digests": [digest]}, namespace=namespace))["jobs"]
        self._counts["unchanged jobs"] += len(found)
        specs = [] if found else [{**file, "namespace": namespace}]
        unchanged = {namespace: {job["name"]: digest for job in found}}
        await self("deploy", {"specs": specs, "unchanged": unchanged, "move": True})

    async def runs(self, **query: object) -> list[Any]:
        """Return runs of the project, newest first."""
        return list((await self("listRuns", {"project": PROJECT, "limit": 1000, **query}))["runs"])
