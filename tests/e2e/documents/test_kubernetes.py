"""Agents on Kubernetes, and tasks as pods, as their pages show them."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.documents import kubernetes
from tests.e2e.documents.machine import Machine
from tests.e2e.documents.reader import Shell, document, follow, section
from tests.kubernetes_cluster import NoCluster, own_cluster, without_cluster

pytestmark = [pytest.mark.walk, pytest.mark.timeout(600)]


@pytest.fixture
def cluster() -> Iterator[Path]:
    """The directory of a cluster. Skips without one; fails where CI=true."""
    with ExitStack() as stack:
        try:
            directory = stack.enter_context(own_cluster())
        except NoCluster as reason:
            without_cluster(reason)
        yield directory


def test_agents_on_kubernetes_run_tasks_as_pods(
    cluster: Path, start_machine: Callable[[], Machine], open_terminal: Callable[..., Shell]
) -> None:
    machine = start_machine()
    machine.install()
    kubernetes.connect(machine, cluster)
    terminal = open_terminal(machine)
    page = section(document("docs/install.md"), "Kubernetes")
    before, command, after = re.split(r"```console beside\n\$ (.*)\n```\n", page)
    follow(before, terminal)
    with subprocess.Popen(
        machine.within(*command.split()), env=machine.environment(), stdout=subprocess.PIPE
    ) as beside:
        try:
            assert beside.stdout is not None
            assert b"Forwarding" in beside.stdout.readline()
            follow(after, terminal)
            follow(document("docs/kubernetes.md"), terminal)
        finally:
            beside.terminate()
