"""What the policy of namespaces does to the assignment of work, and to the number of their runs."""

from __future__ import annotations

from random import Random
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.assignment import placement, planner
from agent.runtable.indexes.ready_queue import GIVEN
from agent.runtable.rows.access_rows import DockerPolicy, KubernetesPolicy, Policy
from agent.runtable.rows.model import InstanceKind, InstancePlan, InstanceState, Origin, Reason, RunState
from agent.runtable.runs.replays import OF_NAMESPACE_MAX
from agent.runtable.table import Table, pack_run
from agent.runtable.views import statistics
from agent.runtable.views.explain import explain
from agent.runtable.views.explain_replay import explain_replay
from agent.util import docker_volumes
from agent.util.pod_templates import label_of
from agent.util.user_labels import refusal_label
from executors import given as given_executor
from tests.framework.effort import examples
from tests.runtable.builders import HOUR_MS, Driver, hook, mentions, sensor, task
from tests.runtable.repairing import Repairing, repaired
from tests.runtable.replaying import Replaying, plan_of, template
from tests.runtable.teams import govern, policy, submit, working


def cluster(slots: int = 4, executors: tuple[str, ...] = ("mock",)) -> Driver:
    return Driver().found(slots, executors)


def fill(driver: Driver, namespace: str, count: int, **fields: object) -> None:
    for number in range(count):
        assert submit(driver, namespace, f"{namespace}{number}", task(**fields)) == "ok"


def finish_one(driver: Driver, namespace: str = "") -> str:
    """End an open attempt, and return its namespace."""
    runs = (driver.run(run_id) for run_id, _name in sorted(driver.table.assigned["a1"]))
    run = next(run for run in runs if namespace in {"", run.namespace})
    driver.end("bq2bq", None, run.id)
    return run.namespace


# -- slots and turns ---------------------------------------------------------------------------------------------------


def test_a_namespace_takes_its_slots_and_no_more_and_its_wait_has_a_reason_p11() -> None:
    driver = cluster()
    govern(driver, pay=policy(slots=2), ads=policy())
    fill(driver, "pay", 4)
    driver.plan()
    assert working(driver) == {"pay": 2}
    assert mentions(driver.why(run_id="pay2"), "p/pay", 2, "pay0/bq2bq")
    assert explain(driver.table, driver.run("pay2"))[0].until_ms == driver.now_ms + HOUR_MS
    assert driver.say(c.Assign(driver.now_ms, "pay2", "bq2bq", 1, "a1", 1)).code == "stale"
    assert statistics.instances_ready(driver.table)["policy"] == 2
    assert statistics.namespaces(driver.table) == {"p/ads": (0, 0, 0), "p/pay": (2, 2, 4)}
    fill(driver, "ads", 1)
    finish_one(driver, "pay")
    driver.plan()
    assert working(driver) == {"pay": 2, "ads": 1}


def test_a_new_policy_counts_the_attempts_that_run_and_its_removal_frees_the_rest() -> None:
    driver = cluster()
    fill(driver, "pay", 6)
    driver.plan()
    govern(driver, pay=policy(slots=3))
    finish_one(driver)
    assert driver.plan() == []
    govern(driver, pay=policy(slots=0))
    for _ in range(3):
        finish_one(driver)
    assert mentions(driver.why(run_id="pay5"), "p/pay", 0)
    govern(driver)
    assert statistics.namespaces(driver.table) == {}
    assert len(driver.plan()) == 2


def test_each_of_the_other_namespaces_has_the_slots_for_itself_and_tests_count_with_their_project() -> None:
    driver = cluster(40)
    govern(driver, others=policy(slots=1))
    driver.say(c.PutTestProject(driver.now_ms, "p.t-00000000", driver.now_ms + HOUR_MS))
    fill(driver, "pay", 2)
    fill(driver, "ads", 2)
    assert submit(driver, "pay", "test", project="p.t-00000000") == "ok"
    driver.plan()
    assert working(driver) == {"pay": 1, "ads": 1}
    assert mentions(driver.why(run_id="test"), "p/pay", 1)


def test_namespaces_take_turns_whatever_their_weights_and_their_number_of_jobs() -> None:
    driver = cluster(1)
    govern(driver, others=policy())
    fill(driver, "pay", 6, weight=1000)
    fill(driver, "ads", 2)
    fill(driver, "web", 2)
    order = []
    while driver.plan():
        order.append(finish_one(driver))
    assert order == [*["pay", "ads", "web"] * 2, *["pay"] * 4]


def test_a_free_slot_goes_to_the_namespace_with_the_fewest_so_long_tasks_do_not_collect_them() -> None:
    driver = cluster()
    govern(driver, others=policy())
    fill(driver, "long", 8)
    fill(driver, "short", 8)
    for _ in range(5):
        driver.plan()
        assert working(driver) == {"long": 2, "short": 2}
        finish_one(driver, "short")


def test_a_step_looks_only_at_the_namespaces_whose_turn_comes(monkeypatch: pytest.MonkeyPatch) -> None:
    driver, looked = cluster(2), Mock(wraps=placement.able)
    govern(driver, others=policy(), n0=policy(executors=()))
    for number in range(10):
        fill(driver, f"n{number}", 1)
    monkeypatch.setattr(planner, "able", looked)
    assert len(planner.plan(driver.table, driver.now_ms)) == 2
    assert [call.args[1].team for call in looked.call_args_list] == ["p/n0", "p/n1", "p/n2"]


def test_weights_count_within_a_namespace_up_to_its_max_priority() -> None:
    driver = cluster(0)
    fill(driver, "pay", 1, weight=7)
    fill(driver, "ads", 1, weight=7)
    govern(driver, pay=policy(max_priority=5), ads=policy())
    assert {need.team: need.weight for need in driver.table.waiting.needs} == {"p/pay": 5, "p/ads": 7}


def test_a_namespace_at_its_limit_keeps_no_slots_of_a_pool_from_another() -> None:
    driver = cluster(8)
    driver.say(c.PutProject(driver.now_ms, "p", pools={"db": 2}))
    govern(driver, pay=policy(slots=1), ads=policy())
    fill(driver, "pay", 1)
    driver.plan()
    submit(driver, "pay", "big", task(pool="db", pool_slots=2, weight=9))
    fill(driver, "ads", 2, pool="db")
    driver.plan()
    assert working(driver) == {"pay": 1, "ads": 2}


# -- executors and agents ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "plans",
    [(task("t", executor="process"),), (hook("t", InstanceKind.PRE, executor="process"), task(after=("t",)))],
    ids=["task", "hook"],
)
def test_work_that_a_new_policy_bars_waits_with_the_reason_and_fails_with_it_p1(
    plans: tuple[InstancePlan, ...],
) -> None:
    driver = cluster(executors=("mock", "process"))
    submit(driver, "pay", "r1", *plans)
    govern(driver, pay=policy())
    assert driver.plan() == []
    assert driver.say(c.Assign(driver.now_ms, "r1", "t", 1, "a1", 1)).code == "stale"
    assert mentions(driver.why("t"), "p/pay", "'process'")
    assert statistics.ephemeral_demand(driver.table) == (0, 0)
    driver.pass_time(HOUR_MS)
    assert (driver.run().state, driver.run().reason) == (RunState.FAILED, Reason.QUEUE_TIMEOUT)
    assert mentions(driver.why("t"), "p/pay", "'process'")
    again = c.ClearRun(driver.now_ms, "r1", ("t",), pack_run(driver.run()), driver.index, "me", "a1", "retry")
    assert driver.say(again).code == "not_in_policy"
    govern(driver, pay=policy(executors=("process",)))
    assert driver.say(again).ok
    assert len(driver.plan()) == 1


def test_a_namespace_that_the_file_does_not_cover_starts_nothing_not_even_a_command_dependency() -> None:
    driver = cluster()
    submit(driver, "ads", "r1", sensor("w"), task())
    govern(driver, pay=policy())
    assert driver.plan() == []
    assert mentions(driver.why("w"), "p/ads")


def test_a_pod_template_must_be_in_the_policy() -> None:
    driver, labels = cluster(), dict([label_of("gpu")])
    driver.up(labels=labels, executors=("kubernetes",))
    govern(driver, pay=policy(executors=("kubernetes",)))
    submit(driver, "pay", "r1", task(executor="kubernetes", labels=labels))
    assert driver.plan() == []
    assert mentions(driver.why(), "'gpu'", "p/pay")
    govern(driver, pay=policy(executors=("kubernetes",), kubernetes=KubernetesPolicy(pod_templates=("gpu",))))
    assert len(driver.plan()) == 1


def test_a_volume_must_be_in_the_policy() -> None:
    driver = cluster()
    labels = dict([docker_volumes.label_of("archive")])
    govern(driver, pay=policy(executors=("docker",)))
    submit(driver, "pay", "r1", task(executor="docker", labels=labels))
    driver.up(labels=labels, executors=("docker",))
    assert driver.plan() == []
    assert mentions(driver.why(), "'archive'", "p/pay")
    govern(driver, pay=policy(executors=("docker",), docker=DockerPolicy(("archive",))))
    driver.up(executors=("docker",))
    assert mentions(driver.why(), "'archive'", "docker-volumes")
    driver.up(labels=labels, executors=("docker",))
    assert len(driver.plan()) == 1


@pytest.mark.parametrize("workspace", [False, True])
def test_work_goes_only_to_agents_with_the_labels_of_the_policy(workspace: bool) -> None:
    driver = cluster()
    govern(driver, n=policy(agents=(("zone", "pci"),)))
    driver.submit(workspace=workspace)
    assert driver.plan() == []
    assert mentions(driver.why(), "zone=pci", "policy")
    driver.up("a2", node=2, labels={"zone": "pci"})
    driver.plan()
    assert driver.attempt().agent == "a2"


def test_work_avoids_agents_that_cannot_use_the_user_of_its_namespace_p11() -> None:
    driver, unable = cluster(), {refusal_label("mock", "pay"): "no account"}
    govern(driver, n=policy(run_as="pay"), ads=policy(run_as="ads"))
    driver.up("a1", labels=unable)
    driver.submit(hook("get", InstanceKind.PRE), task("load", ("get",)), workspace=True)
    fill(driver, "ads", 1)
    driver.plan()
    assert working(driver) == {"ads": 1}
    assert mentions(driver.why("get"), "a1", "pay", "no account")
    driver.up("a2", node=2)
    driver.plan()
    driver.end("get")
    driver.up("a2", node=2, labels=unable)
    assert driver.plan() == []
    assert mentions(driver.why("load"), "a2", "workspace", "no account")


def test_a_chosen_result_needs_no_executor_of_the_policy_but_only_in_a_test() -> None:
    assert given_executor.NAME == GIVEN
    driver = cluster(executors=(GIVEN,))
    govern(driver, pay=policy(agents=(("zone", "pci"),)))
    driver.say(c.PutTestProject(driver.now_ms, "p.t-00000000", driver.now_ms + HOUR_MS))
    submit(driver, "pay", "test", task(executor=GIVEN), project="p.t-00000000")
    submit(driver, "pay", "real", task(executor=GIVEN))
    assert [command.run_id for command in driver.plan() if isinstance(command, c.Assign)] == ["test"]


# -- unfinished runs ---------------------------------------------------------------------------------------------------


def test_a_namespace_with_enough_unfinished_runs_gets_no_more_in_any_way() -> None:
    driver = cluster()
    govern(driver, pay=policy(unfinished_runs=2), ads=policy(unfinished_runs=2))
    submit(driver, "pay", "ended")
    driver.cancel("ended")
    index, now_ms = driver.index, driver.now_ms
    fill(driver, "pay", 1)
    parts = tuple(c.PipelineRun(name, "p", "pay", name, "b", HOUR_MS, HOUR_MS, (task(),)) for name in "xy")
    assert driver.say(c.SubmitPipeline(now_ms, "line", 0, "me", "a1", "", "", 1, parts)).code == "namespace_full"
    assert submit(driver, "pay", "second") == "ok"
    driver.table = Table.load([driver.table.dump()])
    driver.say(c.PutTestProject(now_ms, "p.t-00000000", now_ms + HOUR_MS))
    latest = replace(template(job="ended", origin=Origin.MANUAL), run_id="latest", namespace="pay")
    retry = c.ClearRun(now_ms, "ended", ("bq2bq",), pack_run(driver.run("ended")), index, "me", "a1", "retry")
    codes = [driver.say(command).code for command in (retry, c.RepeatRun(now_ms, latest, "ended", index))]
    codes += [submit(driver, "pay", "third", project=project) for project in ("p", "p.t-00000000")]
    assert codes == ["namespace_full"] * 4
    assert submit(driver, "ads", "other") == "ok"
    driver.cancel("second")
    assert driver.say(retry).ok


def test_a_replay_waits_for_room_with_a_reason_and_leaves_a_tenth_to_people() -> None:
    driver = Replaying()
    driver.found()
    govern(driver, n=policy(unfinished_runs=10))
    driver.create(plan_of(12, parallel=20))
    assert len(driver.proposal().ticks) == 9
    assert driver.lead() == ["ok"]
    assert driver.say(driver.next("r-1", 10)).code == "namespace_full"
    assert mentions(explain_replay(driver.table, driver.replay()).why, "p/n", "unfinished_runs")
    assert driver.submit(job="by-hand").ok
    for run_id in list(driver.table.rows.runs):
        driver.mark("bq2bq", InstanceState.SUCCESS, run_id)
    driver.lead()
    assert len(driver.table.rows.runs) == 3


def test_a_replay_always_has_one_run_because_the_runs_in_its_way_may_wait_for_it_p1() -> None:
    driver = Replaying()
    driver.found()
    govern(driver, n=policy(unfinished_runs=1))
    assert driver.submit(job="in-the-way").ok
    driver.create(plan_of(3, parallel=3))
    for _tick in range(3):
        driver.lead()
        (run_id,) = driver.table.replaying.runs(driver.replay().id)
        driver.mark("bq2bq", InstanceState.SUCCESS, run_id)
    assert driver.replay().final


def test_a_namespace_with_a_policy_has_a_share_of_the_replays_p12() -> None:
    driver = Replaying()
    driver.found()
    for number in range(OF_NAMESPACE_MAX + 1):
        assert driver.create(plan_of(1, first=number), f"r-{number}").ok, "there is no policy yet"
    govern(driver, others=policy())
    other = plan_of(1, first=99, run=replace(template(), namespace="ads"))
    assert driver.create(plan_of(1, first=99), "own").code == "too_many_replays"
    assert driver.create(other, "other").ok


def test_a_repair_always_has_one_run_because_the_runs_in_its_way_may_wait_for_it_p1() -> None:
    driver = Repairing()
    driver.begin("a")
    for hour in (0, 1, 2):
        driver.failed("a", hour)
    govern(driver, n=policy(unfinished_runs=1))
    assert driver.submit(job="in-the-way").ok
    driver.repair(repaired("a", 0, 1, 2))
    assert driver.lead() == ["a0"]
    govern(driver, n=policy(unfinished_runs=3))
    second = driver.proposals()[0]
    govern(driver, n=policy(unfinished_runs=1))
    assert driver.say(second).code == "stale"
    assert driver.work() == ["a0", "a1", "a2"]


# -- all of it together ------------------------------------------------------------------------------------------------

TEAMS = ("a", "b", "c")


def random_policy(rng: Random) -> Policy:
    executors = () if rng.random() < 0.15 else ("mock",)
    return policy(executors=executors, slots=rng.choice([None, 0, 1, 2]), unfinished_runs=rng.choice([None, 1, 4]))


def plan_and_check(driver: Driver) -> None:
    """No namespace grows beyond its slots, no slot idles, and none is served before one that has fewer."""
    before = working(driver)
    while driver.plan():
        pass
    now, most = working(driver), {}
    for team in TEAMS:
        rules = driver.table.rows.access.policy("p", team) or policy()
        most[team] = 0 if not rules.executors else 9 if rules.slots is None else rules.slots
        assert now[team] <= max(before[team], most[team])
    waiting = (driver.run(run_id) for run_id, _name in driver.table.ready)
    able = {run.namespace for run in waiting if not run.instances[0].plan.pool}
    able = {team for team in able if now[team] < most[team]}
    assert now.total() == 4 or not able
    if driver.table.rows.access.namespaces is not None:
        assert all(now[served] <= now[team] + 1 for team in able for served in now - before)


@pytest.mark.no_cover
@pytest.mark.parametrize("seed", range(examples(24)))
def test_limits_and_turns_hold_while_the_policy_changes_and_everything_ends_p1(seed: int) -> None:
    driver, rng = cluster(), Random(seed)
    driver.say(c.PutProject(driver.now_ms, "p", pools={"db": 2}))
    govern(driver, others=policy(slots=3, unfinished_runs=4))
    for number, what in enumerate(rng.choices(["submit", "plan", "end", "govern", "restart"], [8, 4, 5, 1, 1], k=70)):
        if what == "submit":
            team, work = rng.choice(TEAMS), task(weight=rng.choice([1, 9]), pool=rng.choice(["", "", "db"]))
            runs = sum(run.namespace == team for run in driver.table.rows.runs.values())
            most = (driver.table.rows.access.policy("p", team) or policy()).unfinished_runs
            assert submit(driver, team, f"r{number}", work) == ("namespace_full" if most and runs >= most else "ok")
        elif what == "plan":
            plan_and_check(driver)
        elif what == "govern":
            govern(driver, **{team: random_policy(rng) for team in (*TEAMS, "others") if rng.random() < 0.6})
        elif what == "restart":
            driver.table = Table.load([driver.table.dump()])
        elif working(driver):
            finish_one(driver)
    driver.pass_time(HOUR_MS)
    while working(driver):
        finish_one(driver)
    driver.pass_time(HOUR_MS)
    assert not driver.table.rows.runs
