"""An agent alone whose disk becomes full: what it has accepted waits, new work is refused, and there is room again."""

from __future__ import annotations

from pathlib import Path

from agent.client.client import Refused
from tests.e2e.agents import AgentProcess
from tests.framework.small_disk import fill, small_disk
from tests.framework.waiting import until


def test_an_agent_alone_on_a_full_disk_refuses_new_work_and_does_what_it_has_accepted_once_there_is_room_p1(
    tmp_path: Path,
) -> None:
    gate = tmp_path / "gate"
    with small_disk(tmp_path / "disk", 96) as disk:
        agent = AgentProcess(disk / "a", "--executors", "process", "--slots", "1")
        agent.log = tmp_path / "a.log"
        agent.start()
        try:
            agent.apply("gated", f"while [ ! -e {gate} ]; do sleep 0.2; done")
            agent.apply("short", "echo done")
            accepted = [agent.submit("gated"), agent.submit("short", "first")]
            agent.wait_state(accepted[0], "shell", ["running"])

            def refusal() -> Refused | None:
                try:
                    accepted.append(agent.submit("short"))
                except Refused as error:
                    return error
                return None

            ballast = fill(disk)
            refused = until(refusal, "new work is refused")
            assert (refused.code, refused.status) == ("disk_full", 507)
            assert agent.submit("short", "first") == accepted[1]  # it was accepted before
            ballast.unlink()
            gate.touch()
            until(lambda: refusal() is None, "new work is accepted")
            for run in map(agent.wait_final, accepted):
                assert (run["state"], len(run["instances"][0]["attempts"])) == ("success", 1)
        finally:
            gate.touch()
            agent.leave()
