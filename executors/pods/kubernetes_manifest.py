"""Manifests for a Kubernetes API server: an attempt as a Pod and its Secret. Pure: no socket, clock or disk.

The Pod's spec contains only names. Their values are in the Secret: the environment and the files of `in/`. Permission
to read pods therefore reveals no value, and a Pod without its Secret cannot begin.
"""

from __future__ import annotations

import hashlib
import math
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from executors.base import AttemptSpec, PodOptions, Resources
from executors.container_common import NAME_LABEL
from executors.container_paths import DATA_DIRECTORY, XCOM_DIRECTORY
from executors.errors import ExecutorError
from executors.pods.kubernetes_keep import confine_keep
from prime._contract import VALUE_ROOM

KIND_LABEL: Final = "io.prime.pod"
# values of KIND_LABEL
ATTEMPT = "attempt"
TOMBSTONE = "tombstone"
AWAITED_ANNOTATION: Final = "io.prime.secret"  # annotation: the name of the Secret that the Pod waits for
MASKED_ANNOTATION: Final = "io.prime.masked"  # `AttemptSpec.masked_note`; empty = it was too long
TEMPLATE_LABEL: Final = "io.prime.template"  # the name of the template that the job has chosen
FINALIZER: Final = "io.prime/outcome"  # keeps the container's result until an agent has read it
CONTAINER: Final = "task"
FETCHER: Final = "fetch"
RETURNER: Final = "prime-outputs"  # the sidecar that prints the task's outputs to its own log
RETURNED: Final = "-end-"  # the last line of that log
OUTPUTS_FILE: Final = "out/outputs.json"
RETURNED_BYTES_MAX: Final = 1024 * 1024 + 1  # one more than outputs may have, so that the agent notices an excess
NOBODY_UID: Final = 65534
NO_SCHEDULER: Final = "io.prime.never"  # a scheduler that does not exist, so a tombstone never gets a node

SECRET_BYTES_MAX: Final = 1024 * 1024  # of a Secret's values together (API server: MaxSecretSize)
NOTE_BYTES_MAX: Final = 192 * 1024  # all annotations of a Pod together may have 256 KiB
MOUNTS_MAX: Final = 100  # files mounted one by one; if there are more, all are fetched
NAME_CHARACTERS_MAX: Final = 63

_NAME: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?")  # RFC 1123, label
_LABEL: Final = re.compile(r"([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?")
# The keys by which Kubernetes identifies the items of a list, for merging with a template.
_KEYS: Final = {
    **dict.fromkeys(("containers", "initContainers", "env", "volumes", "imagePullSecrets"), "name"),
    "volumeMounts": "mountPath",
}
# Annotations that ask autoscalers not to evict a pod in order to remove its node.
_KEEP_NODE: Final = {"karpenter.sh/do-not-disrupt": "true", "cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
# Required by the policy `restricted` of Kubernetes' Pod Security Standards.
_POD_RESTRICTED: Final = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
_RESTRICTED: Final = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
_PULL: Final = {"missing": "IfNotPresent", "always": "Always", "never": "Never"}
# It tries for five minutes. By then its agent has restarted, or another one has adopted the pod.
_FETCH: Final = f"""\
tries=0
while [ $((tries += 1)) -le 60 ]; do
  if wget -q -O {DATA_DIRECTORY}/in.tar "$FILES_URL"; then
    tar -x -f {DATA_DIRECTORY}/in.tar -C {DATA_DIRECTORY}/in && rm {DATA_DIRECTORY}/in.tar
    exit
  fi
  sleep 5
done
exit 1
"""
# A node sends SIGTERM to a sidecar once the task's container has ended. A busy runtime can drop what is still in its
# pipes at the exit, so spaces follow the last line and push it through.
_PIPES_BYTES: Final = 256 * 1024
_RETURN: Final = f"""\
file={DATA_DIRECTORY}/{OUTPUTS_FILE}
first() {{ [ ! -f $file ] || head -c $1 $file; }}
trap 'first {RETURNED_BYTES_MAX} | base64; echo {RETURNED}; first {_PIPES_BYTES} | tr -c " " " "; exit 0' TERM
while :; do sleep 3600 & wait; done
"""
_RETURNER_RESOURCES: Final = {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"cpu": "250m", "memory": "32Mi"}}


@dataclass(frozen=True, slots=True)
class File:
    """A file of `in/`. mode: its permission bits."""

    data: bytes
    mode: int


@dataclass(frozen=True, slots=True)
class Manifests:
    """A Pod to create, and the values of its Secret."""

    pod: dict[str, Any]
    values: dict[str, bytes]

    def values_with_room(self, room_bytes: int) -> dict[str, bytes]:
        """Return the values with the room for outputs. Only the created Pod shows it: a cluster can add containers."""
        return {**self.values, VALUE_ROOM: b"%d" % room_bytes}


def object_name(name: str) -> str:
    """Return the attempt's name in the format of Kubernetes. Different attempts get different names."""
    return _fitted(name, _NAME)


def selector(labels: Mapping[str, str], kind: str = ATTEMPT) -> str:
    """Return the label selector for pods of that kind with these labels."""
    required = {KIND_LABEL: kind, **labels}
    return ",".join(f"{key}={_fitted(value, _LABEL)}" for key, value in required.items())


def _fitted(text: str, pattern: re.Pattern[str]) -> str:
    """Return the text itself if it matches, else its valid characters and a hash of the whole text."""
    if len(text) <= NAME_CHARACTERS_MAX and pattern.fullmatch(text):
        return text
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    clean = re.sub(r"[^a-z0-9]+", "-", text.lower())
    return f"{clean[: NAME_CHARACTERS_MAX - 13].strip('-') or 'x'}-{digest}"


def merge_template(template: Mapping[str, Any], manifest: Mapping[str, Any]) -> dict[str, Any]:
    """Merge `manifest` with additional fields of the template. If both have a value, `manifest` wins."""
    result = {**template, **manifest}
    for key in template.keys() & manifest.keys():
        below = template[key]
        above = manifest[key]
        if isinstance(above, Mapping):
            result[key] = merge_template(below or {}, above)
        elif key in _KEYS:
            others = {item[_KEYS[key]]: item for item in below or ()}
            merged = [_merge_item(key, others.pop(item[_KEYS[key]], {}), item) for item in above or ()]
            result[key] = [*merged, *others.values()]
        elif key == "tolerations":
            result[key] = [*(above or ()), *(below or ())]
        elif above is None and isinstance(below, Mapping):  # a key without content, such as `metadata:`
            result[key] = below
    return result


def _merge_item(key: str, below: Mapping[str, Any], above: Mapping[str, Any]) -> dict[str, Any]:
    """Merge two items of the list `key`. A variable or a volume has only one source, and `above` chooses it."""
    if key == "env" or (key == "volumes" and below.keys() != above.keys()):
        return dict(above)
    return merge_template(below, above)


def manifests(
    spec: AttemptSpec,
    files: Mapping[str, File],
    secret: str,
    fetch_image: str,
    template: Mapping[str, Any],
    *,
    unread: int = 0,
) -> Manifests:
    """Return the attempt as a Pod that waits for the Secret with that name. Raises ExecutorError for invalid values.

    Args:
        spec: the attempt.
        files: those of `in/`, by path. If they do not fit into the Secret, an init container fetches them from
            `spec.files_url`.
        secret: the name of the Secret.
        fetch_image: the image of that init container.
        template: see `merge_template`.
        unread: the number of further files, which are known not to fit.
    """
    if not spec.image:
        raise ExecutorError(f"attempt {spec.name} has no image, which the kubernetes executor needs")
    if spec.confinement is not None:
        _refuse_overrides(spec.pod, template.get("spec") or {})
    values = {f"env.{i}": value.encode() for i, value in enumerate(spec.environment.values())}
    values[VALUE_ROOM] = b"%d" % RETURNED_BYTES_MAX  # reserves its space, see `values_with_room`
    mounted = not unread and _fits(values, files)
    if mounted:
        values |= {f"file.{i}": file.data for i, file in enumerate(files.values())}
    else:
        values["files-url"] = _files_url(spec, values, len(files) + unread).encode()
    data = {"name": "data"}
    pod_spec: dict[str, Any] = {
        "restartPolicy": "Never",
        "containers": [_container(spec, secret, files if mounted else {})],
        "volumes": [{**data, "emptyDir": {}}],
        "terminationGracePeriodSeconds": whole_seconds(spec.stop_grace_s),
        # Otherwise the task is process 1, which reaps no orphans and ignores SIGTERM unless it handles it.
        "shareProcessNamespace": True,
        "enableServiceLinks": False,  # the environment is exactly the compiled one, without this cluster's services
        **_placement(spec),
    }
    if mounted and files:
        items = [{"key": f"file.{i}", "path": f"file.{i}", "mode": file.mode} for i, file in enumerate(files.values())]
        pod_spec["volumes"].append({"name": "files", "secret": {"secretName": secret, "items": items}})
    labels = {**spec.labels, KIND_LABEL: ATTEMPT, **({TEMPLATE_LABEL: spec.pod.template} if spec.pod.template else {})}
    metadata = {
        "name": object_name(spec.name),
        "labels": {key: _fitted(value, _LABEL) for key, value in labels.items()},
        "annotations": {NAME_LABEL: spec.name, AWAITED_ANNOTATION: secret, **_masked_note(spec)},
        "finalizers": [FINALIZER],
    }
    pod = merge_template(template, {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec})
    confine_keep(pod["spec"]["containers"][0], spec.keep)
    annotations = {**_KEEP_NODE, **pod["metadata"]["annotations"]}  # a template can change one, or remove it by null
    pod["metadata"]["annotations"] = {
        key: value for key, value in annotations.items() if value is not None or key not in _KEEP_NODE
    }
    if not mounted:
        fetcher = _fetcher(pod["spec"], secret, fetch_image)
        pod["spec"]["initContainers"] = [fetcher, *pod["spec"].get("initContainers", ())]
    if spec.pod.large_outputs:
        del pod["spec"]["containers"][0]["terminationMessagePath"]  # its mount would hide the file from the sidecar
        pod["spec"]["initContainers"] = [*pod["spec"].get("initContainers", ()), _returner(pod["spec"], fetch_image)]
    return Manifests(pod, values)


def _refuse_overrides(options: PodOptions, template: Mapping[str, Any]) -> None:
    """Raise ExecutorError if a job would replace the user or the nodes that the `spec` of its template has chosen."""
    nodes = template.get("nodeSelector") or {}
    choices: list[tuple[str, object, object]] = [
        ("run_as_user", options.run_as_user, (template.get("securityContext") or {}).get("runAsUser")),
        *((f"node_selector.{label}", value, nodes.get(label)) for label, value in options.node_selector.items()),
    ]
    for key, wanted, fixed in choices:
        if wanted is not None and fixed not in (None, wanted):
            raise ExecutorError(
                f"metadata.kubernetes.{key} is {wanted!r}, and the pod template has {fixed!r}; in a namespace with a "
                "policy the template decides, so remove the key"
            )


def _masked_note(spec: AttemptSpec) -> dict[str, str]:
    note = spec.masked_note
    return {MASKED_ANNOTATION: note if len(note) <= NOTE_BYTES_MAX else ""} if note else {}


def _fits(values: Mapping[str, bytes], files: Mapping[str, File]) -> bool:
    size = sum(map(len, values.values())) + sum(len(file.data) for file in files.values())
    # A colon separates a mount's fields, so a path with a colon cannot be mounted.
    return size <= SECRET_BYTES_MAX and len(files) <= MOUNTS_MAX and not any(":" in path for path in files)


def _files_url(spec: AttemptSpec, values: Mapping[str, bytes], files: int) -> str:
    size = sum(map(len, values.values())) + len(spec.files_url)
    if size > SECRET_BYTES_MAX:
        raise ExecutorError(f"the environment has {size} bytes, and Kubernetes takes {SECRET_BYTES_MAX} in a Secret")
    if not spec.files_url:
        raise ExecutorError(
            f"its {files} files do not fit into a Secret ({SECRET_BYTES_MAX} bytes, {MOUNTS_MAX} files), and pods "
            "do not know where to fetch them: start the agent with --kubernetes-callback-host"
        )
    return spec.files_url


def _placement(spec: AttemptSpec) -> dict[str, Any]:
    """Return where the Pod may run, as which user and account, and for how long."""
    options = spec.pod
    given = {
        "serviceAccountName": options.service_account,
        "nodeSelector": dict(options.node_selector),
        "tolerations": [dict(toleration) for toleration in options.tolerations],
        "imagePullSecrets": [{"name": name} for name in options.image_pull_secrets],
        "activeDeadlineSeconds": math.ceil(spec.time_limit_s) if spec.time_limit_s else None,
        "securityContext": {} if options.run_as_user is None else {"runAsUser": options.run_as_user},
    }
    # A task without a service account does not need the API, so it gets no token.
    return {"automountServiceAccountToken": bool(options.service_account), **{k: v for k, v in given.items() if v}}


def _container(spec: AttemptSpec, secret: str, files: Mapping[str, File]) -> dict[str, Any]:
    keys = {name: f"env.{i}" for i, name in enumerate(spec.environment)} | {VALUE_ROOM: VALUE_ROOM}
    container: dict[str, Any] = {
        "name": CONTAINER,
        "image": spec.image,
        "imagePullPolicy": _PULL[spec.pull],
        "env": [_variable(name, secret, key) for name, key in keys.items()],
        "resources": _resources(spec),
        "volumeMounts": [
            *_data_mounts(),
            *({"name": "data", "mountPath": path, "subPath": f".volume-{i}"} for i, path in enumerate(spec.volumes)),
            *(
                {"name": "files", "subPath": f"file.{i}", "mountPath": f"{DATA_DIRECTORY}/in/{path}", "readOnly": True}
                for i, path in enumerate(files)
            ),
        ],
        # The only file whose content outlives the container: the node reads it at the end.
        "terminationMessagePath": f"{DATA_DIRECTORY}/{OUTPUTS_FILE}",
    }
    if spec.entrypoint is not None:
        container["command"] = [_literal(argument) for argument in spec.entrypoint]
    if spec.command:
        container["args"] = [_literal(argument) for argument in spec.command]
    return container


def _data_mounts() -> list[dict[str, Any]]:
    """Mount `/data` with `in/` and `out/`. A subPath gets the volume's own mode, so any user may write there."""
    return [
        {"name": "data", "mountPath": DATA_DIRECTORY},
        {"name": "data", "mountPath": f"{DATA_DIRECTORY}/in", "subPath": "in"},
        {"name": "data", "mountPath": XCOM_DIRECTORY, "subPath": "out"},
    ]


def _fetcher(pod_spec: Mapping[str, Any], secret: str, image: str) -> dict[str, Any]:
    """Return the init container that fetches the files, with the task's limits."""
    return {
        **_helper(pod_spec, FETCHER, image, _FETCH),
        "resources": pod_spec["containers"][0]["resources"],
        "env": [_variable("FILES_URL", secret, "files-url")],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }


def _returner(pod_spec: Mapping[str, Any], image: str) -> dict[str, Any]:
    """Return the sidecar for large outputs. Any agent can read its log, also after a restart or an adoption."""
    return {**_helper(pod_spec, RETURNER, image, _RETURN), "resources": _RETURNER_RESOURCES, "restartPolicy": "Always"}


def _helper(pod_spec: Mapping[str, Any], name: str, image: str, script: str) -> dict[str, Any]:
    """Return a container that runs a script with the task's folders and rights.

    If the Pod must not run as root and names no user, it runs as `nobody`, because its image's own user is root.
    """
    task = pod_spec["containers"][0]
    general = pod_spec.get("securityContext", {})
    user = {"runAsUser": NOBODY_UID} if general.get("runAsNonRoot") and "runAsUser" not in general else {}
    return {
        "securityContext": {**user, **task.get("securityContext", {})},
        "name": name,
        "image": image,
        "command": ["sh", "-c", _literal(script)],
        "volumeMounts": _data_mounts(),
    }


def _variable(name: str, secret: str, key: str) -> dict[str, Any]:
    return {"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}


def _literal(argument: str) -> str:
    """Escape a word of a command, in which Kubernetes would otherwise replace `$(VARIABLE)`."""
    return argument.replace("$", "$$")


def _resources(spec: AttemptSpec) -> dict[str, Any]:
    both = {"limits": {**spec.pod.resources, **_amounts(spec.resources)}, "requests": _amounts(spec.requests)}
    return {key: amounts for key, amounts in both.items() if amounts}


def _amounts(resources: Resources) -> dict[str, str]:
    amounts = {}
    if resources.cpu_cores is not None:
        amounts["cpu"] = f"{max(1, round(resources.cpu_cores * 1000))}m"
    if resources.memory_bytes is not None:
        amounts["memory"] = str(resources.memory_bytes)
    return amounts


def secret_manifest(name: str, pod_name: str, pod_uid: str, values: Mapping[str, bytes]) -> dict[str, Any]:
    """Return the Secret of a Pod. Kubernetes deletes it with the Pod."""
    owner = {"apiVersion": "v1", "kind": "Pod", "name": pod_name, "uid": pod_uid}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "labels": {KIND_LABEL: ATTEMPT}, "ownerReferences": [owner]},
        "immutable": True,
        "data": {key: b64encode(value).decode() for key, value in values.items()},
    }


def tombstone(name: str, image: str, template: Mapping[str, Any], *, amounts: bool = True) -> dict[str, Any]:
    """Return a Pod that reserves an attempt's name and never runs.

    It names a scheduler that does not exist, so it never gets a node. It needs no feature that old API servers lack.
    All other fields satisfy admission rules: the template's labels, an image that is allowed, the strictest policy.

    amounts: request zero resources, because a ResourceQuota requires explicit amounts. A LimitRange may reject zero, or
    set its own amounts if there are none.
    """
    nothing = {"cpu": "0", "memory": "0"}
    manifest = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": object_name(name),
            "labels": {KIND_LABEL: TOMBSTONE},
            "annotations": {NAME_LABEL: name},
        },
        "spec": {
            "schedulerName": NO_SCHEDULER,
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "securityContext": _POD_RESTRICTED,
            "containers": [
                {
                    "name": CONTAINER,
                    "image": image,
                    "resources": {"limits": nothing, "requests": nothing} if amounts else {},
                    "securityContext": _RESTRICTED,
                }
            ],
        },
    }
    return merge_template({"metadata": template.get("metadata") or {}}, manifest)


def whole_seconds(seconds: float) -> int:
    """Return a grace in whole seconds, at least 1: with 0, Kubernetes does not wait for the end of the container."""
    return max(1, math.ceil(seconds))
