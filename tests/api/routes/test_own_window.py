"""Runs with a data window and assets of their own."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.api.routes.runs import body_hash
from agent.api.schemas.run_schema import JobRunBody
from tests.api.asking import JOBS
from tests.api.harness import in_loop, job_yaml, prime
from tests.api.periods import WINDOW, encoded, spec

RUNS = "/api/v1/projects/p/jobs/hello/runs"


@in_loop
async def test_a_run_covers_the_window_of_its_request_also_when_it_runs_again(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec()]})
        query = "select '{{ .DSTART }}'"
        run = await agent.submit("hello", {"window": WINDOW, "assets": {"query.sql": encoded(query)}})
        await agent.ended(run["id"])
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/clear", {})
        await agent.ended(run["id"])
        assert (await agent.ok("GET", f"/api/v1/runs/{run['id']}"))["window"] == WINDOW
        (rendered,) = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/assets"))["assets"]
        assert (rendered["attempt"], rendered["window"]) == (2, WINDOW)
        assert (rendered["envs"]["FROM"], rendered["envs"]["TO"]) == (WINDOW["start"], WINDOW["end"])
        assert rendered["assets"]["query.sql"] == f"select '{WINDOW['start']}'"
        status, refusal = await agent.call("POST", RUNS, {})  # the next run has the job's own window, which is empty
        assert (status, "empty_window" in refusal["detail"]) == (422, True)
        file = await agent.ok("POST", "/api/v1/projects/p/namespaces/n/runs", {"spec": spec(), "window": WINDOW})
        assert (await agent.ok("GET", f"/api/v1/runs/{file['run']['id']}"))["window"] == WINDOW


@in_loop
async def test_times_without_an_offset_are_on_the_clock_of_the_jobs_window(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        window = "  window: {size: 1d, location: America/New_York}\n"
        text = job_yaml("hello").replace("version: 2", "version: 3").replace("task:\n", f"task:\n{window}")
        await agent.ok("POST", JOBS, {"specs": [{"path": "hello/job.yaml", "yaml": text}]})
        day = {"start": "2026-11-01T00:00:00", "end": "2026-11-02T00:00:00"}  # of 25 hours
        run = await agent.submit("hello", {"window": day})
        shown = (await agent.ok("GET", f"/api/v1/runs/{run['id']}"))["window"]
        assert shown == {"start": "2026-11-01T00:00:00-04:00", "end": "2026-11-02T00:00:00-05:00"}
        mixed = {"start": "2026-11-01T05:00:00", "end": "2026-11-01T08:59:00Z"}
        assert await agent.refused("POST", RUNS, {"window": mixed}) == (422, "invalid")


@pytest.mark.parametrize(
    "sent",
    [
        {"window": {"start": WINDOW["end"], "end": WINDOW["start"]}},
        {"window": {"start": WINDOW["start"], "end": WINDOW["start"]}},
        {"window": {"start": "0001-01-01T00:00:00+05:00", "end": WINDOW["end"]}},
        {"window": {"start": WINDOW["start"], "end": "9999-12-31T23:00:00-05:00"}},
        {"window": WINDOW, "check_dependencies": True},
        {"assets": {"qeury.sql": ""}},
    ],
)
@in_loop
async def test_a_window_or_an_asset_that_cannot_be_is_refused(tmp_path: Path, sent: dict[str, Any]) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec()]})
        assert await agent.refused("POST", RUNS, sent) == (422, "invalid")


@in_loop
async def test_an_error_in_a_changed_asset_is_told_as_one_of_the_request(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec()]})
        status, answer = await agent.call(
            "POST", RUNS, {"window": WINDOW, "assets": {"query.sql": encoded("\n{{ .nope }}")}}
        )
        (problem,) = answer["problems"]
        assert (status, problem["file"], problem["line"]) == (422, "hello/assets/query.sql", 2)
        assert "from the request" in problem["message"]


@in_loop
async def test_pipelines_have_no_window_of_their_own(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", JOBS, {"specs": [spec()]})
        path = "/api/v1/projects/p/jobs/hello/pipelines"
        assert await agent.refused("POST", path, {"window": WINDOW}) == (400, "invalid")


def test_p2_a_request_that_was_sent_before_an_upgrade_stays_the_same_request() -> None:
    of_0_3_0 = {"scheduled_at": None, "params": {}, "config": {"A": "b"}, "check_dependencies": False}
    wanted = hashlib.sha256(msgspec.json.encode([RUNS, of_0_3_0], order="sorted")).hexdigest()
    assert body_hash(RUNS, JobRunBody(config={"A": "b"})) == wanted
    assert body_hash(RUNS, JobRunBody(config={"A": "b"}, assets={"query.sql": b""})) != wanted
