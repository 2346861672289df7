"""`prime repair --all`, typed against an agent: its plan, its risks, its questions and its exit code."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agent.cli.commands import goals
from agent.days.repair.planning import risks
from tests.api import webhooks
from tests.api.backfilling import ALL, days, taken
from tests.api.dbt_jobs import INCREMENTAL, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import BAD, LATEST, PLANS, Warehouse, dismiss, job, settle, warehouse
from tests.cli.terminal import Answer, prime

# Released scripts match these values of `risk`.
DOUBLES = "a task that appends doubles its rows"
OLDER = "an old day may replace newer data"
CANCELLED = "an operator has cancelled it"
DISMISSED = "an operator has dismissed it"


async def typed(house: Warehouse, line: str, answers: str = "", folder: Path | None = None) -> Answer:
    host = {"PRIME_HOST": str(house.agent.client.make_url(""))}
    words = shlex.split(line.removeprefix("prime "))
    return await asyncio.to_thread(prime, *words, stdin=answers, env=host, folder=folder)


async def risks_of(house: Warehouse, **sent: Any) -> list[tuple[str, list[str], str]]:
    plan = (await house.agent.ok("POST", PLANS, {"all": True, **sent}))["plan"]
    return [(risk["risk"], risk["jobs"], risk["needs"]) for risk in plan["risks"]]


def command_for_rest(answer: Answer) -> str:
    (command,) = re.findall(r"prime repair --all.*", answer.err)
    return str(command)


@asynccontextmanager
async def troubled(root: Path) -> AsyncIterator[Warehouse]:
    """The load of day 1 is marked as failed, `whole` lacks a day before its last success, and `fees` is cancelled."""
    async with warehouse(root) as house:
        house.down = {"whole 1"}
        house.slow = {"fees"}
        await house.apply(job("fees"))
        await house.agent.until(lambda: house.written)
        await house.act("fees", "cancel")
        await settle(house, job("load"), job("report", "load"), job("whole", days=2, behavior={}), ticks=3)
        await house.repair(**days(1, 2, jobs=["whole"]))
        await house.act("load", "mark", **BAD)
        house.down = set()
        house.slow = set()
        house.written.clear()
        yield house


@in_loop
async def test_yes_takes_no_risk_that_needs_an_option_and_prints_the_command_for_the_rest(tmp_path: Path) -> None:
    async with troubled(tmp_path) as house:
        assert (await typed(house, "problems")).out.splitlines()[-1] == "repair all   prime repair --all"
        assert await risks_of(house) == [
            (DOUBLES, ["p/load", "p/report"], ""),
            (OLDER, ["p/whole"], "--older"),
            (CANCELLED, ["p/fees"], "--include p/fees@2024-01-01"),
        ]

        first = await typed(house, "repair --all --yes --wait")
        assert (first.code, taken(house)) == (1, ["load 1", "report 1"])
        assert re.search("an operator cancelled it +fees +--include fees@2024-01-01", first.out)
        assert re.search("duplicate rows +load, report", first.out)
        assert command_for_rest(first) == "prime repair --all --older --include p/fees@2024-01-01"

        second = await typed(house, f"{command_for_rest(first)} --yes --wait -o json")
        assert (second.code, sorted(taken(house))) == (0, ["fees 1", "whole 1"])
        accepted = [(risk["risk"], risk["option"]) for risk in second.json()["plan"]["risks"]]
        assert accepted == [(OLDER, None), (CANCELLED, None)]
        assert (await typed(house, "problems --strict")).code == 0
        assert (await typed(house, "repair --all --yes --wait")).code == 0


@in_loop
async def test_a_terminal_asks_about_each_option_and_the_default_is_no(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(goals, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True)))
    async with troubled(tmp_path) as house:
        done = await typed(house, "repair --all --wait", answers="\ny\ny\n")
        assert (done.code, sorted(taken(house))) == (1, ["fees 1", "load 1", "report 1"])
        assert command_for_rest(done) == "prime repair --all --older"


@in_loop
async def test_the_plan_and_the_exit_code_keep_to_the_chosen_jobs_and_days(tmp_path: Path) -> None:
    async with troubled(tmp_path) as house:
        assert (await typed(house, "repair --all whole --day 2024-01-02 --yes --wait")).code == 0
        assert (await typed(house, "repair --all whole --dry-run --wait")).code == 0
        assert (await typed(house, "repair --all whole --yes --wait")).code == 1
        assert taken(house) == []

        offered = (await typed(house, "problems --job load -p p")).out.splitlines()[-1].removeprefix("repair all")
        done = await typed(house, f"{offered.strip()} --yes --wait")
        assert (done.code, taken(house)) == (0, ["load 1", "report 1"])
        assert await risks_of(house, **{"except": ["whole", "fees"]}) == []


@in_loop
async def test_a_dismissed_input_is_a_risk_and_a_long_command_is_cut(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(risks, "NAMED_MAX", 1)
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await house.begin(job("load", days=2), job("report", "load", days=2), ticks=4)
        await dismiss(house, "load")
        house.down = set()
        assert DISMISSED in [risk for risk, _jobs, _needs in await risks_of(house)]
        for day in (1, 2):
            command = command_for_rest(await typed(house, "repair --all --yes"))
            assert command == f"prime repair --all --include p/load@2024-01-0{day}"
            done = await typed(house, f"{command} --yes --wait")
            assert (done.code, taken(house)) == (2 - day, [f"load {day}", f"report {day}"])


@in_loop
async def test_a_failed_event_is_listed_with_its_command_and_fails_the_wait(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await webhooks.apply(house.agent, MOCK_EXIT_CODE="1", QUERY="v1")
        run = (await webhooks.send(house.agent, b"{}"))[1]["run_id"]
        await house.agent.ended(run)
        for options, code in (("--yes", 0), ("--yes --wait", 1)):
            done = await typed(house, f"repair --all {options}")
            assert (done.code, f"prime run retry {run}" in done.out) == (code, True)
        assert "repair all" not in (await typed(house, "problems")).out


@pytest.mark.system
@in_loop
async def test_a_refresh_needs_its_option_also_for_a_model_that_lacks_a_chosen_day(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        house = dbt.house
        dbt.kinds = {"orders": INCREMENTAL}
        await house.apply(job("load", days=3, writes=["raw.orders"], behavior=ALL))
        report = job("report", days=3, reads=["m.margin"], behavior=ALL)
        await dbt.apply(report, config={"INCREMENTAL": "repair"}, days=3, behavior=LATEST)
        await house.repair(**days(1, 3, jobs=["load", "report"]))
        await house.act("load", "mark", 2, **BAD)

        first = await typed(house, "repair --all --yes --wait")
        assert (first.code, dbt.refreshed) == (1, [])
        assert command_for_rest(first) == "prime repair --all --full-refresh"
        refresh = ("a refresh loses rows", ["p/models"], "--full-refresh")
        assert refresh in await risks_of(house, jobs=["models"], **{"from": "2024-01-02", "to": "2024-01-02"})
        assert await risks_of(house, **{"from": "2024-01-01", "to": "2024-01-01"}) == []

        second = await typed(house, f"{command_for_rest(first)} --yes --wait")
        assert (second.code, dbt.refreshed) == (0, ["orders"])


@in_loop
async def test_all_is_refused_with_another_selection(tmp_path: Path) -> None:
    async with troubled(tmp_path) as house:
        assert (await typed(house, "repair --all --match down")).code == 2
        assert await house.agent.refused("POST", PLANS, {"all": True, **days(1, 1)}) == (400, "invalid")


@in_loop
async def test_within_the_folder_of_another_project_the_offered_command_names_its_project(tmp_path: Path) -> None:
    folder = tmp_path / "other"
    assert (await asyncio.to_thread(prime, "init", folder)).code == 0
    async with troubled(tmp_path / "agent") as house:
        offer = (await typed(house, "problems", folder=folder)).out.splitlines()[-1]
        assert offer == "repair all   prime repair --all --project p"
        await typed(house, "repair --all --project p --yes --wait", folder=folder)
        assert taken(house) == ["load 1", "report 1"]
