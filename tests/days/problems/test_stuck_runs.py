"""A run that holds up later runs for its value is reported, however busy the other values are."""

from __future__ import annotations

from agent.days.problems.stuck_runs import STUCK_MS, stuck_runs
from agent.runtable.rows.model import OnePer, Overlap
from tests.runtable.scheduling import Scheduling


def test_a_run_is_stuck_once_its_own_value_has_waited_for_twelve_hours():
    driver = Scheduling().found()
    driver.put_job("j")

    def ask(run_id):
        driver.submit(run_id=run_id, one_per=OnePer("school", run_id[0]), overlap=Overlap.QUEUE)

    for run_id in ("a1", "b1"):
        ask(run_id)
        driver.plan()
        driver.start("bq2bq", run_id)
    driver.pass_time(STUCK_MS)
    assert stuck_runs(driver.table, driver.now_ms) == {}
    ask("b2")
    assert stuck_runs(driver.table, driver.now_ms + STUCK_MS - 1) == {}
    assert stuck_runs(driver.table, driver.now_ms + STUCK_MS)["p/j"].run_id == "b1"
