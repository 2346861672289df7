"""Every request has an id: in its answer, in a refusal, and in what is logged of it."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.util import logging as log_lines
from agent.util.request_id import HEADER
from tests.api.harness import in_loop, prime
from tests.api.tokens import BOOTSTRAP, bearer, make, wanted

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
MADE = re.compile("[0-9a-f]{32}")


@pytest.fixture
def logged(caplog: pytest.LogCaptureFixture) -> Iterator[pytest.LogCaptureFixture]:
    """What is logged, with its request's id, as the agent's own handler has it."""
    caplog.handler.addFilter(log_lines.name_request)
    with caplog.at_level(logging.INFO):
        yield caplog
    caplog.handler.removeFilter(log_lines.name_request)


@pytest.mark.parametrize(
    ("sent", "told"),
    [
        ({HEADER: "from-the.proxy_1"}, "from-the.proxy_1"),
        ({HEADER: "first", "traceparent": f"00-{TRACE}-00f067aa0ba902b7-01"}, "first"),
        ({"traceparent": f"00-{TRACE}-00f067aa0ba902b7-01"}, TRACE),
        ({"traceparent": f"00-{'0' * 32}-00f067aa0ba902b7-01"}, None),
        ({HEADER: "x" * 65}, None),
        ({HEADER: 'a" level="error'}, None),
        ({}, None),
    ],
)
@in_loop
async def test_an_id_is_taken_from_the_client_where_it_is_sane(
    tmp_path: Path, sent: dict[str, str], told: str | None
) -> None:
    async with prime(tmp_path) as agent, agent.client.get("/api/v1/runs/nobody", headers=sent) as response:
        found = response.headers[HEADER]
        assert found == told if told else MADE.fullmatch(found)
        assert (await response.json(content_type=None))["request_id"] == found


@in_loop
async def test_an_answer_is_logged_with_who_asked_for_what_and_no_secret(
    tmp_path: Path, logged: pytest.LogCaptureFixture
) -> None:
    async with prime(tmp_path, access=wanted()) as agent:
        viewer = await make(agent, "eve", "viewer")
        with_id = {HEADER: "mine", **bearer(viewer)}
        await agent.ok("GET", "/api/v1/runs?project=hidden", headers=with_id)
        await agent.refused("DELETE", "/api/v1/tokens/eve", headers=with_id)
        await agent.refused("GET", f"/{viewer}", headers=with_id)
        async with agent.client.get("/metrics", headers=with_id) as response:
            assert response.status == 200
        lines = [one.__dict__ for one in logged.records if one.__dict__.get("request") == "mine"]
        told = [(one["message"], one["principal"], one["method"], one["route"], one["status"]) for one in lines]
        assert told == [
            ("answered", "eve", "GET", "/api/v1/runs", 200),
            ("answered", "eve", "DELETE", "/api/v1/tokens/{token}", 403),
            ("answered", "eve", "GET", "unknown", 404),
        ]
        assert all(one["ms"] >= 0 and one["address"] == "127.0.0.1" for one in lines)
    text = "".join(log_lines.Json().format(one) for one in logged.records)
    assert not [secret for secret in (BOOTSTRAP, viewer, "hidden") if secret in text]


@in_loop
async def test_an_invalid_secret_name_is_not_logged_because_it_may_contain_the_value(
    tmp_path: Path, logged: pytest.LogCaptureFixture
) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {})
        await agent.ok("PUT", "/api/v1/projects/p/secrets/VALID", {"value": "x"})
        await agent.refused("PUT", "/api/v1/projects/p/secrets/KEY=sesame", {"value": "x"})
        await agent.refused("DELETE", "/api/v1/projects/p/secrets/KEY=sesame")
    text = "".join(log_lines.Json().format(one) for one in logged.records)
    assert ("secrets/VALID" in text, "sesame" in text) == (True, False)


@in_loop
async def test_a_write_is_logged_with_its_run_and_the_run_with_its_end(
    tmp_path: Path, logged: pytest.LogCaptureFixture
) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        run = await agent.submit(**{HEADER.replace("-", "_"): "mine"})
        await agent.ended(run["id"])
        of_run = [one.__dict__ for one in logged.records if one.__dict__.get("run") == run["id"]]
        assert [(one["message"], one.get("request")) for one in of_run] == [
            ("written", "mine"),
            ("attempt started", None),
            ("attempt ended", None),
            ("run ended", None),
        ]
        assert (of_run[-1]["state"], of_run[-1]["job"]) == ("success", "hello")
        assert {(one["project"], one["job"]) for one in of_run[1:]} == {(run["project"], "hello")}
