"""The TCP connections between pods that NetworkPolicies allow. The tests' Kubernetes enforces no policy."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

PORTS = frozenset(range(1, 65536))


@dataclass(frozen=True)
class Pod:
    namespace: str
    labels: Mapping[str, str]
    namespace_labels: Mapping[str, str] = field(default_factory=dict)


def open_ports(policies: Collection[Any], client: Pod, server: Pod) -> frozenset[int]:
    """Return the ports of one pod to which another can connect."""
    return _allowed(policies, "Egress", client, server) & _allowed(policies, "Ingress", server, client)


def _allowed(policies: Collection[Any], direction: str, own: Pod, peer: Pod) -> frozenset[int]:
    specs = [one["spec"] for one in policies if one["metadata"]["namespace"] == own.namespace]
    specs = [one for one in specs if direction in one["policyTypes"] and _selects(one["podSelector"], own.labels)]
    if not specs:
        return PORTS
    ports: set[int] = set()
    for rule in (rule for one in specs for rule in one.get(direction.lower(), ())):
        peers = rule.get("from") or rule.get("to")
        if not peers or any(_is_peer(one, own, peer) for one in peers):
            tcp = [one for one in rule.get("ports", ()) if one.get("protocol", "TCP") == "TCP"]
            ports.update(*(range(one["port"], one.get("endPort", one["port"]) + 1) for one in tcp))
            ports.update(() if rule.get("ports") else PORTS)
    return frozenset(ports)


def _is_peer(entry: Any, own: Pod, peer: Pod) -> bool:
    if "ipBlock" in entry:  # some network plugins never match a pod by its address
        return False
    same = {"matchLabels": {"kubernetes.io/metadata.name": own.namespace}}
    labels = {"kubernetes.io/metadata.name": peer.namespace, **peer.namespace_labels}
    return _selects(entry.get("namespaceSelector", same), labels) and _selects(
        entry.get("podSelector", {}), peer.labels
    )


def _selects(selector: Any, labels: Mapping[str, str]) -> bool:
    expressions = selector.get("matchExpressions", ())
    assert {one["operator"] for one in expressions} <= {"In", "DoesNotExist"}
    has_labels = selector.get("matchLabels", {}).items() <= labels.items()
    return has_labels and all(labels.get(one["key"]) in one.get("values", [None]) for one in expressions)
