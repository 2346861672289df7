"""Which failure is blamed for the days that a backfill could not start."""

from __future__ import annotations

import pytest

from tests.days.customers import job, shop_with

pytestmark = pytest.mark.system


@pytest.mark.parametrize(("window", "roots"), [("1d", {"load", "report"}), ("2d", {"load"})])
def test_an_earlier_failed_load_is_blamed_only_for_the_reports_that_read_it(window, roots):
    load = job("load", partitions=None)
    report = job("report", 4, needs=["load"], partitions=None, window=window)
    with shop_with(load, report, loaded=False, day=5) as shop:
        shop.exits = {("load", "", 2): 1, ("load", "", 3): 1}
        shop.backfill(1, 3)
        del shop.exits["load", "", 3]
        assert shop.backfill(3, 3, jobs=["load"]) == ["load 3"]
        assert {root["job"] for problem in shop.problems()["problems"] for root in problem["roots"]} == roots
