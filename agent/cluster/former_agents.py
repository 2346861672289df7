"""The check that a saved cluster has stopped, before a restored one works (P3).

It needs neither the old cluster key nor a token, and works with every release: it only opens a connection to the
addresses of each former agent. It therefore cannot tell an agent from another program that has taken its port.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from agent.runtable.rows.agent_rows import Agent, FormerAgent, SavedCluster
from agent.util.text import listed

CONNECT_S: Final = 2.0
OPEN_S: Final = 0.5  # a port forwarder without a program behind it closes a connection within this time
THREADS: Final = 64

Endpoint = tuple[str, int]


def why_not_stopped(saved: SavedCluster, current: Iterable[Agent] = ()) -> str | None:
    """Return why the saved cluster may still work, or None. Blocks for some seconds.

    current: the agents of the restored cluster. They may have taken the addresses of former ones.
    """
    if saved.alone and saved.runs:
        return (
            f"{saved.agents[0].id} was the only agent in the snapshot, so no lease stops its tasks. They "
            f"may still be running, and {saved.runs} unfinished runs would run twice. Stop it and its tasks, then "
            "confirm that with --assume-stopped"
        )
    with ThreadPoolExecutor(THREADS, thread_name_prefix="former-agents") as threads:
        taken = {endpoint for found in threads.map(_resolve, _addresses_of(current)) for endpoint in found}
        places = [(agent.id, address) for agent in saved.agents for address in _addresses_of([agent])]
        responses = threads.map(partial(_responds, taken=taken), [address for _, address in places])
        live = {name: address for (name, address), responds in zip(places, responses, strict=True) if responds}
    if not live:
        return None
    return (
        f"original agents still respond: {listed([f'{name} at {address}' for name, address in live.items()])}. "
        "Both clusters would run every schedule. Stop those agents for good. If other programs use these addresses "
        "now, confirm that with --assume-stopped"
    )


def _addresses_of(agents: Iterable[Agent | FormerAgent]) -> list[str]:
    """Return the HOST:PORT of agents for HTTP and for other agents. Either may be the only reachable one."""
    return [address for agent in agents for address in (agent.http.partition("://")[2], agent.address) if address]


def _resolve(address: str) -> list[Endpoint]:
    """Return the endpoints of HOST:PORT. A host that is gone may have no name any more."""
    try:
        parts = urlsplit(f"//{address}")
        found = socket.getaddrinfo(parts.hostname, parts.port, type=socket.SOCK_STREAM)
    except OSError, ValueError:
        return []
    return [(str(info[4][0]), int(info[4][1])) for info in found]


def _responds(address: str, taken: set[Endpoint]) -> bool:
    endpoints = _resolve(address)
    return taken.isdisjoint(endpoints) and any(map(_accepts, endpoints))


def _accepts(endpoint: Endpoint) -> bool:
    """Return whether a connection is accepted and stays open. The kernel does that for a suspended agent too."""
    try:
        with socket.create_connection(endpoint, CONNECT_S) as connection:
            connection.settimeout(OPEN_S)
            try:
                return bool(connection.recv(1))
            except TimeoutError:
                return True
    except OSError:
        return False
