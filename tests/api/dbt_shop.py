"""Three days of a load, of dbt models and of a report, after their first backfill."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tests.api.dbt_jobs import INCREMENTAL, Dbt, dbt_house
from tests.api.repairing import LATEST, job

EACH_DAY = {"needs_ticks": "all", "retry": {"count": 0}}


@asynccontextmanager
async def dbt_shop(root: Path) -> AsyncIterator[Dbt]:
    """The jobs are `load`, `models` and `report`. The models `orders` and `margin` are incremental."""
    async with dbt_house(root) as dbt:
        dbt.kinds = {"orders": INCREMENTAL, "margin": INCREMENTAL}
        load = job("load", days=3, writes=["raw.orders"], behavior=EACH_DAY)
        report = job("report", days=3, reads=["m.margin"], behavior=EACH_DAY)
        await dbt.apply(load, report, days=3, behavior=LATEST)
        await dbt.house.repair(project="p", backfill={"from": "2024-01-01", "to": "2024-01-03"})
        assert await dbt.house.wrong() == (0, 0)
        yield dbt
