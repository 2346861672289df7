"""Parents that hold what their children need are reported, but only if nothing else can free it."""

import asyncio

import pytest

from agent.days.problems.deadlocks import deadlocks
from agent.runtable import commands as c
from agent.runtable.rows.audit import BY_TASK
from agent.runtable.rows.model import Overlap, Slot
from tests.api.harness import in_loop, prime
from tests.api.tasks import apply, running
from tests.api.teams import teams
from tests.cli import terminal
from tests.runtable.builders import Driver, mentions, task

PROBLEMS = "/api/v1/problems?consistent=true"


class Family(Driver):
    """An agent with 8 bytes of memory, and a pool of two slots."""

    def __init__(self, memory_bytes=8):
        super().__init__()
        self.found()
        self.say(c.PutProject(self.now_ms, "p", pools={"db": 2}))
        self.up(slots=64, memory_bytes=memory_bytes)

    def add(self, run_id, by="", namespace="n", max_active=0, **keys):
        """Submit a run of the job that its ID names, and start it if it fits."""
        overlap = Overlap.QUEUE if max_active else Overlap.ALLOW
        job = run_id.rstrip("0123456789")
        self.submit(task(**keys), run_id=run_id, job=job, max_active=max_active, overlap=overlap, checked=False)
        run = self.run(run_id)
        run.namespace = namespace
        run.requested_by = f"{BY_TASK}{self.run(by).job}/{by}" if by else "me"
        self.table.rebuild()
        self.plan()

    def say(self, command, *, checked=False):
        return super().say(command, checked=checked)

    def wait(self, *run_ids, slot=Slot.LENT, deferred=False):
        for run_id in run_ids:
            assert self.say(c.SetSlot(self.now_ms, run_id, "bq2bq", 1, slot, deferred)).ok
        self.plan()

    def found_jobs(self):
        return [view.jobs for view in deadlocks(self.table)]


def parents(count=2, max_active=0, **keys):
    """Return parents that fill the agent or the pool, each with a child. They are not waiting yet."""
    family = Family(memory_bytes=4 * count)
    for number in range(count):
        family.add(f"parent{number}", **(keys or {"memory_bytes": 4}))
    for number in range(count):
        family.add(f"child{number}", by=f"parent{number}", max_active=max_active, **(keys or {"memory_bytes": 1}))
    return family


@pytest.mark.parametrize("max_active", [0, 1])
def test_thirty_parents_are_one_problem_once_the_last_one_waits(max_active):
    family = parents(30, max_active)
    family.wait(*(f"parent{number}" for number in range(29)))
    assert family.found_jobs() == []
    family.wait("parent29")
    (view,) = deadlocks(family.table)
    assert (view.project, view.namespace, view.jobs, view.run) == ("p", "n", ["p/child", "p/parent"], "child0")
    assert mentions(view.why, 30, "memory")
    assert mentions(view.advice[0], "task-memory")
    family.cancel("parent0")
    assert family.found_jobs() == []


@pytest.mark.parametrize("deferred", [False, True])
def test_parents_keep_their_pool_unless_they_are_deferred(deferred):
    family = parents(pool="db")
    family.wait("parent0", "parent1", deferred=deferred)
    assert [mentions(view.advice[0], "pool.db") for view in deadlocks(family.table)] == ([] if deferred else [True])


@pytest.mark.parametrize("size_bytes", [0, 4])
def test_an_agent_that_will_have_room_prevents_a_deadlock(size_bytes):
    family = parents()
    family.up("a2", slots=1, memory_bytes=size_bytes, labels={"other": "yes"})
    family.add("busy", memory_bytes=4, labels={"other": "yes"})
    family.wait("parent0", "parent1")
    assert family.found_jobs() == []


def test_a_holder_whose_own_child_is_running_will_free_its_memory():
    family = Family()
    family.add("parent", memory_bytes=4)
    family.add("patient", memory_bytes=4)
    family.add("child", by="parent", memory_bytes=1)
    family.add("light", by="patient")
    family.wait("parent", "patient")
    assert family.found_jobs() == []
    family.end("bq2bq", run_id="light")
    assert family.found_jobs() == []


def test_a_parent_is_stuck_even_if_another_run_of_its_job_is_not():
    family = parents()
    family.add("parent2")
    family.add("light", by="parent2")
    family.wait("parent0", "parent1", "parent2")
    assert [mentions(view.why, 2) for view in deadlocks(family.table)] == [True]


def test_a_task_that_waits_for_something_else_will_free_its_memory():
    family = parents()
    family.cancel("child1")
    family.wait("parent0", "parent1")
    assert family.found_jobs() == []


@pytest.mark.parametrize("keys", [{"memory_bytes": 9}, {"pool": "db", "pool_slots": 3}, {"pool": "unknown"}])
def test_a_child_that_could_never_start_is_not_the_fault_of_its_parent(keys):
    family = Family()
    family.add("parent", memory_bytes=4, pool="db")
    family.add("child", by="parent", **keys)
    family.wait("parent")
    assert family.found_jobs() == []


def test_a_grandparent_is_stuck_with_its_child():
    family = Family()
    family.add("top", memory_bytes=4)
    family.add("middle", by="top", memory_bytes=4)
    family.add("leaf", by="middle", memory_bytes=1)
    family.wait("middle")
    assert family.found_jobs() == []
    family.wait("top")
    assert family.found_jobs() == [["p/leaf", "p/middle", "p/top"]]


def test_teams_that_block_each_other_learn_only_of_their_own_jobs_p8():
    family = Family()
    for team in ("ads", "pay"):
        family.add(f"{team}-parent", namespace=team, memory_bytes=4)
    for team in ("ads", "pay"):
        family.add(f"{team}-child", by=f"{team}-parent", namespace=team, memory_bytes=1)
    family.wait("ads-parent", "pay-parent")
    ads, pay = map(repr, deadlocks(family.table))
    assert ("ads" in ads, "pay" in ads, "ads" in pay, "pay" in pay) == (True, False, False, True)


async def deadlock(agent, **keys):
    """Let a task that fills a pool wait for a child, and return the task."""
    await agent.replica.propose(c.PutProject(agent.replica.clock_ms(), "p", pools={"db": 1}))
    await apply(agent, "nest", api=True, metadata={"scheduler": {"pool": "db"}}, **keys)
    parent = await running(agent, "nest")
    status, _answer = await parent.ask("projects/p/jobs/nest/runs", {})
    assert status < 300
    async with agent.callbacks.put(f"{parent.prefix}/slot", json={"state": "waiting"}) as response:
        assert response.ok
    return parent


@in_loop
async def test_a_deadlock_is_listed_counted_sent_once_and_resolved(tmp_path):
    async def alerts():
        for _ in range(2):
            await agent.service.stale_alerts.look()
        return [(event.problem.kind, event.state) for event in agent.replica.table.rows.events.values()]

    async with prime(tmp_path) as agent:
        parent = await deadlock(agent, behavior={"notify": [{"on": "stale", "channels": ["slack://#data"]}]})
        (view,) = (await agent.ok("GET", PROBLEMS))["deadlocks"]
        env = {"PRIME_HOST": str(agent.client.make_url(""))}
        typed = await asyncio.to_thread(terminal.prime, "problems", "--strict", env=env)
        assert (typed.code, mentions(typed.out, "p/nest", view["run"], "pool.db")) == (1, True)
        counts = await agent.service.findings.counts_beyond_census(agent.replica.applied_index)
        assert counts["deadlocks"] == 1
        assert await alerts() == await alerts() == [("deadlocks", "open")]

        await agent.ok("POST", f"/api/v1/runs/{parent.run}/cancel", {})
        await agent.running(view["run"])
        assert (await agent.ok("GET", PROBLEMS))["findings"] == []
        assert await alerts() == [("deadlocks", "open"), ("deadlocks", "gone")]


@in_loop
async def test_only_its_own_team_sees_a_deadlock_p8(tmp_path):
    async with teams(tmp_path) as world:
        await deadlock(world.agent)
        for namespace, count in (("n", 1), ("other", 0)):
            report = await world.agent.ok("GET", PROBLEMS, headers=await world.token(f"viewer@p/{namespace}"))
            assert (len(report["deadlocks"]), report["counts"]["deadlocks"]) == (count, count)
