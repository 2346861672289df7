"""An alert that has not reached its endpoint is a problem, until it arrives or no longer matters."""

import asyncio

import pytest

from agent.days.problems import undelivered_alerts
from tests.api.harness import in_loop
from tests.api.repairing import dismiss, job, settle
from tests.cli import terminal
from tests.days.problems.alerting import alerted
from tests.leader.receivers import says, waiting


def load(one, on="failure", path="hook", **keys):
    spec = job("load", **keys)
    spec["behavior"]["webhook"] = [{"on": on, "endpoints": [{"url": f"{one.server.url}/{path}"}]}]
    return spec


async def listed(one, query=""):
    return (await one.house.agent.ok("GET", f"/api/v1/problems?consistent=true&{query}"))["undelivered_alerts"]


async def typed(one, *words):
    env = {"PRIME_HOST": str(one.house.agent.client.make_url(""))}
    return await asyncio.to_thread(terminal.prime, *words, env=env)


async def fail_unheard(one, on="failure", status=404):
    one.server.answers["/hook"] = [says(status)]
    one.house.down = {"load"}
    await settle(one.house, load(one, on), job("other"), ticks=2)
    if status == 404:
        await one.news()


@in_loop
async def test_an_abandoned_alert_fails_strict_until_its_command_delivers_it(tmp_path):
    async with alerted(tmp_path) as one:
        await fail_unheard(one)
        await dismiss(one.house, "load")
        (entry,) = await listed(one)
        assert (entry["job"], entry["count"], entry["is_abandoned"]) == ("load", 1, True)
        assert "404" in entry["error"]
        assert await listed(one, "job=other") == []
        strict = await typed(one, "problems", "--strict")
        assert strict.code == 1
        assert entry["command"] in strict.out
        assert (await typed(one, "problems", "--check")).code == 0

        one.server.answers.clear()
        assert (await typed(one, *entry["command"].split()[1:])).code == 0
        await one.house.agent.until(lambda: not waiting(one.house.agent))
        assert (await typed(one, "problems", "--strict")).code == 0


@pytest.mark.parametrize("on", ["failure", "problem"])
@in_loop
async def test_an_alert_is_no_longer_listed_once_its_cause_is_repaired(tmp_path, on):
    async with alerted(tmp_path) as one:
        await fail_unheard(one, on)
        assert len(await listed(one)) == 1
        one.house.down = set()
        await one.house.repair(project="p")
        await one.news()
        assert await listed(one) == []


@in_loop
async def test_an_alert_is_listed_until_its_endpoint_is_corrected_or_a_week_has_passed(tmp_path, monkeypatch):
    async with alerted(tmp_path) as one:
        await fail_unheard(one)
        await one.house.apply(load(one, query="v2"))
        assert len(await listed(one)) == 1
        with monkeypatch.context() as patch:
            patch.setattr(undelivered_alerts, "LISTED_MS", 0)
            assert await listed(one) == []
        await one.house.apply(load(one, path="corrected"))
        assert await listed(one) == []


@in_loop
async def test_an_alert_that_is_still_retried_is_listed_after_some_minutes(tmp_path, monkeypatch):
    async with alerted(tmp_path) as one:
        await fail_unheard(one, status=503)
        agent = one.house.agent
        await agent.until(lambda: any(event.tries for event in agent.replica.table.rows.events.values()))
        assert await listed(one) == []
        monkeypatch.setattr(undelivered_alerts, "PATIENCE_MS", 0)
        assert [entry["is_abandoned"] for entry in await listed(one)] == [False]


@in_loop
async def test_a_lost_message_about_a_success_is_no_problem(tmp_path):
    async with alerted(tmp_path) as one:
        one.server.answers["/hook"] = [says(404)]
        await settle(one.house, load(one, "success"), ticks=1)
        await one.news()
        assert one.house.agent.replica.table.rows.given_up
        assert await listed(one) == []
