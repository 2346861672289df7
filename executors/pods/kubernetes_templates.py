"""The pod templates of an agent: read from its disk and checked when the executor is created."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from executors.base import AttemptSpec
from executors.errors import ExecutorError
from executors.pods.kubernetes_manifest import CONTAINER, File, manifests, merge_template

_TRIAL: Final = AttemptSpec("trial", Path(), Path(), image="none", environment={"A": ""})
_OWN_VOLUMES: Final = {"data": "emptyDir", "files": "secret"}  # of every pod, with their kinds


def read_templates(common: str, named: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """Return the templates by name; "" is the one for jobs that name none. Raises ExecutorError.

    Args:
        common: the file with the fields of all pods; "" = none.
        named: the files by name. Each is merged over the common one.
    """
    base = _read(common, {}, f"the pod template {common}") if common else {}
    templates = {"": base}
    for name, path in named.items():
        what = f"the pod template {name} ({path})"
        templates[name] = _read(path, base, what)
        if volume := next(_unknown_volumes(templates[name]), None):
            raise ExecutorError(f"kubernetes executor: {what} mounts the volume {volume!r}; add it to spec.volumes")
    return templates


def _read(path: str, base: Mapping[str, Any], what: str) -> dict[str, Any]:
    """Return a Pod in YAML, merged over `base`. what: names it in messages. Raises ExecutorError."""
    import yaml

    try:
        found = yaml.safe_load(Path(path).read_text())
    except (OSError, ValueError, yaml.YAMLError) as error:
        why = " ".join(str(error).split())
        raise ExecutorError(f"kubernetes executor: cannot read {what}: {why}") from error
    if not isinstance(found, dict):
        raise ExecutorError(f"kubernetes executor: {what} is not a Pod; expected the keys metadata and spec")
    try:
        template = merge_template(base, found)
        fault = next(_faults(template), None)
    except KeyError as error:
        fault = f"has a list item without the key {error}"
    except (AttributeError, TypeError, ValueError) as error:
        fault = f"is not a Pod: a field has the wrong type ({error})"
    if fault is not None:
        raise ExecutorError(f"kubernetes executor: {what} {fault}")
    return template


def _trial_pod(template: Mapping[str, Any]) -> dict[str, Any]:
    return manifests(_TRIAL, {"a": File(b"", 0o644)}, "secret", "none", template).pod


def _containers(pod: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or ())]


def _faults(template: Mapping[str, Any]) -> Iterator[str]:
    """Yield common mistakes for which the API server would refuse every pod."""
    for key in sorted(template.keys() - {"apiVersion", "kind", "metadata", "spec"}):
        yield f"sets {key!r}, which is not a Pod field"
    pod = _trial_pod(template)
    texts = {
        f"metadata.{part}.{key}": value
        for part in ("labels", "annotations")
        for key, value in pod["metadata"][part].items()
    }
    for container in _containers(pod):
        if not container.get("image"):
            yield f"defines container {container['name']!r} without an image; the job's container is {CONTAINER!r}"
        texts |= {f"the variable {one['name']}": one.get("value") for one in container.get("env") or ()}
    for place, value in texts.items():
        if value is not None and not isinstance(value, str):
            yield f"has {value!r} for {place}; quote the value to make it a string"
    for volume in (template.get("spec") or {}).get("volumes") or ():
        if (kind := _OWN_VOLUMES.get(volume["name"])) and volume.keys() - {"name", kind}:
            yield f"defines volume {volume['name']!r}, but prime reserves that name; rename it"


def _unknown_volumes(template: Mapping[str, Any]) -> Iterator[str]:
    """Yield the volumes that are mounted but not defined."""
    pod = _trial_pod(template)
    volumes = {volume["name"] for volume in pod["spec"]["volumes"]}
    for container in _containers(pod):
        mounted = (str(mount.get("name")) for mount in container.get("volumeMounts") or ())
        yield from (name for name in mounted if name not in volumes)
