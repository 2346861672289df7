"""Models that keep old rows or an old query. prime names them, and the commands that it prints mend them (P13)."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop_for
from tests.cli.terminal import Answer
from tests.e2e.incremental.shop import Dbt, Shop, open_shop
from tests.framework.effort import effort

pytestmark = [
    pytest.mark.slow,
    pytest.mark.system,
    pytest.mark.timeout(900),
    pytest.mark.skipif(effort(short=True, long=False), reason="it starts dbt often; `make long` runs it"),
]

NET = "dbt/macros/net.sql"
NEWER = " {% if is_incremental() %} where day > (select max(day) from {{ this }}) {% endif %}"
LAST_DAY = " {% if is_incremental() %} where day >= (select max(day) - interval '1 day' from {{ this }}) {% endif %}"


def model(kind: str, parent: str, more: str = "") -> str:
    return f"{{{{ config(materialized='{kind}'{more}) }}}} select id, day, cents from {{{{ ref('{parent}') }}}}"


def looking_back(exemption: str) -> str:
    config = (
        f", incremental_strategy='delete+insert', unique_key='day', meta={{'prime_handles_late_rows': {exemption}}}"
    )
    return model("incremental", "stage", config) + LAST_DAY


def shop_with(**models: str) -> type[Shop]:
    """Return a shop with `stage -> appended -> total` in the job `models`, and `total -> second` in the job `marts`."""

    class Small(Shop):
        def __init__(self, *arguments: Any) -> None:
            super().__init__(*arguments)
            self.files[NET] = "{% macro net(cents) %}{{ cents }} - 0{% endmacro %}"
            self.models = {
                "stage": "select id, day, {{ net('cents') }} as cents from {{ source('raw', 'events') }}",
                "appended": model("incremental", "stage") + NEWER,
                "total": model("table", "appended"),
                "second": model("incremental", "total") + NEWER,
                **models,
            }

    return Small


def printed(answer: Answer, start: str) -> list[str]:
    """Return the commands in an output that begin with some words."""
    return re.findall(rf"prime {start}[^`\n]*", answer.out + answer.err)


async def assert_right_and_silent(shop: Shop) -> None:
    await shop.rest()
    shop.build_oracle()
    assert shop.wrong() == await shop.named() == set()
    await shop.typed("problems --strict")
    assert (await shop.typed("job code -o json")).json()["jobs"] == []


async def assert_named_and_mended(shop: Shop, causes: dict[str, str]) -> None:
    """Check that a night refreshes nothing, that some models are then listed, and that the list mends them."""
    await shop.night()
    shop.build_oracle()
    assert (await shop.outdated(), shop.extras) == (causes, [])
    assert causes.keys() <= shop.wrong()
    await shop.follow("outdated_models", "problems", "stale")
    await assert_right_and_silent(shop)


@in_loop_for(800)
async def test_a_reload_is_late_only_beyond_the_period_of_a_model(tmp_path: Path, duckdb: Dbt) -> None:
    kind = shop_with(appended=looking_back("'1d'"), second=model("view", "total"))
    async with open_shop(tmp_path, duckdb, "repair", kind) as shop:
        shop.sold[2] = 3
        await shop.typed("backfill load --day 2026-03-02 --again --downstream --older --yes --wait", code=None)
        await assert_right_and_silent(shop)
        await shop.night()
        shop.sold[2] = 4
        await shop.typed("backfill load --day 2026-03-02 --again --older --yes --wait")
        await assert_named_and_mended(shop, {"appended": "late"})


@pytest.mark.parametrize("exemption", ["'1d'", "true"])
@in_loop_for(800)
async def test_a_restated_load_is_listed_or_warned_of(tmp_path: Path, duckdb: Dbt, exemption: str) -> None:
    kind = shop_with(appended=looking_back(exemption), second=model("view", "total"))
    async with open_shop(tmp_path, duckdb, "repair", kind) as shop:
        await shop.night()
        shop.sold = dict.fromkeys((2, 3, 4), 3)
        shop.jobs["load"]["revision"] = 2
        answers = [await shop.apply("plan", code=None), await shop.apply()]
        answers.append(await shop.typed("repair --stale --older --full-refresh --yes --wait"))
        refreshes = [command for answer in answers for command in printed(answer, "job run models")]
        assert len(refreshes) == (3 if exemption == "true" else 0)
        for refresh in refreshes[:1]:
            (backfill,) = printed(await shop.typed(f"{refresh} --wait"), "backfill")
            await shop.typed(f"{backfill} --yes --wait")
        await assert_right_and_silent(shop)


@pytest.mark.parametrize("edited", ["macro", "parent", "parent in another job"])
@in_loop_for(800)
async def test_a_changed_macro_or_parent_is_old_code_in_both_jobs(tmp_path: Path, duckdb: Dbt, edited: str) -> None:
    kind = shop_with(between=model("view", "total"), second=model("incremental", "between") + NEWER)
    async with open_shop(tmp_path, duckdb, "refresh", kind) as shop:
        if edited == "macro":
            shop.files[NET] = shop.files[NET].replace("- 0", "- 1")
        else:
            name = "stage" if edited == "parent" else "between"
            shop.models[name] = f"select id, day, cents * 2 as cents from ({shop.models[name]}) as old"
        command = "prime repair models marts --old-code --full-refresh --older"
        assert command in printed(await shop.apply("plan", code=None), "repair")
        assert command in printed(await shop.apply(), "repair")
        if edited == "macro":
            await shop.night()
            shop.build_oracle()
            assert {"appended", "second"} <= shop.wrong()
        if edited == "parent in another job":  # a refresh before the parent is built achieves nothing
            assert "warning" in (await shop.typed("repair marts --old-code --full-refresh --dry-run")).err
            await shop.typed("job run marts --full-refresh --wait")
            shop.extras.clear()
        assert (await shop.named(), shop.extras) == (set(), [])
        assert "old code" in (await shop.typed("table show shop.second")).out
        await shop.typed("job code")
        assert printed(await shop.typed("job code marts"), "repair") == [command]
        await shop.typed(f"{command} --yes --wait")
        await assert_right_and_silent(shop)


@in_loop_for(800)
async def test_a_refresh_by_hand_prints_what_updates_its_readers(tmp_path: Path, duckdb: Dbt) -> None:
    async with open_shop(tmp_path, duckdb, "repair", shop_with()) as shop:
        shop.sql("update shop.events set cents = 7 where day = '2026-03-02'")
        answer = await shop.typed("job run models --select appended+ --full-refresh --wait")
        (refresh,) = printed(answer, "job run marts")
        (backfill,) = printed(answer, "backfill")
        await shop.typed(f"{refresh} --wait")
        await shop.typed(f"{backfill} --yes --wait")
        await assert_right_and_silent(shop)


@in_loop_for(800)
async def test_a_materialized_view_keeps_its_query_until_it_is_refreshed(tmp_path: Path, postgres: Dbt) -> None:
    view = "{{ config(materialized='materialized_view') }} select id, day, cents from {{ source('raw', 'events') }}"
    async with open_shop(tmp_path, postgres, "refresh", shop_with(stage=view)) as shop:
        shop.models["stage"] = view.replace("cents", "cents + 19 as cents")
        await shop.apply()
        await assert_named_and_mended(shop, {"stage": "changed", "appended": "changed"})


@in_loop_for(800)
async def test_a_table_that_becomes_incremental_keeps_its_rows_until_it_is_refreshed(
    tmp_path: Path, postgres: Dbt
) -> None:
    kind = shop_with(appended=model("table", "stage"), second=model("view", "total"))
    async with open_shop(tmp_path, postgres, "refresh", kind) as shop:
        shop.models["appended"] = model("incremental", "stage").replace("cents", "cents + 19 as cents") + NEWER
        await shop.apply()
        await assert_named_and_mended(shop, {"appended": "changed"})


@in_loop_for(800)
async def test_after_a_backslash_a_comment_is_no_change_and_a_text_is_one(tmp_path: Path, postgres: Dbt) -> None:
    columns = "length('\\') as one, -- as on Windows\n cents + length(' ') as cents"
    appended = model("incremental", "stage").replace("cents", columns) + NEWER
    async with open_shop(tmp_path, postgres, "refresh", shop_with(appended=appended)) as shop:
        shop.models["appended"] = appended.replace("Windows", "Linux")
        await shop.apply()
        await shop.night()
        await assert_right_and_silent(shop)
        shop.models["appended"] = shop.models["appended"].replace("' '", "''")
        await shop.apply()
        await assert_named_and_mended(shop, {"appended": "changed"})
