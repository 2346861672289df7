"""P3 over whole agents: whatever is killed, stopped or restarted, an instance's attempts never overlap.

Each attempt writes down when it ran, by CLOCK_BOOTTIME, outside of prime.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.leases.watchdog import KILLED
from executors import watchdog as fence
from executors.host import boottime_s
from executors.watchdog_state import FILE
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.chaos.site import engines, parent
from tests.e2e.cluster import SHORTER_TERMS, Cluster, Member, cluster, submit, wait_final
from tests.e2e.conftest import Start
from tests.framework.freezing import freeze
from tests.framework.waiting import until

pytestmark = pytest.mark.failover


SCRIPT = """
trap '' TERM
echo begun
(
  while [ ! -e {gate} ]; do read -r now _ < /proc/uptime; echo "$PRIME_ATTEMPT $now" >> {evidence}; sleep 0.1; done
  echo end >> {evidence}
) &
wait $!
"""  # a grandchild does the work: one that no death signal of its parent's reaches


class Work:
    """A job whose attempts run until they are let go."""

    def __init__(self, root: Path) -> None:
        self.evidence, self._gate = root / "evidence", root / "gate"

    def script(self) -> str:
        """What each attempt does."""
        return SCRIPT.format(gate=shlex.quote(str(self._gate)), evidence=shlex.quote(str(self.evidence)))

    def let_go(self) -> None:
        """They may end."""
        self._gate.touch()

    def spans(self) -> dict[int, tuple[float, float]]:
        """From when until when each attempt ran."""
        spans: dict[int, tuple[float, float]] = {}
        for line in self.evidence.read_text().splitlines() if self.evidence.exists() else ():
            number, _, now = line.partition(" ")
            if now:
                spans[int(number)] = (spans.get(int(number), (float(now), 0.0))[0], float(now))
        return spans

    def wait_attempt(self, number: int) -> None:
        """Return once that one runs."""
        until(lambda: number in self.spans(), f"attempt {number} runs")

    def check(self) -> None:
        """No two of them at a time."""
        spans = self.spans()
        for number in sorted(spans)[1:]:
            assert spans[number - 1][1] < spans[number][0], f"attempts overlap: {spans}"


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Cluster]:
    """Three agents with short leases."""
    with cluster(tmp_path, short_leases=True) as one:
        one.client().put("/api/v1/cluster/leases", SHORTER_TERMS)
        yield one


def start_work(cluster: Cluster, work: Work) -> tuple[str, Member]:
    """A run of it, and the agent where its first attempt runs."""
    cluster.members[0].apply("work", work.script())
    run_id = submit(cluster.client(), "work", "key")
    work.wait_attempt(1)
    name = until(lambda: attempts(cluster.client(), run_id), "it is known where it runs")[0]["agent"]
    return run_id, next(one for one in cluster.members if one.id == name)


def attempts(client: Any, run_id: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = client.get(f"/api/v1/runs/{run_id}")["run"]["instances"][0]["attempts"]
    return found


def watchdog_of(agent: AgentProcess, *, but: int = 0) -> int:
    """The number of the one that runs, once there is one other than `but`."""

    def found() -> int | None:
        process = fence.holder(agent.data_dir)
        return process[0] if process is not None and process[0] != but else None

    return until(found, "a watchdog")


def lease_left_s(agent: AgentProcess) -> float:
    """How long that agent may still run work, by its watchdog's record."""
    lines = [json.loads(line) for line in (agent.data_dir / FILE).read_text().splitlines() if '"renew"' in line]
    return max((line["until_s"] for line in lines), default=0.0) - boottime_s()


def wait_works_on(work: Work) -> None:
    """The first attempt is left alone, and works: else there would be nothing for the watchdog to end."""
    ran_until_s = work.spans()[1][1]
    until(lambda: work.spans()[1][1] > ran_until_s, "it works on")


def kill_with_engine(victim: AgentProcess) -> None:
    """SIGKILL to the agent and, at once, to the supervisor of its work: only the watchdog is left."""
    supervisors = [pid for pid in engines() if parent(pid) == victim.pid]
    assert supervisors
    for pid in (victim.pid, *supervisors):
        os.kill(pid, signal.SIGKILL)
    assert victim.wait_exit() == -signal.SIGKILL


@pytest.mark.parametrize("how", ["killed", "killed with its engine", "stopped"])
def test_the_work_of_an_agent_that_is_gone_ends_before_another_begins_it(
    three: Cluster, tmp_path: Path, how: str
) -> None:
    work = Work(tmp_path)
    run_id, victim = start_work(three, work)
    if how == "killed":
        victim.kill()
    elif how == "killed with its engine":
        kill_with_engine(victim)
        wait_works_on(work)
    else:
        freeze(victim.pid)
        assert victim.wait_exit() == -signal.SIGKILL  # by its watchdog: it could go on where it was
    others = three.client(one for one in three.members if one is not victim)
    work.wait_attempt(2)
    work.let_go()
    run = wait_final(others, run_id)
    assert run["state"] == "success"
    assert [one["number"] for one in run["instances"][0]["attempts"]] == [1, 2]
    work.check()
    victim.start()  # it returns, with a later epoch, and takes work again
    row = until(lambda: _alive(three, victim), "it is back")
    assert row["epoch"] == 2
    assert (KILLED in victim.text) == (how == "stopped")


def _alive(three: Cluster, member: Member) -> dict[str, Any] | None:
    row = three.agent(member.id, three.others(member)[0])
    return row if row["state"] == "alive" else None


def test_an_agent_restarted_within_its_lease_goes_on_with_its_work(three: Cluster, tmp_path: Path) -> None:
    terms = {**SHORTER_TERMS, "ttl": 25}  # a busy machine takes seconds to start an agent
    three.client().put("/api/v1/cluster/leases", terms)
    work = Work(tmp_path)
    run_id, victim = start_work(three, work)
    watchdog = watchdog_of(victim)
    until(lambda: lease_left_s(victim) > 20, "its lease has the new length")
    victim.kill()
    killed_s = boottime_s()
    victim.start()
    assert watchdog_of(victim) == watchdog
    until(lambda: work.spans()[1][1] > killed_s + terms["ttl"] + terms["stop"] + 1, "it outlasts that lease")
    work.let_go()
    run = wait_final(three.client(), run_id)
    assert run["state"] == "success"
    assert len(run["instances"][0]["attempts"]) == 1
    assert three.agent(victim.id)["epoch"] == 1


def test_the_work_of_an_agent_whose_watchdog_was_killed_before_is_ended_as_well(three: Cluster, tmp_path: Path) -> None:
    work = Work(tmp_path)
    run_id, victim = start_work(three, work)
    first = watchdog_of(victim)
    os.kill(first, signal.SIGKILL)
    watchdog_of(victim, but=first)
    victim.kill()
    work.wait_attempt(2)
    work.let_go()
    assert wait_final(three.client(three.others()), run_id)["state"] == "success"
    work.check()


def test_who_follows_a_run_sees_its_end_though_its_first_agent_stays_away(three: Cluster, tmp_path: Path) -> None:
    work = Work(tmp_path)
    three.members[0].apply("work", work.script())
    hosts = ",".join(one.url for one in three.members)
    command = [*PROGRAM, "job", "run", "work", "-p", "p", "--request-id", "key", "--follow", "--host", hosts]
    told = tmp_path / "told"
    with told.open("w") as file:
        following = subprocess.Popen(command, stdout=file, stderr=file, cwd=tmp_path)
    try:
        run_id, victim = start_work(three, work)  # the same request
        until(lambda: "shell | begun" in told.read_text(), "its output is followed")
        others = three.others(victim)
        victim.kill()
        work.wait_attempt(2)
        work.let_go()
        assert wait_final(three.client(others), run_id)["state"] == "success"
        assert following.wait(60) == 0, told.read_text()
    finally:
        following.kill()
        following.wait()
    lines = told.read_text().splitlines()
    assert any(
        f"cannot show the remaining output: the output is on agent {victim.id}, which is lost" in one for one in lines
    )
    assert any("shell = attempt 2 on " in one for one in lines), lines
    assert sum(one.endswith("| begun") for one in lines) == 2, lines
    assert lines[-1].split()[-3:] == ["run", "=", "success"], lines
    others[0].freeze()
    shown = until(lambda: _without_leader(others[1]), "nobody leads")
    assert {row["id"]: row["state"] for row in shown["agents"]}[others[1].id] == "alive"
    assert "alive" not in {row["state"] for row in shown["agents"] if row["id"] != others[1].id}


def _without_leader(member: Member) -> dict[str, Any] | None:
    shown = member.cluster()
    return shown if shown["leader"] is None else None


def test_an_agent_alone_starts_work_with_its_second_watchdog_and_fences_nothing(start_agent: Start) -> None:
    agent = start_agent("a", "--executors", "process")
    agent.apply("short", "echo done")
    first = watchdog_of(agent)
    os.kill(first, signal.SIGKILL)
    run_id = agent.submit("short")
    assert agent.wait_final(run_id)["state"] == "success"
    assert watchdog_of(agent) != first


def test_an_agent_that_returns_before_it_was_lost_tells_that_its_work_was_fenced(
    three: Cluster, tmp_path: Path
) -> None:
    three.client().put("/api/v1/cluster/leases", {**SHORTER_TERMS, "kill": 120})  # so it is not lost for two minutes
    work = Work(tmp_path)
    run_id, victim = start_work(three, work)
    victim.kill()
    until(lambda: '"fence"' in (victim.data_dir / FILE).read_text(), "its watchdog has ended its work")
    victim.start()
    work.wait_attempt(2)
    work.let_go()
    run = wait_final(three.client(), run_id)
    assert run["state"] == "success"
    assert [one["reason"] for one in run["instances"][0]["attempts"]] == ["fenced", None]
    assert three.agent(victim.id)["epoch"] == 1
    work.check()


def test_work_that_ended_while_its_agent_was_dead_is_not_done_again_though_the_lease_has_ended(
    three: Cluster, tmp_path: Path
) -> None:
    three.client().put("/api/v1/cluster/leases", {**SHORTER_TERMS, "kill": 120})  # so it is not lost for two minutes
    work = Work(tmp_path)
    run_id, victim = start_work(three, work)
    victim.kill()
    work.let_go()
    until(lambda: '"fence"' in (victim.data_dir / FILE).read_text(), "its lease has ended")
    victim.start()
    run = wait_final(three.client(), run_id)
    assert [(one["reason"], one["exit_code"]) for one in run["instances"][0]["attempts"]] == [(None, 0)]
    assert run["state"] == "success"


def test_a_lost_agent_reports_the_work_that_finished_but_not_the_work_that_its_watchdog_stopped_p3(
    three: Cluster, tmp_path: Path
) -> None:
    victim, other, _third = three.members
    assert victim.stop() == 0
    victim.options += ("--labels", "place=here")
    victim.start()
    gate = tmp_path / "gate"
    scripts = {
        "finishes": f"while [ ! -e {gate} ]; do sleep 0.1; done",
        "stopped": f"trap 'exit 0' TERM; touch {tmp_path}/trapped; while [ $PRIME_ATTEMPT = 1 ]; do sleep 0.1; done",
    }
    runs = []
    for name, script in scripts.items():
        other.apply(name, script, extra="metadata: {scheduler: {constraints: {place: here}}}\n")
        runs.append(submit(other.client(), name, name))
        until(lambda: any(one["state"] == "running" for one in attempts(other.client(), runs[-1])), f"{name} runs")
    until((tmp_path / "trapped").exists, "the trap is set")
    victim.kill()
    gate.touch()
    until(lambda: all(attempts(other.client(), run)[0]["reason"] == "agent_lost" for run in runs), "it is lost")
    victim.start()
    ended = [wait_final(other.client(), run)["instances"][0]["attempts"] for run in runs]
    assert [[one["reason"] for one in some] for some in ended] == [[None], ["agent_lost", None]]


def test_a_watchdog_that_hangs_is_replaced_and_work_goes_on(start_agent: Start) -> None:
    agent = start_agent("a", "--executors", "process")
    agent.apply("short", "echo done")
    first = watchdog_of(agent)
    freeze(first)
    run_id = agent.submit("short")
    assert agent.wait_final(run_id)["state"] == "success"
    assert watchdog_of(agent) != first


def test_with_default_leases_work_outlasts_a_lost_majority_and_moves_when_an_operator_says_so(tmp_path: Path) -> None:
    one, work = Cluster(tmp_path, failover=True), Work(tmp_path)
    try:
        one.start()
        run_id, victim = start_work(one, work)
        others = one.others(victim)
        until(lambda: lease_left_s(victim) > 110, "it has renewed a lease from before the cluster's terms")
        for member in others:
            member.kill()
        assert lease_left_s(victim) > 90
        one.heal()
        wait_works_on(work)

        gone, asked = victim.id, others[0].client()
        victim.kill()  # its task runs on, so the statement below is false: the return must end that task
        follower = next(member for member in others if member is not one.leader(but=gone))
        explain = f"/api/v1/runs/{run_id}/explain"
        until(lambda: gone in asked.get(explain)["explanations"][0]["why"].partition("declare-lost")[2], "it is silent")
        words = ("--host", follower.url, "cluster", "declare-lost", gone, "--assume-stopped", "--reason", "no power")
        subprocess.run([*PROGRAM, *words], check=True, timeout=60)
        work.wait_attempt(2)
        assert asked.get("/api/v1/cluster/audit", consistent=True)["changes"][-1]["what"].endswith("no power")

        victim.start()
        assert until(lambda: _alive(one, victim), "it is back")["epoch"] == 2
        back_s = boottime_s()
        until(lambda: work.spans()[2][1] > back_s + 0.5, "the second attempt works on")
        assert work.spans()[1][1] < back_s
        work.let_go()
        assert wait_final(one.client(), run_id)["state"] == "success"

        victim.kill()
        leave = ("--host", follower.url, "cluster", "leave", gone, "--assume-stopped")
        subprocess.run([*PROGRAM, *leave], check=True, timeout=60)
        assert gone not in [row["id"] for row in asked.get("/api/v1/cluster", consistent=True)["agents"]]
    finally:
        work.let_go()
        one.stop()
