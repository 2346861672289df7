"""Runs of jobs with steps, judged by what their attempts have written."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop
from tests.api.repairing import PLANS, Warehouse, hook, job, warehouse


def step(*after: str, query: str = "v1", config: dict[str, str] | None = None, **keys: Any) -> dict[str, Any]:
    values = job("", query=query)["task"]["config"] | (config or {})
    return {"task": "container", "executor": "mock", "after": after, "config": values, **keys}


def graph(keys: dict[str, Any] | None = None, /, **steps: Any) -> dict[str, Any]:
    """The job `dag`, whose one tick is caught up."""
    file = job("dag", **(keys or {}))
    return {"window": file.pop("task")["window"], **file, "steps": steps}


def taken(house: Warehouse) -> list[str]:
    names, house.written[:] = [line.split()[0].removeprefix("dag.") for line in house.written], []
    return names


async def ran(house: Warehouse, file: dict[str, Any]) -> tuple[str, dict[str, str]]:
    """Apply a job, and return the states of its run and of its instances."""
    await house.apply(file)
    await house.agent.until(lambda: house.agent.replica.table.rows.finished)
    run = await house.run("dag")
    shown = (await house.agent.ok("GET", f"/api/v1/runs/{run['id']}"))["run"]
    return shown["state"], {one["name"]: one["state"] for one in shown["instances"]}


@in_loop
async def test_a_fallback_makes_good_a_step_that_does_not_decide(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        file = graph(
            {"hooks": [hook("tell", "post"), hook("alarm", "fail")]},
            api=step(query="broken", decides=False),
            mirror=step("api", trigger_rule="one_failed"),
            extra=step("api", decides=False),
            load=step("api", "mirror", trigger_rule="one_success"),
            note=step("load", trigger_rule="always"),
        )
        house.slow.add("dag.api")  # until `note` has begun, which waits for no step
        await house.apply(file)
        await house.agent.until(lambda: house.written)
        (run_id,) = house.agent.replica.table.rows.runs
        house.agent.engine.release(await house.agent.running(run_id, "api"))
        state, steps = await ran(house, file)
        assert (state, steps["api"], steps["extra"], steps["alarm"]) == (
            "success",
            "failed",
            "upstream_failed",
            "skipped",
        )
        assert taken(house) == ["note", "mirror", "load", "tell"]


@in_loop
async def test_a_skipped_branch_skips_neither_the_run_nor_its_hooks(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        skips = step(query="broken", skip_exit_code=1)
        state, steps = await ran(house, graph({"hooks": [hook("tell", "post")]}, a=skips, b=step("a"), c=step()))
        assert (state, steps["b"], taken(house)) == ("success", "skipped", ["c", "tell"])


@in_loop
async def test_a_retry_and_a_clear_run_the_steps_after_theirs_and_list_items_again(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down.add("dag.load.1")
        lists, loads = step(), step("list", for_each={"values": ["a", "b"]})
        sums = step("load", for_each={"values": "{{ len .tasks.load.results }}"})
        assert (await ran(house, graph(list=lists, load=loads, sum=sums, other=step())))[0] == "failed"
        assert sorted(taken(house)) == ["list", "load.0", "other"]
        house.down.clear()
        await house.act("dag", "retry")
        assert taken(house) == ["load.1", "sum.0"]
        await house.act("dag", "clear", instances=["list"], downstream=True)
        assert sorted(taken(house)) == ["list", "load.0", "load.1", "sum.0"]
        attempts = {one["name"]: len(one["attempts"]) for one in (await house.run("dag"))["instances"]}
        assert (attempts["load"], attempts["sum"]) == (2, 2)


@in_loop
async def test_no_more_steps_and_items_are_active_than_the_job_allows(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow.add("dag")
        keys = {"behavior": {"catch_up": True, "max_active_steps": 2}}
        await house.apply(graph(keys, a=step(for_each={"values": [1, 2, 3]}), b=step(), c=step()))
        rows, agent = house.agent.replica.table.rows, house.agent

        def running() -> list[str]:
            instances = [one for run in rows.runs.values() for one in run.instances if not one.runs_items]
            return [one.plan.name for one in instances if one.state == "running"]

        await agent.until(lambda: running() == ["a.0", "b"])
        (run_id,) = rows.runs
        assert str(await agent.ok("GET", f"/api/v1/runs/{run_id}/explain")).count("max_active_steps") >= 3
        for done, left in (("b", ["a.0", "a.1"]), ("a.0", ["a.1", "a.2"]), ("a.1", ["a.2", "c"])):
            agent.engine.release(await agent.running(run_id, done))
            await agent.until(lambda left=left: running() == left)


@in_loop
async def test_a_repair_keeps_finished_steps_unless_they_or_those_before_them_have_changed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        steps = {"a": step(), "b": step("a"), "c": step("b", query="broken"), "side": step()}
        await ran(house, graph(**steps))
        house.written.clear()
        await house.apply(graph(**steps | {"a": step(query="v2"), "c": step("b")}))
        assert await house.plan() == ([], {"dag 1": "stale"})
        plan = (await house.agent.ok("POST", "/api/v1/repair-plans", {"stale": True}))["plan"]
        assert plan["ticks"][0]["keeps"] == ["side"]
        await house.apply(graph(**steps | {"c": step("b"), "new": step("c")}))
        assert ((await house.repair())["state"], taken(house)) == ("success", ["c", "new"])


@in_loop
async def test_a_problem_and_an_alert_name_the_step_that_has_failed_the_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        file = graph({"hooks": [hook("tell", "post")]}, api=step(query="broken", decides=False), a=step())
        file["steps"]["load"] = step("a", query="broken")
        file["behavior"]["notify"] = [{"on": "failure", "channels": ["slack://#data"]}]
        await ran(house, file)
        (problem,) = (await house.agent.ok("GET", "/api/v1/problems?consistent=true"))["problems"]
        assert (problem["instance"], problem["step"], problem["hook"]) == ("load", "load", "")
        assert [event.failed for event in house.agent.replica.table.rows.events.values()] == ["load"]
        explained = await house.agent.ok("GET", f"/api/v1/runs/{(await house.run('dag'))['id']}/explain")
        shown = {one["name"]: (one["after"], one["decides"]) for one in explained["run"]["instances"]}
        assert (shown["api"], shown["load"]) == (([], False), (["a"], True))
        assert "api" not in explained["explanations"][-1]["why"]


@in_loop
async def test_a_repair_keeps_finished_steps_with_their_outputs_after_shared_code_was_corrected(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        own, keys = {"FILE": "lib/etl.py"}, {"files": ["lib"]}
        house.files, house.down = {"etl.py": "wrong", "helper.py": "wrong"}, {"dag.b"}
        await ran(house, graph(keys, a=step(config=own), b=step("a", config=own)))
        house.files, house.down, house.written = {"etl.py": "right", "helper.py": "right"}, set(), []
        first = step(config=own, retry={"count": 2}, priority_weight=3, decides=False)
        await house.apply(graph(keys, a=first, b=step("a", config=own)))
        assert ((await house.repair())["state"], taken(house)) == ("success", ["b"])
        found = await house.agent.ok("GET", f"/api/v1/runs/{(await house.run('dag'))['id']}/outputs")
        assert [(one["instance"], one["attempt"]) for one in found["outputs"]] == [("a", 0), ("b", 1)]


@in_loop
async def test_a_finished_step_runs_again_if_its_own_file_or_the_revision_has_changed(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        steps = {"a": step(config={"FILE": "./lib/a.py"}), "b": step(config={"DIR": "lib/shop"}), "c": step("a", "b")}
        files = {"a.py": "v1", "shop/model.sql": "v1"}
        house.files, house.down = files, {"dag.c"}
        await ran(house, graph({"files": ["lib"]}, **steps))
        for changed, revision, kept in (("a.py", 1, ["b"]), ("shop/model.sql", 1, ["a"]), ("other.py", 2, [])):
            house.files = files | {changed: "v2"}
            await house.apply(graph({"files": ["lib"], "revision": revision}, **steps))
            assert (await house.plan())[0] == []
            plan = (await house.agent.ok("POST", "/api/v1/repair-plans", {"stale": True}))["plan"]
            assert plan["ticks"][0]["keeps"] == kept


@in_loop
async def test_a_retry_repeats_a_step_that_does_not_decide_only_until_its_fallback_has_succeeded(
    tmp_path: Path,
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dag.api", "dag.mirror", "dag.load"}
        file = graph(
            api=step(decides=False, for_each={"values": ["a"]}),
            parse=step("api", decides=False),
            mirror=step("parse", trigger_rule="one_failed"),
            load=step("parse", "mirror", trigger_rule="one_success"),
        )
        await ran(house, file)
        house.down.remove("dag.mirror")
        await house.act("dag", "retry")
        house.down.clear()
        await house.act("dag", "retry")
        run = await house.run("dag")
        tries = {one["name"]: len(one["attempts"]) for one in run["instances"]}
        assert (run["state"], tries["api.0"], taken(house)) == ("success", 2, ["mirror", "load"])
        assert await house.agent.refused("POST", f"/api/v1/runs/{run['id']}/retry", {}) == (409, "nothing_to_retry")


@in_loop
async def test_a_retry_repeats_a_step_with_a_fallback_if_another_step_needs_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dag.api"}
        load = step("api", "mirror", trigger_rule="one_success")
        await ran(house, graph(api=step(decides=False), mirror=step(), load=load, audit=step("api")))
        house.down.clear()
        await house.act("dag", "retry")
        assert taken(house) == ["mirror", "load", "api", "audit"]


@in_loop
async def test_a_repair_leaves_a_failed_step_whose_fallback_has_succeeded(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"dag.api"}
        sources = {"api": step(decides=False), "mirror": step("api", trigger_rule="one_failed")}
        await ran(house, graph(**sources, load=step("api", "mirror", query="broken", trigger_rule="one_success")))
        house.down.clear()
        assert (await house.repair())["state"] == "failed"  # the next repair inherits what this one has kept
        for route in ("", "/explain", "/outputs"):
            await house.agent.ok("GET", f"/api/v1/runs/{(await house.run('dag'))['id']}{route}")
        await house.apply(graph(**sources, load=step("api", "mirror", trigger_rule="one_success")))
        assert ((await house.repair())["state"], taken(house)) == ("success", ["mirror", "load"])


def prepared(fetch: dict[str, Any], check: str = "v1") -> dict[str, Any]:
    """A job whose steps follow the hooks `fetch`, `unpack` and the unrelated `login`."""
    hooks = [fetch, hook("unpack", "pre"), hook("login", "pre")]
    if fetch["hooktype"] == "pre":
        hooks[1]["after"] = ["fetch"]
    return graph({"hooks": hooks}, check=step(query=check), load=step("check"))


@pytest.mark.parametrize(
    ("kind", "edit", "hooks_run"),
    [
        ("pre", {"env": {"SOURCE": "production"}}, ["fetch", "unpack"]),
        ("setup", {"env": {"SOURCE": "production"}}, ["fetch", "login", "unpack"]),
        ("pre", {"timeout": "1h"}, []),
    ],
)
@in_loop
async def test_a_repair_that_keeps_no_step_reruns_a_changed_hook_and_those_after_it(tmp_path, kind, edit, hooks_run):
    async with warehouse(tmp_path) as house:
        house.down = {"dag.load"}
        await ran(house, prepared(hook("fetch", kind)))
        house.down, house.written = set(), []
        await house.apply(prepared(hook("fetch", kind) | edit, check="v2"))
        assert (await house.agent.ok("POST", PLANS, {"stale": True}))["plan"]["notes"] == []
        assert (await house.repair(stale=True))["state"] == "success"
        assert sorted(taken(house)) == sorted([*hooks_run, "check", "load"])


@in_loop
async def test_a_repair_that_keeps_a_step_warns_about_a_changed_hook_before_it(tmp_path):
    async with warehouse(tmp_path) as house:
        house.down = {"dag.load"}
        await ran(house, prepared(hook("fetch", "pre")))
        house.down, house.written = set(), []
        await house.apply(prepared(hook("fetch", "pre", query="v2")))
        [warning] = (await house.agent.ok("POST", PLANS, {}))["plan"]["notes"]
        assert ("hook fetch" in warning, "--all --latest" in warning) == (True, True)
        assert ((await house.repair())["state"], taken(house)) == ("success", ["load"])
