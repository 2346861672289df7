"""Work that builds on earlier work has read its inputs as early as that one, so a change in between makes it stale."""

from __future__ import annotations

import pytest

from agent.days.reconciler.goal_ticks import TickInputs
from agent.days.repair.reuse.new_input import has_new_input
from agent.jobspec.reads import Reader
from agent.runtable import commands as c
from agent.runtable.rows.model import InstanceKind, Reason, RetryPolicy
from tests.runtable.builders import Driver, hook, task
from tests.runtable.hourly import Hourly, on
from tests.runtable.repairing import PLAIN_WINDOWS

PLANS = (hook("get", InstanceKind.PRE), task("load", ("get",)))


def run_again(driver: Hourly, run_id: str) -> None:
    driver.clear(run_id, "bq2bq")
    driver.go("bq2bq", run_id=run_id)


def has_read_before_change(driver: Driver) -> bool:
    """Whether the newest result comes from work that began before the job `up` last changed."""
    result = driver.table.rows.results[driver.table.rows.results_count]
    assert result.key == "p/down"
    return 0 < result.read_index < driver.table.changed["p", "up"]


@pytest.mark.parametrize(("outputs", "outdated"), [("nodes", True), (None, False)])
def test_a_retry_that_gets_outputs_has_the_inputs_of_the_attempt_before_p13(
    outputs: str | None, outdated: bool
) -> None:
    driver = Hourly().begin("up", "down")
    above = driver.ran("up", 1)
    run_id = driver.accept("down", 1, on("up", 1), plans=(task(retry=RetryPolicy(1, 60)),))
    driver.plan()
    driver.start("bq2bq", run_id)
    attempt, now_ms = driver.instance("bq2bq", run_id).attempts[0], driver.now_ms
    ids = (run_id, "bq2bq", 1, attempt.agent, attempt.epoch, driver.seq + 1)
    assert driver.say(
        c.InstanceEnded(now_ms, *ids, Reason.EXIT_CODE, 1, "", now_ms, now_ms, None, {}, outputs=outputs)
    ).ok
    run_again(driver, above)
    driver.pass_time(60_000)
    driver.go("bq2bq", run_id=run_id)
    assert has_read_before_change(driver) is outdated


@pytest.mark.parametrize("workspace", [True, False])
def test_a_task_has_the_inputs_of_the_hook_that_has_filled_its_workspace_p13(workspace: bool) -> None:
    driver = Hourly().begin("up", "down")
    above = driver.ran("up", 1)
    run_id = driver.accept("down", 1, on("up", 1), plans=PLANS, workspace=workspace)
    driver.go("get", run_id=run_id)
    driver.go("load", Reason.EXIT_CODE, run_id)
    run_again(driver, above)
    driver.clear(run_id, "load")
    driver.go("load", Reason.EXIT_CODE, run_id)
    nothing_else = TickInputs((), (), (), Reader(PLAIN_WINDOWS, {}))
    assert has_new_input(driver.table, driver.run(run_id), nothing_else, [on("up", 1)]) is workspace, (
        "a repair would not keep it"
    )
    driver.clear(run_id, "load")
    driver.go("load", run_id=run_id)
    assert has_read_before_change(driver) is workspace
