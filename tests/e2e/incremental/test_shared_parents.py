"""A refreshed model gets its parent's full history, and other models get only the parent's usual rows (P13)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop_for
from tests.e2e.incremental.shop import Dbt, Shop, open_shop
from tests.framework.effort import effort

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(900)]
only_long = pytest.mark.skipif(effort(short=True, long=False), reason="it starts dbt often; `make long` runs it")

EVENTS = "{{ source('raw', 'events') }}"
LAST_DAY = f"{{% if not flags.FULL_REFRESH %}} where day = (select max(day) from {EVENTS}) {{% endif %}}"
PROPERTIES = """
models: [{name: staged, columns: [{name: id, data_tests: [unique]}]}]
unit_tests:
  - {name: copies, model: copied, given: [{input: ref('staged'), rows: [{id: 1}]}], expect: {rows: [{id: 1}]}}
"""
REFRESH = "job run models --select orders --full-refresh --wait"


@pytest.fixture
def dbt(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


def model(kind: str, parent: str, config: str = "") -> str:
    return f"{{{{ config(materialized='{kind}', {config}) }}}} select id, day, cents from {{{{ ref('{parent}') }}}}"


def after(name: str) -> str:
    return f"\n-- depends_on: {{{{ ref('{name}') }}}}"


class SharedParent(Shop):
    """The `recent` model returns only the last day's two rows, unless it sees the flag."""

    def __init__(self, root: Path, dbt: Dbt, mode: str) -> None:
        super().__init__(root, dbt, mode)
        self.models = {
            "recent": f"{{{{ config(materialized='view') }}}} select * from {EVENTS} {LAST_DAY}",
            "staged": model("view", "recent"),
            "copied": model("table", "staged"),
            "orders": model("incremental", "copied"),
            "appended": model("incremental", "recent"),
            "merged": model("incremental", "staged", "unique_key='id'"),
        }
        self.files["dbt/models/properties.yml"] = PROPERTIES
        self.jobs = {name: self.jobs[name] for name in ("load", "models")}
        self.jobs["models"]["task"]["config"] |= {"ARGS": "build", "TABLE_STATS": "false"}


def ids(shop: Shop, table: str) -> list[int]:
    return [row[0] for row in shop.sql(f"select id from shop.{table} order by 1")[0]]


async def edit_orders(shop: Shop, suffix: str = "") -> None:
    shop.models["orders"] = shop.models["orders"].replace("select id,", "select id + 0 as id,") + suffix
    await shop.apply()


@pytest.mark.parametrize(
    ("dbt", "kind"),
    [
        ("duckdb", "ephemeral"),
        pytest.param("duckdb", "view", marks=only_long),
        pytest.param("postgres", "table", marks=only_long),
    ],
    indirect=["dbt"],
)
@in_loop_for(800)
async def test_an_automatic_refresh_gives_other_models_only_the_new_day(tmp_path: Path, dbt: Dbt, kind: str) -> None:
    async with open_shop(tmp_path, dbt, "refresh", SharedParent) as shop:
        shop.models["recent"] = shop.models["recent"].replace("view", kind)
        for name in ("appended", "merged"):
            shop.models[name] = shop.models[name].replace("'incremental',", "'incremental', full_refresh=false,")
        await edit_orders(shop)
        await shop.night()
        assert ids(shop, "orders") == [200, 201, 300, 301, 400, 401]
        assert ids(shop, "appended") == ids(shop, "merged") == [300, 301, 400, 401]
        assert ids(shop, "staged") == ids(shop, "copied") == [400, 401]
        assert "orders" not in await shop.outdated()
        await shop.typed("run wait models")


@only_long
@in_loop_for(800)
async def test_unrefreshed_models_can_be_upstream_and_downstream_of_the_refresh(tmp_path: Path, postgres: Dbt) -> None:
    async with open_shop(tmp_path, postgres, "refresh", SharedParent) as shop:
        shop.models["later"] = model("incremental", "recent", "full_refresh=false") + after("orders")
        await edit_orders(shop, after("appended"))
        await shop.night()
        assert shop.extras == ["full refresh of orders"]
        assert ids(shop, "orders") == [200, 201, 300, 301, 400, 401]
        assert ids(shop, "appended") == [300, 301, 400, 401]
        assert ids(shop, "later") == [400, 401]


@only_long
@in_loop_for(800)
async def test_a_selected_refresh_restores_the_parent_even_if_it_fails(tmp_path: Path, postgres: Dbt) -> None:
    async with open_shop(tmp_path, postgres, "repair", SharedParent) as shop:
        await edit_orders(shop, " where not exists (select 1 from shop.missing)")
        await shop.typed(REFRESH, code=1)
        assert ids(shop, "staged") == ids(shop, "orders") == [300, 301]

        shop.sql("create table shop.missing (id int)")
        await shop.typed("run retry models")
        await shop.typed("run wait models")
        assert ids(shop, "orders") == [200, 201, 300, 301]
        assert ids(shop, "staged") == ids(shop, "appended") == [300, 301]


@only_long
@in_loop_for(800)
async def test_a_parent_keeps_the_flag_for_a_refresh_in_a_later_step(tmp_path: Path, duckdb: Dbt) -> None:
    async with open_shop(tmp_path, duckdb, "repair", SharedParent) as shop:
        config = shop.jobs.pop("models")["task"]["config"]
        shop.jobs["manual"] = {"files": ["dbt"], "schedule": None}
        step = {"task": "dbt", "executor": "mock"}
        shop.jobs["manual"]["steps"] = {
            "dbt-staging": step | {"config": config | {"ARGS": "build --select +copied"}},
            "dbt-marts": step | {"config": config | {"ARGS": "build --exclude +copied"}, "after": ["dbt-staging"]},
        }
        await shop.apply()
        await shop.typed("job run manual --select +orders --full-refresh --wait")
        assert ids(shop, "orders") == [200, 201, 300, 301]
        assert "check for duplicates" in str(await shop.typed("run logs manual --instance dbt-staging"))
