"""DAGs on three agents: tasks that lose their agent, are cancelled, or are deferred."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from tests.e2e.cluster import Cluster
from tests.e2e.dags.dag_project import OPTIONS, PATIENCE_S, VERSIONS, DagProject
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = [pytest.mark.failover, pytest.mark.timeout(1800), pytest.mark.system]


@pytest.fixture(scope="module")
def agents(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    three = Cluster(tmp_path_factory.mktemp("agents"), short_leases=True)
    for member in three.members:
        member.options += OPTIONS
    try:
        three.start()
        yield three
    finally:
        three.stop()
        for member in three.members:
            member.leave()


@pytest.fixture(scope="module", params=effort(short=[max(VERSIONS)], long=VERSIONS))
def project(request: pytest.FixtureRequest, agents: Cluster, tmp_path_factory: pytest.TempPathFactory) -> DagProject:
    made = DagProject(tmp_path_factory.mktemp("dags"), agents.members[0], request.param, ["limits.py", "stopped.py"])
    made.apply()
    return made


def attempts(project: DagProject, run_id: str, name: str) -> list[dict[str, Any]]:
    return next(one["attempts"] for one in project.agent.run(run_id)["instances"] if one["name"] == name)


def lose_agent_of(name: str, run_id: str, project: DagProject, agents: Cluster) -> None:
    """Kill the agent of an instance, and start it again when another one has the next attempt."""
    running = attempts(project, run_id, name)[-1]
    victim = next(one for one in agents.members if one.id == running["agent"])
    project.agent = agents.others(victim)[0]
    victim.kill()
    until(lambda: attempts(project, run_id, name)[-1]["agent"] != running["agent"], f"{name} moves", PATIENCE_S)
    agents.heal()


def test_a_running_and_a_deferred_task_outlast_their_agents(project: DagProject, agents: Cluster) -> None:
    run, watched = project.start("outage"), project.marks / "gate.watched"
    until(lambda: project.marked("sleeps") and watched.exists(), "the task and the trigger run", PATIENCE_S)
    watched.unlink()
    together = len({attempts(project, run, name)[-1]["agent"] for name in ("remote", "sleeps")}) == 1
    lose_agent_of("remote", run, project, agents)
    if not together:
        lose_agent_of("sleeps", run, project, agents)
    until(watched.exists, "the trigger runs again", PATIENCE_S)
    (project.marks / "gate").touch()
    assert project.result(run) == ("success", {"success": "remote sleeps"})
    assert (project.marked("remote.submitted"), project.marked("remote.done")) == ([True], [["rows", True, 7]])
    assert project.marked("sleeps") == [True, True]
    for name in ("remote", "sleeps"):
        assert "agent_lost" in [one["reason"] for one in attempts(project, run, name)]


def test_cancelling_calls_on_kill_but_no_callback_and_ends_the_command(project: DagProject) -> None:
    run = project.start("cancelled")
    (pid,) = until(lambda: project.marked("bash.pid"), "the command runs", PATIENCE_S)
    project.agent.client().post(path("runs", run, "cancel"), {})
    assert project.result(run) == ("cancelled", {"cancelled": "bash"})
    assert (project.marked("bash.on_kill"), Path(f"/proc/{pid}").exists()) == ([True], False)
    assert project.marked("called") == []
    assert [one["exit_code"] for one in attempts(project, run, "bash")] == [143]  # it has needed no SIGKILL


def test_a_trigger_holds_no_slot_and_is_made_again_only_after_a_drain_or_a_kill(project: DagProject) -> None:
    run, client = project.start("patient"), project.agent.client()

    def waiting(number: int) -> str | None:
        found = attempts(project, run, "patient")
        return found[-1]["agent"] if len(found) == number and found[-1]["lends_slot"] else None

    first = until(lambda: waiting(2), "the trigger runs without a slot", PATIENCE_S)
    client.post(path("cluster", "agents", first, "drain"), {"on": True})
    try:
        assert until(lambda: waiting(3), "the trigger runs on another agent", PATIENCE_S) != first
    finally:
        client.post(path("cluster", "agents", first, "drain"), {"on": False})
    os.kill(int((project.marks / "late_gate.watched").read_text()), signal.SIGKILL)  # the task has no retry
    until(lambda: waiting(4), "the trigger runs in a new process", PATIENCE_S)
    (project.marks / "late_gate").touch()
    assert project.result(run) == ("success", {"success": "patient"})
    assert (project.marked("patient.submitted"), project.marked("patient.done")) == ([True], [["rows", True, 7]])
    assert len(attempts(project, run, "patient")) == 4
