"""Memory requests never exceed what an agent declares, and large ones are not starved."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.assignment.planner import plan
from agent.runtable.rows.model import OnAgentLost, Origin, Reason, Slot
from agent.runtable.table import Table
from agent.runtable.views import statistics
from tests.runtable.builders import HOUR_MS, START_MS, Driver, mentions, table_at, task
from tests.runtable.teams import govern, policy

GI = 2**30


def cluster(*sizes_gi, slots=8):
    driver = Driver().found()
    driver.say(c.PutProject(START_MS, "p", pools={"db": 4}))
    for number, size_gi in enumerate(sizes_gi, start=1):
        driver.up(f"a{number}", slots, memory_bytes=size_gi * GI)
    return driver


def ask(driver, job, size_gi, count=1, *, origin=Origin.MANUAL, project="p", **keys):
    for number in range(count):
        driver.now_ms += 1
        work = task(memory_bytes=size_gi * GI, **keys)
        place = {"project": project, "job": job, "origin": origin, "scheduled_at_ms": driver.now_ms}
        assert driver.submit(work, run_id=f"{job}{number}", checked=False, **place).ok


def assigned(driver):
    """Plan until nothing changes, as the leader does. `apply` must accept every proposal."""
    runs = []
    while commands := plan(driver.table, driver.now_ms):
        assert all(driver.say(command, checked=False).ok for command in commands)
        runs += [command.run_id for command in commands if isinstance(command, c.Assign)]
    return runs


def finish(driver, run_id):
    attempt = driver.attempt(run_id=run_id)
    sender = (attempt.number, attempt.agent, attempt.epoch, 1)
    report = c.InstanceEnded(driver.now_ms, run_id, "bq2bq", *sender, None, 0, "", None, driver.now_ms, None, {})
    assert driver.say(report, checked=False).ok
    return assigned(driver)


def lend(driver, run_id):
    assert driver.say(c.SetSlot(driver.now_ms, run_id, "bq2bq", 1, Slot.LENT)).ok


def overtakers(driver, running, run_id, seed=0):
    """End random attempts until a run is assigned, and return how many were assigned before it."""
    random = Random(seed)
    order = assigned(driver)
    running = running + order
    while run_id not in order:
        started = finish(driver, running.pop(random.randrange(len(running))))
        running += started
        order += started
    return order.index(run_id)


def minutes_until_large_starts(sizes_gi, long_gi, small_minutes, seed):
    """Keep agents busy with 1Gi tasks, beside some that never end. Return how long a 6Gi task then waits."""
    random = Random(seed)
    driver = cluster(*sizes_gi)
    for number, size_gi in enumerate(long_gi):
        ask(driver, f"long{number}-", size_gi)
        assert assigned(driver)
    ask(driver, "small", 1, 400)
    ends = {}
    for minute in range(-60, 300):
        driver.now_ms += 60_000
        driver.say(c.AdvanceTime(driver.now_ms), checked=False)
        if minute == 0:
            ask(driver, "large", 6)
        started = assigned(driver)
        for run_id in [run_id for run_id, end in ends.items() if end == minute]:
            started += finish(driver, run_id)
        if "large0" in started:
            return minute
        ends |= {run_id: minute + random.randint(*small_minutes) for run_id in started}
    return None


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(
    ("long_gi", "small_minutes", "at_most"),
    [
        pytest.param([3], (2, 9), 9, id="short tasks drain beside a long one"),
        pytest.param([3], (30, 40), 3 * 40, id="the backlog is slow too"),
        pytest.param([], (30, 40), 40, id="slow tasks do not move the reservation"),
    ],
)
def test_a_large_task_does_not_wait_behind_a_long_one(long_gi, small_minutes, at_most, seed):
    assert minutes_until_large_starts((8, 8), long_gi, small_minutes, seed) in range(at_most + 1)


def test_only_one_agent_stays_idle_if_long_tasks_are_in_the_way_everywhere():
    driver = cluster(8, 8)
    ask(driver, "long", 5, 2)
    assert len(assigned(driver)) == 2
    driver.now_ms += HOUR_MS
    ask(driver, "large", 6)
    ask(driver, "small", 1, 6)
    assert len(assigned(driver)) == 3


def test_requests_fill_an_agent_and_other_tasks_need_only_a_slot():
    driver = cluster(8)
    ask(driver, "load", 3, 3)
    ask(driver, "plain", 0)
    assert sorted(assigned(driver)) == ["load0", "load1", "plain0"]
    assert mentions(driver.why(run_id="load2"), "3Gi", "6Gi", "8Gi", "a1", "load0/bq2bq", "load1/bq2bq")
    assert statistics.instances_ready(driver.table)["memory"] == 1
    driver.end("bq2bq", run_id="load0")
    assert not mentions(driver.why(run_id="load2"), "memory")
    assert assigned(driver) == ["load2"]


def test_apply_rejects_the_outdated_plan_of_a_former_leader():
    driver = cluster(4)
    ask(driver, "load", 3, 2)
    assert assigned(driver) == ["load0"]
    driver.table = Table(driver.table.rows)
    assert driver.say(c.Assign(driver.now_ms, "load1", "bq2bq", 1, "a1", 1)).code == "stale"


def test_a_new_setting_counts_the_tasks_that_already_run():
    driver = cluster(0)
    ask(driver, "old", 900)
    assert assigned(driver) == ["old0"]
    driver.up(memory_bytes=4 * GI)
    ask(driver, "new", 1)
    ask(driver, "plain", 0)
    assert assigned(driver) == ["plain0"]
    assert finish(driver, "old0") == ["new0"]


def test_a_task_that_fits_no_agent_blocks_nothing_and_times_out():
    driver = cluster(2, 4)
    ask(driver, "huge", 5, pool="db", pool_slots=4)
    ask(driver, "small", 1, 4, pool="db")
    assert len(assigned(driver)) == 4
    assert mentions(driver.why(run_id="huge0"), "5Gi", "4Gi", "task-memory")
    assert statistics.instances_ready(driver.table)["agent"] == 1
    driver.pass_time(25 * HOUR_MS)
    assert driver.instance("bq2bq", "huge0").reason is Reason.QUEUE_TIMEOUT


def test_an_agent_without_the_setting_takes_any_request():
    driver = cluster(4, 0)
    ask(driver, "huge", 900, 2)
    assert [driver.attempt(run_id=run).agent for run in assigned(driver)] == ["a2", "a2"]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("agents", [1, 3])
@pytest.mark.parametrize(("small_weight", "large_weight"), [(1, 1), (1, 9), (9, 1)])
def test_a_stream_of_small_tasks_does_not_starve_a_large_one(agents, small_weight, large_weight, seed):
    driver = cluster(*[8] * agents, slots=16)
    ask(driver, "small", 1, 250, weight=small_weight)
    running = assigned(driver)
    ask(driver, "large", 8, weight=large_weight)
    assert overtakers(driver, running, "large0", seed) < (20 if agents == 1 else 150)


def test_only_one_agent_drains_for_a_large_task():
    driver = cluster(4, 4)
    ask(driver, "first", 1, 8)
    running = assigned(driver)
    ask(driver, "large", 4, 2)
    ask(driver, "small", 1, 9)
    on_agent = {driver.attempt(run_id=run).agent: run for run in running}
    assert finish(driver, on_agent["a1"]) == []
    assert mentions(driver.why(run_id="small0"), "set aside", "large0/bq2bq")
    assert mentions(driver.why(run_id="large0"), "set aside", "a1")
    assert not mentions(driver.why(run_id="large1"), "set aside")
    assert finish(driver, on_agent["a2"]) == ["small0"]


def test_an_urgent_small_task_does_not_wait_for_a_backlog_of_large_ones():
    driver = cluster(4)
    for job in range(30):
        ask(driver, f"large{job}-", 4)
    running = assigned(driver)
    ask(driver, "urgent", 1, weight=9)
    assert overtakers(driver, running, "urgent0") < 5


def test_a_task_keeps_a_namespace_slot_while_an_agent_drains_for_it():
    driver = cluster(4, 3)
    govern(driver, n=policy(slots=5))
    ask(driver, "first", 1, 5)
    running = assigned(driver)
    ask(driver, "large", 4)
    ask(driver, "small", 1, 40)
    assert finish(driver, running.pop()) == []
    assert mentions(driver.why(run_id="small0"), "reserved", "large0/bq2bq")
    assert overtakers(driver, running, "large0") < 20


def test_a_task_that_waits_for_its_pool_keeps_no_memory():
    driver = cluster(4)
    ask(driver, "holder", 1, pool="db", pool_slots=4)
    assigned(driver)
    ask(driver, "large", 4, pool="db")
    ask(driver, "small", 1)
    assert assigned(driver) == ["small0"]


def test_nothing_is_kept_behind_a_task_that_waits_for_a_run():
    driver = cluster(4)
    ask(driver, "parent", 2)
    assigned(driver)
    ask(driver, "large", 4, pool="db", pool_slots=4)
    ask(driver, "child", 2, 2, pool="db")
    assert assigned(driver) == []
    lend(driver, "parent0")
    assert assigned(driver) == ["child0"]  # the parent still holds its memory
    assert finish(driver, "child0") == ["child1"]
    assert finish(driver, "child1") == []
    assert mentions(driver.why(run_id="large0"), "parent0/bq2bq", "waiting")
    assert finish(driver, "parent0") == ["large0"]


def test_parallel_steps_with_a_workspace_share_the_memory_of_one_agent():
    driver = cluster(4, 4)
    driver.submit(task("a", memory_bytes=3 * GI), task("b", memory_bytes=3 * GI), workspace=True)
    assert assigned(driver) == ["r1"]
    assert mentions(driver.why("b"), "r1/a", "workspace")
    driver.up(driver.attempt("a").agent, memory_bytes=2 * GI)
    assert mentions(driver.why("b"), "3Gi", "2Gi", "workspace")


def test_explanations_hide_the_step_names_of_other_projects_p8():
    driver = cluster(4)
    driver.say(c.PutProject(START_MS, "other"))
    ask(driver, "theirs", 4, project="other")
    ask(driver, "ours", 1)
    assigned(driver)
    assert mentions(driver.why(run_id="ours0"), "theirs0")
    assert not mentions(driver.why(run_id="ours0"), "bq2bq")


def test_a_reserved_replay_slot_hides_the_step_name_of_another_project_p8():
    driver = cluster(4, slots=2)
    driver.say(c.PutProject(START_MS, "other"))
    ask(driver, "holder", 1)
    assigned(driver)
    ask(driver, "theirs", 4, project="other", origin=Origin.REPLAY)
    ask(driver, "ours", 0, origin=Origin.REPLAY)
    assert assigned(driver) == []
    assert mentions(driver.why(run_id="ours0"), "reserved", "theirs0")
    assert not mentions(driver.why(run_id="ours0"), "bq2bq")


@pytest.mark.parametrize(("choice", "left_gi"), [(OnAgentLost.RERUN, 0), (OnAgentLost.WAIT, 3)])
def test_a_lost_agent_holds_memory_only_for_work_that_may_continue(choice, left_gi):
    driver = cluster(4, 1)
    ask(driver, "load", 3, on_agent_lost=choice)
    assigned(driver)
    driver.lose("a1")
    assert driver.say(c.AgentRemoved(driver.now_ms, "a1")).ok
    assert dict(driver.table.memory.total) == ({"a1": left_gi * GI} if left_gi else {})


def test_autoscaling_counts_only_tasks_that_fit_an_ephemeral_agent():
    driver = cluster(16)
    ask(driver, "large", 8, 2)
    ask(driver, "small", 4, 3)
    assert statistics.ephemeral_demand(driver.table) == (5, 0)  # their size is not known yet
    spot = replace(driver.table.rows.agents["a1"], id="spot", ephemeral=True, memory_bytes=4 * GI)
    driver.say(c.AgentUp(driver.now_ms, spot))
    assert statistics.ephemeral_demand(driver.table) == (3, 0)


def test_a_mixed_cluster_stores_no_memory_setting():
    driver = Driver(table_at(22), level=22).found()
    driver.level = 23
    driver.up("a2", memory_bytes=GI)
    assert driver.table.rows.agents["a2"].memory_bytes == 0
    driver.up("a1")
    driver.up("a2", memory_bytes=GI)
    assert driver.table.rows.agents["a2"].memory_bytes == GI


JOBS = st.lists(
    st.fixed_dictionaries(
        {
            "size_gi": st.integers(0, 7),
            "count": st.integers(1, 4),
            "weight": st.sampled_from([1, 1, 5]),
            "pool": st.sampled_from(["", "db"]),
            "pool_slots": st.integers(1, 4),
            "origin": st.sampled_from([Origin.MANUAL, Origin.REPLAY]),
        }
    ),
    min_size=2,
    max_size=8,
)


@settings(deadline=None)
@given(st.lists(st.integers(2, 6), min_size=1, max_size=3), st.integers(1, 4), JOBS, st.integers(0, 999))
def test_every_task_that_fits_runs_and_no_agent_is_overcommitted(sizes_gi, slots, jobs, seed):
    random = Random(seed)
    driver = cluster(*sizes_gi, slots=slots)
    govern(driver, n=policy(slots=random.choice([None, 2, 4])))
    todo = list(enumerate(jobs))
    running = []
    while todo or running:
        if todo and (not running or random.random() < 0.6):
            number, job = todo.pop()
            ask(driver, f"job{number}-", **job)
        elif random.random() < 0.2:
            driver.say(c.SetSlot(driver.now_ms, random.choice(running), "bq2bq", 1, Slot.LENT), checked=False)
        elif random.random() < 0.1:
            driver.table = Table(driver.table.rows)  # a new leader, which has loaded a snapshot
        else:
            running += finish(driver, running.pop(random.randrange(len(running))))
        running += assigned(driver)
        reserved = Counter()
        for run in running:
            reserved[driver.attempt(run_id=run).agent] += driver.instance("bq2bq", run).plan.memory_bytes
        assert all(reserved[agent.id] <= agent.memory_bytes for agent in driver.table.rows.agents.values())
        for run, _name in list(driver.table.ready)[:3]:
            assert not mentions(driver.why(run_id=run), "about to be assigned")
    assert all(need.memory_bytes > max(sizes_gi) * GI for need in driver.table.waiting.needs)


@settings(deadline=None)
@given(st.lists(st.integers(0, 900), min_size=2, max_size=6), st.sampled_from(["", "db"]))
def test_without_the_setting_requests_do_not_change_placement(sizes_gi, pool):
    def placements(sizes_gi):
        driver = cluster(0, 0, slots=3)
        for number, size_gi in enumerate(sizes_gi):
            ask(driver, f"job{number}-", size_gi, 3, pool=pool, weight=number % 2)
        running = assigned(driver)
        while running:
            run = running.pop(0)
            yield run, driver.attempt(run_id=run).agent
            running += finish(driver, run)

    assert list(placements(sizes_gi)) == list(placements([0] * len(sizes_gi)))
