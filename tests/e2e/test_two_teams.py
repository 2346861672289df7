"""Real tasks of two teams on agents with a policy: neither can read, signal or starve the other."""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from urllib3.exceptions import HTTPError

from agent.client.client import Client, path
from agent.security import token_file
from agent.service.auth.tokens import new_token
from tests.cli import terminal
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import Member, ask, cluster, wait_final
from tests.framework.waiting import WAIT_S, until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run work as somebody else")
PAY, ADS = "52001", "52002"
POLICY = {
    "shop/pay": {"executors": ["process"], "run_as": PAY},
    "shop/ads": {"executors": ["process"], "run_as": ADS, "slots": 2},
    "shop/new": {"executors": ["process"], "run_as": "no-such-user"},
}
MARKER = "marker-of-pay"
KEEPS = f"""
for file in ../out/rows "$WORKSPACE/rows" "$HOME/.netrc" "$COMMON/rows"; do echo {MARKER} "$PASSWORD" > "$file"; done
mkdir -p "$PRIME_CACHE" && echo {MARKER} > "$PRIME_CACHE/package"
mkfifo "$COMMON/gate"; echo $$ > "$COMMON/pid"; read -r _ < "$COMMON/gate"
cat ../out/rows "$WORKSPACE/rows" > /dev/null && id -u
"""
LOOKS = """
id -u
for file in {files}; do
  if [ -r "$file" ]; then echo reads "$file"; fi
  if [ -w "$file" ]; then echo writes "$file"; fi
done
for pid in {pid} $PPID; do
  if kill -0 $pid 2> /dev/null; then echo signals $pid; fi
  if cat /proc/$pid/environ > /dev/null 2>&1; then echo inspects $pid; fi
done
if grep -q '{marker}' /proc/{pid}/cmdline; then echo sees the script; fi
"""


@pytest.fixture
def agent() -> Iterator[AgentProcess]:
    with TemporaryDirectory(prefix="prime-test-") as name:
        root = Path(name)
        root.chmod(0o711)
        options = ("--executors", "process", "--slots", "4", "--bootstrap-token", str(root / "token"))
        agent = AgentProcess(root / "a", *options)
        agent.token = new_token()
        token_file.create(root / "token", agent.token)
        agent.start()
        try:
            agent.token = agent.client().post(path("tokens"), {"name": "boss", "role": "admin"})["token"]
            agent.client().put(path("projects", "shop"), {})
            yield agent
        finally:
            agent.leave()


def apply_policy(agent: AgentProcess, namespaces: dict[str, Any]) -> None:
    file = agent.data_dir.with_name("access.yaml")
    file.write_text(json.dumps({"namespaces": namespaces}))
    done = terminal.prime("access", "apply", file, env={"PRIME_HOST": agent.url, "PRIME_TOKEN": agent.token})
    assert done.code == 0, done


class Team:
    """A team with a token for its namespace."""

    def __init__(self, agent: AgentProcess, name: str) -> None:
        self._agent, self._name = agent, name
        self._token = agent.client().post(path("tokens"), {"name": name, "grants": [f"user@shop/{name}"]})["token"]

    def client(self) -> Client:
        return Client([self._agent.url], token=self._token)

    def run(self, script: str, **config: str) -> str:
        """Start a run of a script with a workspace, and return its id."""
        task = {"name": "shell", "config": {"SCRIPT": script, **config}}
        behavior = {"workspace": True, "retry": {"count": 0}}
        spec = {"version": 3, "name": self._name, "owner": self._name, "behavior": behavior, "task": task}
        sent = {"spec": {"path": "job.yaml", "yaml": json.dumps(spec)}}
        return str(self.client().post(path("projects", "shop", "namespaces", self._name, "runs"), sent)["run"]["id"])


def output(agent: AgentProcess, run_id: str) -> list[str]:
    assert agent.wait_final(run_id)["state"] == "success", agent.output(run_id)
    return agent.output(run_id).decode().splitlines()


def why(agent: AgentProcess, run_id: str) -> str:
    return str(agent.client().get(path("runs", run_id, "explain"))["explanations"][0]["why"])


def test_a_task_of_one_team_cannot_read_signal_or_starve_one_of_another(agent: AgentProcess) -> None:
    common = agent.data_dir.with_name("tmp")
    common.mkdir()
    common.chmod(0o1777)
    apply_policy(agent, POLICY)
    pay, ads, new = (Team(agent, name) for name in ("pay", "ads", "new"))
    pay.client().put(path("projects", "shop", "secrets", "PASSWORD"), {"value": "open sesame", "namespace": "pay"})
    kept = pay.run(KEEPS, PASSWORD="{{ .secret.PASSWORD }}", COMMON=str(common))
    pid = until(lambda: (common / "pid").exists() and (common / "pid").read_text().strip())

    public = {agent.data_dir / "agent.json", agent.data_dir / "python-cache"}  # its addresses; the list of user ids
    files = sorted({*agent.data_dir.rglob("*"), *common.iterdir()} - public)
    assert {"secret.key", "package", "rows", ".netrc"} <= {one.name for one in files}
    looks = LOOKS.format(files=shlex.join(map(str, files)), pid=pid, marker=MARKER)
    assert output(agent, ads.run(looks)) == [ADS]

    many = [ads.run("exec sleep 1000") for _ in range(4)]
    for run_id in many[:2]:
        agent.wait_state(run_id, "shell", ["running"])
    assert output(agent, pay.run("id -u")) == [PAY]
    assert [agent.run(one)["instances"][0]["attempts"] for one in many[2:]] == [[], []]

    until(lambda: "cannot-run-as/process/no-such-user" in str(agent.client().get(path("cluster"))))
    waiting = new.run("id -u")
    assert "useradd" in why(agent, waiting)
    apply_policy(agent, POLICY | {"shop/new": {"executors": ["process"], "run_as": "52004"}})
    assert output(agent, waiting) == ["52004"]

    agent.kill()
    agent.start()
    apply_policy(agent, POLICY | {"shop/pay": {"executors": ["process"], "run_as": "52003"}})
    with os.fdopen(os.open(common / "gate", os.O_WRONLY), "w") as gate:  # Linux refuses O_CREAT here
        gate.write("\n")
    assert (output(agent, kept), output(agent, pay.run("id -u"))) == ([PAY], ["52003"])
    for run_id in reversed(many):
        ads.client().post(path("runs", run_id, "cancel"), {})
    assert {agent.wait_final(run_id)["state"] for run_id in many} == {"cancelled"}


def first_response(member: Member) -> int:
    """The status of the first read without a token that a starting agent serves."""
    until_s = time.monotonic() + WAIT_S
    while time.monotonic() < until_s:
        with suppress(HTTPError):
            if (status := ask(member, "GET", path("runs")).status) != 503:
                return status
        time.sleep(0.005)
    raise AssertionError(member.text)


def test_all_agents_obey_the_policy_and_its_slots_outlast_the_leader() -> None:
    with TemporaryDirectory(prefix="prime-test-") as name:
        Path(name).chmod(0o711)
        with cluster(Path(name)) as three:
            token = three.client().post(path("tokens"), {"name": "boss", "role": "admin"})["token"]
            for member in three.members:
                member.token = token
            leader = three.leader()
            first, second = three.others(leader)
            first.client().put(path("projects", "shop"), {})
            apply_policy(first, POLICY | {"shop/ads": {"executors": ["process"], "run_as": ADS, "slots": 1}})
            until(lambda: {ask(member, "GET", path("tokens")).status for member in three.members} == {401})
            pay, ads = Team(first, "pay"), Team(second, "ads")
            running = ads.run("exec sleep 1000")
            second.wait_state(running, "shell", ["running"])
            waiting = ads.run("id -u")

            leader.kill()
            three.heal()
            for run_id in [pay.run(f"test $(id -u) = {PAY}") for _ in range(3)]:
                assert wait_final(first.client(), run_id)["state"] == "success"
            ads.client().post(path("runs", running, "cancel"), {})
            before, after = (wait_final(second.client(), run_id) for run_id in (running, waiting))
            assert after["state"] == "success"
            ended, started = before["instances"][0]["attempts"][0], after["instances"][0]["attempts"][0]
            assert ended["finished_at"] <= started["started_at"]

            newcomer = three.newcomer("late")
            newcomer.token = token
            newcomer.start(wait=False)
            assert first_response(newcomer) == 401, "also before it has received the policy"
            newcomer.wait_ready()


def test_a_kept_folder_belongs_to_one_namespace_and_user_and_its_loss_fails_the_attempt(agent: AgentProcess) -> None:
    apply_policy(agent, POLICY)
    pay, ads, root = Team(agent, "pay"), Team(agent, "ads"), agent.data_dir / "keep"
    files = root / f"shop@pay@{PAY}" / "files"
    adds = 'cd "$(echo "$PRIME_KEPT" | cut -d \\" -f 4)" && echo row >> rows && wc -l < rows'
    assert [output(agent, pay.run(adds, PRIME_KEEP="true")) for _ in range(2)] == [["1"], ["2"]]
    assert output(agent, ads.run(f"{adds}; [ ! -r {files}/rows ]", PRIME_KEEP="true")) == ["1"]

    copy = files.with_name("copy")
    copy.write_bytes((files / ".prime-mark").read_bytes())
    ended = agent.wait_final(pay.run(f"ln -sf {copy} {files}/.prime-mark", PRIME_KEEP="true"))
    assert (ended["state"], ended["instances"][0]["attempts"][0]["reason"]) == ("failed", "executor_error")

    apply_policy(agent, {**POLICY, "shop/pay": {"executors": ["process"], "run_as": "52003"}})
    until(lambda: "keep/shop/pay" not in agent.client().get(path("cluster"))["agents"][0]["labels"])
    waiting = pay.run(adds, PRIME_KEEP="true")
    assert "shop@pay@52003" in why(agent, waiting)
    name = agent.client().get(path("cluster"))["agents"][0]["id"]
    agent.client().post(path("cluster", "move-keep"), {"folder": "shop/pay", "agent": name})
    assert (output(agent, waiting), (files / "rows").read_text()) == (["1"], "row\nrow\n")
