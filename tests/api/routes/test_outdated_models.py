"""Out-of-date dbt models in problems and tables, their refresh and their dismissal. A stand-in plays dbt."""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.api.dbt_jobs import INCREMENTAL, Dbt, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import LATEST, job

DISMISS = "/api/v1/problems/dismiss"
BUILD: dict[str, Any] = {"days": 3, "behavior": LATEST}
NATIVE = {"DBT_FULL_REFRESH": "true"}
BOTH_LATE = {"orders": "late", "margin": "late"}


@asynccontextmanager
async def built(root: Path, mode: str = "show", **orders: Any) -> AsyncIterator[Dbt]:
    """Three days of a load, of the models, of a report below the incremental ones, and of one beside them."""
    async with dbt_house(root) as dbt:
        dbt.kinds = {"orders": INCREMENTAL | orders, "margin": INCREMENTAL}
        await dbt.house.apply(job("load", days=3, writes=["raw.orders"]))
        await dbt.ended(3)
        read = {"report": "m.margin", "other": "m.costs"}
        readers = [job(name, days=3, reads=[table], behavior={}) for name, table in read.items()]
        await dbt.apply(*readers, config={"INCREMENTAL": mode}, **BUILD)
        await dbt.house.repair(project="p", backfill={"from": "2024-01-01", "to": "2024-01-03"})
        assert await causes(dbt) == {}
        yield dbt


async def problems(dbt: Dbt, query: str = "") -> Any:
    return await dbt.house.agent.ok("GET", f"/api/v1/problems?consistent=true&{query}")


async def causes(dbt: Dbt, query: str = "") -> dict[str, str]:
    return {one["id"].split(".")[2]: one["cause"] for one in (await problems(dbt, query))["outdated_models"]}


async def stale(dbt: Dbt) -> dict[str, int]:
    return {one["job"]: one["count"] for group in (await problems(dbt))["stale"] for one in group["ticks"]}


async def load_again(dbt: Dbt) -> None:
    await dbt.house.act("load", "clear", 2)
    await dbt.house.repair(stale=True, older=True)


async def change(dbt: Dbt, **code: str) -> None:
    dbt.code = code
    await dbt.apply(**BUILD)


@in_loop
async def test_p13_a_late_load_is_a_problem_until_a_refresh_which_makes_the_readers_stale(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        await load_again(dbt)
        assert (await causes(dbt), await stale(dbt), dbt.refreshed) == (BOTH_LATE, {}, [])
        first = (await problems(dbt))["outdated_models"][0]
        assert (first["first"], first["last"], first["readers"]) == ("2024-01-02", "2024-01-02", ["p/report"])
        narrowed = [await causes(dbt, query) for query in ("job=report", "job=other", "from=2024-01-03")]
        assert narrowed == [BOTH_LATE, {}, {}]
        tables = (await dbt.house.agent.ok("GET", "/api/v1/tables?only_problems=true"))["tables"]
        facts = [(one["state"], one["kind"], one["outdated"], one["total_rows"]) for one in tables]
        assert facts == [("stale", "incremental", "late", 70)] * 2

        await dbt.run("orders", full_refresh=True, config={"DBT_TARGET": "dev"})
        assert await causes(dbt) == BOTH_LATE
        await dbt.run("orders", full_refresh=True)
        assert (await causes(dbt), await stale(dbt), dbt.built) == ({}, {"report": 1}, ["orders", "margin"])


@in_loop
async def test_with_refresh_a_build_refreshes_only_what_is_out_of_date(tmp_path: Path) -> None:
    async with built(tmp_path, "refresh", handles_late_rows=True) as dbt:
        await load_again(dbt)
        assert (await causes(dbt), await stale(dbt), dbt.refreshed) == ({}, {}, ["margin"])


@in_loop
async def test_a_revert_clears_changed_code_unless_it_was_built(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        for broken, after_revert in (({"margin"}, {}), (set(), {"margin": "changed"})):
            dbt.broken = broken
            await change(dbt, margin="select 2")
            assert await causes(dbt) == {"margin": "changed"}
            await dbt.run()
            await change(dbt)
            assert await causes(dbt) == after_revert


@in_loop
async def test_p13_a_reader_that_began_before_a_refresh_ends_stale(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        agent = dbt.house.agent
        await change(dbt, margin="select 2")
        dbt.house.slow = {"report"}
        run = await dbt.house.run("report", 2)
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/clear", {"older": True})
        attempt = await agent.running(run["id"])
        await dbt.run(full_refresh=True)
        assert await stale(dbt) == {"report": 2}
        agent.engine.release(attempt)
        await agent.ended(run["id"])
        assert await stale(dbt) == {"report": 3}


@in_loop
async def test_a_protected_model_is_never_refreshed_and_can_be_dismissed(tmp_path: Path) -> None:
    async with built(tmp_path, full_refresh=False) as dbt:
        agent = dbt.house.agent
        await load_again(dbt)
        await dbt.run(full_refresh=True)
        assert dbt.refreshed == ["margin"]
        assert [one["refreshable"] for one in (await problems(dbt))["outdated_models"]] == [False, False]

        sent = {"project": "p", "jobs": ["models"], "models": ["orders"], "reason": "corrected by hand"}
        refusals: list[tuple[dict[str, Any], str]] = [
            ({"models": ["margin"]}, "still_outdated"),
            ({"models": ["ordres"]}, "unknown_model"),
            ({"jobs": ["load"]}, "no_models"),
            ({"reason": ""}, "invalid"),
            ({"stale": True}, "invalid"),
            ({"seen": 1}, "new_result"),
        ]
        for wrong, code in refusals:
            assert (await agent.refused("POST", DISMISS, sent | wrong))[1] == code
        await agent.ok("POST", DISMISS, sent | {"dry_run": True})
        assert (await agent.ok("POST", DISMISS, sent))["models"] == ["model.shop.orders"]
        assert await causes(dbt) == {"margin": "late"}
        await dbt.run("margin", full_refresh=True)
        assert await causes(dbt) == {}


@in_loop
async def test_the_apply_warns_when_a_build_begins_to_need_all_ticks(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        for is_change in (True, False):
            warnings = (await dbt.apply(days=3))["warnings"]
            assert any(one["key"] == "behavior.needs_ticks" for one in warnings) == is_change


async def switch_to_dbt_2(dbt: Dbt) -> None:
    dbt.kinds = {name: kind | {"dbt2": True} for name, kind in dbt.kinds.items()}
    await change(dbt)


async def native_selections(dbt: Dbt) -> list[list[str]]:
    """Return what the `refresh_command` of each out-of-date model selects."""
    commands = [shlex.split(one["refresh_command"]) for one in (await problems(dbt))["outdated_models"]]
    return [words[words.index("--select") + 1].split() if words else [] for words in commands]


@in_loop
async def test_p13_with_dbt_2_its_own_refresh_mends_the_models_and_makes_the_readers_stale(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        await load_again(dbt)
        await dbt.run("orders+", config=NATIVE)  # with dbt 1, it is a config like any other
        await switch_to_dbt_2(dbt)
        refresh = "prime job run models -p p --select orders+ --config DBT_FULL_REFRESH=true --wait"
        models = (await problems(dbt))["outdated_models"]
        assert [(one["refresh_command"], one["refreshable"]) for one in models] == [(refresh, False)] * 2

        await dbt.run("orders+", config=NATIVE | {"DBT_TARGET": "dev"})
        assert await causes(dbt) == BOTH_LATE
        dbt.broken = {"margin_0"}
        await dbt.run("orders+", config=NATIVE)
        assert await native_selections(dbt) == [["orders+"]] * 2
        dbt.broken = set()
        await dbt.run("orders+", config=NATIVE)
        assert (await causes(dbt), await stale(dbt)) == ({}, {"report": 1})


@in_loop
async def test_p13_with_dbt_2_a_refresh_needs_the_parents_that_lack_the_late_day(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        await switch_to_dbt_2(dbt)
        await dbt.house.act("load", "clear", 2)
        await dbt.house.wrong()
        await dbt.run("orders+", config=NATIVE)
        assert await causes(dbt) == BOTH_LATE
        selection, _ = await native_selections(dbt)
        assert "stage" in selection
        await dbt.run(*selection, config=NATIVE)
        assert await causes(dbt) == {}


@in_loop
async def test_with_dbt_2_a_refresh_has_the_flag_parents_and_leaves_out_protected_models(tmp_path: Path) -> None:
    async with built(tmp_path, flag_parents=("model.shop.stage",)) as dbt:
        dbt.kinds["margin"] = INCREMENTAL | {"full_refresh": False}
        await switch_to_dbt_2(dbt)
        await load_again(dbt)
        assert await native_selections(dbt) == [["orders+", "costs", "stage"], []]


@in_loop
async def test_with_dbt_2_old_code_has_a_refresh_that_builds_the_parents(tmp_path: Path) -> None:
    async with built(tmp_path) as dbt:
        dbt.ancestries = dict.fromkeys(dbt.parents, "old")
        await switch_to_dbt_2(dbt)
        await dbt.run()
        dbt.ancestries |= dict.fromkeys(("stage", "orders", "margin"), "new")
        await change(dbt)
        path = "/api/v1/projects/p/jobs/models/codes"
        words = shlex.split((await dbt.house.agent.ok("GET", path))["models"]["command"])
        await dbt.run(*words[words.index("--select") + 1].split(), config=NATIVE)
        assert ((await dbt.house.agent.ok("GET", path))["models"]["count"], await stale(dbt)) == (0, {"report": 3})


@pytest.mark.parametrize(("orders", "expected"), [({}, {"orders": "late"}), ({"handles_late_rows": True}, {})])
@in_loop
async def test_the_days_that_a_rolling_window_reloads_are_late(tmp_path: Path, orders: Any, expected: Any) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.kinds = {"orders": INCREMENTAL | orders}
        rolling = {"window": {"size": "48h", "offset": "0", "truncate_to": "d"}}
        load = job("load", days=3, writes=["raw.orders"], task=rolling, behavior={"needs_ticks": "all"})
        await dbt.apply(load, **BUILD)
        await dbt.house.repair(project="p", backfill={"from": "2023-12-31", "to": "2023-12-31"})
        assert await causes(dbt) == {}
        await dbt.house.repair(project="p", backfill={"from": "2024-01-02", "to": "2024-01-02"})
        assert await causes(dbt) == expected
