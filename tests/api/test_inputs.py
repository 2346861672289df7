"""The file `.inputs.json` of runs whose upstream runs are old, renamed, failed or in another namespace."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from agent.runtable import commands as c
from agent.runtable.rows.model import Limits
from executors.base import AttemptSpec, Started
from tests.api.asking import JOBS
from tests.api.harness import in_loop
from tests.api.repairing import Warehouse, day, job, warehouse

THREE_DAYS = {"window": {"size": "72h", "offset": "0", "truncate_to": "d"}}


def passing_values(house: Warehouse) -> list[Any]:
    """Let each task write its tick as an output. Return the list that gets the inputs of tasks."""
    found, start = [], house.agent.engine.start

    def starting(spec: AttemptSpec) -> Started:
        if (file := spec.directory / "in" / ".inputs.json").exists():
            found.append(json.loads(file.read_bytes()))
        (spec.directory / "out" / "outputs.json").write_text(json.dumps({"at": spec.environment["SCHEDULED_AT"]}))
        return start(spec)

    house.agent.engine.start = starting  # type: ignore[method-assign]
    return found


async def manual_run(house: Warehouse, name: str, number: int) -> Any:
    run = (await house.agent.ok("POST", f"/api/v1/projects/p/jobs/{name}/runs", {"scheduled_at": day(number)}))["run"]
    return await house.agent.ended(run["id"])


@in_loop
async def test_values_come_from_the_history_when_the_table_has_forgotten_a_renamed_job(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        found, replica = passing_values(house), house.agent.replica
        await house.begin(job("load", days=4), ticks=4)
        await house.apply(job("sums", "load", task=THREE_DAYS, inputs=["load"], schedule={}))
        await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/rename", {"name": "loads"})
        await replica.propose(c.SetLimits(replica.clock_ms(), Limits(finished_max=1)))
        await house.begin(job("other"), ticks=1)
        await house.agent.until(lambda: [row.job for row in replica.table.rows.finished.values()] == ["other"])
        assert (await manual_run(house, "sums", 3))["state"] == "success"
        assert [tick["outputs"] for tick in found[0]["load"]] == [{"at": day(number)} for number in (1, 2, 3)]


@in_loop
async def test_a_trigger_rule_lets_a_failed_tick_pass_and_no_value_leaves_its_namespace(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        found = passing_values(house)
        house.down.add("load")
        await house.begin(
            job("load"), job("sums", {"job": "load", "trigger_rule": "all_done"}, inputs=["load"]), ticks=2
        )
        await house.agent.until(lambda: found)
        assert [(tick["state"], tick["outputs"]) for tick in found[0]["load"]] == [("failed", {})]
        house.down.clear()
        await house.repair()
        spec = {"path": "job.yaml", "yaml": json.dumps(job("alien", "load", inputs=["load"], schedule={}))}
        elsewhere = "/api/v1/projects/p/namespaces/other/jobs"
        assert await house.agent.refused("POST", elsewhere, {"specs": [spec]}) == (422, "spec_invalid")

        async def apply_load(url: str) -> None:
            load = {"path": "job.yaml", "yaml": json.dumps(job("load"))}
            await house.agent.ok("POST", url, {"specs": [load], "move": True})

        await apply_load(elsewhere)
        await house.agent.ok("POST", elsewhere, {"specs": [spec]})
        await apply_load(JOBS)
        (attempt,) = (await manual_run(house, "alien", 1))["instances"][0]["attempts"]
        assert (attempt["reason"], "namespace" in attempt["message"]) == ("executor_error", True)


@in_loop
async def test_a_job_with_steps_passes_the_outputs_of_each_and_has_the_value_of_the_last(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        found, file = passing_values(house), job("load")
        task = file.pop("task")
        step = {"task": task["name"], "executor": "mock", "config": task["config"]}
        steps = {"a": step, "b": step | {"for_each": {"values": "[1, 2]"}}, "c": step | {"after": ["a", "b"]}}
        house.slow.add("load.a")
        await house.apply(file | {"window": task["window"], "steps": steps})
        await house.agent.until(lambda: any(line.startswith("load.a") for line in house.written))
        await house.act("load", "mark", instance="a", state="success", reason="loaded by hand")
        await house.apply(job("sums", "load", inputs=["load"], schedule={}))
        await manual_run(house, "sums", 1)
        (tick,) = found[0]["load"]
        assert tick["outputs"] == tick["steps"]["c"]["outputs"] == {"at": day(1)}
        assert [one["item"] for one in tick["steps"]["b"]["results"]] == [1, 2]
        assert "marked" in tick["steps"]["a"]["note"]


@in_loop
async def test_a_report_that_waits_for_its_window_gets_only_the_days_of_that_window(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        found, behavior = passing_values(house), {"needs_ticks": "all"}
        wednesday, week = {"start_date": "2024-01-10", "interval": "@once"}, {"window": {"size": "1w"}}
        report = job("report", "load", task=week, version=3, schedule=wednesday, behavior=behavior, inputs=["load"])
        await house.apply(job("load", days=20, behavior={"needs_ticks": "all"}), report)
        assert (await house.repair(backfill={"from": "2024-01-01", "to": "2024-01-07"}))["state"] == "success"
        assert (await manual_run(house, "report", 9))["state"] == "success"
        monday_to_sunday = [{"at": day(number)} for number in range(1, 8)]
        assert [[tick["outputs"] for tick in each["load"]] for each in found] == [monday_to_sunday] * 2
