"""The HTTP face against its own OpenAPI document: every route, data that fits and data that does not."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.api.all_routes import ROUTES
from agent.api.server import routing
from agent.api.server.openapi import document
from tests.api.harness import in_loop, in_loop_for, prime
from tests.framework.effort import effort

LIMIT_S = 900  # some thousand requests, on one busy core
ITEMS_MAX = effort(short=200, long=sys.maxsize)
STREAM_S = "10"  # how long the events of a run that another request has started again are followed
CONFIG = """
[parameters]
run = "{run}"
timeout = 1  # of a long poll for a run that another request has started again

# Checking ten thousand jobs can take minutes on a slow machine that also runs other tests.
[[operations]]
include-method = ["POST", "PUT"]
request-timeout = 300

# A schema cannot say what makes a proof valid.
[[operations]]
include-operation-id = "loginWithJwt"
checks.positive_data_acceptance.expected-statuses = ["400", "403", "429"]

[[operations]]
include-operation-id = "submitEvent"
checks.positive_data_acceptance.expected-statuses = ["400", "401", "422", "429"]

# A number that the agent will never reach is a good `min_index`, and 504 its honest answer.
[checks.not_a_server_error]
expected-statuses = ["2xx", "3xx", "4xx", "504"]

# A schema cannot say what makes a job valid, that an earlier request has lowered a limit, or how long a value is.
[checks.positive_data_acceptance]
expected-statuses = ["2xx", "400", "404", "409", "410", "416", "422", "429", "504"]

# A list with too many items can also exceed the limit of a body.
[checks.negative_data_rejection]
expected-statuses = ["400", "401", "403", "404", "405", "406", "409", "413", "415", "422", "428", "429", "5xx"]
"""


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.timeout(LIMIT_S + 60)
@in_loop_for(LIMIT_S + 30)
async def test_every_route_keeps_to_its_document(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routing, "MIN_INDEX_WAIT_S", 0.02)
    async with prime(tmp_path / "agent", tests=True) as agent:
        await agent.apply(MOCK_OUTPUT="out\n")
        run = await agent.ended((await agent.submit())["id"])
        config = tmp_path / "schemathesis.toml"
        config.write_text(CONFIG.format(run=run["id"]))
        async with agent.client.get("/openapi.json") as response:
            (tmp_path / "openapi.json").write_text(json.dumps(json.loads(await response.read(), object_hook=_bounded)))
        done = await asyncio.to_thread(_schemathesis, config, str(agent.client.make_url("")), tmp_path)
        shown = "\n".join(line[:600] for line in done.stdout.splitlines())  # one body can have megabytes
        assert done.returncode == 0, shown[-20_000:] + done.stderr[-2000:]


def _bounded(schema: dict[str, Any]) -> dict[str, Any]:
    """Leave out a limit above ITEMS_MAX: Schemathesis would generate lists that reach it."""
    return {key: value for key, value in schema.items() if key != "maxItems" or value <= ITEMS_MAX}


def _schemathesis(config: Path, url: str, directory: Path) -> subprocess.CompletedProcess[str]:
    arguments = ["--config-file", str(config), "run", "openapi.json", "--url", url]
    arguments += ["--phases", "coverage,fuzzing", "--max-examples", str(effort(short=2, long=5))]
    arguments += ["--exclude-operation-id", "followChanges"]  # it never ends
    arguments += ["--seed", "1", "--generation-database", "none", "--no-color", "--request-timeout", STREAM_S]
    arguments += ["--warnings", "off"]  # a failure is the last that is printed
    return subprocess.run(
        [str(Path(sys.executable).with_name("st")), *arguments],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )


def test_every_operation_says_what_it_answers_and_how_it_refuses() -> None:
    made = document(ROUTES, "1")
    for path, operations in made["paths"].items():
        for method, operation in operations.items():
            good = [status for status in operation["responses"] if status.startswith("2") and status != "206"]
            assert len(good) == 1, (method, path)
            for status, response in operation["responses"].items():
                schemas = [one.get("schema") for one in response["content"].values()]
                assert schemas == [None] if status == "206" else all(schemas), (method, path, status)
            problem = operation["responses"]["500"]["content"]["application/problem+json"]
            assert problem["schema"] == {"$ref": "#/components/schemas/ProblemDetails"}
    assert len({one["operationId"] for all_ in made["paths"].values() for one in all_.values()}) == len(ROUTES)


def test_whatever_the_document_refers_to_is_there() -> None:
    made = document(ROUTES, "1")
    text = json.dumps(made)
    names = set(re.findall(r'"\$ref": "#/components/schemas/([^"]+)"', text))
    assert len(names) > 20
    assert names <= made["components"]["schemas"].keys()


@in_loop
async def test_what_watches_an_agent_may_ask_for_the_head_alone(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        for path in ("/healthz", "/readyz", "/openapi.json"):
            async with agent.client.head(path) as response:
                assert response.status == 200
                assert await response.read() == b""


def test_schemas_have_names_that_a_generated_client_can_use_for_its_types() -> None:
    schemas = document(ROUTES, "1")["components"]["schemas"]
    assert [name for name, schema in schemas.items() if not name.isidentifier() or schema["title"] != name] == []
    assert list(schemas["PlannedTickView"]["properties"]) == [
        "project",
        "job",
        "scheduled_at",
        "window",
        "run",
        "why",
        "data",
    ]
    assert schemas["PlannedTickView"]["properties"]["window"] == {"$ref": "#/components/schemas/WindowView"}


def test_the_query_parameters_without_a_default_are_required() -> None:
    paths = document(ROUTES, "1")["paths"]
    for route in ROUTES:
        parameters = paths[route.path][route.method.lower()]["parameters"]
        required = {one["name"] for one in parameters if one["in"] == "query" and one.get("required")}
        assert required == {field.encode_name for field in msgspec.structs.fields(route.query) if field.required}
