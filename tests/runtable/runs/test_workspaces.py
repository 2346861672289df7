"""Runs whose instances share a folder on one agent."""

from __future__ import annotations

from typing import Any

import pytest

from agent.runtable import commands as c
from agent.runtable.assignment.planner import plan
from agent.runtable.rows.model import (
    InstanceKind,
    InstancePlan,
    InstanceState,
    OnAgentLost,
    Reason,
    RetryPolicy,
    RunState,
    TriggerRule,
)
from agent.runtable.rows.workspace_rows import EVICTED_MAX, KEEP_MS, Workspace
from agent.runtable.runs import workspaces
from agent.runtable.table import Table
from agent.runtable.views.statistics import instances_ready
from tests.runtable.builders import HOUR_MS, Driver, hook, mentions, sensor, task

S = InstanceState
PRE = hook("get", InstanceKind.PRE)
SIDE = (
    hook("page", InstanceKind.FAIL),
    hook("tidy", InstanceKind.TEARDOWN, ("get", "load", "page"), rule=TriggerRule.ALL_DONE_SETUP_SUCCESS),
)


def cluster(slots: int = 4) -> Driver:
    """Two agents, of which a1 has more free slots."""
    driver = Driver().found(slots)
    driver.up("a2", slots - 1)
    return driver


def fetched(*more: InstancePlan, **of_task: object) -> Driver:
    """A run whose pre hook has filled its workspace on a1, and whose task is next."""
    driver = cluster()
    driver.submit(PRE, task("load", ("get",), **of_task), *more, workspace=True)
    driver.go("get")
    assert workspace(driver).agent == "a1"
    return driver


def workspace(driver: Driver, run_id: str = "r1") -> Workspace:
    found = driver.run(run_id).workspace
    assert found is not None
    return found


def clear(driver: Driver, *names: str) -> None:
    """Bring the ended run back."""
    row = driver.table.rows.finished["r1"]
    command = c.ClearRun(driver.now_ms, "r1", names, driver.finished[-1].record, row.index, "me", "a1", "retry", True)
    assert driver.say(command).ok


def test_parallel_instances_of_one_step_go_to_one_agent_and_other_runs_pass_those_that_do_not_fit() -> None:
    driver = cluster(slots=3)
    driver.submit(*(hook(name, InstanceKind.PRE) for name in "abcd"), task("load", tuple("abcd")), workspace=True)
    driver.submit(hook("a", InstanceKind.PRE), task("load", ("a",)), run_id="r2", workspace=True)
    assigned = [(one.run_id, one.agent) for one in driver.plan() if isinstance(one, c.Assign)]
    assert assigned == [("r1", "a1")] * 3 + [("r2", "a2")]
    assert mentions(driver.why("d"), "a1", "workspace", "full")
    assert instances_ready(driver.table)["slot"] == 1


def test_an_instance_keeps_its_place_when_another_one_places_the_workspace() -> None:
    driver = cluster()
    driver.submit(PRE, task("load", ("get",)), workspace=True)
    driver.submit(PRE, hook("too", InstanceKind.PRE), task("load", ("get", "too")), run_id="r2", workspace=True)
    driver.say(c.Assign(driver.now_ms, "r1", "get", 1, "a1", 1))
    driver.now_ms += 1000
    driver.end("get")
    driver.say(c.Assign(driver.now_ms, "r2", "get", 1, "a1", 1))
    assert [one.instance for one in driver.plan() if isinstance(one, c.Assign)] == ["too", "load"]


def test_an_assignment_to_another_agent_is_refused() -> None:
    assert fetched().say(c.Assign(0, "r1", "load", 1, "a2", 1)).code == "stale"


def test_retries_and_items_stay_on_the_agent_also_after_a_snapshot() -> None:
    driver = fetched(at_once=0, retry=RetryPolicy(1, 0))
    name = workspace(driver).name
    driver.go("load")
    driver.table = Table.load([driver.table.dump()])
    driver.go("load.0", Reason.EXIT_CODE)
    driver.pass_time(1000)
    driver.plan()
    assert {attempt.agent for instance in driver.run().instances for attempt in instance.attempts} == {"a1"}
    assert (driver.instance("load.0").number, workspace(driver).name) == (2, name)


def test_the_first_agent_must_be_able_to_run_every_instance() -> None:
    driver = cluster()
    plans = (PRE, task("load", ("get",), executor="docker", labels={"disk": "ssd"}), *SIDE)
    driver.submit(*plans, workspace=True)
    assert driver.plan() == []
    assert mentions(driver.why("get"), "docker", "mock", "workspace")
    driver.up("a1", executors=("mock", "docker"))
    assert mentions(driver.why("get"), "disk=ssd")
    driver.up("a2", executors=("mock", "docker"), labels={"disk": "ssd"})
    driver.plan()
    assert workspace(driver).agent == "a2"
    assert [workspaces.suits(agent, plans) for agent in driver.table.rows.agents.values()] == [False, True]


def test_the_first_agent_must_have_memory_for_the_largest_step() -> None:
    driver = Driver().found()
    driver.up("a1", memory_bytes=2**30)
    plans = (PRE, task("load", ("get",), memory_bytes=2**32))
    driver.submit(*plans, workspace=True)
    assert driver.plan() == []
    assert mentions(driver.why("get"), "4Gi", "1Gi", "workspace")
    driver.up("a2", memory_bytes=2**32)
    driver.plan()
    assert (workspace(driver).agent, driver.table.memory.total["a2"]) == ("a2", 0)
    assert [workspaces.suits(agent, plans) for agent in driver.table.rows.agents.values()] == [False, True]


def test_p1_a_run_that_no_agent_suits_ends_and_its_fail_hook_runs() -> None:
    driver = cluster()
    driver.submit(PRE, task("load", ("get",), executor="docker"), *SIDE, workspace=True)
    driver.pass_time(24 * HOUR_MS)
    driver.go("page")
    driver.go("tidy")
    assert (driver.run().reason, workspace(driver).agent) == (Reason.QUEUE_TIMEOUT, "")


def test_a_command_that_the_run_waits_for_does_not_place_the_workspace() -> None:
    driver = cluster()
    driver.submit(sensor(), task("load", executor="docker"), workspace=True)
    driver.go("file")
    assert workspace(driver) == Workspace(("docker",))


@pytest.mark.parametrize(("change", "word"), [({"slots": 0}, "disk"), ({"executors": ("docker",)}, "mock")])
def test_p11_a_wait_for_the_agent_of_the_workspace_is_explained_and_ends(change: dict[str, Any], word: str) -> None:
    driver = fetched()
    driver.up("a1", **change)
    assert driver.plan() == []
    assert mentions(driver.why("load"), "a1", "workspace", word)
    driver.pass_time(24 * HOUR_MS)
    assert driver.run().reason is Reason.QUEUE_TIMEOUT


def test_an_instance_that_waits_for_its_full_agent_keeps_no_slots_of_its_pool() -> None:
    driver = cluster(slots=2)
    driver.say(c.PutProject(driver.now_ms, "p", pools={"db": 1}))
    driver.submit(PRE, task("load", ("get",), pool="db"), workspace=True)
    driver.plan()
    driver.submit(task(labels={"big": "yes"}), run_id="r2", job="big")
    driver.up("a1", 1, labels={"big": "yes"})
    driver.end("get")
    driver.plan()
    driver.submit(task(pool="db"), run_id="r3", job="other")
    driver.plan()
    assert (driver.attempt(run_id="r2").agent, driver.attempt(run_id="r3").agent) == ("a1", "a2")
    assert driver.instance("load").attempts == []


def test_runs_that_wait_for_one_agent_are_one_need_for_the_planner() -> None:
    driver = cluster(slots=1)
    for number in range(10):
        driver.submit(PRE, task("load", ("get",)), run_id=f"r{number}", workspace=True)
        driver.say(c.Assign(driver.now_ms, f"r{number}", "get", 1, "a1", 1))
        driver.end("get", run_id=f"r{number}")
    assert len(driver.table.waiting.needs) == 1
    assert len(plan(driver.table, driver.now_ms)) == 1


def test_a_draining_agent_finishes_the_runs_whose_workspace_it_has_and_gets_no_others() -> None:
    driver = fetched()
    driver.say(c.AgentDraining(driver.now_ms, "a1", True))
    driver.submit(run_id="r2", workspace=True)
    driver.plan()
    assert workspaces.count_by_agent(driver.table) == {"a1": 1, "a2": 1}
    driver.end("load")
    assert (driver.run().state, workspaces.count_by_agent(driver.table)) == (RunState.SUCCESS, {"a2": 1})


@pytest.mark.parametrize("how", ["lost", "lost at work", "removed", "restored", "deleted"])
def test_without_its_workspace_a_run_fails_whatever_it_allows_and_its_last_hooks_run_anywhere(how: str) -> None:
    driver = fetched(*SIDE, allow_failure=True, retry=RetryPolicy(3, 0))
    if how in {"lost at work", "deleted"}:
        driver.plan()
    if how == "deleted":
        driver.end("load", Reason.WORKSPACE_LOST)
        driver.say(c.AgentDraining(driver.now_ms, "a1", True))
    elif how == "removed":
        assert driver.say(c.AgentRemoved(driver.now_ms, "a1")).ok
    elif how == "restored":
        driver.say(c.NextGeneration(driver.now_ms))
        driver.up("a3")
    else:
        driver.lose()
    driver.go("page")
    driver.go("tidy")
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.WORKSPACE_LOST)
    assert "a1" not in {driver.attempt("page").agent, driver.attempt("tidy").agent}
    assert workspaces.is_missing(driver.table, driver.run(), driver.now_ms)


def test_all_items_that_have_not_run_fail_at_once() -> None:
    driver = fetched(hook("anyway", InstanceKind.POST, ("load",), rule=TriggerRule.ALL_DONE), at_once=1)
    driver.go("load")
    driver.go("load.0")
    driver.lose()
    assert [name for name, state in driver.states().items() if state is S.SUCCESS] == ["get", "load.0"]
    assert {one.reason for one in driver.run().instances if one.state is not S.SUCCESS} == {Reason.WORKSPACE_LOST}


def test_a_run_without_any_result_starts_over_on_another_agent() -> None:
    driver = cluster()
    driver.submit(PRE, task("load", ("get",)), workspace=True)
    driver.plan()
    driver.start("get")
    first = workspace(driver)
    driver.lose()
    driver.go("get")
    driver.go("load")
    assert (driver.run().state, workspace(driver).agent) == (RunState.SUCCESS, "a2")
    assert workspace(driver).name != first.name


def test_an_agent_that_returns_before_the_next_retry_still_has_the_workspace() -> None:
    driver = cluster()
    driver.submit(task(retry=RetryPolicy(1, 60)), workspace=True)
    driver.go("bq2bq", Reason.EXIT_CODE)
    before = workspace(driver)
    driver.lose()
    driver.up(clean=True)
    driver.pass_time(HOUR_MS)
    driver.plan()
    assert (driver.attempt().number, driver.attempt().agent, workspace(driver)) == (2, "a1", before)


@pytest.mark.parametrize("then", ["returns", "is removed", "stays away"])
def test_with_on_agent_lost_wait_the_run_waits_for_the_agent_until_its_queue_timeout(then: str) -> None:
    driver = fetched(on_agent_lost=OnAgentLost.WAIT)
    driver.lose()
    assert driver.plan() == []
    assert mentions(driver.why("load"), "a1", "lost", "workspace")
    if then == "returns":
        driver.up(clean=True)
        driver.go("load")
    elif then == "is removed":
        driver.say(c.AgentRemoved(driver.now_ms, "a1"))
    else:
        driver.pass_time(24 * HOUR_MS)
    assert (driver.run().final, driver.run().reason) == (True, None if then == "returns" else Reason.WORKSPACE_LOST)


def test_p3_a_folder_in_which_lost_work_may_go_on_is_never_used_again() -> None:
    driver = fetched(on_agent_lost=OnAgentLost.WAIT)
    name = workspace(driver).name
    driver.plan()
    driver.lose()
    driver.cancel(assume_stopped=True)
    driver.up(clean=True)
    clear(driver, "load")
    assert driver.run().reason is Reason.WORKSPACE_LOST
    clear(driver, "get", "load")
    driver.plan()
    assert workspace(driver).name not in {"", name}


def test_lost_work_of_another_agent_does_not_spoil_the_workspace() -> None:
    driver = fetched(hook("page", InstanceKind.FAIL, on_agent_lost=OnAgentLost.WAIT))
    driver.lose()
    driver.plan()
    driver.lose("a2")
    driver.cancel(assume_stopped=True)
    driver.up(clean=True)
    assert not workspaces.is_missing(driver.table, driver.run(), driver.now_ms)


def test_a_retry_has_the_folder_for_a_day_once_its_agent_is_back_and_a_success_gives_it_up() -> None:
    driver = fetched()
    name = workspace(driver).name
    driver.lose()
    driver.up(clean=True)
    missing = [workspaces.is_missing(driver.table, driver.run(), driver.now_ms + ms) for ms in (KEEP_MS - 1, KEEP_MS)]
    assert missing == [False, True]
    clear(driver, "load")
    driver.go("load")
    assert (driver.run().state, driver.attempt("load").agent, workspace(driver).name) == (RunState.SUCCESS, "a1", name)
    assert workspaces.is_missing(driver.table, driver.run(), driver.now_ms)


def test_a_clear_of_all_work_starts_over_with_another_folder() -> None:
    driver = fetched()
    driver.go("load", Reason.EXIT_CODE)
    clear(driver, "get", "load")
    assert workspace(driver) == Workspace(("mock",))
    assert not workspaces.is_missing(driver.table, driver.run(), driver.now_ms)


def test_an_evicted_workspace_is_missing_unless_an_unfinished_run_has_it() -> None:
    driver = fetched()
    run, name = driver.run("r1"), workspace(driver).name
    assert workspaces.completed_steps(run) == ["get"]
    assert driver.say(c.EvictWorkspaces(driver.now_ms, "a1", (name,))).ok
    assert not workspaces.is_missing(driver.table, run, driver.now_ms)
    driver.say(c.CancelRun(driver.now_ms, "r1", "me", "a1"))
    assert not workspaces.is_missing(driver.table, run, driver.now_ms)
    assert driver.say(c.EvictWorkspaces(driver.now_ms, "a1", (name,))).ok
    driver.up("a1", 2)
    assert workspaces.is_missing(driver.table, run, driver.now_ms)


def test_the_table_remembers_only_the_newest_evicted_workspaces_p12() -> None:
    driver = cluster()
    names = tuple(map(str, range(EVICTED_MAX + 1)))
    driver.say(c.EvictWorkspaces(driver.now_ms, "a1", (*names, names[-1])))
    assert driver.table.rows.agents["a1"].evicted_workspaces == names[1:]
    assert driver.say(c.EvictWorkspaces(driver.now_ms, "a9", names)).code == "unknown_agent"
