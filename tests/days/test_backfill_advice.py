"""Following a backfill's advice once is enough, also where a wider range would leave out other ticks."""

import re

import pytest

from tests.days.row_project import DAILY, RowProject

pytestmark = pytest.mark.system


@pytest.mark.parametrize(("load_window", "cron"), [("1d", "0 3 * * *"), ("3d", "0 3 * * *"), ("3d", "")])
def test_the_advice_for_a_rolling_sum_loads_the_days_on_both_sides(load_window, cron):
    async def play(p):
        await p.job("load", DAILY, load_window).job("sum", cron, "3d", reads="load").apply()
        await p.backfill(4, 4)
        advised = re.search(r"`prime backfill \S+/load --from (\S+) --to (\S+)`", p.plan["left_out"][0]["advice"])
        assert advised
        await p.repair(jobs=["load"], backfill={"from": advised[1], "to": advised[2]})
        await p.backfill(4, 4)
        assert p.plan["left_out"] == []

    RowProject().play(play)
