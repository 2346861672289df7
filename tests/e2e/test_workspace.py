"""Workspaces on three agents with their own disks, one of which is killed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.cli.terminal import prime
from tests.e2e.cluster import carry_out, cluster, submit, wait_final
from tests.e2e.conftest import Start
from tests.framework.waiting import until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(240)]

TASK = """
echo $PRIME_RUN_ID >> {root}/begun
while [ ! -e {root}/gate ]; do sleep 0.2; done
echo $PRIME_RUN_ID $(cat $WORKSPACE/a $WORKSPACE/b | wc -l) >> {root}/sums
"""
HOOKS = """hooks:
  - {name: shell, instance: a, hooktype: pre, config: {SCRIPT: seq 40 >> $WORKSPACE/a}}
  - {name: shell, instance: b, hooktype: pre, config: {SCRIPT: seq 2 >> $WORKSPACE/b}}
  - {name: shell, instance: page, hooktype: fail, config: {SCRIPT: $WORKSPACE_LOST}}
"""


def agents_of(run: dict[str, Any]) -> list[list[str]]:
    return [[attempt["agent"] for attempt in instance["attempts"]] for instance in run["instances"]]


@pytest.mark.failover
def test_runs_of_a_killed_agent_fail_and_a_retry_keeps_their_files_only_if_it_has_returned(tmp_path: Path) -> None:
    begun = tmp_path / "begun"
    begun.touch()
    with cluster(tmp_path, short_leases=True) as three:
        three.members[0].apply("sum", TASK.format(root=tmp_path), extra=HOOKS, behavior="workspace: true")
        runs = [submit(three.client(), "sum", f"key{number}") for number in range(4)]
        until(lambda: set(begun.read_text().split()) == set(runs), "all tasks run")
        shown = {one: agents_of(three.client().get(f"/api/v1/runs/{one}", consistent=True)["run"]) for one in runs}
        by_member = {member: [one for one in runs if shown[one][0] == [member.id]] for member in three.members}
        victim, there = max(by_member.items(), key=lambda found: len(found[1]))
        others = three.others(victim)
        client, host = three.client(others), ("--host", others[0].url)
        assert three.agent(victim.id, victim)["workspaces"] == len(there) >= 2

        victim.kill()
        for run in (wait_final(client, one) for one in there):
            assert (run["reason"], run["instances"][-1]["state"]) == ("workspace_lost", "success")
        (tmp_path / "gate").touch()
        assert prime("run", "retry", there[0], *host).code == 0
        victim.start()
        until(lambda: three.agent(victim.id, others[0])["state"] == "alive", "it has returned")
        assert prime("cluster", "drain", victim.id, *host).code == 0
        for one in there[1:]:
            carry_out(client, f"/api/v1/runs/{one}/retry")
        assert prime("cluster", "drain", victim.id, "--wait", *host).code == 0
        kept = client.get(f"/api/v1/runs/{there[1]}", consistent=True)["run"]
        assert (kept["state"], agents_of(kept)[:3]) == ("success", [[victim.id], [victim.id], [victim.id] * 2])

        assert {wait_final(client, one)["state"] for one in runs} == {"success"}
        assert len(agents_of(wait_final(client, there[0]))[0]) == 2
        assert sorted((tmp_path / "sums").read_text().splitlines()) == [f"{one} 42" for one in sorted(runs)]
        until(lambda: not any(tmp_path.glob("m*/workspaces/*")), "all workspaces are deleted")


def test_tasks_find_their_workspace_if_the_data_directory_is_a_relative_path(start_agent: Start) -> None:
    agent = start_agent("a", "--executors", "process", "--data-dir", "a")
    agent.apply("sum", "cat $WORKSPACE/a $WORKSPACE/b | wc -l", extra=HOOKS, behavior="workspace: true")
    run_id = agent.submit("sum")
    assert (agent.wait_final(run_id)["state"], agent.output(run_id).split()) == ("success", [b"42"])
