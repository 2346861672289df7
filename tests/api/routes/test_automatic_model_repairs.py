"""What an automatic repair does for an incremental dbt model. A stand-in plays dbt."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.days.repair import automatic_ticks
from tests.api.backfilling import ALL, days, taken
from tests.api.dbt_jobs import INCREMENTAL, dbt_house
from tests.api.harness import in_loop
from tests.api.repairing import LATEST, Warehouse, job

pytestmark = pytest.mark.system

BY_ITSELF = ALL | {"on_stale": "run"}


async def automatic_work(house: Warehouse) -> list[str]:
    """Let the leader look for stale ticks three times, and return the tasks since the last call."""
    for _ in range(3):
        await house.agent.service.automatic_repairs.look()
        await house.rest()
    return taken(house)


@pytest.mark.parametrize("mode", ["repair", "refresh"])
@in_loop
async def test_a_model_is_refreshed_only_if_its_config_permits_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: str
) -> None:
    async with dbt_house(tmp_path) as dbt:
        house = dbt.house
        monkeypatch.setattr(automatic_ticks, "AGE_MAX_MS", house.agent.replica.clock_ms())  # the ticks are of 2024
        dbt.kinds = {"orders": INCREMENTAL}
        load = job("load", days=3, writes=["raw.orders"], behavior=BY_ITSELF)
        report = job("report", days=3, reads=["m.margin"], behavior=BY_ITSELF)
        await dbt.apply(load, report, config={"INCREMENTAL": mode}, days=3, behavior=LATEST)
        await house.repair(**days(1, 3, jobs=["load", "report"]))
        await automatic_work(house)

        await house.repair(**days(2, 2, again=True, jobs=["load"]))
        if mode == "repair":
            assert await automatic_work(house) == ["load 2", "models.dbt 3"]
            assert dbt.refreshed == []
            await house.repair(jobs=["models"], full_refresh=True)

        assert "report 2" in await automatic_work(house)
        assert dbt.refreshed == ["orders"]
        assert await house.wrong() == (0, 0)
