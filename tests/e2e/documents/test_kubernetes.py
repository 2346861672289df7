"""Agents on Kubernetes, their autoscaler, and tasks as pods, as their pages show them."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from agent.client.client import Client, path
from tests.e2e.documents import kubernetes
from tests.e2e.documents.machine import Machine
from tests.e2e.documents.metrics_adapter import QUERY, metrics_adapter
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.e2e.prometheus import programs, prometheus
from tests.framework.waiting import until

pytestmark = [pytest.mark.walk, pytest.mark.timeout(600)]

PAGE: Final = document("docs/kubernetes.md")

# The first item in a pod waits for the file `last`, and the others for `go`.
WAITS: Final = """\
echo item-began
if (set -C; : > /tmp/first) 2>/dev/null; then file=last; else file=go; fi
until [ -e /tmp/$file ]; do /bin/sleep 1 || exit; done
echo item-ended
"""


def test_agents_on_kubernetes_run_tasks_as_pods(
    cluster: Path, start_machine: Callable[[], Machine], open_terminal: Callable[..., Shell]
) -> None:
    machine = start_machine()
    machine.install()
    kubernetes.connect(machine, cluster)
    terminal = open_terminal(machine)
    with kubernetes.following(section(PAGE, "Install without Helm") + section(PAGE, "Connect"), machine, terminal):
        for part in ("Run a task as a pod", "Maintain nodes"):
            follow(section(PAGE, part), terminal)


# -- the autoscaler --------------------------------------------------------------------------------------------------


def kubectl(cluster: Path, *words: str) -> list[str | Path]:
    """Return the command for the namespace of the agents."""
    return [cluster / "kubectl", "--kubeconfig", cluster / "kubeconfig", "--namespace", "prime", *words]


def output(cluster: Path, *words: str) -> str:
    """Return the output of kubectl, which must succeed."""
    return subprocess.run(kubectl(cluster, *words), stdout=subprocess.PIPE, text=True, check=True).stdout


@contextmanager
def forwarded(cluster: Path) -> Iterator[str]:
    """Yield the URL of an agent of the StatefulSet."""
    command = kubectl(cluster, "port-forward", "--address", "127.0.0.1", "service/prime", ":9100")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forwarding:
        try:
            assert forwarding.stdout is not None
            yield "http://" + forwarding.stdout.readline().split()[2]
        finally:
            forwarding.terminate()


def wait(condition: Callable[[], object], what: str) -> None:
    """Wait for something that takes Kubernetes several rounds of 15 s."""
    until(condition, what, timeout_s=480, every_s=2)


def start_items(terminal: Shell, count: int, **behavior: str) -> str:
    """Start a run whose items wait, and return its id."""
    items = {"values": [str(number) for number in range(count)]}
    task = {"name": "shell", "executor": "process", "for_each": items, "config": {"SCRIPT": WAITS}}
    job = {"version": 3, "name": f"waits-{count}", "owner": "tests", "behavior": behavior, "task": task}
    command = f"kubectl -n prime exec -i prime-0 -- prime job run -f - -o json <<'END'\n{json.dumps(job)}\nEND"
    code, printed = terminal.run(command)
    assert code == 0, printed
    run: str = json.loads(printed[printed.index("{") :])["run"]["id"]
    return run


@pytest.mark.timeout(1800)
def test_the_autoscaler_adds_agents_for_work_that_they_can_take_and_removes_them_without_losing_any(
    cluster: Path, start_machine: Callable[[], Machine], open_terminal: Callable[..., Shell], tmp_path: Path
) -> None:
    machine = start_machine()
    machine.install()
    kubernetes.connect(machine, cluster)
    machine.run("sed", "-i", "s/^slots = .*/slots = 1/", "deploy/kubernetes/prime.toml")
    machine.run("sed", "-i", 's/cpu: "1"/cpu: 250m/', "deploy/kubernetes/ephemeral/deployment.yaml")  # a small node
    machine.run("sed", "-i", r"s/\(WindowSeconds:\) [0-9]*/\1 0/", "deploy/kubernetes/ephemeral/autoscaler.yaml")
    terminal = open_terminal(machine)
    follow(section(PAGE, "Install without Helm"), terminal)
    follow(section(document("docs/cluster.md"), "On Kubernetes"), terminal)  # still without an adapter
    token = machine.run("cat", "deploy/kubernetes/bootstrap.token").strip()

    def autoscaler(field: str) -> str:
        return output(cluster, "get", "hpa/prime-ephemeral", "-o", f"jsonpath={{.status.{field}}}")

    def pods(only: str = "") -> list[str]:
        template = f"jsonpath={{.items[{f'?(@.metadata.{only})' if only else '*'}].metadata.name}}"
        return output(cluster, "get", "pods", "-l", "app.kubernetes.io/name=prime-ephemeral", "-o", template).split()

    def release(file: str) -> None:
        for pod in pods():
            output(cluster, "exec", pod, "--", "/bin/sh", "-c", f": > /tmp/{file}")

    with (
        forwarded(cluster) as url,
        prometheus(programs(), tmp_path, [url], token) as metrics,
        metrics_adapter(cluster, metrics, tmp_path),
    ):
        client = Client([url], token=token)

        def items(run: str, state: str) -> list[dict[str, Any]]:
            instances = client.get(path("runs", run))["run"]["instances"]
            return [one for one in instances if "." in one["name"] and one["state"] == state]

        start_items(terminal, 20, on_agent_lost="wait")  # fills the three slots of the StatefulSet to the end
        wait(lambda: metrics.values("sum(prime_instances_ready)") == [17], "work waits for lasting agents")
        assert metrics.values(QUERY) == [0]
        wait(lambda: autoscaler("currentMetrics[0].external.current.averageValue") == "0", "the metric arrives")
        assert len(pods()) == 1

        run = start_items(terminal, 12)
        wait(lambda: len(items(run, "running")) == 12, "all items run")
        wait(lambda: metrics.values("prime_instances_running_ephemeral") == [12], "Prometheus has seen them")
        assert (metrics.values(QUERY), autoscaler("desiredReplicas"), len(pods())) == ([12], "3", 3)

        release("go")  # leaves one item on each agent
        wait(lambda: metrics.values('prime_agents{state="draining"}') == [2], "two agents drain")
        assert (len(items(run, "running")), len(pods("deletionTimestamp"))) == (3, 2)
        release("last")
        wait(lambda: len(items(run, "success")) == 12 and len(pods()) == 1, "the drained agents are gone")
        wait(lambda: metrics.values("prime_agents_ephemeral") == [1], "they have left the cluster")
        assert metrics.values("prime_raft_voters") == [3]
        assert {len(one["attempts"]) for one in items(run, "success")} == {1}

    code, logs = terminal.run(f"kubectl -n prime exec prime-1 -- prime run logs {run}")
    assert (code, logs.count("item-began"), logs.count("item-ended")) == (0, 12, 12), logs
