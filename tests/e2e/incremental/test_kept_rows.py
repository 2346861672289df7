"""A refresh keeps the rows that dbt's own keeps, and a batch deletes only those that a reload has removed (P13)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.api.harness import in_loop_for
from tests.e2e.incremental import project
from tests.e2e.incremental.shop import Dbt, Shop, open_shop
from tests.framework.effort import effort
from tests.plugins.attempts import write

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(900)]
only_long = pytest.mark.skipif(effort(short=True, long=False), reason="it starts dbt often; `make long` runs it")

EVENTS = "{{ source('raw', 'events') }}"
ALL_OF = "select id, day, cents, loaded from"
NEWER = "{% if is_incremental() %} where day > (select max(day) from {{ this }}) {% endif %}"
APPEND = "materialized='incremental'"
MACROS = """
{% macro last_days() %}{{ return(adapter.dispatch('last_days')()) }}{% endmacro %}
{% macro default__last_days() %}{% if not flags.FULL_REFRESH %} where day >= '2026-03-03' {% endif %}{% endmacro %}
{% macro guard() %}{{ return(false if flags.FULL_REFRESH else none) }}{% endmacro %}
"""
RELOAD = "backfill --from 2026-03-02 --to 2026-03-02 --again --older --yes --wait"


@pytest.fixture
def dbt(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


class SmallShop(Shop):
    """The shop with one dbt job, whose microbatch model the report reads."""

    def __init__(self, root: Path, dbt: Dbt, mode: str) -> None:
        super().__init__(root, dbt, mode)
        self.models = {
            "appended": f"{{{{ config({APPEND}) }}}} {ALL_OF} {EVENTS} {NEWER}",
            "micro": project.MODELS["micro"].replace("ref('stage')", "source('raw', 'events')"),
            "total": project.MODELS["total"].replace("micro_below", "micro"),
        }
        self.jobs = {name: self.jobs[name] for name in ("load", "models", "report")}
        self.config = self.jobs["models"]["task"]["config"]
        self.config |= {"ARGS": "build", "TABLE_STATS": "false"}

    def counts(self, *tables: str) -> list[int]:
        """Return the number of rows in each table."""
        return [rows[0][0] for rows in self.sql(*(f"select count(*) from shop.{table}" for table in tables))]


class ShopWithFlags(SmallShop):
    """Its parents have only the days since 3 March, and two models keep their history, unless they see the flag."""

    def __init__(self, root: Path, dbt: Dbt, mode: str) -> None:
        super().__init__(root, dbt, mode)
        audit = "{% if flags.FULL_REFRESH %} delete from shop.events {% else %} select 1 {% endif %}"
        whole_or_recent = "{{ ref('whole') if flags.FULL_REFRESH else ref('passed') }}"
        self.models = {
            "recent": f'{{{{ config(post_hook="{audit}") }}}} {ALL_OF} {EVENTS} {{{{ last_days() }}}}',
            "stored": f"{{{{ config(materialized='table') }}}} {ALL_OF} {{{{ ref('recent') }}}}",
            "passed": f"{{{{ config(materialized='ephemeral') }}}} {ALL_OF} {{{{ ref('stored') }}}}",
            "appended": f"{{{{ config({APPEND}) }}}} {ALL_OF} {{{{ ref('passed') }}}} {NEWER}",
            "sibling": f"{{{{ config({APPEND}) }}}} {ALL_OF} {{{{ ref('stored') }}}} {NEWER}",
            "whole": f"{ALL_OF} {EVENTS}",
            "switching": f"{{{{ config({APPEND}) }}}} {ALL_OF} {whole_or_recent} {NEWER}",
            "total": f"{{{{ config(materialized='table') }}}} {ALL_OF} {{{{ ref('appended') }}}}",
            "guarded": f"{{{{ config({APPEND}, full_refresh=guard()) }}}} {ALL_OF} {{{{ ref('appended') }}}} limit 1",
        }
        write(root / "project", {"dbt/macros/flags.sql": MACROS})


@only_long
@pytest.mark.parametrize("dbt", ["duckdb", "postgres"], indirect=True)
@in_loop_for(800)
async def test_a_refresh_shows_its_flag_to_parents_and_guards_but_not_to_hooks(tmp_path: Path, dbt: Dbt) -> None:
    async with open_shop(tmp_path, dbt, "repair", ShopWithFlags) as shop:
        assert isinstance(shop, ShopWithFlags)
        assert shop.counts("events", "appended", "sibling", "switching", "guarded") == [4, 2, 2, 2, 1]
        said = (await shop.typed("job run models --select appended --full-refresh --wait")).err
        assert shop.counts("events", "appended", "total", "sibling", "guarded") == [4, 4, 4, 2, 2]
        assert "keep their rows: guarded" in said
        assert "not refreshed: sibling, switching" in said

        said = (await shop.typed("job run models --full-refresh --wait")).err
        assert "not refreshed" not in said
        assert shop.counts("events", "appended", "sibling", "switching", "guarded") == [4, 4, 4, 4, 3]
        # In an empty database, dbt's own refresh would run the hook, and a plain build would read only recent days.
        write(tmp_path / "project", {"dbt/models/recent.sql": shop.models["whole"]})
        shop.build_oracle()
        del shop.models["passed"]  # it has no table
        assert shop.wrong() == {"guarded", "report"}  # the first has its history, and the second ran before


@only_long
@in_loop_for(800)
async def test_no_parent_sees_the_flag_of_a_refresh_that_the_run_leaves_out(tmp_path: Path, postgres: Dbt) -> None:
    async with open_shop(tmp_path, postgres, "refresh", ShopWithFlags) as shop:
        assert isinstance(shop, ShopWithFlags)
        shop.models["appended"] = shop.models["appended"].replace("select id,", "select id + 0 as id,")
        await shop.apply()
        await shop.typed("job run models --select +sibling --wait")
        assert (shop.extras, shop.counts("stored")) == ([], [2])


@only_long
@pytest.mark.parametrize(("replaces", "words"), [("true", "are replaced"), ("false", "removed rows remain")])
@in_loop_for(800)
async def test_a_reload_removes_rows_from_a_microbatch_model_only_with_the_key(
    tmp_path: Path, postgres: Dbt, replaces: str, words: str
) -> None:
    async with open_shop(tmp_path, postgres, "repair", SmallShop) as shop:
        assert isinstance(shop, SmallShop)
        shop.config["REPLACE_BATCHES"] = replaces
        await shop.apply()
        await shop.night()
        shop.sold[2] = 1
        assert words in (await shop.typed(RELOAD, code=None)).out
        await shop.follow("outdated_models", "stale")
        shop.build_oracle()
        assert shop.wrong() == (set() if replaces == "true" else {"micro", "total", "report"})


@only_long
@in_loop_for(800)
async def test_a_batch_deletes_nothing_if_it_fails_or_is_not_reloaded_or_does_not_own_its_period(
    tmp_path: Path, postgres: Dbt
) -> None:
    async with open_shop(tmp_path, postgres, "repair", SmallShop) as shop:
        assert isinstance(shop, SmallShop)
        shop.config["REPLACE_BATCHES"] = "true"
        shop.models["micro"] = shop.models["micro"].replace("batch_size", "lookback=3, batch_size")
        shop.models["shifted"] = shop.models["micro"].replace("id, day,", "id, day + interval '1 day' as day,")
        await shop.apply()
        shop.sql("delete from shop.events where day = '2026-03-03'")  # the source has dropped a day by itself
        await shop.night()
        assert shop.counts("micro", "shifted") == [6, 4]

        shop.sql("alter table shop.micro add check (cents <> 1)")
        shop.sold[2] = 1
        await shop.typed("replay create load 2026-03-03 2026-03-04 --wait")
        await shop.typed("job run models --wait", code=1)
        assert shop.counts("micro", "shifted") == [6, 6]  # the second has gained the rows of 3 March


@only_long
@in_loop_for(800)
async def test_a_batch_deletes_no_rows_that_its_source_still_has(tmp_path: Path, postgres: Dbt) -> None:
    async with open_shop(tmp_path, postgres, "repair", SmallShop) as shop:
        assert isinstance(shop, SmallShop)
        shop.config["REPLACE_BATCHES"] = "true"
        shop.files["dbt/macros/flags.sql"] = MACROS
        micro = shop.models["micro"]
        shop.models["recent"] = f"{{{{ config(event_time='day') }}}} {ALL_OF} {EVENTS} {{{{ last_days() }}}}"
        shop.models["limited"] = micro.replace("source('raw', 'events')", "ref('recent')")
        shop.models["filtered"] = micro + NEWER.replace("day > (select max(day)", "day >= (select max(day)")
        # Its rows of 2 March come from the batch of 3 March, and the batch of 2 March is empty.
        shop.models["shifted"] = micro.replace("id, day,", "id, day - interval '1 day' as day,") + " where id >= 300"
        await shop.apply()
        await shop.typed("job run models --select limited --full-refresh --wait")
        await shop.typed("job run models --wait")
        shop.sql("insert into shop.filtered select * from shop.events except select * from shop.filtered")
        assert shop.counts("micro", "limited", "filtered", "shifted") == [4, 4, 4, 2]

        shop.sold[2] = 1
        said = (await shop.typed(RELOAD, code=None)).out
        assert shop.counts("micro", "limited", "filtered", "shifted") == [3, 4, 4, 2]
        assert said.count("removed rows may remain") == 2

        own = "{{ return(get_incremental_merge_sql(arg_dict)) }}"
        shop.files["dbt/macros/own.sql"] = (
            f"{{% macro get_incremental_microbatch_sql(arg_dict) %}}{own}{{% endmacro %}}"
        )
        await shop.apply()
        shop.sold[3] = 1
        await shop.typed(RELOAD.replace("03-02", "03-03"), code=None)
        assert shop.counts("events", "micro") == [2, 3]


@only_long
@in_loop_for(800)
async def test_added_batches_end_although_microbatch_models_occupy_all_threads(tmp_path: Path, duckdb: Dbt) -> None:
    async with open_shop(tmp_path, duckdb, "repair", SmallShop) as shop:
        assert isinstance(shop, SmallShop)
        shop.config["ARGS"] = "build --threads 2"
        shop.models["micro"] = shop.models["twin"] = shop.models["micro"].replace("concurrent_batches=false, ", "")
        await shop.apply()
        await shop.night()
        await shop.typed(RELOAD, code=None)
        await shop.follow("outdated_models", "stale")
        shop.build_oracle()
        assert shop.wrong() == set()


@only_long
@in_loop_for(800)
async def test_the_plan_and_the_apply_of_a_renamed_model_name_its_reader(tmp_path: Path, duckdb: Dbt) -> None:
    async with open_shop(tmp_path, duckdb, "repair", SmallShop) as shop:
        shop.models["sums"] = shop.models.pop("total")
        (tmp_path / "project/dbt/models/total.sql").unlink()
        for command in ("plan", "apply"):
            said = (await shop.apply(command, code=None)).err
            (warning,) = (line for line in said.splitlines() if "shop.total" in line and "warning" in line)
            assert "report" in warning
