"""Where documents are followed: beside agents for development, and on machines of their own."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

from agent.client.client import Client
from tests.e2e.agents import EQUAL_TASKS, PROGRAM, SLOW_ELECTIONS
from tests.e2e.documents.machine import Machine, impossible, without_machines
from tests.e2e.documents.reader import Shell
from tests.e2e.documents.warm_commands import warm_commands
from tests.e2e.ports import free_ports
from tests.framework.kubernetes_cluster import NoCluster, own_cluster, without_cluster
from tests.framework.waiting import WAIT_S, until
from tests.plugins.real_packages import CACHE

ROOT: Final = Path(__file__).parents[3]
STARTED_S: Final = 300.0  # `prime dev` waits for as long as a busy machine takes
LEASE_S: Final = 120  # a busy machine can outlast the short leases of `prime dev`, and no page loses an agent


@dataclass(frozen=True, slots=True)
class Agents:
    """`prime dev`, which runs in a copy of the examples.

    address: HOST:PORT of its agent.  environment: of a terminal beside it.
    """

    examples: Path
    address: str
    environment: Mapping[str, str]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """The tests that use `agents` come last, so that these do not run idle beside the others."""
    items.sort(key=lambda item: item.path.parent == Path(__file__).parent and "agents" in item.fixturenames)


@pytest.fixture(scope="package")
def agents(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agents]:
    """One agent for all documents. `tests/e2e/stories` has their commands on three."""
    folder = tmp_path_factory.mktemp("dev") / "examples"
    shutil.copytree(ROOT / "examples", folder)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    url = f"http://{address}"
    paths = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    cached = {**os.environ, **EQUAL_TASKS, "PRIME_PYTHON_CACHE": str(CACHE)}
    environment = {**cached, "PATH": paths, "PRIME_HOST": url, "NO_COLOR": "1", "COLUMNS": "200"}
    said = folder.parent / "dev.txt"
    with said.open("wb") as out:
        command = [*PROGRAM, "dev", "--agents", "1", "--http", address]
        dev = subprocess.Popen(command, cwd=folder, env=cached | SLOW_ELECTIONS, stdout=out, stderr=out)
    try:
        until(lambda: _is_applied(dev, said), "the project is applied", timeout_s=STARTED_S)
        Client([url]).get("/readyz")
        Client([url]).put(["cluster", "leases"], {"ttl": LEASE_S})
        yield Agents(folder, address, environment)
    finally:
        dev.send_signal(signal.SIGTERM)
        dev.wait(WAIT_S)


@pytest.fixture(scope="package")
def warm_environment(agents: Agents) -> Iterator[Mapping[str, str]]:
    """The environment of a terminal whose `prime` has loaded its modules already."""
    with warm_commands() as folder:
        yield {**agents.environment, "PATH": f"{folder}:{agents.environment['PATH']}"}


@pytest.fixture
def shell(agents: Agents) -> Iterator[Shell]:
    """A terminal in the examples."""
    yield from _terminal(agents.examples, agents.environment)


@pytest.fixture
def empty(warm_environment: Mapping[str, str], tmp_path: Path) -> Iterator[Shell]:
    """A terminal in an empty folder."""
    yield from _terminal(tmp_path, warm_environment)


@pytest.fixture
def cold(agents: Agents, tmp_path: Path) -> Iterator[Shell]:
    """A terminal in an empty folder, in which each command starts as it does for users."""
    yield from _terminal(tmp_path, agents.environment)


def _terminal(folder: Path, environment: Mapping[str, str]) -> Iterator[Shell]:
    shell = Shell(folder, environment)
    try:
        yield shell
    finally:
        shell.close()


def _is_applied(dev: subprocess.Popen[bytes], said: Path) -> bool:
    """Whether `prime dev` has said so; fails with what it said where it has ended."""
    assert dev.poll() is None, said.read_text()
    return "is applied" in said.read_text()


# -- machines of their own -------------------------------------------------------------------------------------------


@pytest.fixture
def start_machine(tmp_path: Path) -> Iterator[Callable[..., Machine]]:
    """Starts machines, and ends them after the test."""
    if (reason := impossible()) is not None:
        without_machines(reason)
    machines: list[Machine] = []

    def start(*begin: Path) -> Machine:
        machines.append(Machine(tmp_path / f"machine-{len(machines) + 1}.log", *begin))
        return machines[-1]

    yield start
    for one in machines:
        one.end()


@pytest.fixture
def cluster() -> Iterator[Path]:
    """The directory of a Kubernetes cluster. Skips without one; fails where CI=true."""
    with ExitStack() as stack:
        try:
            directory = stack.enter_context(own_cluster())
        except NoCluster as reason:
            without_cluster(reason)
        yield directory


@pytest.fixture
def open_terminal() -> Iterator[Callable[..., Shell]]:
    """Opens terminals of a machine's administrator, in the clone; `name=value` is for their environment."""
    shells: list[Shell] = []

    def start(machine: Machine, **environment: str) -> Shell:
        shells.append(Shell(ROOT, machine.environment(**environment), machine.within()))
        return shells[-1]

    yield start
    for one in shells:
        one.close()
