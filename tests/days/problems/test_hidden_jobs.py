"""P8: no run ID, error or log line reaches another team, through the API or through alerts."""

import json

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import job, settle
from tests.api.teams import MARKER, teams
from tests.days.problems.alerting import alerted, apply_in, raising, stops

pytestmark = pytest.mark.system

# The other team's jobs. The report reads `load`, and must not learn that `origin-job` exists.
FAILED = [raising(job("load", days=2), f"KeyError: {MARKER}", MARKER)]
BLOCKED = [raising(job("origin-job", days=2), f"KeyError: {MARKER}", MARKER), job("load", stops("origin-job"), days=2)]


async def run_ids(agent, namespace):
    runs = (await agent.ok("GET", "/api/v1/runs"))["runs"]
    return [run["id"] for run in runs if run["namespace"] == namespace]


async def leaks(agent, seen):
    """Return the other team's details that appear in some JSON."""
    hidden_runs = await run_ids(agent, "other")
    assert hidden_runs
    return [text for text in (MARKER, "exit code", "origin-job", *hidden_runs) if text in json.dumps(seen)]


@pytest.mark.parametrize("theirs", [FAILED, BLOCKED])
@pytest.mark.parametrize("on_failure", ["fail", "wait"])
@in_loop
async def test_p8_the_api_names_only_the_first_hidden_job(tmp_path, theirs, on_failure):
    async with teams(tmp_path) as world:
        agent = world.agent
        rows = agent.replica.table.rows
        await apply_in(agent, "other", theirs)
        await apply_in(agent, "n", [job("report", {"job": "load", "on_failure": on_failure}, days=2)])
        agent.start("schedules")
        waiting = 2 if on_failure == "wait" else 0
        await agent.until(lambda: (len(rows.runs), len(rows.finished)) == (waiting, 2 * len(theirs) + 2 - waiting))
        assert MARKER in await leaks(agent, await agent.ok("GET", "/api/v1/problems?consistent=true"))

        token = await world.token("operator@p/n")
        paths = ["problems", "overview", *(f"runs/{run}/explain" for run in await run_ids(agent, "n"))]
        seen = [await agent.ok("GET", f"/api/v1/{path}?consistent=true", headers=token) for path in paths]
        (problem,) = seen[0]["problems"]
        assert ([root["job"] for root in problem["roots"]], problem["blocked_ticks"]) == (["load"], 2)
        bodies = {"all": True}, {"problems": [problem["id"]]}
        seen += [await agent.ok("POST", "/api/v1/repair-plans", body, headers=token) for body in bodies]
        assert await leaks(agent, seen) == []


@in_loop
async def test_p8_a_moved_job_does_not_reveal_the_runs_of_its_former_team(tmp_path):
    async with teams(tmp_path) as world:
        agent = world.agent
        await apply_in(agent, "other", FAILED)
        agent.start("schedules")
        await agent.until(lambda: len(agent.replica.table.rows.finished) == 2)
        await apply_in(agent, "n", [job("load", days=2)], move=True)
        report = await agent.ok("GET", "/api/v1/problems?consistent=true", headers=await world.token("viewer@p/n"))
        assert (report["open_ticks"], await leaks(agent, report)) == (2, [])


@pytest.mark.parametrize("theirs", [FAILED, BLOCKED])
@in_loop
async def test_p8_alerts_name_only_the_first_hidden_job(tmp_path, theirs):
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        await apply_in(agent, "other", theirs)
        ours = [told.job(f"on-{event}", stops("load"), on=event, days=2) for event in ("failure", "problem")]
        await settle(told.house, *ours, ticks=2 * len(theirs) + 4)
        for channel in ("/hook", "/slack", "/pager"):
            alerts = await told.news(channel)
            assert len(alerts) == 3
            assert all("p/load" in json.dumps(alert) for alert in alerts)
            assert await leaks(agent, alerts) == []
