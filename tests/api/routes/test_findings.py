"""The one list of the kinds of problems: `counts`, the headline, `--check` and `--strict`."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from agent.cli.commands.problems import summary
from agent.days.findings import Found, Kind, counted
from tests.api.harness import Prime, in_loop, prime
from tests.api.repairing import job, settle, warehouse
from tests.cli import terminal

PROBLEMS = "/api/v1/problems?consistent=true"
NOTHING = {
    "missing": 0,
    "stale": 0,
    "doubtful": 0,
    "uncovered": 0,
    "outdated_models": 0,
    "failing_jobs": 0,
    "failed_events": 0,
    "exposed_keys": 0,
    "deadlocks": 0,
    "failed_callbacks": 0,
    "undelivered_alerts": 0,
    "ending_schedules": 0,
}


async def typed(agent: Prime, *words: str) -> Any:
    env = {"PRIME_HOST": str(agent.client.make_url(""))}
    return await asyncio.to_thread(terminal.prime, "problems", *words, env=env)


async def exit_codes(agent: Prime, *words: str) -> tuple[int, int]:
    """Return the exit codes with `--check` and with `--strict`."""
    return (await typed(agent, *words, "--check")).code, (await typed(agent, *words, "--strict")).code


@in_loop
async def test_a_new_kind_reaches_the_headline_and_both_exit_codes_without_an_edit(tmp_path: Path) -> None:
    async def find(_sources: object, _question: object, report: Any) -> Found:
        return Found(report, count=2, entries=2, shown=0)

    async with prime(tmp_path) as agent:
        report = await agent.ok("GET", PROBLEMS)
        assert (report["counts"], report["findings"]) == (NOTHING, [])
        assert await exit_codes(agent) == (0, 0)

        kinds = agent.service.findings.kinds
        kinds.append(Kind("leaks", find, counted("leak", "leaks"), "Some pipes leak"))
        report = await agent.ok("GET", PROBLEMS)
        assert report["counts"] == NOTHING | {"leaks": 2}
        assert [finding["verdict"] for finding in report["findings"]] == ["Some pipes leak"]
        assert (await typed(agent)).out.splitlines()[0] == "no missing ticks; 2 leaks"
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("sys.stdout.isatty", lambda: True)
            assert summary(report) == "2 leaks"
        assert await exit_codes(agent) == (0, 1)

        kinds.append(Kind("fires", find, counted("fire", "fires"), "Some pipes burn", fails_check=True))
        assert await exit_codes(agent) == (1, 1)


@in_loop
async def test_strict_fails_for_stale_ticks_also_if_only_their_root_is_selected(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await settle(house, job("load"), job("report", "load"), ticks=2)
        assert await exit_codes(agent) == (0, 0)

        await house.repair(
            project="p", jobs=["load"], backfill={"from": "2024-01-01", "to": "2024-01-01", "again": True}
        )
        assert (await agent.ok("GET", PROBLEMS))["counts"] == NOTHING | {"stale": 1}
        assert await exit_codes(agent) == (0, 1)
        assert await exit_codes(agent, "--job", "load") == (0, 1)
        assert await exit_codes(agent, "--from", "2025-01-01") == (0, 0)

        await settle(house, job("broken", days=2, query="broken"), ticks=5)
        report = await agent.ok("GET", PROBLEMS)
        assert report["counts"] == NOTHING | {"missing": 2, "stale": 1}
        assert await exit_codes(agent) == (1, 1)


@pytest.mark.parametrize(("days_left", "check"), [(30, 0), (-1, 1)])
@in_loop
async def test_a_list_of_times_fails_strict_before_its_end_and_check_after_it(
    tmp_path: Path, days_left: int, check: int
) -> None:
    last = datetime.now(UTC) + timedelta(days=days_left)
    schedule = {"start_date": "2024-01-01", "times": [f"{last:%FT%TZ}"]}
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await house.apply(job("close", schedule=schedule, behavior={}))
        report = await agent.ok("GET", PROBLEMS)
        assert report["counts"] == NOTHING | {"ending_schedules": 1}
        assert await exit_codes(agent) == (check, 1)
