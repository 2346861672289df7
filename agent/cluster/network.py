"""This agent's network connection to other agents: one transport, and the dispatch of its messages."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.cluster.rpc import Calls
from agent.config.settings import AgentConfig
from agent.errors import ConfigError
from agent.replication.peers import Peers
from agent.security import cluster_keys as key_files
from agent.security.cluster_keys import KeyRing, Keys
from agent.store.identity import Identity
from transport.errors import BindFailed
from transport.frames import Envelope
from transport.zmq import CurveKey, Transport

log = logging.getLogger(__name__)

LOOK_S: Final = 1.0
LOG_S: Final = 60.0  # between warnings about refused connections
OWN_KEY: Final = "cluster.key"  # in the data directory of an agent without a `--cluster-key`


@dataclass(frozen=True, slots=True)
class Link:
    """The connection to the other agents. address: HOST:PORT at which they reach this agent."""

    ring: KeyRing
    peers: Peers
    calls: Calls
    transport: Transport
    address: str

    def use_keys(self, keys: Sequence[bytes]) -> None:
        """Use the changed keys of the ring."""
        self.transport.use_keys([CurveKey.of_cluster(key) for key in keys])

    def use_identity(self, identity: Identity) -> None:
        """Communicate as a member of the cluster to which this agent now belongs."""
        self.transport.use_envelope(_envelope(identity))

    async def watch_forever(self) -> None:
        """Log the addresses whose connections were refused because of another cluster key. Ends when cancelled."""
        logged: Counter[str] = Counter()
        while True:
            refused = self.transport.refused_connections
            new = refused - logged
            for address, count in new.items():
                text = "refused connections from an agent with another cluster key"
                log.warning(text, extra={"address": address, "count": count})
            logged = Counter(refused)
            await asyncio.sleep(LOG_S if new else LOOK_S)

    async def close(self) -> None:
        """Close all connections."""
        await self.calls.close()
        self.transport.close()


def open_link(config: AgentConfig, identity: Identity) -> Link:
    """Open the transport and listen. Raises ConfigError, KeyFileError."""
    path = Path(config.cluster_key) if config.cluster_key else config.data_dir / OWN_KEY
    if not config.cluster_key and not path.exists():
        key_files.create(path, Keys((key_files.new_key(),)))
    ring = KeyRing.open(path)
    peers = Peers(identity.node)
    calls = Calls(peers)
    curve = [CurveKey.of_cluster(key) for key in ring.keys]
    try:
        transport = Transport(_envelope(identity), curve, peers.on_frames, bind=config.bind)
    except BindFailed as error:
        raise ConfigError(f"--bind {config.bind}: {error}; choose another port, or stop the other agent") from error
    peers.transport = transport
    return Link(ring, peers, calls, transport, config.advertise or transport.address)


def _envelope(identity: Identity) -> Envelope:
    return Envelope(identity.cluster, identity.generation, identity.node, 1)
