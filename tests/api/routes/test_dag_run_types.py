"""The types of a DAG's runs. `make airflow-contexts` compares them with Airflow's."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.project.airflow.facts import Dag
from agent.project.airflow.jobs import Translation
from prime._dag_contract import DAG_FILE
from tests.api.dags import PAST
from tests.api.harness import Prime, in_loop, prime
from tests.api.repairing import REPAIRS, REPLAYS
from tests.api.tasks import apply, running

pytestmark = pytest.mark.system

JOBS = "/api/v1/projects/shop/namespaces/n/jobs"
RUNS = "/airflow/shop/api/v2/dags/orders/dagRuns"
FAILS = {"MOCK_EXIT_CODE": "98"}


def orders(config: dict[str, str], minor: int = 4, **facts: Any) -> dict[str, Any]:
    """The request that applies a DAG on Airflow 3.MINOR."""
    dag = {"dag_id": "orders", "job": "orders", "file": "dag.py", "tasks": {"load": {"step": "load"}}, **facts}
    source = AirflowConfig(dags="dags", requirements="")
    made = Translation(
        dag=msgspec.convert(dag, Dag), source=source, major=3, minor=minor, executor="mock", config=config, consumers={}
    )
    job = {key: value for key, value in made.spec("team").items() if key != "files"}
    assets = {name: base64.b64encode(data).decode() for name, data in made.assets().items()}
    return {"specs": [{"path": "orders/job.yaml", "yaml": json.dumps(job), "assets": assets}]}


async def put(agent: Prime, config: dict[str, str], **facts: Any) -> None:
    await agent.ok("POST", JOBS, orders(config, **facts))


async def types(agent: Prime, count: int) -> list[str]:
    """Wait until so many runs have ended. Return the type of the newest run of each date, whose ID stays."""
    rows = agent.replica.table.rows
    await agent.until(lambda: len(rows.finished) >= count and all(one.final for one in rows.replays.values()))
    runs = (await agent.ok("GET", f"{RUNS}?order_by=logical_date"))["dag_runs"]
    assert all(run["dag_run_id"].startswith("scheduled__") for run in runs)
    return [run["run_type"] for run in runs]


@in_loop
async def test_repairs_and_retries_keep_the_type_of_the_run_that_they_replace(tmp_path: Path) -> None:
    daily = {**PAST, "end": "2024-01-03T12:00:00Z", "catchup": True}
    async with prime(tmp_path) as agent:
        agent.start("schedules")
        await put(agent, FAILS, schedule=daily)
        assert await types(agent, 3) == ["scheduled"] * 3  # catch-up
        await agent.ok(
            "POST", REPLAYS, {"project": "shop", "job": "orders", "start": "2024-01-03", "end": "2024-01-03"}
        )
        expected = ["scheduled", "backfill", "scheduled"]
        assert await types(agent, 4) == expected

        await agent.ok("POST", REPAIRS, {"project": "shop", "older": True})
        assert await types(agent, 7) == expected
        await put(agent, {}, schedule=daily)
        for run in (await agent.ok("GET", RUNS))["dag_runs"]:
            await agent.ok("POST", f"/api/v1/runs/{run['prime_run_id']}/retry", {"latest": True})
        assert await types(agent, 10) == expected
        (found,) = (await agent.ok("GET", f"{RUNS}?run_type=backfill"))["dag_runs"]
        assert (found["triggered_by"], found["state"]) == ("backfill", "success")


@pytest.mark.parametrize("left_out", [(), ("exact_context", "release")], ids=["applied", "stored without the key"])
@in_loop
async def test_a_backfill_has_its_own_type(tmp_path: Path, left_out: tuple[str, ...]) -> None:
    request = orders({}, schedule=PAST)
    assets = request["specs"][0]["assets"]
    written = json.loads(base64.b64decode(assets[DAG_FILE]))
    assert (written["exact_context"], written["release"]) == (True, [3, 4])  # a worker of 0.30.0 needs both
    stored = {key: value for key, value in written.items() if key not in left_out}
    assets[DAG_FILE] = base64.b64encode(json.dumps(stored).encode()).decode()
    async with prime(tmp_path) as agent:
        agent.start("schedules")
        await agent.ok("POST", JOBS, request)
        await agent.ok("POST", REPAIRS, {"project": "shop", "backfill": {"from": "2024-01-02", "to": "2024-01-02"}})
        assert await types(agent, 2) == ["backfill"] * 2


@in_loop
async def test_the_repair_of_a_tick_that_predates_the_schedule_is_a_backfill(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        agent.start("schedules")
        await put(agent, {}, schedule=PAST)
        ticks = [{"job": "orders", "scheduled_at": "2024-01-02T02:00:00Z"}]
        await agent.ok("POST", REPAIRS, {"project": "shop", "ticks": ticks})
        assert await types(agent, 1) == ["backfill"]


@pytest.mark.parametrize(("minor", "run_type"), [(2, "manual"), (3, "operator_triggered")])
@in_loop
async def test_a_run_that_a_task_started_keeps_its_type_when_a_user_retries_it(
    tmp_path: Path, minor: int, run_type: str
) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, FAILS, minor=minor)
        await apply(agent, "asks", "shop", api=True)
        task = await running(agent, "asks", "shop")
        _status, answer = await task.ask("projects/shop/jobs/orders/runs", {"params": {"run_id": "mine"}}, "run-id:1")
        await agent.ended(answer["run"]["id"])
        await put(agent, {}, minor=minor)
        await agent.ok("POST", f"/api/v1/runs/{answer['run']['id']}/retry", {"latest": True})
        run = await agent.ok("GET", f"{RUNS}/mine")
        assert run["prime_run_id"] != answer["run"]["id"]
        assert (run["run_type"], run["triggered_by"], run["external_trigger"]) == (run_type, "operator", True)
        (state,) = (await task.ask("projects/shop/jobs/orders/states?run_id=mine"))[1]["runs"]
        assert state["initiator"] == (await task.ask(f"runs/{state['id']}"))[1]["initiator"] == "task"


@pytest.mark.parametrize("allowed", ["manual", "operator_triggered", "backfill"])
@in_loop
async def test_a_request_for_a_type_of_run_that_the_dag_does_not_allow_is_refused(tmp_path: Path, allowed: str) -> None:
    async with prime(tmp_path) as agent:
        await put(agent, {}, schedule=PAST, allowed_run_types=["scheduled", allowed])
        await apply(agent, "asks", "shop", api=True)
        task = await running(agent, "asks", "shop")
        replay = {"project": "shop", "job": "orders", "start": "2024-01-03", "end": "2024-01-03"}
        backfill = {"project": "shop", "backfill": {"from": "2024-01-01", "to": "2024-01-01"}}
        responses = [
            ("manual", await agent.call("POST", "/api/v1/projects/shop/jobs/orders/runs", {})),
            ("manual", await agent.call("POST", RUNS, {"logical_date": None})),
            ("operator_triggered", await task.ask("projects/shop/jobs/orders/runs", {}, "key")),
            ("backfill", await agent.call("POST", REPAIRS, backfill)),
            ("backfill", await agent.call("POST", REPLAYS, replay)),
        ]
        for kind, (status, body, *_headers) in responses:
            assert (status < 300, "allowed_run_types" in str(body)) == (kind == allowed, kind != allowed), body
