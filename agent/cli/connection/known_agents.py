"""The agents of the clusters that commands have used, in ~/.cache/prime/agents.json. A command goes on with another one
when the agent that it asks does not respond.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from agent.cli.connection.context_file import user_folder
from agent.client.client import Client
from agent.client.errors import ClientError
from agent.util.files import write_whole
from agent.util.proxies import Proxy

CLUSTER: Final = "Prime-Cluster"
AGENTS: Final = "Prime-Agents"
HOSTS_MAX: Final = 100  # that are remembered
ANSWER_S: Final = 3.0


class KnownAgents:
    """What the agents of one cluster have said about each other. Threads may share it.

    Responses name some other agents of the cluster. Those of this command are used as they are. If it has none yet,
    those of an earlier command are used after a check that they still belong to the same cluster.
    """

    def __init__(self, token: str, ca: str, proxies: Mapping[str, Proxy] | None = None) -> None:
        """Begin without any. token, ca, proxies: to ask agents for their cluster."""
        self._token = token
        self._ca = ca
        self._proxies = proxies or {}
        self._agents: list[str] = []
        self._seen: set[tuple[str, str]] = set()

    def learn(self, host: str, headers: Mapping[str, str]) -> None:
        """Remember the agents that a response of this host names."""
        named = headers.get(AGENTS, "")
        if not named or (host, named) in self._seen:
            return
        self._seen.add((host, named))
        self._agents = [url for url in named.split(", ") if _may_replace(host, url)]
        entry = {"cluster": headers.get(CLUSTER, ""), "agents": self._agents}
        stored = _stored()
        if stored.get(host) != entry:
            stored.pop(host, None)
            kept = dict([*stored.items(), (host, entry)][-HOSTS_MAX:])
            with suppress(OSError):  # it is only a help
                _file().parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                write_whole(_file(), json.dumps(kept, indent=2) + "\n", replace=True)

    def others(self, hosts: Sequence[str]) -> list[str]:
        """Return agents of the same cluster as these, without them."""
        if self._agents:
            return [url for url in self._agents if url not in hosts]
        stored = _stored()
        for host in hosts:
            with suppress(KeyError, TypeError):  # not remembered, or the file was changed by hand
                entry = stored[host]
                for url in entry["agents"]:
                    if url not in hosts and _may_replace(host, url) and self._cluster_of(url) == entry["cluster"]:
                        return [url]
        return []

    def _cluster_of(self, url: str) -> str | None:
        """Return the id of an agent's cluster. Another cluster may have its address by now."""
        try:
            client = Client([url], limit_s=ANSWER_S, token=self._token, ca=self._ca, proxies=self._proxies)
            return str(client.get(["cluster"])["cluster"])
        except ClientError:
            return None


def _may_replace(host: str, url: str) -> bool:
    """Return whether a client of `host` may go on with `url`. It must not lose TLS or leave for another loopback."""
    before = urlsplit(host)
    after = urlsplit(url)
    is_safe = after.scheme == "https" or (before.scheme, after.scheme) == ("http", "http")
    return is_safe and (_is_local(before.hostname) or not _is_local(after.hostname))


def _is_local(host: str | None) -> bool:
    return host in ("localhost", "::1") or (host or "").startswith("127.")


def _file() -> Path:
    return user_folder("XDG_CACHE_HOME", ".cache") / "prime" / "agents.json"


def _stored() -> dict[str, Any]:
    """Return {host: {cluster, agents}}. Empty if nothing can be read: it is only a help."""
    try:
        stored = json.loads(_file().read_text())
    except OSError, ValueError, RecursionError:
        return {}
    return stored if isinstance(stored, dict) else {}
