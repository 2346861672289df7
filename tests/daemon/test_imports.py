"""An agent starts without its rarely used modules, and can still load them later."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys

import certifi
import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from agent.api.all_routes import SERVED
from agent.api.app import STARTUP_ROUTES
from agent.daemon.installation import PACKAGES
from tests.framework.virtual_time import in_virtual_time

pytestmark = pytest.mark.no_cover

LOADED_ON_USE = (
    *("cryptography.x509", "docker", "fsspec", "jwt", "kubernetes", "peewee", "requests", "sqlglot", "urllib3"),
    *("agent.api.all_routes", "agent.api.airflow.routes", "agent.api.server.openapi", "agent.project.folder"),
    *("agent.days.alerts", "agent.days.board", "agent.days.parts", "agent.days.repair", "agent.days.tables"),
    "agent.days.problems.survey.survey",
)
IMPORTS = """
import json, sys
from agent.daemon.imports import import_agent
import_agent()
at_start = set(sys.modules)
import agent.api.all_routes, agent.days.parts, agent.project.checks.task_inputs
print(json.dumps([sorted(at_start), sorted(sys.modules.keys() - at_start)]))
"""
CERTIFICATES = """
from agent.daemon.imports import import_agent
import_agent()
import aiohttp.connector
print([len(aiohttp.connector._SSL_CONTEXT_VERIFIED.get_ca_certs())])
"""


def printed_by(program: str, **variables: str) -> list:
    done = subprocess.run([sys.executable, "-c", program], env=os.environ | variables, capture_output=True, check=True)
    return json.loads(done.stdout)


@pytest.fixture(scope="module")
def modules() -> list[list[str]]:
    """The modules that an agent imports at its start, and those that it imports on first use."""
    return printed_by(IMPORTS)


def test_an_agent_starts_without_heavy_modules_that_it_may_never_use(modules: list[list[str]]) -> None:
    at_start, _later = modules
    assert sorted(set(at_start).intersection(LOADED_ON_USE)) == []


def test_what_is_loaded_later_survives_an_upgrade_of_the_installation(modules: list[list[str]]) -> None:
    """The agent keeps a copy of its own packages, but not of its dependencies, which pip may replace too."""
    _at_start, later = modules
    assert {name.partition(".")[0] for name in later} - sys.stdlib_module_names <= set(PACKAGES)


def test_an_agent_reads_the_ca_certificates_at_its_start() -> None:
    """The file may be gone by the time of the first HTTPS request."""
    [count] = printed_by(CERTIFICATES, SSL_CERT_FILE=certifi.where())
    assert count > 0


@in_virtual_time
async def test_no_startup_route_takes_a_request_that_is_meant_for_a_later_route() -> None:
    async def handle(_request: web.Request) -> web.Response:
        return web.Response()

    router = web.UrlDispatcher()
    for route in STARTUP_ROUTES:
        router.add_route(route.method, route.path, handle)
    for route in SERVED:
        if route not in STARTUP_ROUTES:
            request = make_mocked_request(route.method, re.sub(r"\{.*?\}", "name", route.path))
            assert (await router.resolve(request)).http_exception is not None, route.name
