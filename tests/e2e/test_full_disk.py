"""An agent alone whose disk becomes full: what it has accepted waits, new work is refused, and there is room again."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

from agent.client.client import Refused
from tests.e2e.agents import AgentProcess
from tests.framework.small_disk import fill, small_disk
from tests.framework.waiting import until

MIB = 2**20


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


def test_a_workspace_with_a_successful_step_goes_only_for_room_and_its_retry_names_that_step(tmp_path: Path) -> None:
    fixed = tmp_path / "fixed"
    download = "{name: shell, instance: download, hooktype: pre, config: {SCRIPT: head -c 40M /dev/zero > ledger}}"
    with small_disk(tmp_path / "disk", 160) as disk:
        agent = AgentProcess(disk / "a", "--executors", "process")
        agent.log = tmp_path / "a.log"
        agent.start()

        def storage() -> dict[str, Any]:
            return agent.client().get("/api/v1/cluster/limits")["storage"][0]

        try:
            agent.apply("close", f"test -e ledger && test -e {fixed}", extra=f"workdir: shared\nhooks: [{download}]\n")
            agent.apply("short", "echo done")
            failed = agent.wait_final(agent.submit("close"))
            until(lambda: any(row["size"] >= 40 * MIB for row in storage()["stored"]), "the workspace is measured")
            assert agent.wait_final(agent.submit("short"))["state"] == "success"
            assert storage()["evictions"]["workspace"] == 0
            ballast = disk / "ballast"
            ballast.write_bytes(bytes(shutil.disk_usage(disk).free - 16 * MIB))
            until(lambda: storage()["evictions"]["workspace"], "the workspace is evicted")
            assert agent.wait_final(agent.submit("short"))["state"] == "success"
            ballast.unlink()
            fixed.touch()
            retried = agent.client().post(f"/api/v1/runs/{failed['id']}/retry", {})
            assert retried["notes"][-1].endswith("download")
            assert agent.wait_final(failed["id"])["state"] == "success"
        finally:
            agent.leave()
