"""What repairs and backfills do for incremental dbt models and their readers. A stand-in plays dbt."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agent.cli.commands import goals
from agent.cli.commands.goal_plans import show_plan
from agent.days.repair.planning.model_work import work_of_run
from agent.days.repair.selection.request import RepairRequest
from agent.days.tables.ledgers import Ledgers
from agent.errors import Refusal
from agent.jobspec.tables.dbt_models import Batching
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.service.auth.caller import Caller
from agent.service.auth.rights import Rights
from agent.util.timestamps import milliseconds, timestamp
from executors.base import AttemptSpec
from prime._dbt_contract import ORDERS
from tests.api.backfilling import ALL, days, taken
from tests.api.dbt_jobs import INCREMENTAL, Dbt, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import BAD, LATEST, PLANS, REPLAYS, job, named, short
from tests.cli.terminal import prime

pytestmark = pytest.mark.system

MICROBATCH = {"kind": "microbatch"}
RELOAD = days(2, 2, again=True, jobs=["load"], downstream=True)
REFRESH: dict[str, Any] = {"jobs": ["models"], "full_refresh": True, "stale": True}


async def apply(dbt: Dbt, mode: str) -> None:
    readers = [
        job("report", days=3, reads=["m.margin"], behavior=ALL),
        job("other", days=3, reads=["m.costs"], behavior=ALL),
    ]
    await dbt.apply(*readers, config={"INCREMENTAL": mode}, days=3, behavior=LATEST)


@asynccontextmanager
async def loaded(root: Path, mode: str, **kinds: dict[str, Any]) -> AsyncIterator[Dbt]:
    """Three loaded days. `report` reads a model below `orders`, and `other` reads `costs`, whose source has no job."""
    async with dbt_house(root) as dbt:
        dbt.kinds = kinds or {"orders": INCREMENTAL}
        await dbt.house.apply(job("load", days=3, writes=["raw.orders"], behavior=ALL))
        await apply(dbt, mode)
        await dbt.house.repair(**days(1, 3, jobs=["load", "report", "other"]))
        assert len(taken(dbt.house)) == 10
        yield dbt


async def plan_of(dbt: Dbt, **sent: Any) -> Any:
    return (await dbt.house.agent.ok("POST", PLANS, sent))["plan"]


def models_in(plan: Any) -> list[tuple[str, str, list[str]]]:
    return [(one["table"], one["action"], [span["from"] for span in one["days"]]) for one in plan["models"]]


async def is_right(dbt: Dbt) -> bool:
    return await dbt.house.wrong() == (0, 0) and not (await plan_of(dbt, jobs=["models"]))["models"]


@in_loop
async def test_readers_of_a_late_day_wait_for_the_refresh_that_only_the_option_permits(tmp_path: Path) -> None:
    async with loaded(tmp_path, "repair") as dbt:
        house = dbt.house
        plan = await plan_of(dbt, **RELOAD)
        assert models_in(plan) == [("m.orders", "none", ["2024-01-02"])]
        assert [(short(tick), tick["options"]) for tick in plan["left_out"]] == [("report 2", ["full_refresh"])]
        await house.repair(**RELOAD)
        assert (dbt.refreshed, "report 2" in taken(house)) == ([], False)

        assert await house.plan(jobs=["report"], stale=True) == ([], {"report 2": "outdated_model"})
        assert await house.plan(ticks=[named("report", 2)], stale=True) == (["report 2"], {})
        assert (await house.repair(**REFRESH))["state"] == "success"
        written = taken(house)
        assert (dbt.refreshed, "report 2" in written, "report 1" in written) == (["orders"], True, False)
        assert await is_right(dbt)
        assert await house.plan(**REFRESH) == ([], {})


@pytest.mark.parametrize(("mode", "option"), [("show", True), ("refresh", False)])
@in_loop
async def test_one_backfill_refreshes_what_its_own_load_outdates(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], mode: str, option: bool
) -> None:
    async with loaded(tmp_path, mode) as dbt:
        assert (await dbt.house.plan(**RELOAD))[1] == {}
        plan = await plan_of(dbt, **RELOAD, full_refresh=option)
        assert models_in(plan) == [("m.orders", "refresh", [])]
        show_plan(plan, "backfill")
        assert "m.orders" in capsys.readouterr().out
        await dbt.house.repair(**RELOAD, full_refresh=option)
        assert sorted(taken(dbt.house)) == ["load 2", "models.dbt 3", "other 2", "report 2"]
        assert (dbt.refreshed, await is_right(dbt)) == (["orders"], True)


@in_loop
async def test_a_refresh_after_new_sql_needs_a_user_and_survives_a_resume(tmp_path: Path) -> None:
    async with loaded(tmp_path, "repair") as dbt:
        house = dbt.house
        dbt.code = {"orders": "select wrong"}
        await apply(dbt, "repair")
        operator = Caller(rights=Rights.of([Grant(Role.OPERATOR, "p", "")]))
        with pytest.raises(Refusal) as refused:
            await house.agent.service.repairs.start(RepairRequest(full_refresh=True), operator)
        assert refused.value.code == "not_allowed"
        ticks, left_out = await house.plan(jobs=["models"], full_refresh=True)
        assert (ticks, left_out["report 1"], "other 1" in left_out) == (["models 3"], "stale", False)

        dbt.broken = {"orders"}
        failed = await house.repair(**REFRESH)
        assert (failed["state"], taken(house)) == ("failed", ["models.dbt 3"])
        dbt.broken = set()
        dbt.code = {"orders": "select right"}
        await apply(dbt, "repair")
        await house.agent.ok("POST", f"{REPLAYS}/{failed['id']}/resume", {"failed": True, "latest": True})
        await house.rest()
        assert {"report 1", "report 2", "report 3"} <= set(taken(house))
        assert (dbt.refreshed, await is_right(dbt)) == (["orders"], True)


@in_loop
async def test_a_model_that_forbids_a_refresh_keeps_its_rows(tmp_path: Path) -> None:
    async with loaded(tmp_path, "repair", orders=INCREMENTAL | {"full_refresh": False}) as dbt:
        plan = await plan_of(dbt, **RELOAD, full_refresh=True)
        assert [(one["action"], one["refreshable"]) for one in plan["models"]] == [("none", False)]
        assert [(tick["reason"], tick["options"]) for tick in plan["left_out"]] == [("outdated_model", [])]
        await dbt.house.repair(**RELOAD, full_refresh=True)
        assert dbt.refreshed == []


@in_loop
async def test_a_backfill_gives_its_days_to_microbatch_models_only_with_the_config(tmp_path: Path) -> None:
    async with loaded(tmp_path, "show", orders=MICROBATCH, costs=MICROBATCH) as dbt:
        only_models = days(2, 2, jobs=["models"])
        assert await dbt.house.plan(**only_models) == ([], {})
        assert models_in(await plan_of(dbt, **RELOAD)) == [("m.orders", "none", ["2024-01-02"])]

        await apply(dbt, "repair")
        assert ("m.orders", "batches", ["2024-01-02"]) in models_in(await plan_of(dbt, **RELOAD))
        assert models_in(await plan_of(dbt, **only_models)) == [("m.costs", "batches", ["2024-01-02"])]
        batches = {}
        attempted = dbt.attempted

        def noting(spec: AttemptSpec) -> AttemptSpec:
            batches.update(json.loads((spec.directory / "in" / ORDERS).read_bytes())["batches"])
            return attempted(spec)

        dbt.attempted = noting  # type: ignore[method-assign]
        await dbt.house.repair(**only_models)
        assert list(map(timestamp, batches["model.shop.costs"][0])) == ["2024-01-02T00:00:00Z", "2024-01-03T00:00:00Z"]
        assert dbt.refreshed == []


@in_loop
async def test_a_plan_names_an_outdated_child_whose_batch_dbt_builds_anyway(tmp_path: Path) -> None:
    yearly = MICROBATCH | {"batching": Batching("year"), "full_refresh": False}
    async with loaded(tmp_path, "repair", orders=INCREMENTAL, margin=yearly) as dbt:
        await dbt.house.repair(**RELOAD)
        service = dbt.house.agent.service
        standing = await Ledgers(service.context, service.catalog).of_job(("p", "models"))
        assert standing is not None
        parent, child = work_of_run(standing, milliseconds(datetime(2024, 1, 5, tzinfo=UTC)), full_refresh=True)
        assert (parent.action, child.model.table, child.action) == ("refresh", "m.margin", "batches")
        assert list(map(timestamp, child.days[0])) == ["2024-01-01T00:00:00Z", "2025-01-01T00:00:00Z"]


@in_loop
async def test_a_plan_says_that_removed_rows_stay_also_in_a_batch_that_dbt_builds_anyway(tmp_path: Path) -> None:
    yearly = MICROBATCH | {"batching": Batching("year", lookback=100), "removed_rows": "kept"}
    async with loaded(tmp_path, "repair", orders=yearly) as dbt:
        assert (await plan_of(dbt, jobs=["models"]))["models"] == []
        planned = (await plan_of(dbt, **RELOAD))["models"]
        assert [(one["action"], one["removed_rows"]) for one in planned] == [("batches", "kept")]


@in_loop
async def test_no_batch_deletes_rows_of_a_table_that_several_items_build(tmp_path: Path) -> None:
    deleting = MICROBATCH | {"removed_rows": "deleted"}
    async with loaded(tmp_path, "repair", orders=deleting, margin=deleting) as dbt:
        dbt.shared = {"margin"}
        await apply(dbt, "repair")
        planned = (await plan_of(dbt, **RELOAD))["models"]
        assert {one["table"]: one["removed_rows"] for one in planned} == {"m.orders": "deleted", "m.margin": None}
        reloaded = set()
        attempted = dbt.attempted

        def noting(spec: AttemptSpec) -> AttemptSpec:
            if (orders := spec.directory / "in" / ORDERS).exists():
                reloaded.update(json.loads(orders.read_bytes())["reloaded"])
            return attempted(spec)

        dbt.attempted = noting  # type: ignore[method-assign]
        await dbt.house.repair(**RELOAD)
        assert reloaded == {"model.shop.orders"}


async def typed(dbt: Dbt, line: str, answers: str = "", code: int = 0) -> str:
    host = str(dbt.house.agent.client.make_url(""))
    done = await asyncio.to_thread(prime, "--host", host, *shlex.split(line), stdin=answers)
    assert done.code == code, done.err
    return done.out


async def follow_first_repair(dbt: Dbt, code: int = 0) -> None:
    first, *_others = re.findall(r"prime .*?(repair .*)", await typed(dbt, "problems"))
    await typed(dbt, f"{first} --yes --wait", code=code)


@pytest.mark.parametrize("mode", ["show", "repair"])
@in_loop
async def test_the_first_command_for_a_failed_model_with_new_sql_is_its_refresh(tmp_path: Path, mode: str) -> None:
    async with loaded(tmp_path, mode) as dbt:
        dbt.code["orders"] = "select a_new_column"
        await apply(dbt, mode)
        dbt.broken = {"orders"}
        await dbt.house.repair(**days(3, 3, again=True, jobs=["models"]))
        assert re.search(r"failed.*\n  first +prime .*--full-refresh", await typed(dbt, "problems"), re.DOTALL)
        dbt.broken = set()
        await follow_first_repair(dbt)
        assert (dbt.refreshed, await is_right(dbt)) == (["orders"], True)


@in_loop
async def test_the_first_command_for_a_reader_of_an_outdated_model_is_the_refresh(tmp_path: Path) -> None:
    async with loaded(tmp_path, "repair") as dbt:
        await dbt.house.repair(**RELOAD)
        _summary, only_paragraph = (await typed(dbt, "problems")).split("\n\n")
        assert re.search(r"stale .*report", only_paragraph)
        await follow_first_repair(dbt)
        assert (dbt.refreshed, await is_right(dbt)) == (["orders"], True)


@in_loop
async def test_the_first_commands_repair_a_failed_load_and_then_its_blocked_report(tmp_path: Path) -> None:
    async with dbt_house(tmp_path) as dbt:
        house = dbt.house
        dbt.kinds = {"orders": INCREMENTAL}
        house.down = {"load 2"}
        await house.apply(job("load", days=3, writes=["raw.orders"]))
        await dbt.ended(3)
        await dbt.apply(config={"INCREMENTAL": "repair"}, days=3, behavior=LATEST)
        await house.repair(**days(3, 3, jobs=["models"]))
        await house.begin(job("report", days=3, reads=["m.margin"]), ticks=7)
        house.down = set()
        await follow_first_repair(dbt, code=1)  # it leaves out the report
        assert dbt.refreshed == []
        await follow_first_repair(dbt)
        assert (dbt.refreshed, await is_right(dbt)) == (["orders"], True)


@pytest.mark.parametrize(
    ("mode", "reader", "number", "is_held_up"),
    [
        ("repair", "report", 2, True),
        ("repair", "report", 1, False),
        ("repair", "other", 2, False),
        ("show", "report", 2, False),
    ],
)
@in_loop
async def test_a_problem_has_a_first_command_only_if_its_repair_waits_for_the_model(
    tmp_path: Path, mode: str, reader: str, number: int, is_held_up: bool
) -> None:
    async with loaded(tmp_path, mode, orders=INCREMENTAL | {"full_refresh": False}) as dbt:
        house = dbt.house
        await house.repair(**RELOAD)
        await house.act(reader, "mark", number, **BAD)
        (problem,) = (await house.agent.ok("GET", "/api/v1/problems?consistent=true"))["problems"]
        _ticks, left_out = await house.plan(problems=[problem["id"]], stale=True)
        assert ("outdated_model" in left_out.values()) == is_held_up
        dismissal = "prime problems dismiss p/models --model orders --reason TEXT"
        assert problem["first_command"] == (dismissal if is_held_up else "")
        explained = await typed(dbt, f"run explain {problem['roots'][0]['run']}")
        assert ("--model orders" in explained) == is_held_up


@in_loop
async def test_a_repair_in_a_terminal_offers_the_refresh_that_its_report_needs(tmp_path, monkeypatch):
    monkeypatch.setattr(goals, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True)))
    async with loaded(tmp_path, "repair") as dbt:
        await dbt.house.act("load", "mark", 2, **BAD)
        (problem,) = (await dbt.house.agent.ok("GET", "/api/v1/problems?consistent=true"))["problems"]
        await typed(dbt, f"repair --problem {problem['id']} --wait", answers="y\n" * 4)
        assert dbt.refreshed == ["orders"]
        assert await is_right(dbt)
