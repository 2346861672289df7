"""What the repair of a failed dbt run builds. `tests/e2e/test_dbt_repairs.py` compares such repairs with dbt."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.api.dbt_jobs import HOOK, PARENTS, Dbt, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import PLANS, REPAIRS, hook, job

pytestmark = pytest.mark.system


ALL = [*PARENTS]
SECRET, CONFIG = "/api/v1/projects/p/secrets/KEY", {"KEY": "{{ .secret.KEY }}"}


async def repaired(dbt: Dbt, **sent: Any) -> list[str]:
    """Return the models that a repair builds. Its plan has their number."""
    *_, tick = (await dbt.house.agent.ok("POST", PLANS, sent))["plan"]["ticks"]
    dbt.broken = set()
    assert (await dbt.house.repair(**sent))["state"] == "success"
    count, total = len(dbt.built), len(dbt.parents)
    assert (f"{count} of {total} models" if count < total else f"all {total} models") in tick["why"]
    assert await dbt.house.wrong() == (0, 0)
    return dbt.built


@pytest.mark.parametrize(
    ("broken", "changed", "built"),
    [
        ({"costs"}, "", ["costs", "margin"]),
        ({"costs"}, "orders", ["orders", "costs", "margin"]),
        ({"margin"}, "stage", ["stage", "orders", "margin"]),
        ({"orders_0"}, "", ["stage", "orders", "margin"]),
        ({"costs"}, "macro", ALL),
        ({"costs", HOOK}, "", ALL),
    ],
)
@in_loop
async def test_a_repair_builds_what_has_failed_or_changed_and_all_below_it(
    tmp_path: Path, broken: set[str], changed: str, built: list[str]
) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.broken = broken
        await dbt.apply()
        await dbt.ended(1)
        dbt.code = {changed: "select 2"} if changed else {}
        await dbt.apply()
        assert await repaired(dbt) == built


@pytest.mark.parametrize("event", ["config", "revision", "secret", "input", "planned input", "run", "hook", "repair"])
@in_loop
async def test_p13_in_doubt_a_repair_builds_all_models(tmp_path: Path, event: str) -> None:
    async with dbt_house(tmp_path) as dbt:
        agent, dbt.broken = dbt.house.agent, {"costs"}
        await dbt.house.apply(job("load", writes=["raw.orders"]))
        await agent.ok("PUT", SECRET, {"value": "one database"})
        await dbt.ended(1)
        await dbt.apply(config=CONFIG)
        await dbt.ended(2)
        events: dict[str, Any] = {
            "config": lambda: dbt.apply(config={**CONFIG, "RATE": "2"}),
            "revision": lambda: dbt.apply(config=CONFIG, revision=2),
            "secret": lambda: agent.ok("PUT", SECRET, {"value": "another database"}),
            "input": lambda: dbt.house.act("load", "clear"),
            "planned input": lambda: dbt.house.act("load", "mark", state="failed", reason="late rows"),
            "run": dbt.run,
            "hook": lambda: dbt.apply(config=CONFIG, hooks=[hook("fetch", "pre")]),
            "repair": dbt.house.repair,
        }
        await events[event]()
        assert await repaired(dbt, stale=True) == ALL


@in_loop
async def test_a_repair_builds_new_and_selected_models_and_keeps_the_results_of_the_rest(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.broken = {"margin"}
        await dbt.apply()
        await dbt.ended(1)
        await dbt.run("costs")
        dbt.parents["added"] = ["m.stage"]  # it moves all positions
        await dbt.apply()
        assert await repaired(dbt) == ["costs", "margin", "added"]
        stage = await dbt.house.agent.ok("GET", "/api/v1/table?name=m.stage")
        assert (stage["state"], stage["rows"], len(stage["model"]["builds"])) == ("complete", 7, 1)
        outputs = await dbt.house.agent.ok("GET", f"/api/v1/runs/{(await dbt.house.run('models'))['id']}/outputs")
        assert [outputs["outputs"][0]["outputs"][key] for key in ("nodes", "ran")] == [10, 6]


@in_loop
async def test_a_day_that_is_repaired_after_another_one_keeps_nothing(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        dbt.broken = {"costs"}
        await dbt.apply(days=2, behavior={"catch_up": True, "max_active_runs": 1, "retry": {"count": 0}})
        await dbt.ended(2)
        assert await repaired(dbt) == ALL


@in_loop
async def test_the_kept_models_stay_complete_during_a_repair(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        agent, dbt.broken = dbt.house.agent, {"costs"}
        await dbt.apply()
        await dbt.ended(1)
        dbt.house.slow, dbt.built = {"models"}, []
        await agent.ok("POST", REPAIRS, {})
        await agent.until(lambda: dbt.built)
        found = (await agent.ok("GET", "/api/v1/tables?only_problems=true"))["tables"]
        assert [one["name"] for one in found] == ["sql://p/m.costs", "sql://p/m.margin"]
