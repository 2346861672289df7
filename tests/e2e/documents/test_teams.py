"""With each variant of docs/teams.md, a real task can neither read its agent's keys nor act as an admin."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.documents import kubernetes
from tests.e2e.documents.machine import Machine
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(1200)]

PAGE: Final = document("docs/teams.md")
Start = Callable[[], Machine]
Open = Callable[..., Shell]

# Any file of the agent's that the task can read is printed. Its own files and the packages are not the agent's.
LOCAL: Final = """\
set +e
id -u
grep CapEff /proc/self/status
for file in {files} /proc/$PPID/environ; do head -c 1 $file >/dev/null 2>&1 && echo "read $file"; done
env | grep -E '^PRIME_(TOKEN|BOOTSTRAP|CLUSTER)'
python3 -c "
import http.client
agent = http.client.HTTPConnection('127.0.0.1', 9100)
agent.request('GET', '/api/v1/tokens')
print(agent.getresponse().status)"
"""
# `agent.json` has only the agent's address, and the files with a dot are those of a new home directory.
AGENTS_FILES: Final = (
    "find /etc/prime /var/lib/prime -name attempts -prune -o -name 'python*' -prune "
    "-o -type f ! -name agent.json ! -name '.bash*' ! -name .profile -print"
)
# The cluster of the tests enforces no network policy, so the pod reaches the API of the agents.
# At the end of its input `nc` closes its side, and the agent then drops the request.
POD: Final = """\
id -u
cat /var/run/secrets/kubernetes.io/serviceaccount/namespace; echo
ls /etc/prime /var/lib/prime 2>/dev/null
env | grep -E '^PRIME_(TOKEN|BOOTSTRAP|CLUSTER)'
{ printf 'GET /api/v1/tokens HTTP/1.0\\r\\n\\r\\n'; sleep 5; } | nc -w 20 prime.prime 9100 | head -n 1 | cut -d ' ' -f 2
"""


def typed(shell: Shell, command: str) -> str:
    code, printed = shell.run(command)
    assert code == 0, printed
    return "".join(line for line in printed.splitlines(keepends=True) if not line.startswith("note: "))


def submit(task: dict[str, object], **metadata: object) -> str:
    """Return the command that runs a task in shop/pay."""
    job = {"version": 3, "name": "probe", "owner": "pay", "metadata": metadata, "task": task}
    return f"echo {shlex.quote(json.dumps(job))} | prime job run -f - -p shop --namespace pay"


def output(shell: Shell, task: dict[str, object], **metadata: object) -> list[str]:
    """Run a task to its success, and return the words that it has printed."""
    typed(shell, f"RUN=$({submit(task, **metadata)}) && prime run wait $RUN")
    return typed(shell, "prime run logs $RUN").split()


def admit_teams(shell: Shell) -> None:
    """Follow the last part of the page, and continue with the team's token."""
    typed(shell, "cd $(mktemp -d)")
    follow(section(PAGE, "Admit the teams"), shell)
    typed(shell, "export PRIME_TOKEN_FILE=$PWD/pay.token")


def check_local_tasks(shell: Shell, on_agent: str, first_user: str) -> None:
    """Look at a task before and after the access file. on_agent: the beginning of a command on an agent's host."""
    files = typed(shell, f"{on_agent} {AGENTS_FILES}").split()
    assert {"/etc/prime/bootstrap.token", "/var/lib/prime/secret.key"} <= set(files)
    task: dict[str, object] = {"name": "shell", "config": {"SCRIPT": LOCAL.format(files=" ".join(files))}}
    nothing = ["CapEff:", "0" * 16, "401"]
    assert output(shell, task) == [typed(shell, f"{on_agent} id -u {first_user}").strip(), *nothing]
    admit_teams(shell)
    assert output(shell, task) == ["61001", *nothing]


def test_under_systemd(start_machine: Start, open_terminal: Open) -> None:
    machine = start_machine()
    machine.install()
    shell = open_terminal(machine)
    follow(section(PAGE, "systemd"), shell)
    check_local_tasks(shell, "", "prime-work")


@pytest.mark.walk
def test_a_teams_task_keeps_its_folder_while_systemd_restarts_the_agent(
    start_machine: Start, open_terminal: Open
) -> None:
    machine = start_machine()
    machine.install()
    shell = open_terminal(machine)
    follow(section(PAGE, "systemd"), shell)
    assert output(shell, {"name": "shell", "config": {"SCRIPT": "id -un"}}) == ["prime-work"]
    admit_teams(shell)
    script = 'set -e; touch /tmp/began; until test -e /run/go; do touch "$JOB_DIR/out/x"; sleep 0.2; done'
    typed(shell, f"RUN=$({submit({'name': 'shell', 'config': {'SCRIPT': script}})})")
    until((machine.files / "tmp/began").exists, "the task runs")
    typed(shell, "systemctl restart prime && prime agent ready --wait && touch /run/go && prime run wait $RUN")
    assert "attempt 2" not in typed(shell, "prime run show $RUN")


@pytest.mark.walk
def test_without_run_as_the_same_task_reads_the_keys(start_machine: Start, open_terminal: Open) -> None:
    machine = start_machine()
    machine.install()
    machine.run("sed", "-i", "/^run-as/d", "deploy/teams/systemd/prime.toml")
    shell = open_terminal(machine)
    follow(section(PAGE, "systemd"), shell)
    keys = ["/etc/prime/bootstrap.token", "/var/lib/prime/secret.key"]
    assert set(keys) <= set(output(shell, {"name": "shell", "config": {"SCRIPT": LOCAL.format(files=" ".join(keys))}}))


@pytest.mark.walk
def test_under_compose(start_machine: Start, open_terminal: Open) -> None:
    machine = start_machine()
    machine.connect()
    machine.install()
    machine.run("scripts/base-image")
    shell = open_terminal(machine)
    typed(shell, "docker build -t prime .")
    follow(section(PAGE, "Compose"), shell)
    check_local_tasks(shell, "docker-compose exec -T agent-1", "nobody")


@pytest.mark.walk
def test_on_kubernetes(cluster: Path, start_machine: Start, open_terminal: Open) -> None:
    machine = start_machine()
    machine.install()
    kubernetes.connect(machine, cluster)
    shell = open_terminal(machine)
    with kubernetes.following(section(PAGE, "Kubernetes"), machine, shell):
        local: dict[str, object] = {"name": "shell", "config": {"SCRIPT": "id"}}
        pod: dict[str, object] = {
            "name": "container",
            "executor": "kubernetes",
            "config": {"IMAGE": "busybox:1.36", "COMMAND": POD},
        }
        assert output(shell, pod, kubernetes={"service_account": "tasks"}) == ["61000", "prime-pay", "401"]
        assert "process" not in typed(shell, "prime cluster status -o wide")
        admit_teams(shell)
        assert output(shell, pod, kubernetes={"service_account": "tasks"}) == ["61000", "prime-pay", "401"]
        for command in (submit(local), *(submit(pod, kubernetes={"namespace": one}) for one in ("prime", "prime-ads"))):
            code, printed = shell.run(command)
            assert (code != 0, "shop/pay" in printed) == (True, True), printed
    for account, namespaces in (("prime-pay:tasks", "prime prime-pay prime-ads"), ("prime:prime", "prime")):
        for action in ("get secrets", "create pods", "create pods --subresource=exec"):
            for namespace in namespaces.split():
                command = f"kubectl auth can-i -n {namespace} {action} --as system:serviceaccount:{account}"
                assert shell.run(command) == (1, "no\n")
