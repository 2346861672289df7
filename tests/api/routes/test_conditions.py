"""Jobs with `when` in repairs, reruns and replays, judged by what their attempts wrote."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.api.harness import in_loop
from tests.api.repairing import REPLAYS, Warehouse, day, hook, job, warehouse

PARAMS = {"dry_run": {"type": "boolean", "default": False}}
UNLESS_DRY = "{{ not .params.dry_run }}"


def step(*after: str, **keys: Any) -> dict[str, Any]:
    return {"task": "container", "executor": "mock", "after": after, "config": job("")["task"]["config"], **keys}


def with_steps(hooks: list[dict[str, Any]] | None = None, **steps: Any) -> dict[str, Any]:
    """The job `dag`, whose one tick is caught up."""
    file = job("dag", params=PARAMS, hooks=hooks or [])
    return {"window": file.pop("task")["window"], **file, "steps": steps}


def written(house: Warehouse) -> list[str]:
    """Return the instances that have succeeded since the last call."""
    names = [line.split()[0].removeprefix("dag.") for line in house.written]
    house.written.clear()
    return names


@in_loop
async def test_a_repair_keeps_a_conditional_skip_without_spreading_it_and_reports_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down.add("dag.load")
        await house.begin(with_steps(fetch=step(), audit=step("fetch", when=False), load=step("audit")), ticks=1)
        house.down.clear()
        repair = await house.repair()
        assert (repair["state"], written(house), await house.wrong()) == ("success", ["load"], (0, 0))
        (note,) = (await house.agent.ok("GET", f"{REPLAYS}/{repair['id']}"))["notes"]
        assert "audit" in note


@in_loop
async def test_a_changed_condition_is_new_code_and_reruns_the_later_steps(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        steps = {"fetch": step(), "audit": step("fetch", when=False), "load": step("audit"), "mail": step("load")}
        house.down.add("dag.mail")
        await house.begin(with_steps(**steps), ticks=1)
        house.down.clear()
        await house.apply(with_steps(**steps | {"audit": step("fetch", when=True)}))
        assert (await house.agent.ok("GET", "/api/v1/projects/p/jobs/dag/codes"))["present"] == 2
        await house.repair(stale=True)
        assert written(house) == ["audit", "load", "mail"]


@in_loop
async def test_a_repair_runs_a_pre_hook_whose_condition_has_changed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        steps = {"fetch": step(), "load": step("fetch")}
        house.down.add("dag.load")
        await house.begin(with_steps([hook("stage", "pre") | {"when": False}], **steps), ticks=1)
        house.down.clear()
        await house.apply(with_steps([hook("stage", "pre") | {"when": True}], **steps))
        await house.repair(stale=True)
        assert written(house) == ["stage", "fetch", "load"]


@in_loop
async def test_clearing_an_earlier_step_reevaluates_a_condition(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await house.begin(with_steps(check=step(), fetch=step("check"), load=step("fetch", when=False)), ticks=1)
        await house.act("dag", "clear", instances=["check"], downstream=False)
        attempts = {one["name"]: len(one["attempts"]) for one in (await house.run("dag"))["instances"]}
        assert attempts == {"check": 2, "fetch": 1, "load": 2}


@in_loop
async def test_a_skipped_teardown_discards_no_steps(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        clean = hook("clean", "teardown") | {"when": False, "discards_steps": True}
        house.down.add("dag.load")
        await house.begin(with_steps([clean], fetch=step(), load=step("fetch")), ticks=1)
        house.down.clear()
        await house.act("dag", "retry")
        assert written(house) == ["load"]


@in_loop
async def test_p13_a_dry_run_cannot_be_the_run_of_a_tick(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        house.down.add("dag.load")
        await house.begin(with_steps(fetch=step(), load=step("fetch", when=UNLESS_DRY)), ticks=1)
        house.down.clear()
        dry = {"params": {"dry_run": True}}
        replay = {"project": "p", "job": "dag", "start": day(1)}
        retry = f"/api/v1/runs/{(await house.run('dag'))['id']}/retry"
        assert await agent.refused("POST", REPLAYS, replay | dry) == (422, "invalid")
        assert await agent.refused("POST", retry, {"latest": True, **dry}) == (422, "invalid")

        await agent.ok("POST", "/api/v1/projects/p/jobs/dag/runs", {"scheduled_at": day(1), **dry})
        await house.rest()
        assert (written(house), await house.wrong()) == (["fetch"], (1, 0))
        await agent.ok("POST", REPLAYS, replay | {"params": {"dry_run": False}})
        await house.rest()
        assert (written(house), await house.wrong()) == (["fetch", "load"], (0, 0))
