"""Ephemeral agents come and go by signals alone. What tasks wrote shows what has run (P3, P6, P7)."""

from __future__ import annotations

import os
import signal
import time
from base64 import b64encode
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from agent.cluster.autopilot import READY_S, SILENT_S
from tests.e2e.cluster import Cluster, Member, ask, carry_out, roles, wait_final
from tests.framework.waiting import until

pytestmark = [pytest.mark.failover, pytest.mark.e2e, pytest.mark.slow]

VOTERS = Counter(leader=1, follower=2)
LOOK_S = 0.5
BUSY = 12  # unfinished runs of the load


def ephemeral(cluster: Cluster, name: str, *options: str) -> Member:
    member = cluster.newcomer(name)
    member.options += ("--ephemeral", "--slots", "2", *options)
    member.start(wait=False)
    return member


def lines(file: Path) -> list[str]:
    return file.read_text().split() if file.exists() else []


def attempts(run: dict[str, Any]) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = run["instances"][0]["attempts"]
    return found


class Load:
    """Keeps runs unfinished on a cluster. Each task notes its start in a file, and prints its run."""

    def __init__(self, member: Member, starts: Path) -> None:
        self._member, self.runs = member, list[str]()
        member.apply("load", f'echo "$PRIME_RUN_ID" >> {starts}\nsleep 3\necho "done $PRIME_RUN_ID"')

    def top_up(self) -> bool:
        """Submit what has ended since. Always true, for conditions."""
        used = self._member.client().get("/api/v1/cluster/limits")["used"]["runs_max"]
        for _ in range(BUSY - used):  # a request that fails is repeated with its key
            self.runs.append(self._member.submit("load", f"key-{len(self.runs)}"))
        return True


def test_from_three_agents_to_nine_and_back_no_task_begins_twice_and_every_log_is_read_p3_p7(tmp_path: Path) -> None:
    cluster, starts = Cluster(tmp_path, failover=True), tmp_path / "starts"
    first, second, away = founders = list(cluster.members)
    for founder in founders:
        founder.options += ("--slots", "1")
    try:
        cluster.start()
        load = Load(first, starts)
        load.top_up()
        added = [ephemeral(cluster, f"e{number}") for number in range(6)]
        until(lambda: load.top_up() and all(member.is_ready() for member in added), "they start", every_s=LOOK_S)
        until(lambda: load.top_up() and roles(first) == VOTERS + Counter(ephemeral=6), "nine agents", every_s=LOOK_S)
        ids = {member.id for member in added}

        assert away.stop() == 0
        replaced_s = time.monotonic() + max(SILENT_S, READY_S) + 2  # a durable agent would have its vote by then
        until(lambda: load.top_up() and time.monotonic() > replaced_s, "a while", every_s=LOOK_S)
        until(lambda: roles(first) == VOTERS + Counter(ephemeral=6), "the same voters, and one of them leads")

        def working() -> set[str]:
            return {row["id"] for row in first.cluster()["agents"] if row["running"]}

        until(lambda: load.top_up() and working() & ids, "work on the agents that leave")
        for member in added:
            os.kill(member.pid, signal.SIGTERM)
        until(lambda: load.top_up() and not any(member.runs for member in added), "they end", every_s=LOOK_S)
        assert [member.wait_exit() for member in added] == [0] * 6
        until(lambda: roles(first) == VOTERS, "only the founders are left")
        load.runs.append(second.submit("load", f"key-{len(load.runs)}"))  # two founders are a majority

        away.start()
        ended = [wait_final(first.client(), run) for run in load.runs]
        assert Counter(lines(starts)) == Counter(load.runs)
        assert {run["state"] for run in ended} == {"success"}
        assert {attempt["agent"] for run in ended for attempt in attempts(run)} >= ids
        for number, run in enumerate(load.runs):
            assert founders[number % 3].output(run) == f"done {run}\n".encode()
    finally:
        cluster.stop()


@pytest.fixture
def small(tmp_path: Path) -> Iterator[Cluster]:
    """One durable agent. Only further agents have the label `extra`."""
    cluster = Cluster(tmp_path, 1, short_leases=True)
    (tmp_path / "archive").mkdir()
    cluster.members[0].options += ("--log-archive", f"file://{tmp_path}/archive")
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


EXTRA = ("--labels", "extra=yes")
ON_EXTRA = "metadata: {scheduler: {constraints: {extra: 'yes'}}}\n"


def test_work_moves_from_an_agent_that_is_hurried_or_killed_and_its_directory_joins_anew_p3(
    small: Cluster, tmp_path: Path
) -> None:
    (durable,), pids, gate = small.members, tmp_path / "pids", tmp_path / "gate"
    script = f"""
for pid in $(cat {pids}); do kill -0 $pid 2>/dev/null && echo "beside $pid"; done
echo $$ >> {pids}
echo begun
while [ ! -e {gate} ]; do sleep 0.2; done"""
    pids.touch()
    durable.apply("long", script, extra=ON_EXTRA)
    durable.apply("once", "true", extra=ON_EXTRA, behavior="on_agent_lost: fail")
    member = ephemeral(small, "e", *EXTRA, "--drain-time", "1h")
    run, once = durable.submit("long"), durable.submit("once")
    until(lambda: len(lines(pids)) == 1, "the first attempt")
    ids = [member.id]

    os.kill(member.pid, signal.SIGTERM)
    until(lambda: small.agent(ids[0])["state"] == "draining", "it drains")
    assert ask(member, "GET", "/readyz").status == 503
    assert member.run(run)["state"] == "running"
    assert member.stop() == 0  # the second signal
    assert [row["id"] for row in durable.cluster()["agents"]] == [durable.id]

    member.start()
    until(lambda: len(lines(pids)) == 2, "the second attempt")
    ids.append(member.id)
    until(lambda: member.output(run) == b"begun\n", "its output")
    member.kill()
    member.start()
    ids.append(member.id)
    until(lambda: len(lines(pids)) == 3, "the third attempt, after the lease")
    gate.touch()
    ended = wait_final(durable.client(), run)
    assert {row["id"] for row in durable.cluster()["agents"]} == {durable.id, ids[2]}
    assert "ephemeral" in str(durable.client().get(path("runs", once, "explain")))
    assert member.stop() == 0

    assert len(set(ids)) == 3
    assert [(one["agent"], one["reason"]) for one in attempts(ended)] == [
        *zip(ids, ["fenced", "agent_lost", None], strict=True)
    ]
    assert [durable.output(run, attempt=number) for number in (1, 2, 3)] == [b"begun\n"] * 3
    assert not attempts(durable.run(once))
    until(lambda: len([*tmp_path.glob(f"archive/*/*/{run}/shell/*/manifest.json")]) == 3, "the heir archives them")


def test_an_agent_without_history_responds_as_a_durable_one_and_ends_without_a_majority_p6(
    small: Cluster, tmp_path: Path
) -> None:
    (durable,), pids = small.members, tmp_path / "pids"
    durable.apply("old", 'cat "$JOB_DIR"/in/note.txt; exit 3', assets={"note.txt": b64encode(b"from before").decode()})
    durable.apply("long", f"echo $$ >> {pids}; exec sleep 600", extra=ON_EXTRA)
    old = durable.wait_final(durable.submit("old"))["id"]
    member = ephemeral(small, "e", *EXTRA, "--drain-time", "1s")
    member.wait_ready()
    assert not [file for file in (member.data_dir / "blobs").rglob("*") if file.is_file()]

    def shown(asked: Member, at: str) -> object:
        response = asked.client().get(f"/api/v1/{at}")
        return {key: value for key, value in response.items() if key not in {"meta", "now"}}

    runs = ("runs", f"runs/{old[:8]}", *(f"runs/{old}/{part}" for part in ("assets", "outputs", "explain", "spec")))
    for at in (*runs, "jobs", "projects/p/jobs/old", "projects/p/jobs/old/grid", "projects/p/graph"):
        assert shown(member, at) == shown(durable, at), at
    for at in ("overview", "problems", "cluster/snapshot?history=true"):
        assert ask(member, "GET", f"/api/v1/{at}").status == 200, at
    assert member.output(old) == durable.output(old) != b""
    carry_out(member.client(), path("runs", old, "retry"))
    assert [one["exit_code"] for one in attempts(member.wait_final(old))] == [3, 3]
    assert member.wait_final(member.submit("old"))["reason"] == "exit_code"

    removed = member.id
    durable.client().delete(path("cluster", "agents", removed))  # as after a cut that outlasts its lease
    until(lambda: member.id != removed and member.is_ready(), "the same process joins anew")
    member.submit("long")
    (pid,) = until(lambda: lines(pids), "the task")
    assert durable.stop() == 0
    assert ask(member, "GET", "/api/v1/runs").status == 503
    assert member.stop() == 0
    assert not Path(f"/proc/{pid}").exists()
