"""The check whether an API server would let the executor run pods. It blocks, and stores nothing on the server."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from executors.base import AttemptSpec
from executors.errors import ExecutorError, Unsettled
from executors.pods.kubernetes_manifest import File, manifests

if TYPE_CHECKING:
    from executors.pods.kubernetes_client import KubernetesClient

RIGHTS: Final = {
    "pods": ("get", "list", "watch", "create", "patch", "delete"),
    "pods/log": ("get",),
    "secrets": ("create",),
}
"""The verbs that the executor needs for each resource. Its `open` has already read the namespaces."""


def problems(
    client: KubernetesClient, namespaces: Iterable[str], templates: Mapping[str, Mapping[str, Any]], image: str
) -> Iterator[str]:
    """Yield the missing permissions, and the templates whose pods are not admitted. Raises Unsettled.

    Args:
        client: the connection.
        namespaces: each is checked with each template.
        templates: by name; "" is the one for jobs that name none.
        image: of the trial pods. A cluster may admit only some registries.
    """
    for namespace in namespaces:
        needed = [(verb, resource) for resource, verbs in RIGHTS.items() for verb in verbs]
        missing = [right for right in needed if not client.may(namespace, *right)]
        if missing:
            yield (
                f"the agent is not allowed to {', '.join(map(' '.join, missing))} in namespace {namespace}; apply "
                "deploy/kubernetes/executor-rbac.yaml there"
            )
        if ("create", "pods") in missing:
            continue
        for name, template in templates.items():
            spec = AttemptSpec(
                f"prime-check-{secrets.token_hex(6)}", Path(), Path(), image=image, environment={"A": ""}
            )
            try:
                client.try_pod(namespace, manifests(spec, {"a": File(b"", 0o644)}, spec.name, image, template).pod)
            except Unsettled:
                raise
            except ExecutorError as error:
                job = f"a job with pod template {name}" if name else "a job without pod options"
                flag = "--kubernetes-pod-templates" if name else "--kubernetes-pod-template"
                yield f"{job}: {error}; set or correct these fields with {flag}"
