"""A load with `lookback` and `compare_data`, an ordinary incremental model of real dbt, and a report that waits."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import pytest

from executors.base import AttemptSpec
from prime._data_report import ROWS, DataReport
from tests.api.harness import in_loop_for
from tests.e2e.incremental.shop import Dbt, Shop, open_shop

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(900)]


class QuietShop(Shop):
    """The shop with only one incremental model. Its load reports the rows of its day."""

    def __init__(self, root: Path, dbt: Dbt, mode: str) -> None:
        super().__init__(root, dbt, mode)
        self.models = {
            "appended": self.models["appended"].replace("ref('plain')", "source('raw', 'events')"),
            "total": self.models["total"].replace("micro_below", "appended"),
        }
        self.jobs = {name: self.jobs[name] for name in ("load", "models", "report")}
        self.jobs["load"]["behavior"] = {"lookback": "3d", "compare_data": True}
        self.jobs["models"]["task"]["config"] |= {"ARGS": "run", "TABLE_STATS": "false"}

    def attempted(self, spec: AttemptSpec) -> AttemptSpec:
        attempted = super().attempted(spec)
        if spec.environment["PRIME_JOB"] == "load":
            day = datetime.fromisoformat(spec.environment["DSTART"]).date()
            report = DataReport()
            report.add(self.sql(f"select id, cents from shop.events where day = '{day}' order by id"))
            report.add_table("shop.events", ROWS)
            report.leave(spec.directory)
        return attempted

    async def night(self, days: int = 1) -> None:
        """Also run the automatic reloads, without the pause of their loop."""
        await super().night(days)
        assert await self.agent.service.automatic_repairs.look()
        replays = self.agent.replica.table.rows.replays
        await self.agent.until(lambda: all(replay.final for replay in replays.values()))

    async def late_models(self) -> list[tuple[str, ...]]:
        """Return each out-of-date model with its cause and its days."""
        return [
            (one["id"], one["cause"], one["first"], one["last"]) for one in (await self.problems())["outdated_models"]
        ]


@in_loop_for(800)
async def test_only_a_late_row_or_an_overlap_makes_an_incremental_model_late(tmp_path: Path, postgres: Dbt) -> None:
    async with open_shop(tmp_path, postgres, "show", QuietShop) as shop:
        assert isinstance(shop, QuietShop)
        for _night in range(3):
            await shop.night()
        await shop.typed("problems --strict")

        shop.sold[5] = 3
        await shop.night()
        assert "appended" in (await shop.typed("problems --strict", code=1)).out
        assert await shop.late_models() == [("model.shop.appended", "late", "2026-03-05", "2026-03-05")]

        shop.holds = True  # an attempt of dbt reads during an unchanged reload of 3 March
        run = await shop.agent.submit("models", {"full_refresh": True})
        attempt = await shop.agent.running(run["id"], "dbt")
        await shop.typed("replay create load 2026-03-04 --wait")
        shop.agent.engine.release(attempt)
        await shop.rest()
        assert await shop.late_models() == [("model.shop.appended", "late", "2026-03-03", "2026-03-03")]
