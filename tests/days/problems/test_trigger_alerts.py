"""The problems and alerts of continuous jobs and of the failed events of triggers, and `run retry --events`."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agent.days.problems import failing_jobs
from agent.runtable import commands as c
from agent.runtable.rows.model import RunState
from agent.runtable.ticks import held_watchers
from agent.util.timestamps import timestamp
from tests.api.harness import Prime, in_loop
from tests.api.webhooks import SECRET, send
from tests.cli import terminal
from tests.days.problems.alerting import DOWN, Alerted, alerted
from tests.leader.receivers import secret

pytestmark = pytest.mark.system

PROBLEMS = "/api/v1/problems?consistent=true"


def tickless(told: Alerted, name: str, **keys: Any) -> dict[str, Any]:
    spec = told.job(name, **{"schedule": {}} | keys)
    del spec["task"]["window"], spec["behavior"]["catch_up"]
    spec["behavior"]["max_active_runs"] = 1
    return spec


async def typed(agent: Prime, *words: str) -> Any:
    return await asyncio.to_thread(terminal.prime, *words, env={"PRIME_HOST": str(agent.client.make_url(""))})


async def finished(agent: Prime, job: str, state: RunState, count: int) -> None:
    rows = agent.replica.table.rows
    await agent.until(lambda: sum((row.job, row.state) == (job, state) for row in rows.finished.values()) >= count)


@in_loop
async def test_continuous_jobs_with_one_cause_share_an_alert_until_they_work_or_are_disabled(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        told.house.down = {"poll"}
        jobs = [tickless(told, name, schedule={"interval": "@continuous"}) for name in ("poll_a", "poll_b")]
        await told.house.apply(*jobs)
        for job in jobs:
            await finished(agent, job["name"], RunState.FAILED, 1)
        (alert,) = await told.news()
        assert (alert["state"], alert["error"], alert["problem"]["jobs"]) == ("open", DOWN, ["p/poll_a", "p/poll_b"])
        listed = await typed(agent, "problems", "--check")
        assert (listed.code, listed.out.count(DOWN)) == (1, 2)

        await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["poll_b"], "reason": "retired"})
        assert await told.news() == []
        told.house.down = set()
        await told.house.apply(jobs[0])
        await finished(agent, "poll_a", RunState.SUCCESS, 1)
        assert [one["state"] for one in await told.news()] == ["gone"]
        assert (await agent.ok("GET", PROBLEMS))["findings"] == []


@in_loop
async def test_a_job_that_gets_no_run_is_a_problem(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failing_jobs, "OVERDUE_MS", -1)
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        await agent.service.context.propose(full_table(agent))
        await told.house.apply(tickless(told, "poll", schedule={"interval": "@continuous"}))
        await agent.until(lambda: agent.replica.table.rows.triggered["p/poll"].obstacle)
        (job,) = (await agent.ok("GET", PROBLEMS))["failing_jobs"]
        assert (job["job"], job["run"]) == ("poll", None)
        assert [one["problem"]["kind"] for one in await told.news()] == ["failing_jobs"]


@in_loop
async def test_a_watcher_that_waits_after_a_restore_alerts_until_it_is_resumed(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        table = agent.replica.table
        later = {"interval": "@continuous", "start_date": "2099-01-01"}
        await told.house.apply(tickless(told, "load"), tickless(told, "poll", schedule=later))
        row = table.rows.triggered["p/poll"]
        table.put_triggered("p/poll", replace(row, starts=replace(row.starts, target="load")))
        held_watchers.hold(table)
        restored_at = timestamp(table.rows.time_ms)
        await agent.ok("PUT", "/api/v1/projects/p/secrets/ANY", {"value": "wakes the leader's loops"})
        (alert,) = await told.news()
        assert (alert["problem"]["jobs"], restored_at in alert["problem"]["why"]) == (["p/load"], True)
        listed = await typed(agent, "problems", "--check")
        assert (listed.code, "prime cluster resume" in listed.out) == (1, True)

        assert (await typed(agent, "cluster", "resume")).code == 0
        assert [one["state"] for one in await told.news()] == ["gone"]
        assert (await agent.ok("GET", PROBLEMS))["findings"] == []


def full_table(agent: Prime) -> c.SetLimits:
    """Return the command after which the table has no room for the runs of schedules."""
    return c.SetLimits(agent.replica.clock_ms(), replace(agent.replica.table.rows.limits, runs_max=1))


@pytest.mark.parametrize("latest", [(), ("--latest",)])
@in_loop
async def test_failed_events_alert_once_and_are_retried_oldest_first(tmp_path: Path, latest: tuple[str, ...]) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        told.house.down = {"report"}
        report = tickless(told, "report", trigger={"success": ["hello"]})
        report["behavior"]["webhook"].append(report["behavior"]["webhook"][0] | {"on": "stale"})
        await told.house.apply(tickless(told, "hello"), report)
        alerts = []
        for count in (1, 2, 3):
            await agent.submit("hello")
            await finished(agent, "report", RunState.FAILED, count)
            alerts += await told.news()
        (alert,) = alerts
        assert (alert["event"], alert["problem"]["command"]) == ("problem", "prime run retry p/report --events")
        failed = [event["run"] for event in (await agent.ok("GET", PROBLEMS))["failed_events"]]

        told.house.down = set()
        assert (await typed(agent, "run", "retry", "p/report", "--events", *latest)).code == 0
        await finished(agent, "report", RunState.SUCCESS, 3)
        rows = agent.replica.table.rows.finished
        succeeded = [run_id for run_id, row in rows.items() if (row.job, row.state) == ("report", RunState.SUCCESS)]
        assert [(await agent.ended(run_id))["repeats"] or run_id for run_id in succeeded] == failed[::-1]
        assert [one["state"] for one in await told.news()] == ["gone"]


@in_loop
async def test_a_failure_after_a_success_repeats_the_open_alert_once(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        await told.house.apply(tickless(told, "hello"), tickless(told, "report", trigger={"success": ["hello"]}))
        counts = Counter[RunState]()

        async def news_after(state: RunState) -> list[tuple[str, str]]:
            told.house.down = {"report"} if state is RunState.FAILED else set()
            await agent.submit("hello")
            counts[state] += 1
            await finished(agent, "report", state, counts[state])
            return [(alert["state"], alert["problem"]["key"]) for alert in await told.news()]

        (opened,) = await news_after(RunState.FAILED)
        for _outage in range(2):
            assert await news_after(RunState.FAILED) == []
            assert await news_after(RunState.SUCCESS) == []
            assert await news_after(RunState.FAILED) == [opened]
        assert await told.news() == []


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        (["problem", "stale"], "problem"),
        (["stale"], "stale"),
    ],
)
@in_loop
async def test_a_burst_of_failed_webhooks_sends_one_alert_until_they_are_retried(
    tmp_path: Path, events: list[str], expected: str
) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        told.house.down = {"order"}
        order = tickless(told, "order", trigger={"webhook": {"secret": "HOOK"}})
        order["behavior"] = {"webhook": [order["behavior"]["webhook"][0] | {"on": on} for on in events]}
        await secret(agent, "HOOK", SECRET)
        await told.house.apply(order)
        for body in (b"1", b"2", b"3"):
            await send(agent, body)
        await finished(agent, "order", RunState.FAILED, 3)
        assert [(alert["event"], alert["state"]) for alert in await told.news()] == [(expected, "open")]

        told.house.down = set()
        assert (await typed(agent, "run", "retry", "p/order", "--events")).code == 0
        await finished(agent, "order", RunState.SUCCESS, 3)
        assert [(alert["event"], alert["state"]) for alert in await told.news()] == [(expected, "gone")]


@in_loop
async def test_a_webhook_job_keeps_its_open_alert_when_it_subscribes_to_problem(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        told.house.down = {"order"}
        order = tickless(told, "order", trigger={"webhook": {"secret": "HOOK"}})
        stale, problem = (order["behavior"]["webhook"][0] | {"on": on} for on in ("stale", "problem"))
        await secret(agent, "HOOK", SECRET)
        await told.house.apply(order | {"behavior": {"webhook": [stale]}})
        await send(agent, b"1")
        await finished(agent, "order", RunState.FAILED, 1)
        assert [(alert["event"], alert["state"]) for alert in await told.news()] == [("stale", "open")]

        await told.house.apply(order | {"behavior": {"webhook": [stale, problem]}})
        assert await told.news() == []
        await asyncio.sleep(1)  # alerts tell events apart by the second in which they were received
        await send(agent, b"2")
        await finished(agent, "order", RunState.FAILED, 2)
        assert [(alert["event"], alert["state"]) for alert in await told.news()] == [("problem", "open")]

        dismissed = await typed(agent, "problems", "dismiss", "p/order", "--events", "--reason", "sent again")
        assert dismissed.code == 0
        news = {(alert["event"], alert["state"]) for alert in await told.news()}
        assert news == {("stale", "gone"), ("problem", "gone")}


@in_loop
async def test_the_failure_of_an_on_demand_job_goes_to_its_problem_endpoints(tmp_path: Path) -> None:
    async with alerted(tmp_path) as told:
        agent = told.house.agent
        told.house.down = {"export"}
        await told.house.apply(tickless(told, "export"))
        await agent.ended((await agent.submit("export"))["id"])
        assert [(alert["event"], alert["job"]) for alert in await told.news()] == [("failure", "export")]
