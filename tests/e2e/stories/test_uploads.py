"""An upload on three agents: what it costs them, and that it outlives the one that accepted it (P1, P6, P12)."""

from __future__ import annotations

import hashlib
import os
import re
from pathlib import Path

import pytest

from agent.client.uploads import FileBody
from prime._contract import VALUE_BYTES_MAX
from tests.e2e.cluster import Cluster, Member, wait_final
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = pytest.mark.e2e

MIB = 2**20
SIZE = effort(short=9 * MIB, long=VALUE_BYTES_MAX)
JOB = ("projects", "uploads", "jobs", "load")
# Without the constraint, the run could be assigned to the killed agent, and wait for its lease to expire.
KEYS = """
params: {sheet: {type: file}}
metadata: {scheduler: {constraints: {missed-upload: "yes"}}}
"""


def memory_mib(member: Member, field: str) -> float:
    found = re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{member.pid}/status").read_text())
    assert found is not None
    return int(found[1]) / 1024


def test_p1_an_accepted_upload_needs_little_memory_and_survives_the_loss_of_its_agent(
    three: Cluster, tmp_path: Path
) -> None:
    leader = three.leader()
    first, second = three.others(leader)
    leader.apply("load", "sha256sum {{ .params.sheet.path }}", extra=KEYS, project="uploads")
    small, large = tmp_path / "small.bin", tmp_path / "large.bin"
    small.write_bytes(b"loads the code of the route")
    large.write_bytes(os.urandom(SIZE))
    first.client().upload((*JOB, "uploads"), FileBody(small))

    before = [memory_mib(member, "VmRSS") for member in three.members]
    for member in three.members:
        Path(f"/proc/{member.pid}/clear_refs").write_text("5")  # resets the peak
    term = leader.cluster()["term"]
    file = first.client().upload((*JOB, "uploads"), FileBody(large))
    until(lambda: all((member.data_dir / "values" / f"{file['upload']}.json").exists() for member in three.members))
    added = [round(memory_mib(member, "VmHWM") - was) for member, was in zip(three.members, before, strict=True)]
    print(f"uploading {SIZE // MIB} MiB added {added} MiB; {first.id} received it")  # noqa: T201
    assert max(added) < 50
    assert leader.cluster()["term"] == term

    second.kill()
    large.write_bytes(content := os.urandom(SIZE))
    file = first.client().upload((*JOB, "uploads"), FileBody(large))
    first.kill()  # only the leader still has the file
    second.options += ("--labels", "missed-upload=yes")
    second.start()
    client = second.client()
    run = client.patient(lambda: client.post((*JOB, "runs"), {"params": {"sheet": file}}, key="once"))["run"]["id"]
    assert wait_final(client, run)["state"] == "success"
    assert second.output(run).decode().startswith(hashlib.sha256(content).hexdigest())
