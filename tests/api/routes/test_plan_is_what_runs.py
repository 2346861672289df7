"""The plan of a backfill is what runs, and what it leaves undone is a problem that a repair ends."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.api.backfilling import ALL, daily, days, taken, weekly
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import REPAIRS, REPLAYS, WINDOW, day, job, short, warehouse

pytestmark = pytest.mark.system


LATEST = {**ALL, "needs_ticks": "latest"}
JOB = "/api/v1/projects/p/jobs"


async def all_runs(house):
    """All runs, once the schedules have made those that are due."""
    rows = house.agent.replica.table.rows
    await house.agent.until(lambda: not rows.runs and not any(row.pending for row in rows.schedules.values()))
    return sorted(map(short, (await house.agent.ok("GET", "/api/v1/runs?limit=1000"))["runs"]))


async def begun(house, sent):
    """Start a backfill, and return its id when one of its runs is at work."""
    started = (await house.agent.ok("POST", REPAIRS, sent))["repair"]
    await house.agent.until(lambda: any(run.begun for run in house.agent.replica.table.rows.runs.values()))
    return started["id"]


async def cancel(house, replay):
    await house.agent.ok("POST", f"{REPLAYS}/{replay}/cancel", {})
    await house.rest()
    house.slow.clear()
    house.written.clear()


@in_loop
async def test_jobs_that_run_after_a_backfilled_one_get_only_the_planned_runs(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        after = {"after": "load"}
        shifted = daily("shifted", schedule=after, task={"window": {**WINDOW, "offset": "24h"}})
        await house.apply(daily("load"), daily("build", schedule=after, behavior=LATEST), shifted)
        await house.repair(**days(20, 20))
        before = await all_runs(house)
        planned, _left = await house.plan(**days(3, 5))
        assert [tick for tick in planned if tick.startswith("build")] == ["build 20"]
        assert "shifted 5" in planned  # it has the data of another day, and follows `load 5`
        await house.repair(**days(3, 5))
        assert await all_runs(house) == sorted(before + planned)
        assert await house.wrong() == (0, 0)


@in_loop
async def test_a_cancel_leaves_nothing_that_starts_later(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("build", schedule={"after": "load"}, behavior=LATEST))
        house.slow.add("load 3")
        replay = await begun(house, days(1, 5, parallel=1))
        await house.agent.until(lambda: "load 3 v1" in house.written)
        assert (await problems(house.agent))["open_ticks"] == 0
        await cancel(house, replay)
        assert await all_runs(house) == ["load 1", "load 2", "load 3"]


@in_loop
async def test_problems_show_the_blocked_ticks_of_a_backfill_and_a_repair_finishes_them(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("sum", "load"), daily("mart", "sum"), weekly("report", "sum"))
        house.down.add("load 4")
        assert (await house.repair(**days(1, 9)))["blocked"] == 3
        (group,) = (await problems(house.agent))["problems"]
        assert [(one["job"], one["count"]) for one in group["roots"]] == [("load", 1)]
        assert {(one["job"], one["kind"], one["count"]) for one in group["blocks"]} == {
            (name, "blocked", 1) for name in ("sum", "mart", "report")
        }
        house.written.clear()
        assert ((await house.repair())["state"], taken(house)) == ("failed", [])  # nothing does without its input
        house.down.clear()
        await house.repair(problems=[group["id"]])
        assert sorted(taken(house)) == ["load 4", "mart 4", "report 9", "sum 4"]
        assert await house.wrong() == (0, 0)


@in_loop
async def test_ticks_that_a_backfill_has_queued_are_no_problem(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down.add("load")
        await house.begin(job("load", days=4, writes=["raw"], behavior={**ALL, "catch_up": True}), ticks=4)
        house.down.clear()
        house.slow.add("load")
        replay = await begun(house, days(1, 3, parallel=1))
        found = await problems(house.agent)
        assert [(one["kind"], one["since"]) for one in found["problems"]] == [("failed", day(4))]
        assert found["open_ticks"] == 1
        table = await house.agent.ok("GET", "/api/v1/table?name=raw&project=p")
        assert [one["cell"] for one in table["ticks"]] == ["missing", "running", "running", "running"]
        await cancel(house, replay)
        assert (await problems(house.agent))["open_ticks"] == 4


@in_loop
async def test_a_resume_names_changed_jobs_and_latest_runs_them_as_they_are_applied(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("sum", "load"))
        house.slow.add("load")
        replay = await begun(house, days(1, 2, parallel=1))
        path = f"{REPLAYS}/{replay}"
        await cancel(house, replay)
        assert (await house.agent.ok("GET", path))["changed"] == []
        await house.apply(daily("load", query="v2"))
        assert (await house.agent.ok("GET", path))["changed"] == ["p/load"]

        house.slow.add("load")
        (note,) = (await house.agent.ok("POST", f"{path}/resume", {}))["notes"]
        assert "changed" in note
        await house.agent.until(lambda: house.written)
        assert house.written == ["load 1 v1"]
        await cancel(house, replay)

        await house.apply(daily("load", task={"window": {**WINDOW, "size": "48h"}}))
        assert await house.agent.refused("POST", f"{path}/resume", {"latest": True}) == (409, "plan_changed")
        await house.apply(daily("load", query="v2"))
        assert (await house.agent.ok("POST", f"{path}/resume", {"latest": True}))["notes"] == []
        await house.rest()
        assert sorted(house.written) == ["load 1 v2", "load 2 v2", "sum 1 v1", "sum 2 v1"]


@in_loop
async def test_a_replay_that_is_resumed_with_the_latest_job_keeps_its_config(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load", query="broken"))
        sent = {"project": "p", "job": "load", "start": day(1), "config": {"QUERY": "own"}}
        replay = (await house.agent.ok("POST", REPLAYS, sent))["replay"]["id"]
        await house.rest()
        await house.apply(daily("load"))
        await house.agent.ok("POST", f"{REPLAYS}/{replay}/resume", {"failed": True, "latest": True})
        await house.rest()
        assert house.written == ["load 1 own"]


@in_loop
async def test_a_pipeline_is_refused_if_a_job_would_get_one_value_of_many(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(daily("load"), daily("sum", "load", inputs=["load"]), weekly("mail", "sum"))
        await house.apply(weekly("report", "load") | {"inputs": ["load"]})
        sent = {"scope": "upstream", "scheduled_at": day(9)}
        assert await house.agent.refused("POST", f"{JOB}/report/pipelines", sent) == (422, "incomplete_input")
        assert len((await house.agent.ok("POST", f"{JOB}/mail/pipelines", sent))["pipeline"]["runs"]) == 3


@in_loop
async def test_a_week_that_one_skipped_day_has_skipped_is_missing_until_a_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        week = weekly("report", "load") | {"writes": ["weeks"]}
        await house.apply(daily("load", task={"skip_exit_code": [3]}), daily("sum", "load"), week)
        house.down.add("load 4")
        await house.repair(**days(1, 9))
        (group,) = (await problems(house.agent))["problems"]
        assert [(one["job"], one["state"]) for one in group["roots"]] == [("report", "input_skipped")]
        assert "trigger_rule" in group["advice"][-1]
        assert (await house.agent.ok("GET", "/api/v1/table?name=weeks&project=p"))["state"] == "open"
        house.written.clear()
        await house.apply(week | {"dependencies": [{"job": "load", "trigger_rule": "none_failed_min_one_success"}]})
        await house.repair()
        assert (taken(house), await house.wrong()) == (["report 9"], (0, 0))
