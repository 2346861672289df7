"""What a plan expects of ticks that their schedule has yet to decide."""

from __future__ import annotations

from agent.runtable.rows.schedule_rows import Timetable
from agent.service.repair.prospects import will_be_missed
from tests.runtable.hourly import Hourly, at


def test_a_schedule_that_is_behind_will_miss_the_ticks_since_catch_up_was_removed() -> None:
    driver = Hourly().begin()
    driver.put("a", timetable=Timetable("0 * * * *", catch_up=True))
    driver.now_ms = at(12)
    driver.put("a")
    driver.now_ms = at(14)
    driver.put("b")
    assert [hour for hour in range(10, 17) if will_be_missed(driver.table, "p", "a", at(hour))] == [13, 14]
