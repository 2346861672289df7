"""Whether a saved cluster has stopped, judged by its addresses."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator

import pytest

from agent.cluster import former_agents
from agent.cluster.former_agents import why_not_stopped
from agent.runtable.rows.agent_rows import Agent, FormerAgent, SavedCluster


@pytest.fixture
def closed() -> Iterator[str]:
    """An address that refuses connections."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture
def server() -> Iterator[socket.socket]:
    """A listener that sends nothing, as that of a suspended agent."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


def address_of(server: socket.socket) -> str:
    return f"127.0.0.1:{server.getsockname()[1]}"


def saved(*agents: FormerAgent, runs: int = 0) -> SavedCluster:
    return SavedCluster(agents, alone=len(agents) == 1, runs=runs)


def test_an_agent_responds_at_either_of_its_addresses_and_is_named(server: socket.socket, closed: str) -> None:
    live = address_of(server)
    agents = [FormerAgent("a1", live, f"http://{closed}"), FormerAgent("a2", closed, f"https://{live}")]
    why = why_not_stopped(saved(*agents, FormerAgent("a3", closed, ""))) or ""
    assert [word in why for word in (f"a1 at {live}", f"a2 at {live}", "a3", closed)] == [True, True, False, False]


def test_an_agent_of_the_restored_cluster_may_have_the_address_of_a_former_one(server: socket.socket) -> None:
    new = Agent("b1", 1, address_of(server).replace("127.0.0.1", "localhost"), "", 1, (), "0")
    assert why_not_stopped(saved(FormerAgent("a1", address_of(server), "")), [new]) is None


def test_a_port_forwarder_without_an_agent_behind_it_does_not_count(
    server: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(former_agents, "OPEN_S", 60.0)

    def forward() -> None:
        server.accept()[0].close()

    forwarder = threading.Thread(target=forward)
    forwarder.start()
    assert why_not_stopped(saved(FormerAgent("a1", address_of(server), ""))) is None
    forwarder.join()


@pytest.mark.parametrize(("agents", "runs", "stopped"), [(1, 1, False), (1, 0, True), (2, 1, True)])
def test_only_work_without_a_lease_may_continue_without_its_agent_p3(
    closed: str, agents: int, runs: int, stopped: bool
) -> None:
    former = [FormerAgent(f"a{number}", closed, "") for number in range(agents)]
    assert (why_not_stopped(saved(*former, runs=runs)) is None) is stopped
