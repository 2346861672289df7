"""A shop whose orders of 2 January failed to load, so that its dbt job and the reports are blocked."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from agent.runtable.rows.tick_rows import TickState
from tests.api.dbt_jobs import Dbt
from tests.api.dbt_shop import EACH_DAY
from tests.api.repairing import LATEST, REPAIRS, job, warehouse

PARENTS: Final = {
    "stg_orders": ["raw.orders"],
    "stg_refunds": ["raw.orders"],
    "stg_customers": ["raw.customers"],
    "customers": ["m.stg_customers"],
    "orders": ["m.stg_orders", "m.customers"],
    "revenue": ["m.orders", "m.stg_refunds"],
}
LAST_TICK_MS: Final = 1_704_240_000_000  # 3 January 2024, which loads the day before


@asynccontextmanager
async def blocked_shop(root: Path) -> AsyncIterator[Dbt]:
    """Yield the dbt job during a backfill of two days. The longest chain has seven jobs and models."""
    async with warehouse(root) as house:
        dbt = Dbt(house, PARENTS)
        await dbt.apply(
            job("load_orders", days=2, writes=["raw.orders"], behavior=EACH_DAY),
            job("load_customers", days=2, writes=["raw.customers"], behavior=EACH_DAY),
            job("report", days=2, reads=["m.revenue"], behavior=EACH_DAY),
            job("mail", "report", days=2, behavior=EACH_DAY),
            days=2,
            behavior=LATEST,
        )
        house.down = {"load_orders 2"}
        await house.agent.ok("POST", REPAIRS, {"project": "p", "backfill": {"from": "2024-01-01", "to": "2024-01-02"}})
        rows = house.agent.replica.table.rows

        def is_blocked(name: str) -> bool:
            return rows.records[f"p/{name}"].states.at(LAST_TICK_MS) is TickState.BLOCKED

        await house.agent.until(lambda: len(rows.finished) == 4 and all(map(is_blocked, ("models", "report", "mail"))))
        assert await house.wrong() == (6, 0)  # the load, one build, and two days of each report
        yield dbt
