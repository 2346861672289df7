"""A renewed key outlasts its first deadline (P2)."""

from __future__ import annotations

from agent.runtable import commands as c
from tests.runtable.builders import HOUR_MS, Driver


def test_p2_a_key_is_kept_for_its_longest_renewal_and_is_not_brought_back() -> None:
    driver = Driver().found()
    driver.submit(request="key")
    driver.plan()
    driver.start("bq2bq")
    driver.end("bq2bq")
    for hours in (5, 2):
        assert driver.say(c.RenewRequest(driver.now_ms, "key", hours * HOUR_MS)).ok
    driver.pass_time(4 * HOUR_MS)
    assert "key" in driver.table.rows.requests
    driver.pass_time(HOUR_MS)
    assert driver.say(c.RenewRequest(driver.now_ms, "key", HOUR_MS)).ok
    assert "key" not in driver.table.rows.requests
