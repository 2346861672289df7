"""The identity of this agent: ids that are created once and stay with its data directory."""

from __future__ import annotations

import json
import re
import secrets
import socket
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from agent.errors import ConfigError
from agent.util import ids
from agent.util.files import write_whole

FILE: Final = "identity.json"
NODE_MAX: Final = 2**53 - 1  # exact in any JSON library, and large enough to avoid collisions


@dataclass(frozen=True, slots=True)
class Identity:
    """The ids of an agent. agent and node are never reused.

    Attributes:
        agent: unique, with the host's name to make it readable.
        node: its number for Raft.
        cluster, generation: its cluster; "" and 0 until it has founded or joined one.
    """

    agent: str
    node: int
    cluster: str = ""
    generation: int = 0


def load_identity(data_dir: Path) -> Identity:
    """Return the identity in the data directory.

    The first start creates it. Raises ConfigError for an unreadable one.
    """
    path = data_dir / FILE
    if path.exists():
        try:
            return _identity(json.loads(path.read_text()))
        except (ValueError, TypeError, OSError) as error:
            raise ConfigError(
                f"{path} is not a valid identity file ({error}); restore it from a copy of the data directory"
            ) from error
    if any(data_dir.glob("log/*.wal")):
        raise ConfigError(f"{path} is missing, but a Raft log exists; restore it from a copy of the data directory")
    host = re.sub(r"[^a-z0-9-]", "-", socket.gethostname().lower()).strip("-")[:30] or "agent"
    identity = Identity(f"{host}-{ids.spelled(secrets.randbits(ids.BITS))[:6]}", secrets.randbelow(NODE_MAX) + 1)
    write_whole(path, _encoded(identity))
    return load_identity(data_dir)


def save_identity(data_dir: Path, identity: Identity) -> None:
    """Replace the stored identity durably, after this agent has founded or joined a cluster."""
    write_whole(data_dir / FILE, _encoded(identity), replace=True)


def _encoded(identity: Identity) -> str:
    return json.dumps(asdict(identity))


def _identity(found: Any) -> Identity:
    identity = msgspec.convert(found, Identity)
    if not identity.agent or not 0 < identity.node <= NODE_MAX or bool(identity.cluster) != (identity.generation > 0):
        raise ValueError("`agent` must be a string, `node` must be positive, and `cluster` requires `generation`")
    return identity


def machine_id() -> str:
    """Return the host's machine id, or its name if it has none (a container)."""
    try:
        return Path("/etc/machine-id").read_text().strip() or socket.gethostname()
    except OSError:
        return socket.gethostname()
