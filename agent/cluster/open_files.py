"""The open files that the other agents cost this one, and how many agents its limit therefore allows (P12)."""

from __future__ import annotations

import logging
import resource
from functools import cache
from typing import Final

log = logging.getLogger(__name__)

AGENTS_MAX: Final = 1000  # the highest `agents_max`; the transport has sockets for as many
# Estimates for an agent with its supervisor and watchdog, and for each attempt in addition.
FILES: Final = 128
FILES_PER_SLOT: Final = 4
# For each of three lanes: an incoming connection, and a socket and its connection for each of two keys. A peer with a
# name has five more, for a context of its own.
FILES_PER_PEER: Final = 20
PLAIN_FILES: Final = 10_240  # the most that every macOS allows; its default is 256
FEW_AGENTS: Final = 9  # as many as may found a cluster; every limit is taken to allow them


def agents_allowed(slots: int) -> int:
    """Return the size of the largest cluster that the hard limit allows an agent with these slots."""
    spare = resource.getrlimit(resource.RLIMIT_NOFILE)[1] - FILES - FILES_PER_SLOT * slots
    return min(AGENTS_MAX, max(FEW_AGENTS, 1 + spare // FILES_PER_PEER))


def reserve(peers: int) -> None:
    """Raise the soft limit by what these peers need. That of a small cluster stays, because tasks inherit it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = _first_soft_limit() + FILES_PER_PEER * peers
    if peers >= FEW_AGENTS and soft < min(wanted, hard):
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(wanted, hard), hard))
    if peers >= agents_allowed(0):
        text = "the open file limit is too low for this cluster; raise it (ulimit -Hn; systemd: LimitNOFILE=)"
        log.warning(text, extra={"limit": hard, "agents": peers + 1})


def raise_small_limit() -> None:
    """Raise the soft limit of a laptop to what an agent in plain mode needs."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(PLAIN_FILES, hard)), hard))


@cache
def _first_soft_limit() -> int:
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
