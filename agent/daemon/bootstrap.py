"""The first phase of an agent's start: it listens, then founds or joins a cluster."""

from __future__ import annotations

import asyncio
import json
import os
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from agent import __version__
from agent.api.server.listener import Listener, build_waiting_app
from agent.api.tls import certificate
from agent.cluster import ephemeral_dir
from agent.cluster.bootstrap.bootstrap import Bootstrap, JoinedCluster
from agent.cluster.bootstrap.events import Membership
from agent.cluster.bootstrap.messages import Founder
from agent.cluster.bootstrap.promises import PromiseFile
from agent.cluster.network import Link, open_link
from agent.config.settings import AgentConfig
from agent.errors import ConfigError
from agent.security import keyring
from agent.store import data_dir as intact
from agent.store.identity import FILE as IDENTITY
from agent.store.identity import Identity, load_identity


@dataclass(frozen=True, slots=True)
class BootstrapResult:
    """An agent that knows its cluster and has not opened its log yet. known_members: {node: address}."""

    config: AgentConfig
    identity: Identity
    listener: Listener
    link: Link
    runner: Bootstrap
    founders: tuple[Founder, ...]
    known_members: dict[int, str]


async def enter(config: AgentConfig, stack: AsyncExitStack) -> BootstrapResult:
    """Listen, and wait until this agent belongs to a cluster. `stack` closes everything that was opened."""
    data = config.data_dir
    ephemeral_dir.check(data, ephemeral=config.ephemeral)
    _refuse_to_found(config)
    epoch = stack.enter_context(ephemeral_dir.renewed(data)) if config.ephemeral else 0
    intact.prepare(data, secret_key(config), run_as=config.run_as)
    identity = load_identity(data)
    listener = Listener.open(config.http, "--http", certificate(config), config.http_connections)
    stack.push_async_callback(listener.close)
    waits = "this agent is waiting for its cluster; see its log for the unresponsive agents"
    await listener.show(build_waiting_app(lambda: waits))
    _write_note(data, identity, listener)
    link = open_link(config, identity)
    link.calls.phase = "starting"
    stack.push_async_callback(link.close)
    promises = await asyncio.to_thread(PromiseFile.open, data, identity.agent)
    stack.callback(promises.close)
    me = Founder(identity.agent, identity.node, link.address)
    runner = Bootstrap(
        me,
        config.join,
        config.bootstrap_expect,
        promises,
        link.calls,
        link.transport,
        version=__version__,
        membership=Membership(identity.cluster, identity.generation, ()) if identity.cluster else None,
        ephemeral_epoch=epoch,
    )
    stack.push_async_callback(runner.close)
    if identity.cluster:
        await runner.check_address()
        return BootstrapResult(config, identity, listener, link, runner, (), {})
    joined = await runner.join_or_found()
    identity = replace(identity, cluster=joined.cluster, generation=joined.generation)
    link.use_identity(identity)
    await asyncio.to_thread(_keep_secret_key, config, link, joined)
    known_members = {member.node: member.address for member in joined.members}
    return BootstrapResult(config, identity, listener, link, runner, joined.founders, known_members)


def _refuse_to_found(config: AgentConfig) -> None:
    """Raise ConfigError if the agent would found a cluster that it must not. The directory stays fit for a restore."""
    data = config.data_dir
    if config.join or config.new_cluster:
        return
    intact.check(data, secret_key(config))
    if not (data / IDENTITY).exists() or not load_identity(data).cluster:
        raise ConfigError(
            f"{data} contains no cluster, and `new-cluster` is false. If its disk is not mounted, mount it. If the "
            "data is lost, set `join` to the addresses of the cluster's other hosts, or restore a snapshot "
            f"(docs/backup.md). To start a new cluster, run `prime cluster init --data-dir {data}`"
        )


def secret_key(config: AgentConfig) -> Path:
    """Return the path of the key file for secrets."""
    return Path(config.secret_key) if config.secret_key else config.data_dir / intact.KEY


def _keep_secret_key(config: AgentConfig, link: Link, joined: JoinedCluster) -> None:
    """Store the key for the cluster's secrets if this agent has none.

    It comes with the cluster's response to a join request. Founders derive it from the cluster's key.
    """
    path = secret_key(config)
    if path.exists():
        return
    text = joined.secret_keys or keyring.HEADER + keyring.derived_key(link.ring.keys[0], joined.cluster)
    keyring.create_key_file(path, text)


def _write_note(data: Path, identity: Identity, listener: Listener) -> None:
    """Write down this agent's HTTP address for programs on this host."""
    note = {
        "agent": identity.agent,
        "http": f"{listener.scheme}://{listener.here}",
        "pid": os.getpid(),
        "version": __version__,
    }
    temporary = data / "agent.tmp"
    temporary.write_text(json.dumps(note))
    temporary.rename(data / "agent.json")
