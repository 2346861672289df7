"""What a team cannot take from another over time: after a move, a deletion or a race, and in tests (P8)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from agent.runtable import commands as c
from agent.runtable.handlers import projects_for_tests
from agent.service.jobs.job_checker import JobChecker
from tests.api.harness import in_loop
from tests.api.teams import MARKER, SHOP, TICK, marked, spec, teams
from tests.api.tokens import RUNS, TOKENS, bearer

PAY, ADS, TESTS = f"{SHOP}/namespaces/pay", f"{SHOP}/namespaces/ads", "/api/v1/tests"
FAILS = {"MOCK_EXIT_CODE": "1"}
TAKEN, NOT_ALLOWED = (409, "job_elsewhere"), (403, "not_allowed")


@in_loop
async def test_p8_other_bytes_do_not_prove_that_a_team_has_an_archive(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await world.apply("ads", marked())
        named = {**marked("copy"), "archives": {}}
        forged = {**named, "archives": dict.fromkeys(marked()["archives"], "eA==")}
        assert await agent.refused("POST", f"{PAY}/jobs", {"specs": [forged]}, headers=token) == (422, "invalid_files")
        assert await agent.refused("POST", f"{PAY}/jobs", {"specs": [named]}, headers=token) == (409, "files_missing")


@in_loop
async def test_p13_the_name_of_a_deleted_job_stays_with_its_namespace(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, pay, ads = world.agent, await world.token("user@shop/pay"), await world.token("user@shop/ads")
        await world.apply("ads", spec("former"))
        await world.apply("pay", spec("refunds"))
        await world.replay("former")
        await agent.ok("POST", f"{SHOP}/jobs/former/rename", {"name": "clicks"})
        await agent.ok("POST", f"{SHOP}/schedules/disable", {"jobs": ["clicks"], "reason": MARKER})
        await agent.ok("DELETE", f"{ADS}/jobs/clicks", headers=ads)
        for name in ("clicks", "former"):
            requests: list[tuple[str, dict[str, Any]]] = [
                (f"{PAY}/jobs", {"specs": [spec(name)], "move": True}),
                (f"{PAY}/plan", {"specs": [spec(name)]}),
                (f"{PAY}/runs", {"spec": spec(name)}),
                (f"{SHOP}/jobs/refunds/rename", {"name": name}),
            ]
            for path, sent in requests:
                assert await agent.refused("POST", path, sent, headers=pay) == TAKEN, (path, name)
        await agent.ok("POST", f"{ADS}/jobs", {"specs": [spec("clicks")]}, headers=ads)
        record = f"{SHOP}/jobs/clicks/record"
        assert "success" in {ticks["state"] for ticks in (await agent.ok("GET", record, headers=ads))["ranges"]}

        await agent.ok("DELETE", f"{ADS}/jobs/clicks", headers=ads)
        both = await world.token("user@shop/ads", "user@shop/pay")
        await agent.ok("POST", f"{SHOP}/jobs/refunds/rename", {"name": "clicks"}, headers=both)
        assert "success" not in {ticks["state"] for ticks in (await agent.ok("GET", record, headers=pay))["ranges"]}


@in_loop
async def test_p8_a_command_changes_no_job_that_another_team_got_after_its_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        await world.apply("pay", *map(spec, ("stops", "starts", "imports", "renamed")))
        await agent.ok("POST", f"{SHOP}/schedules/disable", {"jobs": ["starts"], "reason": "why"})
        requests: dict[str, tuple[str, dict[str, Any]]] = {
            "stops": (f"{SHOP}/schedules/disable", {"jobs": ["stops"], "reason": "why"}),
            "starts": (f"{SHOP}/schedules/enable", {"jobs": ["starts"]}),
            "imports": (f"{SHOP}/jobs/imports/imported", {"scheduled_at": TICK, "state": "success"}),
            "runs": (f"{PAY}/runs", {"spec": spec("runs")}),
            "named": (f"{SHOP}/jobs/renamed/rename", {"name": "named"}),
        }
        propose, names = agent.replica.propose, list(requests)

        async def overtaken(command: Any) -> Any:
            if isinstance(command, c.DisableSchedules | c.EnableSchedules | c.ImportRun | c.SubmitRun | c.RenameJob):
                await world.apply("ads", spec(names[0]), move=True)
            if isinstance(command, c.RenameJob):
                await agent.ok("DELETE", f"{ADS}/jobs/named")
            return await propose(command)

        monkeypatch.setattr(agent.replica, "propose", overtaken)
        for name, (path, sent) in requests.items():
            assert await agent.refused("POST", path, sent, headers=token) == TAKEN, name
            names.remove(name)


@in_loop
async def test_p8_an_operator_carries_no_override_into_another_namespace(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay", "operator@shop/ads")
        sent = {"spec": spec("clicks", config=FAILS), "config": {"IMAGE": "of-pay"}}
        run = (await agent.ok("POST", f"{PAY}/runs", sent, headers=token))["run"]["id"]
        await agent.ended(run)
        await world.apply("ads", marked())
        status, problem = await agent.call("POST", f"{RUNS}/{run}/retry", {"latest": True}, headers=token)
        assert (status, "user@shop/ads to override config IMAGE" in str(problem)) == (403, True)


@in_loop
async def test_p8_a_retry_leaves_out_the_later_runs_of_another_namespace(tmp_path: Path) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("operator@shop/pay")
        job = spec("clicks", config=FAILS, behavior={"retry": {"count": 0}, "depends_on_past": True})
        await world.apply("ads", job)
        _replay, later = await world.replay("clicks", end="2024-01-03")
        await world.apply("pay", job, move=True)
        _replay, first = await world.replay("clicks")
        plan, retry = f"{RUNS}/{first}/plans", {"action": "retry"}
        assert (await agent.ok("POST", plan, retry))["later_runs"] == [later]
        assert (await agent.ok("POST", f"{SHOP}/jobs/clicks/retry", {"runs": [first]}, headers=token))["names"] == [
            first
        ]


@in_loop
async def test_p8_no_hint_names_the_test_of_another_team(tmp_path: Path) -> None:
    """The name leads to the folder of the test, which every user of the host may write."""
    async with teams(tmp_path) as world:
        agent, pay, ads = world.agent, await world.token("user@shop/pay"), await world.token("user@shop/ads")
        name = (await agent.ok("POST", TESTS, {"project": "shop"}, headers=ads))["project"]
        for path in ("jobs", "schedules", "problems", "overview", "days"):
            _status, answer = await agent.call("GET", f"/api/v1/{path}?project={name[:-1]}_", headers=pay)
            assert name not in str(answer), path
        assert name in str(await agent.call("GET", f"/api/v1/jobs?project={name[:-1]}_"))


@in_loop
async def test_p12_a_team_has_its_share_of_the_tests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(projects_for_tests, "OF_TEAM_MAX", 1)
    async with teams(tmp_path) as world:
        agent, shop = world.agent, {"project": "shop"}
        plain = bearer((await agent.ok("POST", TOKENS, {"name": "plain", "role": "user"}))["token"])
        for grant in ("user@shop/pay", "user@shop/ads", "user@shop"):
            token, colleague = await world.token(grant), await world.token(grant)
            test = (await agent.ok("POST", TESTS, shop, headers=token))["project"]
            await agent.ok("PUT", f"/api/v1/projects/{test}", {"variables": {}}, headers=token)
            assert await agent.refused("POST", TESTS, shop, headers=colleague) == (429, "too_many_tests")
            assert await agent.refused("POST", TESTS, {"project": test}, headers=token) == (422, "invalid")
            await agent.ok("POST", TESTS, shop, headers=plain)


@in_loop
async def test_p8_the_project_of_an_ended_test_does_not_become_an_ordinary_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("user@shop/pay")
        name = (await agent.ok("POST", TESTS, {"project": "shop"}, headers=token))["project"]
        check = JobChecker.check_changes

        async def ended_meanwhile(*args: Any) -> Any:
            await agent.ok("DELETE", f"{TESTS}/{name}")
            return await check(*args)

        monkeypatch.setattr(JobChecker, "check_changes", ended_meanwhile)
        path, sent = f"/api/v1/projects/{name}/namespaces/pay/jobs", {"specs": [spec("refunds")]}
        assert await agent.refused("POST", path, sent, headers=token) == (404, "unknown_project")


@in_loop
async def test_p8_an_operator_gives_no_results_to_the_instances_of_a_test(tmp_path: Path) -> None:
    """A template can put a given output into the script of a real instance."""
    async with teams(tmp_path) as world:
        agent, token = world.agent, await world.token("operator@shop")
        test = f"/api/v1/projects/{(await agent.ok('POST', TESTS, {'project': 'shop'}))['project']}"
        await agent.ok("POST", f"{test}/namespaces/pay/jobs", {"specs": [spec("refunds")]})
        sent = {"given": {"refunds/container": [{"outputs": {"table": "$(id)"}}]}}
        for last in ("runs", "pipelines"):
            assert await agent.refused("POST", f"{test}/jobs/refunds/{last}", sent, headers=token) == NOT_ALLOWED
