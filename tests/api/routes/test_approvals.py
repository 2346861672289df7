"""Approvals with retries, items, state, backfills, repairs, renames and teams, judged by what tasks have written."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import Prime, in_loop
from tests.api.repairing import BAD, LATEST, PLANS, REPAIRS, WINDOW, Warehouse, hook, job, warehouse
from tests.api.teams import MARKER, SHOP, spec, teams
from tests.framework.effort import effort

pytestmark = pytest.mark.system


APPROVALS = "/api/v1/approvals"
BY = '{{ (index .tasks "approve-publish").outputs.reason }}'


def step(query: str = "v1", **keys: Any) -> dict[str, Any]:
    return {"task": "container", "executor": "mock", "config": job("", query=query)["task"]["config"], **keys}


def report(publish: Any = None, more: Any = None, **keys: Any) -> dict[str, Any]:
    """A job whose step `publish` writes the reason of its approval."""
    steps = {"build": step(), "publish": step(BY, after=["build"], approval={}) | (publish or {}), **(more or {})}
    return job("report", **keys) | {"task": None, "window": WINDOW, "steps": steps}


async def rest(agent: Prime) -> list[Any]:
    """Wait until every run has ended or only asks, and return the questions."""
    runs = agent.replica.table.rows.runs
    await agent.until(
        lambda: all(i.final or i.asks or i.state == "pending" for r in runs.values() for i in r.instances)
    )
    return (await agent.ok("GET", APPROVALS))["approvals"]


async def question(agent: Prime) -> Any:
    await agent.until(lambda: agent.replica.table.asking)
    return (await rest(agent))[0]


def decision(asked: Any) -> str:
    return f"/api/v1/runs/{asked['run']}/instances/{asked['instance']}/decision"


async def decide(house: Warehouse, option: str = "Approve", reason: str = "ok") -> Any:
    """Decide the oldest question, and return its run once that has ended."""
    asked = await question(house.agent)
    await house.agent.ok("POST", decision(asked), {"options": [option], "reason": reason, "attempt": asked["attempt"]})
    return await house.agent.ended(asked["run"])


async def act(house: Warehouse, run_id: str, action: str, **sent: Any) -> list[Any]:
    await house.agent.ok("POST", f"/api/v1/runs/{run_id}/{action}", sent)
    return await rest(house.agent)


@in_loop
async def test_p13_a_rejected_day_is_missing_until_its_repair_is_approved(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(report({"allow_failure": True}, {"tell": step(after=["publish"])}))
        ended = await decide(house, "Reject")
        assert (ended["state"], ended["reason"], await house.wrong()) == ("failed", "rejected", (1, 0))
        for part in ("explain", "assets", "outputs", "code"):
            await house.agent.ok("GET", f"/api/v1/runs/{ended['id']}/{part}")
        house.down = {"report.tell"}
        await house.agent.ok("POST", REPAIRS, {"project": "p"})
        await decide(house)
        await house.rest()
        house.down = set()
        await house.repair(project="p")  # it keeps the step, and so asks nobody
        assert house.written == ["report.build 1 v1", "report.publish 1 ok", "report.tell 1 v1"]
        assert await house.wrong() == (0, 0)


@in_loop
async def test_one_decision_serves_all_items_and_retries_but_no_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report.publish.1", "report.publish.2"}
        hooks = [hook("open", "setup"), hook("close", "teardown") | {"discards_steps": False}]
        await house.apply(report({"for_each": {"values": [*"abc"]}, "retry": {"count": 1, "delay": "0s"}}, hooks=hooks))
        ended = await decide(house, reason="first")
        house.down = {"report.publish.2"}
        assert await act(house, ended["id"], "retry") == []
        house.down = set()
        await house.agent.ok("POST", REPAIRS, {"project": "p"})
        await decide(house, reason="second")
        published = [line.removeprefix("report.publish.") for line in house.written if "publish" in line]
        assert published == ["0 1 first", "1 1 first", "2 1 second"]


@in_loop
async def test_each_tick_of_a_backfill_asks_and_a_question_outlasts_a_rename(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, days = house.agent, {"from": "2024-01-01", "to": "2024-01-02", "again": True}
        await house.begin(job("report", days=2), ticks=2)
        await house.apply(job("report", days=2, task={"approval": {"text": "{{ .DSTART }}?"}}))
        assert "requires approval" in str(await agent.ok("POST", PLANS, {"project": "p", "backfill": days}))
        await agent.ok("POST", REPAIRS, {"project": "p", "backfill": days, "parallel": 1})
        assert (await question(agent))["text"] == "2024-01-01T00:00:00Z?"
        await decide(house)
        rejected = await decide(house, "Reject")
        await house.rest()
        await act(house, rejected["id"], "retry")
        assert house.written == ["report 1 v1"]
        await decide(house)
        await house.rest()
        await agent.submit("report")
        await question(agent)
        await agent.ok("POST", "/api/v1/projects/p/jobs/report/rename", {"name": "renamed"})
        assert ((await question(agent))["job"], (await decide(house))["state"]) == ("renamed", "success")


@in_loop
async def test_without_a_decision_in_time_nothing_is_written_and_no_state_is_saved(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(report({"approval": {"within": "1ms"}}, state={"a": 1}, behavior={}, schedule={}))
        ended = await house.agent.ended((await house.agent.submit("report"))["id"])
        assert [one["state"] for one in ended["instances"][2:]] == ["failed", "upstream_failed", "upstream_failed"]
        assert (ended["reason"], len(house.written)) == ("timeout", 1)


@pytest.mark.parametrize("seed", effort(short=[0], long=[*range(30)]))
@in_loop
async def test_whatever_an_operator_does_only_an_approved_build_is_published(tmp_path: Path, seed: int) -> None:
    """The oracle: between the last build and each publication, somebody has approved."""
    rng, names = random.Random(seed), ["build", "approve-publish", "publish"]
    async with warehouse(tmp_path) as house:
        agent, approved, published = house.agent, False, 0
        await house.apply(report({"trigger_rule": "all_done"}))
        await question(agent)
        for _ in range(80):
            run = f"/api/v1/runs/{(await house.run('report'))['id']}"
            house.written.clear()
            path, sent = rng.choice(
                [
                    *[(f"{run}/instances/approve-publish/decision", {"options": ["Approve"]})] * 2,
                    (f"{run}/instances/approve-publish/decision", {"options": ["Reject"]}),
                    (f"{run}/mark", {"state": rng.choice(["success", "failed"]), "reason": "why"}),
                    (f"{run}/mark", {"state": rng.choice(["success", "failed"]), "instance": rng.choice(names)}),
                    (f"{run}/clear", {"instances": [rng.choice(names)], "downstream": rng.random() < 0.5}),
                    (f"{run}/clear", {"instances": [rng.choice(names)], "latest": True}),
                    (f"{run}/retry", {"latest": rng.random() < 0.5, "only_failed": rng.random() < 0.5}),
                    (f"{run}/cancel", {}),
                ]
            )
            status = (await agent.client.post(path, json=sent)).status
            assert status in (200, 201, 202, 409), (path, sent)
            if "options" in sent and status != 409:
                approved = sent["options"] == ["Approve"]
            await rest(agent)
            for line in house.written:
                approved &= "build" not in line
                assert approved or "publish" not in line, (path, sent)
                published += "publish" in line
        assert published


@in_loop
async def test_p8_only_the_named_decide_and_wrong_answers_change_nothing(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, yes = world.agent, {"options": ["Approve"]}
        grants = ("viewer@shop/ads", "operator@shop/ads", "user@shop/pay")
        viewer, operator, stranger = [await world.token(grant) for grant in grants]
        for by, allowed, other in (({"by": ["t0", "t2"]}, viewer, operator), ({}, operator, viewer)):
            await world.apply("ads", spec("clicks", task=job("", task={"approval": {"text": MARKER, **by}})["task"]))
            await agent.ok("POST", f"{SHOP}/jobs/clicks/runs", {})
            path = decision(asked := await question(agent))
            lists = [await agent.ok("GET", APPROVALS, headers=token) for token in (allowed, other, stranger)]
            assert [[one["may_decide"] for one in each["approvals"]] for each in lists] == [[True], [False], []]
            assert lists[2]["total"] == 0
            assert await agent.refused("POST", path, yes, headers=other) == (403, "not_allowed")
            assert await agent.refused("POST", path, yes, headers=stranger) == (404, "unknown_run")
            for wrong in ({"options": []}, {"options": ["yes"]}, {"options": asked["options"]}, {"params": {"a": 1}}):
                assert (await agent.refused("POST", path, yes | wrong, headers=allowed))[0] == 422
            assert await agent.refused("POST", path, yes | {"attempt": 2}, headers=allowed) == (409, "not_asking")
            await agent.ok("POST", path, yes, headers=allowed)
            assert await agent.refused("POST", path, {"options": ["Reject"]}, headers=allowed) == (409, "not_asking")
            assert (await agent.ended(asked["run"]))["state"] == "success"
        changes = (await agent.ok("GET", "/api/v1/cluster/audit"))["changes"]
        assert [one["who"] for one in changes if "Approve" in one["what"]] == ["t0", "t1"]


@in_loop
async def test_a_retry_publishes_nothing_twice_and_a_clear_only_after_a_new_decision(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"report.build", "report.tell"}
        await house.apply(report(more={"build": step(allow_failure=True), "tell": step(BY, after=["publish"])}))
        ended, house.down = await decide(house), set()
        assert await act(house, ended["id"], "retry") == []
        assert sorted(house.written) == ["report.build 1 v1", "report.publish 1 ok", "report.tell 1 ok"]
        assert await act(house, ended["id"], "clear", instances=["publish"])
        await decide(house, reason="again")
        assert house.written[3:] == ["report.publish 1 again"]


@in_loop
async def test_p13_no_decision_publishes_data_that_has_changed_since_its_question(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(job("load"), job("report", "load", task={"approval": {}, "allow_failure": True}))
        await question(house.agent)
        await act(house, (await house.run("load"))["id"], "mark", **BAD)
        assert ((await decide(house))["state"], house.written) == ("failed", ["load 1 v1"])
        house.down = {"report"}
        await house.agent.ok("POST", REPAIRS, {"project": "p", "stale": True})
        ended, house.down = await decide(house), set()
        await house.act("load", "clear")
        assert await act(house, ended["id"], "retry")
        await decide(house)
        assert (house.written, await house.wrong()) == ([*["load 1 v1"] * 3, "report 1 v1"], (0, 0))


@in_loop
async def test_an_approval_is_not_cleared_without_the_workspace_of_its_step(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(report(behavior={"workspace": True, "catch_up": True}))
        path = f"/api/v1/runs/{(await decide(house))['id']}/clear"
        assert await house.agent.refused("POST", path, {"instances": ["approve-publish"]}) == (409, "workspace_lost")


@in_loop
async def test_p13_the_approver_is_told_of_a_load_that_was_repaired_behind_a_build(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, build = house.agent, job("models", behavior=LATEST, schedule={"after": "load"})
        await house.apply(job("load"), build, report(dependencies=[{"job": "models"}]))
        await decide(house, "Reject")
        await agent.ok("POST", REPAIRS, {"project": "p"})
        asked = await question(agent)
        await act(house, (await house.run("load"))["id"], "mark", **BAD)
        await house.repair(project="p", stale=True)
        assert "changed after" in str((await agent.ok("POST", decision(asked), {"options": ["Approve"]}))["notes"])
        await house.rest()
        assert not any("publish" in line for line in house.written)
        await agent.ok("POST", REPAIRS, {"project": "p", "stale": True})
        await decide(house)
        assert (house.written[-2:], await house.wrong()) == (["report.build 1 v1", "report.publish 1 ok"], (0, 0))
