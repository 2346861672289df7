"""After each incident, prime names all that differs from a build from nothing, and its commands mend that (P13)."""

from __future__ import annotations

import shutil
from collections.abc import Awaitable, Callable
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop_for
from tests.e2e.incremental.shop import Dbt, Shop, open_shop
from tests.framework.effort import effort

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(900)]

REFRESH = "job run models --select micro --full-refresh --wait"


async def failed_load(shop: Shop) -> None:
    shop.down = {4}
    await shop.night()
    await shop.night()
    shop.down = set()
    await shop.typed("repair --older --yes --wait", code=None)  # it may leave out the readers of a model


async def reload(shop: Shop, code: int = 1) -> None:
    """Load a day again. The backfill leaves out the reports and exits with 1, unless the models refresh themselves."""
    shop.sold[2] = 3
    await shop.typed("backfill --from 2026-03-02 --to 2026-03-02 --again --older --yes --wait", code)


async def older_backfill(shop: Shop) -> None:
    await shop.typed("backfill --from 2026-03-01 --to 2026-03-01 --older --yes --wait", code=None)


async def missed_nights(shop: Shop) -> None:
    await shop.night(days=4)
    await shop.typed("repair --older --yes --wait", code=None)  # it may leave out the readers of a model


async def load_during_a_build(shop: Shop) -> None:
    shop.holds = True
    run = await shop.agent.submit("models", {"full_refresh": True})
    attempt = await shop.agent.running(run["id"], "dbt")
    shop.holds = False
    shop.sold[2] = 3
    await shop.typed("replay create load 2026-03-03 --wait")
    shop.agent.engine.release(attempt)
    await shop.rest()


async def changed_sql(shop: Shop) -> None:
    shop.models["appended"] = shop.models["appended"].replace("cents", "cents * 2 as cents")
    shop.models["merged"] += "\n-- only a comment"
    assert "appended, micro_below\n" in (await shop.apply("plan", code=None)).out
    await shop.apply()
    assert await shop.outdated() == {"appended": "changed", "micro_below": "changed"}


async def revision(shop: Shop) -> None:
    shop.models["stage"] = shop.models["stage"].replace("cents", "cents * 2 as cents")
    shop.jobs["models"]["revision"] = 2
    await shop.apply()


async def failed_batch(shop: Shop) -> None:
    shop.bad_batch = "micro 2026-03-02"
    await shop.typed(REFRESH, code=1)
    shop.bad_batch = ""
    assert await shop.outdated() == {"micro": "interrupted", "merged": "interrupted"}


async def lost_attempt(shop: Shop) -> None:
    shop.dies = True
    await failed_batch(shop)


async def rename(shop: Shop) -> None:
    shop.sold[2] = 3
    await shop.typed("replay create load 2026-03-03 --wait")
    for old, new in (("load", "ingest"), ("models", "core")):
        await shop.typed(f"job rename {old} {new}")
        shop.jobs[new] = shop.jobs.pop(old)
        shutil.rmtree(shop.root / "project/jobs" / old)
    await shop.apply()


LATE = (failed_load, reload, older_backfill, missed_nights, load_during_a_build, rename)
INCIDENTS = (*LATE, changed_sql, revision, failed_batch, lost_attempt)
OLDER, NEWER = "duckdb", "postgres"  # with dbt 1.10 and 1.12
SAMPLE = [(reload, OLDER, "repair"), (failed_batch, OLDER, "repair")]
ALL = [*product(INCIDENTS, (OLDER, NEWER), ["repair"]), (missed_nights, OLDER, "show")]
only_long = pytest.mark.skipif(effort(short=True, long=False), reason="it starts dbt often; `make long` runs it")


@pytest.fixture
def dbt(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


@pytest.mark.parametrize(("incident", "dbt", "mode"), effort(short=SAMPLE, long=ALL), indirect=["dbt"])
@in_loop_for(800)
async def test_p13_wrong_data_is_named_and_the_printed_commands_mend_it(
    tmp_path: Path, incident: Callable[[Shop], Awaitable[None]], dbt: Dbt, mode: str
) -> None:
    async with open_shop(tmp_path, dbt, mode) as shop:
        await incident(shop)
        shop.extras.clear()
        await shop.night()
        await shop.night()
        assert not [line for line in shop.extras if "refresh" in line or mode == "show"]
        shop.build_oracle()
        assert set() < shop.wrong() <= await shop.named()
        if incident in LATE and mode == "repair":
            assert {"micro", "careful"}.isdisjoint(await shop.named())

        await shop.follow("outdated_models", "problems", "stale")
        assert shop.wrong() <= await shop.named() <= {"protected"}
        for model in (await shop.problems())["outdated_models"]:
            await shop.typed(model["command"])
        assert not await shop.named()


@only_long
@pytest.mark.parametrize("dbt", [OLDER, NEWER], indirect=True)
@in_loop_for(800)
async def test_with_refresh_loads_in_order_cause_nothing_and_a_late_one_mends_itself(tmp_path: Path, dbt: Dbt) -> None:
    async with open_shop(tmp_path, dbt, "refresh") as shop:
        await shop.night()
        await shop.night()
        assert (shop.extras, await shop.named()) == ([], set())
        await reload(shop, code=0)
        shop.build_oracle()
        assert shop.wrong() == await shop.named() == {"protected"}
        table = (await shop.typed("table show shop.appended -o json")).json()
        assert (table["kind"], table["total_rows"]) == ("incremental", 9)


@only_long
@pytest.mark.parametrize("dbt", [NEWER], indirect=True)
@in_loop_for(800)
async def test_after_a_new_column_the_problem_has_the_advice_and_a_command_that_works(tmp_path: Path, dbt: Dbt) -> None:
    async with open_shop(tmp_path, dbt, "repair") as shop:
        shop.models["appended"] = shop.models["appended"].replace("cents", "cents, 19 as tax")
        await shop.apply()
        await shop.night()
        shown = (await shop.typed("problems")).out
        assert "update the schema manually" in shown
        await shop.typed(next(part for part in shown.split("`") if part.startswith("prime job run models")))
        await shop.follow("problems", "stale")
        shop.build_oracle()
        assert shop.wrong() == await shop.named() == set()


@only_long
@pytest.mark.parametrize("dbt", [NEWER], indirect=True)
@in_loop_for(800)
async def test_a_retry_builds_all_below_a_failed_model_and_a_selection_the_dropped_views(
    tmp_path: Path, dbt: Dbt
) -> None:
    async with open_shop(tmp_path, dbt, "repair") as shop:
        fails_once = """{% if execute and env_var('PRIME_ATTEMPT', '') == '1' %} where misspelt {% endif %}"""
        shop.models["plain"] += " {{ config(on_error='continue') }} " + fails_once
        shop.models["sibling"] = "select * from {{ ref('plain') }}"
        shop.jobs["models"]["behavior"]["retry"] = {"count": 1, "delay": "1s"}
        await shop.apply()
        await shop.night()
        await shop.typed("job run models --select plain --wait")
        shop.build_oracle()
        assert shop.wrong() == set()
