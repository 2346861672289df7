"""Routes for tests, each of which has a project of its own."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api import views
from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import Routes, Within, context_of
from agent.runtable.rows.catalog_rows import Role
from agent.service.tests import CreatedTestView

ROUTES: Final = Routes()


class TestBody(s.Request, frozen=True):
    """A request for a project for one test.

    - `project`: the tested project. The new one has nothing of it but the name.
    - `keep_s`: the project is deleted after this number of seconds, even if the test has not ended.
    - `namespaces`, `uid`: those of the test's jobs, and the client's user id. With a policy, the test's folder is open
      only to this user and to those of the namespaces.
    """

    project: str
    keep_s: Annotated[float, msgspec.Meta(gt=0, le=86_400)] = 3600.0
    namespaces: Annotated[tuple[str, ...], msgspec.Meta(max_length=100)] = ()
    uid: Annotated[int, msgspec.Meta(ge=0, lt=2**31)] | None = None


@ROUTES.add("POST", "/api/v1/tests", "createTest", Role.USER, Within.IN_PROJECT, status=201, refusals=(422,))
async def _create(request: web.Request, sent: TestBody) -> CreatedTestView:
    """Create a project for one test."""
    tests = context_of(request).service.tests
    return await tests.create(sent.project, sent.keep_s, caller(request), sent.namespaces, sent.uid)


@ROUTES.add("DELETE", "/api/v1/tests/{project}", "deleteTest", Role.USER, Within.PROJECT, refusals=(422,))
async def _delete(request: web.Request) -> s.AppliedView:
    """Stop a test's runs and delete its project."""
    done = await context_of(request).service.tests.delete(request.match_info["project"], caller(request))
    return views.applied(done)
