"""The import of a DAG's results and status from Airflow, and the takeover that follows it."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from agent.runtable.ticks.tick_record import state_of
from agent.service.schedules.captured_status import status_of, status_row
from agent.util.timestamps import milliseconds
from tests.api.dags import dag_files
from tests.api.harness import Prime, in_loop, prime

pytestmark = pytest.mark.system

PROJECT = "/api/v1/projects/p"
EARLIER, LATER, LATEST = (f"2026-03-05T1{hour}:00:00Z" for hour in range(3))
FIVE_DAYS = {
    "timetable": "CronTriggerTimetable",
    "crons": ["0 2 * * *"],
    "start": "2024-01-01T00:00:00Z",
    "end": "2024-01-05T12:00:00Z",
}


def tick(day: int) -> str:
    return f"2024-01-0{day}T02:00:00Z"


def result(day: int, state: str = "success", minute: int = 1) -> dict[str, str]:
    times = {"started_at": f"2024-01-0{day}T02:0{minute}:00Z", "finished_at": f"2024-01-0{day}T02:30:00Z"}
    return {"scheduled_at": tick(day), "state": state, **times}


async def apply(agent: Prime, *dag_ids: str, more: tuple[dict[str, Any], ...] = (), **schedule: Any) -> None:
    await agent.ok("PUT", PROJECT, {"config": {"scheduler": "external"}, "namespaces": {"n": {}}})
    specs = [file for dag_id in dag_ids for file in dag_files(dag_id, schedule=FIVE_DAYS | schedule)]
    await agent.ok("POST", f"{PROJECT}/namespaces/n/jobs", {"specs": [*specs, *more]})
    agent.start("schedules", "replays")


async def load(agent: Prime, job: str, *results: dict[str, str], at: str = EARLIER, **status: object) -> int:
    body = {"captured_at": at, "results": results, "paused": True, "complete": True, **status}
    return (await agent.ok("POST", f"{PROJECT}/jobs/{job}/imported-runs", body))["imported"]


async def enable(agent: Prime, *jobs: str, **options: bool) -> list[str]:
    return (await agent.ok("POST", f"{PROJECT}/schedules/enable", {"jobs": jobs, **options}))["names"]


async def own_ticks(agent: Prime, job: str, last: int) -> list[str]:
    """Wait for the success of a day on prime, and return the ticks that its schedule has run."""

    await succeeded(agent, job, last)
    return sorted(
        run["scheduled_at"] for run in (await agent.ok("GET", f"/api/v1/runs?job={job}&origin=schedule"))["runs"]
    )


async def succeeded(agent: Prime, job: str, *days: int) -> None:
    """Wait until some days of a job have succeeded, and no run is left."""
    table = agent.replica.table
    ticks = [milliseconds(datetime.fromisoformat(tick(day))) for day in days]
    await agent.until(lambda: not table.rows.runs and all(state_of(table, "p", job, at) == "success" for at in ticks))


async def open_ticks(agent: Prime) -> list[tuple[str, int]]:
    problems = (await agent.ok("GET", "/api/v1/problems?project=p"))["problems"]
    return sorted((one["kind"], one["root_ticks"]) for one in problems)


@pytest.mark.parametrize(
    ("catchup", "last", "days", "problems"),
    [(False, 4, [5], []), (False, 2, [5], [("missed", 2)]), (True, 2, [3, 4, 5], [])],
)
@in_loop
async def test_p2_a_takeover_neither_repeats_nor_hides_an_interval(
    tmp_path: Path, *, catchup: bool, last: int, days: list[int], problems: list[tuple[str, int]]
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", catchup=catchup)
        await load(agent, "orders", result(last))
        await load(agent, "orders", *map(result, range(1, last + 1)), at=LATER)
        await enable(agent, "orders")
        assert await own_ticks(agent, "orders", 5) == [*map(tick, days)]
        assert await open_ticks(agent) == problems


@in_loop
async def test_every_result_arrives_once_with_its_times_and_never_undoes_a_repair(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders")
        results = [result(1), result(2, "failed"), result(3), result(4)]
        assert [await load(agent, "orders", *results) for _ in range(2)] == [4, 0]
        results[3] = result(4, minute=7)  # it was cleared in Airflow
        assert await load(agent, "orders", *results, at=LATER) == 1
        newest = (await agent.ok("GET", "/api/v1/runs?job=orders"))["runs"][0]
        assert (newest["started_at"], newest["finished_at"]) == (results[3]["started_at"], results[3]["finished_at"])

        await enable(agent, "orders")
        assert await own_ticks(agent, "orders", 5) == [tick(5)]
        assert await open_ticks(agent) == [("failed", 1)]
        backfill = {"project": "p", "backfill": {"from": "2024-01-01", "to": "2024-01-05"}}
        assert (await agent.ok("POST", "/api/v1/repairs", backfill))["plan"]["total"] == 0
        named = {"project": "p", "ticks": [{"job": "orders", "scheduled_at": tick(2)}], "older": True}
        await agent.ok("POST", "/api/v1/repairs", named)
        await succeeded(agent, "orders", 2)
        assert await load(agent, "orders", *results, at=LATER) == 0
        assert await open_ticks(agent) == []


@in_loop
async def test_p13_a_manual_success_is_stored_once_and_completes_no_tick(tmp_path: Path) -> None:
    manual = {"run_id": "by_hand", "run_type": "manual", "logical_date": tick(5), "run_after": tick(5)}
    async with prime(tmp_path) as agent:
        table = agent.replica.table
        await apply(agent, "orders")
        await load(agent, "orders", result(4), unscheduled=[manual | {"run_id": "cleared_since"}])
        await load(agent, "orders", result(4), at=LATER, unscheduled=[manual])
        assert [one.run_id for one in status_of(table, "p", "orders").unscheduled] == ["by_hand"]
        row = status_row(table, "p", "orders")
        await load(agent, "orders", at=LATER, unscheduled=[manual])
        assert status_row(table, "p", "orders") == row

        await enable(agent, "orders")
        assert await own_ticks(agent, "orders", 5) == [tick(5)]
        assert await open_ticks(agent) == []


@in_loop
async def test_a_job_that_runs_after_a_dag_gets_none_of_its_imported_past(tmp_path: Path) -> None:
    mail = {"version": 3, "name": "mail", "owner": "o", "schedule": {"after": "orders"}}
    mail |= {"task": {"name": "container", "executor": "mock", "config": {"IMAGE": "mail"}}}
    mail |= {"behavior": {"needs_ticks": "all"}}
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", more=({"path": "mail/job.yaml", "yaml": json.dumps(mail)},))
        await enable(agent, "mail")
        await load(agent, "orders", *map(result, range(1, 5)))
        await enable(agent, "orders")
        assert await own_ticks(agent, "mail", 5) == [tick(5)]
        assert await open_ticks(agent) == []


@pytest.mark.parametrize("status", [{"paused": False}, {"running": True}, {"complete": False}])
@in_loop
async def test_a_dag_that_airflow_may_still_run_waits_for_a_newer_capture(
    tmp_path: Path, status: dict[str, bool]
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", "rates", "stock")
        for job in ("orders", "rates"):
            await load(agent, job, at=LATER, **status)
        assert await agent.refused("POST", f"{PROJECT}/schedules/enable", {"jobs": ["stock", "orders"]}) == (
            409,
            "stale",
        )
        assert (await agent.call("PATCH", "/airflow/p/api/v2/dags/orders", {"is_paused": False}))[0] == 409
        older = {"captured_at": EARLIER, "paused": True, "complete": True}
        assert await agent.refused("POST", f"{PROJECT}/jobs/orders/imported-runs", older) == (409, "stale")

        await load(agent, "orders", at=LATEST)
        assert await enable(agent, "stock", "orders") == ["stock", "orders"]
        assert await enable(agent, "rates", ignore_capture=True) == ["rates"]
        await agent.ok("POST", f"{PROJECT}/schedules/disable", {"jobs": ["rates"], "reason": "maintenance"})
        assert await enable(agent, "rates") == ["rates"]  # it has been taken over


@in_loop
async def test_enabling_all_jobs_leaves_out_the_dags_that_airflow_had_paused_before_the_move(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "moved", "retired", "new_dag")
        await load(agent, "moved", paused=False)
        for job in ("moved", "retired"):
            await load(agent, job, at=LATER)
        assert await enable(agent, "moved", "retired", "new_dag", skip_paused=True) == ["moved", "new_dag"]
        assert await enable(agent, "retired") == ["retired"]
