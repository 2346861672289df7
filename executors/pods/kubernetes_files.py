"""Files that the Kubernetes executor reads and writes on the agent's own disk. All functions block."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from executors.base import AttemptSpec, Outcome
from executors.pods.kubernetes_manifest import MOUNTS_MAX, OUTPUTS_FILE, SECRET_BYTES_MAX, File, Manifests, manifests
from executors.pods.kubernetes_parse import Pod


def read_manifests(spec: AttemptSpec, secret: str, fetch_image: str, template: Mapping[str, Any]) -> Manifests:
    """Return the manifests for the spec and `in/`. Files that cannot fit into a Secret are not read."""
    root = spec.directory / "in"
    found = sorted(path for path in root.rglob("*") if path.is_file() and not path.is_symlink())
    if len(found) > MOUNTS_MAX or sum(path.stat().st_size for path in found) > SECRET_BYTES_MAX:
        return manifests(spec, {}, secret, fetch_image, template, unread=len(found))
    files = {str(path.relative_to(root)): File(path.read_bytes(), path.stat().st_mode & 0o777) for path in found}
    return manifests(spec, files, secret, fetch_image, template)


def bring_outputs(pod: Pod, data: bytes | None, lost: str, outcome: Outcome, directory: Path) -> Outcome:
    """Write the task's outputs to the file that the agent reads, and return the outcome.

    lost: why the outputs have not come back; "" = they have. A pod with the sidecar then fails, because its job has
    asked for them (P13). Any other pod keeps its result, as does a process with unusable outputs.
    """
    if data is not None:
        file = directory / OUTPUTS_FILE
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(data)
    if not lost:
        return outcome
    if pod.has_returner and outcome.succeeded:
        outcome = replace(outcome, reason="executor_error" if pod.deleted_ms is None else "agent_lost")
    message = "; ".join(filter(None, (outcome.message, lost)))
    return replace(outcome, message=message, facts={**outcome.facts, "outputs": "dropped"})
