"""What Kubernetes allows: the rights of the executor, and the restricted policy for pods."""

from __future__ import annotations

from pathlib import Path
from typing import Any

RIGHTS = Path(__file__).parents[3] / "deploy" / "kubernetes" / "executor-rbac.yaml"


def restricted(pod: dict[str, Any]) -> str:
    """Kubernetes' Pod Security Standards, the policy `restricted`, as far as pods have any of it."""
    spec = pod["spec"]
    for one in [*spec.get("initContainers", ()), *spec["containers"]]:
        has = {**spec.get("securityContext", {}), **one.get("securityContext", {})}
        right = (
            has.get("allowPrivilegeEscalation") is False,
            has.get("capabilities", {}).get("drop") == ["ALL"],
            has.get("runAsNonRoot") is True,
            has.get("runAsUser") != 0,
            has.get("seccompProfile", {}).get("type") == "RuntimeDefault",
        )
        if not all(right):
            return f'violates PodSecurity "restricted:latest": container {one["name"]!r}'
    return ""


def right(method: str, path: str) -> tuple[str, str]:
    """(resource, verb) as the API server judges a request."""
    parts = path.partition("?")[0].removeprefix("/api/v1/namespaces/").split("/")
    resource, named = ("namespaces", True) if len(parts) == 1 else (parts[1], len(parts) > 2)
    resource += f"/{parts[3]}" if len(parts) > 3 else ""
    reading = "watch" if "watch=1" in path else "get" if named else "list"
    return resource, {"GET": reading, "POST": "create", "PATCH": "patch", "DELETE": "delete"}[method]
