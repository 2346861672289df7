"""The import of asset state and events from Airflow. `make airflow-cutover` plays a whole move."""

from __future__ import annotations

import json
import uuid
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from agent.service.dags import asset_imports
from agent.util.timestamps import moment
from prime._dag_assets import EMPTY_SET
from tests.api.dags import dag_files, publisher_files
from tests.api.harness import Prime, in_loop, prime
from tests.api.tasks import Task

pytestmark = pytest.mark.system

JOBS = "/api/v1/projects/p/jobs"
EARLIER, LATER, LATEST = (f"2026-03-05T1{hour}:00:00Z" for hour in range(3))
ORDERS = {"name": "orders", "uri": "orders", "group": "asset", "extra": {}}
GATE = {"MOCK_DURATION_MS": "gate"}


async def apply(agent: Prime, dag_id: str, major: int = 3, **facts: Any) -> None:
    specs = dag_files(dag_id, major, GATE, **facts)
    await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})


async def consumer(agent: Prime, major: int = 3, **schedule: Any) -> None:
    schedule = {"timetable": "AssetTriggeredTimetable", "on_assets": True, "condition": "orders", **schedule}
    await apply(agent, "report", major, schedule=schedule, starts_paused=True)


async def task_of(agent: Prime, job: str, step: str = "load") -> Task:
    run = (await agent.submit(job))["id"]
    attempt = await agent.running(run, step)
    return Task(agent, run, attempt, f"/{agent.worker.attempts[attempt].capability}/api/v1")


async def load(agent: Prime, job: str, at: str = EARLIER, **parts: Any) -> list[str]:
    answer = await agent.ok("POST", f"{JOBS}/{job}/imported-assets", {"captured_at": at, **parts})
    return [f"{one['kind']} {one['result']}" for one in answer["outcomes"]]


def event(number: int, uri: str = "orders", **more: Any) -> dict[str, Any]:
    at = f"2026-03-01T00:{number // 60:02}:{number % 60:02}Z"
    return {"id": number, "uri": uri, "at": at, "source": ["load", f"run{number}", "write", -1], **more}


def shelf(agent: Prime, key: str) -> dict[str, Any]:
    return {name: json.loads(row.value) for name, row in agent.replica.table.rows.shelves.get(key, {}).items()}


async def params_of_runs(agent: Prime, job: str) -> list[dict[str, Any]]:
    runs = (await agent.ok("GET", f"/api/v1/runs?job={job}"))["runs"]
    assert {run["state"] for run in runs} <= {"queued"}
    found = [(await agent.ok("GET", f"/api/v1/runs/{run['id']}"))["params"] for run in runs]
    return sorted(found, key=lambda params: params["asset_events"]["events"][0]["at"])


@in_loop
async def test_a_newer_capture_replaces_imported_state_but_never_what_a_task_has_written(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "loader", tasks={"load": {"assets": [ORDERS], "outlets": ["orders"]}})
        assert await load(agent, "loader", states={"orders": {"row": 1}}) == ["state imported"]
        changes = agent.replica.table.rows.changes
        assert await load(agent, "loader", states={"orders": {"row": 1}}) == ["state unchanged"]
        assert agent.replica.table.rows.changes == changes
        assert await load(agent, "loader", LATER, states={"orders": {"row": 2}}) == ["state imported"]
        older = {"captured_at": EARLIER, "states": {"orders": {"row": 1}}}
        assert await agent.refused("POST", f"{JOBS}/loader/imported-assets", older) == (409, "stale")

        task = await task_of(agent, "loader")
        assert await task.ask("asset-state?asset=orders") == (200, {"value": {"row": 2}})
        for changed in ({"row": 7}, None):  # a cleared state has no row, and must not return either
            _, own = await task.ask("asset-state", {"asset": "orders", "changes": changed})
            assert await load(agent, "loader", LATER, states={"orders": {"row": 2}}) == ["state unchanged"]
            assert await task.ask("asset-state?asset=orders") == (200, own)
        assert await load(agent, "loader", LATEST, states={"orders": {"row": 3}}) == ["state kept"]
        assert await task.ask("asset-state?asset=orders") == (200, {"value": {}})


@in_loop
async def test_a_capture_replaces_the_state_of_trial_runs_until_the_dag_is_taken_over(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "reader", tasks={"load": {"assets": [ORDERS], "inlets": ["orders"]}})
        await apply(agent, "loader", tasks={"load": {"assets": [ORDERS], "outlets": ["orders"]}}, starts_paused=True)
        task = await task_of(agent, "loader")
        for state, outcome in (({}, "state removed"), ({"row": 1}, "state imported"), ({"row": 1}, "state imported")):
            await task.ask("asset-state", {"asset": "orders", "changes": {"row": 7}})
            assert await load(agent, "loader", states={"orders": state}) == [outcome]
            assert await task.ask("asset-state?asset=orders") == (200, {"value": state})

        await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["loader"]})
        await task.ask("asset-state", {"asset": "orders", "changes": {"row": 8}})
        assert await load(agent, "loader", LATER, states={"orders": {"row": 2}}) == ["state kept"]

        back = {"jobs": ["loader"], "reason": "back to Airflow", "external": True}
        await agent.ok("POST", "/api/v1/projects/p/schedules/disable", back)
        assert await load(agent, "loader", LATER, states={"orders": {"row": 2}}) == ["state kept"]
        afterwards = moment(agent.replica.table.rows.time_ms).isoformat()
        assert await load(agent, "loader", afterwards, states={"orders": {"row": 9}}) == ["state imported"]


@in_loop
async def test_the_import_of_a_dag_on_trial_keeps_the_state_that_a_dag_on_prime_has_written(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "loader", tasks={"load": {"assets": [ORDERS], "outlets": ["orders"]}})
        await apply(agent, "reader", tasks={"load": {"assets": [ORDERS], "inlets": ["orders"]}}, starts_paused=True)
        task = await task_of(agent, "loader")
        await task.ask("asset-state", {"asset": "orders", "changes": {"row": 7}})
        assert await load(agent, "reader", states={"orders": {"row": 1}}) == ["state kept"]


@in_loop
async def test_a_dag_takes_over_the_state_of_its_watchers(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        (publisher,) = publisher_files("inbox", "0123abcd")
        specs = [publisher, *dag_files("receive", publishers=["inbox-0123abcd--publish"], starts_paused=True)]
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
        assert (await agent.ok("GET", f"{JOBS}/receive/imported-assets"))["states"] == ["inbox"]
        assert await load(agent, "receive", states={"inbox": {"line": 1}}) == ["state imported"]


@in_loop
async def test_p2_each_complete_set_gets_one_waiting_run_once_airflow_is_paused(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await consumer(agent)
        together = {"source": ["load", "both", "write", -1]}
        events = [event(1), event(2), event(3, "rates"), event(4, "rates", **together), event(5, **together)]
        events.append(event(6, interval=[EARLIER, LATER]))
        queue = {"condition": ["all", "orders", "rates"], "queued": events}
        assert await load(agent, "report", consumer=queue) == ["set imported"]
        assert await params_of_runs(agent, "report") == []
        for result in ("imported", "unchanged"):
            assert await load(agent, "report", consumer=queue, paused=True) == ["set unchanged", *[f"run {result}"] * 2]
        runs = [params["asset_events"]["events"] for params in await params_of_runs(agent, "report")]
        assert [[one["source"][1] for one in events] for events in runs] == [["run1", "run2", "run3"], ["both"] * 2]
        assert [one["source"][1] for one in shelf(agent, "p/n/imports")["queued:report"]["events"]] == ["run6"]
        assert shelf(agent, "p/n/imports")["queued:report"]["interval"] == []  # a run on Airflow 3 takes none

        assert await load(agent, "report", LATER, consumer={"condition": "orders"}) == [
            "set removed",
            *["run removed"] * 2,
        ]
        assert "queued:report" not in shelf(agent, "p/n/imports")


@in_loop
async def test_a_newer_capture_cancels_the_waiting_runs_whose_events_airflow_has_since_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await consumer(agent)
        await load(agent, "report", consumer={"condition": "orders", "queued": [event(1), event(2)]}, paused=True)
        rest = {"condition": "orders", "queued": [event(2)]}
        assert await load(agent, "report", LATER, consumer=rest) == ["run removed"]
        assert await load(agent, "report", LATEST, consumer=rest, paused=True) == ["run unchanged"]
        states = {}
        for run in (await agent.ok("GET", "/api/v1/runs?job=report"))["runs"]:
            params = (await agent.ok("GET", f"/api/v1/runs/{run['id']}"))["params"]
            states[params["asset_events"]["events"][0]["source"][1]] = run["state"]
        assert states == {"run1": "cancelled", "run2": "queued"}


@in_loop
async def test_a_run_on_airflow_2_spans_the_intervals_of_its_producers(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await consumer(agent, 2)
        events = [event(1, interval=[EARLIER, LATER]), event(2, "rates", interval=[LATER, LATEST])]
        await load(agent, "report", consumer={"condition": ["all", "orders", "rates"], "queued": events}, paused=True)
        (params,) = await params_of_runs(agent, "report")
        assert params["run_id"].startswith("dataset_triggered__")
        assert params["data_interval"] == f"{EARLIER}/{LATEST}".replace("Z", "+00:00")


@in_loop
async def test_a_partition_that_prime_has_completed_does_not_return(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await consumer(agent, timetable="PartitionedAssetTimetable", partitioned="assets")

        def pending(*numbers: int) -> dict[str, Any]:
            sets = {f"week{number // 10}": {"events": [event(number, key=f"day{number}")]} for number in numbers}
            return {"condition": "orders", "partitions": sets}

        assert await load(agent, "report", consumer=pending(10, 20, 30)) == ["partition imported"] * 3
        task = await task_of(agent, "report--partitions", "match")
        row = (await task.ask("state-rows"))[1]["rows"]["set:week1"]
        assert row["value"]["assets"] == {"orders": {"name": "orders", "keys": ["day10"], "names": ["orders"]}}
        await task.ask("state-rows", {"name": "set:week1", "value": None, "version": row["version"]})
        results = await load(agent, "report", LATER, consumer=pending(11, 21))
        assert results == ["partition kept", "partition imported", "partition removed"]
        assert list(shelf(agent, "p/report--partitions")) == ["set:week2"]


@in_loop
async def test_a_newer_capture_cancels_the_waiting_runs_of_partitions_that_airflow_has_run(tmp_path: Path) -> None:
    def pending(**weeks: list[int]) -> dict[str, Any]:
        sets = {key: {"events": [event(one, key=f"day{one}") for one in days]} for key, days in weeks.items()}
        return {"condition": "orders", "partitions": sets}

    async def start(key: str, run_id: str) -> str:
        body = {"params": {"run_id": run_id, "partition_key": key}}
        status, answer = await task.ask("projects/p/jobs/report/runs", body, f"run-id:{uuid.uuid4()}")
        assert status < 300, answer
        return str(answer["run"]["id"])

    async def cancelled() -> set[str]:
        listed = (await agent.ok("GET", "/api/v1/runs?job=report&state=cancelled"))["runs"]
        return {runs[run["id"]] for run in listed}

    async with prime(tmp_path) as agent:
        await consumer(agent, timetable="PartitionedAssetTimetable", partitioned="assets")
        first = pending(done=[1], grown=[2], mixed=[3], same=[4])
        await load(agent, "report", consumer=first)
        task = await task_of(agent, "report--partitions", "match")
        runs = {await start("own", "asset_triggered__update_1"): "own"}
        for name, row in (await task.ask("state-rows"))[1]["rows"].items():  # as the matcher does for complete sets
            key = name.removeprefix("set:")
            runs[await start(key, row["value"]["run_id"])] = key
            await task.ask("state-rows", {"name": name, "value": None, "version": row["version"]})
        await task.ask("state-rows", {"name": "set:mixed", "value": EMPTY_SET, "version": 0})
        assert await load(agent, "report", consumer=first) == ["partition unchanged"] * 4
        assert await cancelled() == set()

        newer = pending(grown=[2, 5], mixed=[3, 6], same=[4])
        results = [f"partition {result}" for result in ("removed", "imported", "kept", "unchanged")]
        assert await load(agent, "report", LATER, consumer=newer) == [*results, *["run removed"] * 2]
        assert await cancelled() == {"done", "grown"}
        assert shelf(agent, "p/report--partitions")["set:grown"]["assets"]["orders"]["keys"] == ["day2", "day5"]
        assert "run removed" not in await load(agent, "report", LATER, consumer=newer)


@in_loop
async def test_a_rename_reports_the_imported_set_that_it_leaves_behind(tmp_path: Path) -> None:
    async def is_reported(old: str, new: str) -> bool:
        answer = await agent.ok("POST", f"{JOBS}/{old}/rename", {"name": new})
        return "imported" in json.dumps(answer)

    async with prime(tmp_path) as agent:
        await consumer(agent)
        await load(agent, "report", consumer={"condition": ["all", "orders", "rates"], "queued": [event(1)]})
        assert await is_reported("report", "summary")
        assert not await is_reported("summary", "report")
        assert "queued:report" in shelf(agent, "p/n/imports")


@in_loop
async def test_a_partition_that_was_deleted_with_its_job_does_not_count_as_imported(tmp_path: Path) -> None:
    pending = {"condition": "orders", "partitions": {"week1": {"events": [event(1, key="day1")]}}}
    async with prime(tmp_path) as agent:
        await consumer(agent, timetable="PartitionedAssetTimetable", partitioned="assets")
        assert await load(agent, "report", consumer=pending) == ["partition imported"]
        assert await load(agent, "report", consumer=pending) == ["partition unchanged"]
        await agent.ok("DELETE", "/api/v1/projects/p/namespaces/n/jobs/report--partitions")
        await consumer(agent, timetable="PartitionedAssetTimetable", partitioned="assets")
        assert await load(agent, "report", LATER, consumer=pending) == ["partition kept"]


@in_loop
async def test_p12_past_events_are_merged_in_order_and_dropped_ones_do_not_return(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "reader", tasks={"load": {"assets": [ORDERS], "inlets": ["orders"]}})
        own = {"at": "2026-03-01T00:01:40.5+00:00", "update": "own"}
        row = {"shelf": "events", "name": "orders", "value": {"events": [own], "dropped": None}, "version": 0}
        await (await task_of(agent, "reader")).ask("state-rows", row)
        first, second = ({"orders": {"events": [*map(event, range(start, start + 90))]}} for start in (0, 30))
        for histories, result in ((first, "imported"), (second, "imported"), (first, "unchanged")):
            assert await load(agent, "reader", histories=histories) == [f"history {result}"]
        history = shelf(agent, "p/n/events")["orders"]
        assert [one.get("id") for one in history["events"]] == [*range(21, 101), None, *range(101, 120)]
        assert history["dropped"] == "2026-03-01T00:00:20+00:00"


@in_loop
async def test_an_invalid_import_changes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "loader", tasks={"load": {"assets": [ORDERS], "inlets": ["orders"]}})

        async def refusal(**parts: Any) -> tuple[int, str]:
            body = {"captured_at": EARLIER, "states": {"orders": {"row": 1}}, **parts}
            return await agent.refused("POST", f"{JOBS}/loader/imported-assets", body)

        assert await refusal(states={"rates": {"row": 1}}) == (422, "invalid")
        assert await refusal(states={"orders": {"rows": "x" * 2**16}}) == (422, "invalid")
        assert await refusal(histories={"rates": {}}) == (422, "invalid")
        assert await refusal(consumer={"condition": "orders", "queued": [event(1)]}) == (422, "invalid")
        assert (await refusal(consumer={"condition": ["most", 1]}))[1] == "invalid"
        assert (await refusal(histories={"orders": {"events": [event(1, extra="[")]}}))[1] == "invalid"
        monkeypatch.setattr(asset_imports, "ROW_BYTES_MAX", 150)
        assert await refusal(histories={"orders": {"events": [event(1)]}}) == (413, "too_large")
        assert (agent.replica.table.rows.states, agent.replica.table.rows.shelves) == ({}, {})


@in_loop
async def test_a_continuous_dag_continues_after_its_newest_imported_run(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        schedule = {"timetable": "ContinuousTimetable", "start": "2024-01-01T00:00:00Z"}
        await apply(agent, "copy", schedule=schedule, starts_paused=True, max_active_runs=1)
        newest = "2024-03-01T10:00:00.250000Z"
        for at in (newest, "2024-02-01T00:00:00Z"):
            await agent.ok("POST", f"{JOBS}/copy/imported", {"scheduled_at": at, "state": "success"})
        await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["copy"]})
        row = agent.replica.table.rows.triggered
        await agent.until(lambda: row["p/copy"].run)
        first_id = row["p/copy"].run
        first = await agent.ok("GET", f"/api/v1/runs/{first_id}")
        assert first["window"]["start"] == newest

        await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["copy"], "reason": "back to Airflow"})
        await agent.ok("POST", f"/api/v1/runs/{first_id}/cancel", {})
        in_airflow = moment(row["p/copy"].started_ms + 250)
        await agent.ok("POST", f"{JOBS}/copy/imported", {"scheduled_at": in_airflow.isoformat(), "state": "success"})
        await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["copy"]})
        await agent.until(lambda: row["p/copy"].run != first_id)
        second = await agent.ok("GET", f"/api/v1/runs/{row['p/copy'].run}")
        assert datetime.fromisoformat(second["window"]["start"]) == in_airflow
