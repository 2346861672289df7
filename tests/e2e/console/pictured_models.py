"""A dbt job for the manual's pictures: two made-up weeks of builds, and then a day that is loaded again."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from agent.jobspec.tables.dbt_models import Description, Graph
from agent.plugins.programs.dbt.results import Result
from tests.api.dbt_jobs import INCREMENTAL, Dbt
from tests.api.dbt_shop import EACH_DAY
from tests.api.repairing import LATEST, job, warehouse

DAYS: Final = 14
PARENTS: Final = {
    "stg_orders": ["raw.orders"],
    "stg_payments": ["raw.payments"],
    "stg_customers": ["raw.customers"],
    "orders": ["m.stg_orders", "m.stg_payments"],
    "customers": ["m.stg_customers"],
    "revenue": ["m.orders"],
    "customer_value": ["m.orders", "m.customers"],
    "signups": ["m.customers"],
}
REPORTS: Final = {"sales_report": "m.revenue", "crm_export": "m.customer_value", "growth_report": "m.signups"}
_chance = random.Random(1)


class PicturedDbt(Dbt):
    """The stand-in for dbt, with a description and with numbers that vary."""

    def _graph(self) -> Graph:
        description = Description("m.orders", "One row for each order, with the sum of its payments.", ())
        return replace(super()._graph(), descriptions=(description,))

    def _result(self, node: str) -> Result:
        if node.startswith("test."):
            return super()._result(node)
        return Result(node, "success", "", _chance.uniform(2, 4), _chance.randint(3, 7))


@asynccontextmanager
async def pictured_models(root: Path, parents: dict[str, list[str]] = PARENTS) -> AsyncIterator[str]:
    """Yield the URL of an agent on which the incremental model `orders` is out of date."""
    days = [str(datetime.now(UTC).date() - timedelta(days=back)) for back in range(DAYS, 0, -1)]
    keys = {"owner": "analytics", "schedule": {"start_date": days[0], "interval": "0 0 * * *"}}
    loaded = ("orders", "payments", "customers")
    jobs = [job(f"load_{name}", writes=[f"raw.{name}"], behavior=EACH_DAY, **keys) for name in loaded]
    jobs += [job(name, reads=[table], behavior=EACH_DAY, **keys) for name, table in REPORTS.items()]
    views = {name: {"kind": "view"} for name in parents if name.startswith("stg_")}
    async with warehouse(root) as house:
        dbt = PicturedDbt(house, parents, kinds=views | {"orders": INCREMENTAL})
        await dbt.apply(*jobs, behavior=LATEST, **keys)
        await house.repair(project="p", backfill={"from": days[0], "to": days[-1]})
        for _ in range(DAYS - 2):
            await dbt.run()
        await house.repair(jobs=["load_payments"], backfill={"from": days[-3], "to": days[-3], "again": True})
        await house.repair(stale=True)
        yield str(house.agent.client.make_url("")).rstrip("/")
