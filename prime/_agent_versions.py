"""The check that an agent is not too old for the CLI or the Python client.

Since 0.31.0, every response names the agent's version in a header. Only an agent that sends none is asked for it.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

OLDEST: Final = "0.30.0"
TOO_OLD: Final = "agent_too_old"  # the code of the error
VERSION_HEADER: Final = "Prime-Version"
CLUSTER_PATH: Final = "/api/v1/cluster"  # every release lists the versions of its agents there
_OF_EVERY_AGENT: Final = "x-request-id"  # a header


def is_unversioned(header_names: Iterable[str]) -> bool:
    """Return whether a response is from an agent that does not name its version."""
    names = {name.lower() for name in header_names}
    return _OF_EVERY_AGENT in names and VERSION_HEADER.lower() not in names


def needs_version_check(method: str, path: str, status: int, header_names: Iterable[str]) -> bool:
    """Return whether a client must ask an agent for its version before it uses this response.

    A change that has taken effect is not turned into an error. Neither are the health checks, nor the reads with which
    an operator drains an old cluster and saves its snapshot before the upgrade.
    """
    if not (path.startswith("/api/") and is_unversioned(header_names)):
        return False
    if status < 300:
        return method == "GET" and not path.startswith(CLUSTER_PATH)
    return 400 <= status < 500


def why_too_old(cluster: bytes) -> str:
    """Return the error for the agent that sent this response to CLUSTER_PATH. "" = it is not known to be too old."""
    try:
        document = json.loads(cluster)
        agent = document["meta"]["agent"]
        version = {row["id"]: row["version"] for row in document["agents"]}[agent]
        if _numbers(version) >= _numbers(OLDEST):
            return ""
    except (ValueError, LookupError, TypeError):  # the request was refused, or the agent has not registered yet
        return ""
    return (
        f"agent {agent} runs prime {version}, but this client needs {OLDEST} or later; upgrade the agents "
        f"(docs/upgrading.md), or use the client of prime {version}"
    )


def _numbers(version: str) -> list[int]:
    return [int(part) for part in version.split(".")]
