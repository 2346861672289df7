"""What is sent to a Kubernetes API server, and what is made of its answers: values in, values out."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from executors.base import AttemptSpec, Confinement, PodOptions, Resources, Stream
from executors.errors import ExecutorError
from executors.pods.kubernetes_manifest import (
    NOTE_BYTES_MAX,
    SECRET_BYTES_MAX,
    File,
    manifests,
    object_name,
    secret_manifest,
    selector,
    tombstone,
)
from executors.pods.kubernetes_parse import (
    RECORD_BYTES_MAX,
    Lines,
    Pod,
    assumed_outcome,
    outcome_of,
    outputs_of,
    parse_pod,
    returned_outputs,
)

SPEC = AttemptSpec("prime-c-1-run-task-1", Path("/d"), Path("/l"), image="img", environment={"PASSWORD": "open sesame"})
AT, LATER, LATEST = "2026-01-01T00:00:10Z", "2026-01-01T00:00:20Z", "2026-01-01T00:00:30Z"
AT_MS = 1767225610000


def pod(status: dict[str, Any] | None = None, node: str = "n", **meta: Any) -> Pod:
    """A Pod as the API server gives it. meta: annotations, deletionTimestamp, ..."""
    made = manifests(SPEC, {}, "secret", "busybox", {}).pod
    made["metadata"] |= {"namespace": "default", "uid": "u", "creationTimestamp": AT}
    made["metadata"]["annotations"] |= meta.pop("annotations", {})
    made["metadata"] |= meta
    made["spec"]["nodeName"] = node
    return parse_pod({**made, "status": status or {}})


@pytest.mark.parametrize(("size", "kept"), [(0, True), (NOTE_BYTES_MAX, True), (NOTE_BYTES_MAX + 1, False)])
def test_a_pod_keeps_the_note_about_masked_values_if_that_fits(size: int, *, kept: bool) -> None:
    made = manifests(replace(SPEC, masked=("open sesame",), masked_note="n" * size), {}, "secret", "busybox", {}).pod
    assert "sesame" not in json.dumps(made)
    assert pod(annotations=made["metadata"]["annotations"]).started.masked_note == ("n" * size if kept else None)


def task(**state: Any) -> list[dict[str, Any]]:
    return [{"name": "task", "state": state, "image": "img", "imageID": "docker-pullable://img@sha256:ab"}]


def ended(code: int, reason: str = "Error", **more: Any) -> list[dict[str, Any]]:
    return task(terminated={"exitCode": code, "reason": reason, "startedAt": AT, "finishedAt": LATER, **more})


def before(name: str, code: int, message: str = "") -> dict[str, Any]:
    """A container that ran before the task."""
    return {"name": name, "state": {"terminated": {"exitCode": code, "message": message}}}


MESH = before("mesh-init", 0)
SIDECAR = [{"name": "mesh", "state": {"running": {}}}]
DELETED = {"deletionTimestamp": "2026-01-01T00:00:45Z", "deletionGracePeriodSeconds": 30}  # asked for at 15 s
GONE = {"deletionTimestamp": "2026-01-01T00:00:15Z", "deletionGracePeriodSeconds": 0}
REPLACED = {"deletionTimestamp": "2026-01-01T00:00:21Z", "deletionGracePeriodSeconds": 0}
TOLD_BEFORE = {
    "managedFields": [
        {"operation": "Update", "time": LATEST},  # by a client without a name
        {"manager": "prime", "operation": "Update", "time": LATEST},
        {"manager": "kubelet", "operation": "Update", "time": AT},
    ]
}
STOPPED = {"annotations": {"io.prime.ended": ""}}
UNKNOWN = task(terminated={"exitCode": 137, "reason": "ContainerStatusUnknown", "message": "could not be located"})
LOST_SIGHT = [{"name": "task", "state": {"waiting": {}}, "lastState": UNKNOWN[0]["state"]}]
NO_COMMAND = task(terminated={"exitCode": 128, "reason": "StartError", "message": "nope: not found", "startedAt": None})
LOW = "The node was low on resource: {0}. Threshold quantity: 100Mi, available: 50Mi. "
USES_MORE = "Container task was using 3Gi, request is 1Gi, has larger consumption of {0}. "
EVICTED = {"phase": "Failed", "reason": "Evicted", "message": (LOW + USES_MORE).format("memory")}
PRESSURE = "Pod The node had condition: [MemoryPressure]. "
REFUSED_UNDER_PRESSURE = {"phase": "Failed", "reason": "Evicted", "message": PRESSURE}
SHUTDOWN = "Pod was terminated in response to imminent node shutdown."
SHUT_DOWN = {"phase": "Failed", "reason": "Terminated", "message": SHUTDOWN}


def disrupted(at: str, reason: str = "TerminationByKubelet", message: str = SHUTDOWN) -> dict[str, Any]:
    condition = {"type": "DisruptionTarget", "status": "True", "reason": reason, "message": message}
    return {"conditions": [{**condition, "lastTransitionTime": at}]}


NODE_REMOVED = {"phase": "Failed", **disrupted(AT, "DeletionByPodGC", "PodGC: node no longer exists")}


ON_ITS_WAY = task(waiting={"reason": "ContainerCreating"})


@pytest.mark.parametrize(
    ("status", "meta", "code", "reason", "named"),
    [
        ({"phase": "Succeeded", "containerStatuses": ended(0, "Completed")}, {}, 0, None, ""),
        ({"phase": "Failed", "containerStatuses": ended(3)}, {}, 3, "exit_code", "3"),
        ({"phase": "Failed", "containerStatuses": ended(137, "OOMKilled")}, {}, 137, "oom", ""),
        ({"phase": "Succeeded", "containerStatuses": ended(0, "OOMKilled")}, {}, 0, None, ""),
        ({"phase": "Failed", "containerStatuses": NO_COMMAND}, {}, None, "executor_error", "nope: not found"),
        ({"phase": "Failed", "containerStatuses": UNKNOWN}, {}, None, "agent_lost", "node n"),
        ({"phase": "Pending", "containerStatuses": LOST_SIGHT}, GONE, None, "agent_lost", ""),
        ({**EVICTED, "containerStatuses": ended(137)}, {}, 137, "oom", "low on resource: memory"),
        (
            {"phase": "Failed", "reason": "Evicted", "message": "Usage of EmptyDir", "containerStatuses": ended(137)},
            {}, 137, "executor_error", "Usage of EmptyDir",
        ),
        (
            {"phase": "Failed", "reason": "DeadlineExceeded", "message": "too long", "containerStatuses": ended(143)},
            {}, 143, "executor_error", "DeadlineExceeded: too long",
        ),
        # a node that shuts down, as spot nodes do: work that handles SIGTERM may end with 0, or have ended before
        ({**SHUT_DOWN, "containerStatuses": ended(143)}, {}, 143, "agent_lost", "imminent node shutdown"),
        ({"phase": "Succeeded", **disrupted(AT), "containerStatuses": ended(0)}, {}, 0, "agent_lost", "node shutdown"),
        ({"phase": "Succeeded", **disrupted(LATEST), "containerStatuses": ended(0)}, {}, 0, None, ""),
        ({"phase": "Failed", "reason": "NodeShutdown", "message": "rejected"}, {}, None, "agent_lost", "rejected"),
        ({**EVICTED, **disrupted(AT), "containerStatuses": ended(137)}, {}, 137, "oom", "low on resource: memory"),
        # ... which is no matter to a task that had ended before, beside containers that run on
        ({**SHUT_DOWN, **disrupted(LATEST), "containerStatuses": ended(3)}, {}, 3, "exit_code", "3"),
        ({**EVICTED, **disrupted(LATEST), "containerStatuses": ended(0)}, {}, 0, None, ""),
        # evicted for what others use, or for its own disk
        (
            {**EVICTED, "message": LOW.format("memory"), "containerStatuses": ended(137)},
            {}, 137, "agent_lost", "low on resource: memory",
        ),
        (
            {**EVICTED, "message": (LOW + USES_MORE).format("ephemeral-storage"), "containerStatuses": ended(137)},
            {}, 137, "executor_error", "low on resource: ephemeral-storage",
        ),
        # a node that was removed before it took the pod
        ({**NODE_REMOVED, "containerStatuses": ON_ITS_WAY}, {}, None, "agent_lost", "node no longer exists"),
        # deleted by others: while it ran, after it had ended, before it began
        ({"phase": "Failed", "containerStatuses": ended(143)}, DELETED, 143, "agent_lost", ""),
        ({"phase": "Succeeded", "containerStatuses": ended(0)}, DELETED, 0, "agent_lost", ""),
        (
            {"phase": "Succeeded", "containerStatuses": ended(0)},
            {"deletionTimestamp": "2026-01-01T00:01:00Z", "deletionGracePeriodSeconds": 30},
            0, None, "",
        ),
        # the last request to delete has replaced the time of the first: the node knew of that, or did not
        (
            {"phase": "Succeeded", "containerStatuses": ended(0), "observedGeneration": 2},
            {**REPLACED, "generation": 2}, 0, "agent_lost", "",
        ),
        (
            {"phase": "Succeeded", "containerStatuses": ended(0), "observedGeneration": 1},
            {**REPLACED, "generation": 2}, 0, None, "",
        ),
        ({"phase": "Succeeded", "containerStatuses": ended(0)}, REPLACED, 0, None, ""),
        # ended before, by a node whose clock is ahead
        ({"phase": "Succeeded", "containerStatuses": ended(0)}, {**GONE, **TOLD_BEFORE}, 0, None, ""),
        ({"phase": "Pending", "containerStatuses": ON_ITS_WAY}, GONE, None, "agent_lost", ""),
        # ended by an agent
        ({"phase": "Failed", "containerStatuses": ended(143)}, {**DELETED, **STOPPED}, 143, "exit_code", "SIGTERM"),
        ({"phase": "Pending", "containerStatuses": ON_ITS_WAY}, {**GONE, **STOPPED}, None, "executor_error", ""),
        ({"phase": "Failed", "containerStatuses": LOST_SIGHT}, {**DELETED, **STOPPED}, 137, "exit_code", ""),
        (
            {"phase": "Pending", "containerStatuses": ON_ITS_WAY},
            {**GONE, "annotations": {"io.prime.ended": "no such image"}},
            None, "image", "no such image",
        ),
        (
            {
                "phase": "Failed",
                "containerStatuses": task(waiting={"reason": "PodInitializing"}),
                "initContainerStatuses": [MESH, before("fetch", 1, "wget: no route")],
            },
            {}, None, "executor_error", "wget: no route",
        ),
        # beside containers that others have put into it: a mesh's, which runs on or is killed at the end
        ({"phase": "Running", "containerStatuses": [*SIDECAR, *ended(0)]}, {}, 0, None, ""),
        (
            {"phase": "Failed", "initContainerStatuses": [before("mesh-init", 1, "no iptables")]},
            {}, None, "executor_error", "'mesh-init'.*no iptables",
        ),
        (
            {**EVICTED, "containerStatuses": ended(137), "initContainerStatuses": [before("mesh", 137)]},
            {}, 137, "oom", "The node was low on resource: memory.",
        ),
    ],
)  # fmt: skip
def test_each_end_has_its_reason(
    status: dict[str, Any], meta: dict[str, Any], code: int | None, reason: str | None, named: str
) -> None:
    outcome = outcome_of(pod(status, **meta))
    assert outcome is not None
    assert (outcome.exit_code, outcome.reason) == (code, reason)
    assert re.search(named, outcome.message)
    assert outcome.facts["node"] == "n"


@pytest.mark.parametrize(
    ("status", "meta"),
    [
        ({}, {}),
        ({"phase": "Pending", "containerStatuses": ON_ITS_WAY}, {}),
        ({"phase": "Pending", "containerStatuses": ON_ITS_WAY}, DELETED),
        ({"phase": "Running", "containerStatuses": task(running={})}, {}),
        ({"phase": "Running", "containerStatuses": task(running={})}, DELETED),
    ],
)
def test_what_no_node_has_seen_end_has_not_ended(status: dict[str, Any], meta: dict[str, Any]) -> None:
    """P3."""
    assert outcome_of(pod(status, **meta)) is None
    assert not pod(status, **meta).unreported


@pytest.mark.parametrize(
    ("status", "meta", "reason"),
    [
        (
            {"phase": "Running", "containerStatuses": task(running={})},
            GONE,
            "agent_lost",
        ),  # by force
        # by nodes that say so before they kill, and nothing later
        (EVICTED, {}, "oom"),
        ({"phase": "Failed", "reason": "Preempting", "message": "for a critical pod"}, {}, "agent_lost"),
        # and that ask themselves again, when they are started anew, whether they take what they run
        ({"phase": "Failed", "reason": "OutOfcpu", "message": "Pod needs 4"}, {}, "agent_lost"),
        (REFUSED_UNDER_PRESSURE, {}, "agent_lost"),
        (
            {"phase": "Failed", "reason": "VolumeAttachmentLimitExceeded", "containerStatuses": ON_ITS_WAY},
            {},
            "agent_lost",
        ),
        # and of which Kubernetes has removed the node, or the work from a node that is out of service
        ({**NODE_REMOVED, "containerStatuses": task(running={})}, {}, "agent_lost"),
        ({**NODE_REMOVED, "containerStatuses": task(running={})}, GONE, "agent_lost"),
        ({"phase": "Failed", "containerStatuses": task(running={})}, GONE, "agent_lost"),
        (
            {"phase": "Failed", "reason": "DeadlineExceeded", "containerStatuses": task(running={})},
            {},
            "executor_error",
        ),
    ],
)
def test_what_nobody_will_tell_of_any_more_is_given_up_later(
    status: dict[str, Any], meta: dict[str, Any], reason: str
) -> None:
    found = pod(status, **meta)
    assert outcome_of(found) is None
    assert found.unreported
    assert assumed_outcome(found).reason == reason


@pytest.mark.parametrize(
    "reason",
    [
        "PreemptionByScheduler",
        "DeletionByTaintManager",
        "DeletionByDeviceTaintManager",
        "EvictionByEvictionAPI",
        "DeletionByPodGC",
        "TerminationByKubelet",
        "SomethingNew",
    ],
)
def test_a_disruption_is_not_the_fault_of_the_work(reason: str) -> None:
    found = outcome_of(pod({"phase": "Failed", **disrupted(AT, reason), "containerStatuses": ended(143)}))
    assert found is not None
    assert found.reason == "agent_lost"


def test_the_work_of_a_node_that_was_removed_is_lost_work() -> None:
    """The pod is as Kubernetes 1.34 left it: its kubelet was killed, then the node deleted."""
    found = parse_pod(json.loads(Path(__file__).with_name("pod_of_removed_node.json").read_text()))
    assert outcome_of(found) is None
    assert found.unreported
    assert assumed_outcome(found).reason == "agent_lost"


@pytest.mark.parametrize(
    ("reasons", "next_may"),
    [
        ("OutOfcpu OutOfmemory OutOfpods OutOfnvidia.com/gpu NodeAffinity NodeName NodePorts TaintToleration", True),
        ("TopologyAffinityError InvalidNodeInfo UnexpectedAdmissionError UnknownReason", True),
        ("UnexpectedPredicateFailureType VolumeAttachmentLimitExceeded", True),
        ("AppArmor SysctlForbidden PodOSNotSupported PodOSSelectorNodeLabelDoesNotMatch", False),
        ("InitContainerRestartPolicyForbidden SupplementalGroupsPolicyNotSupported", False),
        ("PodFeatureUnsupported PodLevelResourcesNotSupported", False),
    ],
)
def test_a_pod_that_its_node_refuses_is_tried_elsewhere_unless_it_asks_for_what_no_node_may_have(
    reasons: str, *, next_may: bool
) -> None:
    for reason in reasons.split():
        found = pod({"phase": "Failed", "reason": reason, "message": "Pod was rejected: why"})
        assert found.refused == next_may, reason
        outcome = assumed_outcome(found) if next_may else outcome_of(found)
        assert outcome is not None
        assert outcome.reason == ("agent_lost" if next_may else "executor_error"), reason


def test_a_pod_that_was_given_no_node_has_ended_when_it_is_deleted() -> None:
    found = outcome_of(pod({"phase": "Pending"}, "", **GONE, **STOPPED))
    assert found is not None
    assert found.exit_code is None


def test_a_waiting_pod_says_for_what() -> None:
    reason = {
        "type": "PodScheduled",
        "status": "False",
        "reason": "Unschedulable",
        "message": "0/3 nodes fit",
    }
    assert pod({"phase": "Pending", "conditions": [reason]}).wait_reason == "Unschedulable: 0/3 nodes fit"
    assert pod({"phase": "Pending", "containerStatuses": ON_ITS_WAY}).wait_reason == ""
    missing = pod({"containerStatuses": task(waiting={"reason": "ErrImagePull", "message": "not found"})})
    assert (missing.wait_reason, missing.missing_image) == ("ErrImagePull: not found", "img")
    assert missing.image_refused
    for words in ("pull QPS exceeded", "429 Too Many Requests", "dial tcp: lookup registry: no such host"):
        busy = pod({"containerStatuses": task(waiting={"reason": "ErrImagePull", "message": words})})
        assert (busy.missing_image, busy.image_refused) == ("img", False)
    words = "container has runAsNonRoot and image will run as root"
    root = pod({"containerStatuses": task(waiting={"reason": "CreateContainerConfigError", "message": words})})
    assert root.image_refused
    assert (root.wait_reason, root.missing_image) == (f"CreateContainerConfigError: {words}", "img")
    mesh = {"name": "mesh-init", "state": {"waiting": {"reason": "ErrImagePull", "message": "not found"}}}
    others = pod({"containerStatuses": ON_ITS_WAY, "initContainerStatuses": [MESH, mesh]})
    assert (others.wait_reason, others.missing_image) == ("ErrImagePull: not found", "")


def test_outputs_come_back_where_they_are_whole_also_for_the_next_attempt() -> None:
    assert outputs_of(pod({"containerStatuses": ended(0, message='{"a": 1}')})) == (b'{"a": 1}', "")
    assert outputs_of(pod({"containerStatuses": ended(1, message='{"a": 1}')})) == (b'{"a": 1}', "")
    assert outputs_of(pod({"containerStatuses": ended(1, message="the end of its log")})) == (None, "")
    data, note = outputs_of(pod({"containerStatuses": ended(0, message="x" * 4096)}))
    assert data is None
    assert "out/outputs.json" in note


@pytest.mark.parametrize(("others", "most"), [(0, 4095), (2, 4095), (3, 3071), (11, 1023)])
def test_outputs_are_refused_where_a_node_cuts_them_off_to_share_room_among_containers(others: int, most: int) -> None:
    made = manifests(SPEC, {}, "secret", "busybox", {}).pod
    made["metadata"] |= {"namespace": "default", "uid": "u", "creationTimestamp": AT}
    made["spec"]["initContainers"] = [{"name": f"mesh-{i}", "image": "mesh"} for i in range(others)]
    whole = parse_pod({**made, "status": {"containerStatuses": ended(0, message="x" * most)}})
    assert outputs_of(whole) == (b"x" * most, "")
    data, note = outputs_of(parse_pod({**made, "status": {"containerStatuses": ended(0, message="x" * (most + 1))}}))
    assert data is None
    assert str(most) in note


def test_names_and_labels_are_made_fit_and_stay_apart() -> None:
    assert object_name("prime-c-1-run-task-1") == "prime-c-1-run-task-1"
    names = ["Task_1", "task.1", "task-1", "é", "x" * 64, "x" * 65, "-", "prime-" + "sql." * 60 + "1"]
    made = [object_name(name) for name in names]
    assert len(set(made)) == len(names)
    assert all(re.fullmatch(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?", one) and len(one) <= 63 for one in made)
    assert selector({"a": "Task_1"}) == "io.prime.pod=attempt,a=Task_1"
    assert re.fullmatch(r"io\.prime\.pod=attempt,a=a-b-[0-9a-f]{12}", selector({"a": "a b"}))


def test_a_pod_has_all_that_its_job_asks_for_and_no_value_of_its_environment() -> None:
    """P8."""
    gpu = {"nvidia.com/gpu": "1"}
    asked = PodOptions("", "runner", {"disk": "ssd"}, ({"key": "gpu", "operator": "Exists"},), ("registry",), 1000, gpu)
    spec = replace(
        SPEC,
        pod=asked,
        resources=Resources(0.5, 2**30),
        requests=Resources(0.0001, 2**20),
        entrypoint=("sh", "-c", "echo $(date) $$ $HOME"),
        command=("$(PASSWORD)",),
        time_limit_s=7.5,
        stop_grace_s=2.5,
    )
    made = manifests(spec, {"a/b.sql": File(b"select 1", 0o640)}, "s", "busybox", {})
    wanted, container = made.pod["spec"], made.pod["spec"]["containers"][0]
    assert "open sesame" not in json.dumps(made.pod)
    assert "select 1" not in json.dumps(made.pod)
    assert made.values_with_room(7) == {"env.0": b"open sesame", "file.0": b"select 1", "PRIME_VALUE_ROOM": b"7"}
    assert (wanted["serviceAccountName"], wanted["automountServiceAccountToken"]) == ("runner", True)
    assert (wanted["nodeSelector"], wanted["imagePullSecrets"]) == ({"disk": "ssd"}, [{"name": "registry"}])
    assert wanted["tolerations"] == [{"key": "gpu", "operator": "Exists"}]
    assert wanted["securityContext"] == {"runAsUser": 1000}
    assert (wanted["activeDeadlineSeconds"], wanted["terminationGracePeriodSeconds"]) == (8, 3)
    assert container["resources"] == {
        "limits": {"cpu": "500m", "memory": "1073741824", **gpu},
        "requests": {"cpu": "1m", "memory": "1048576"},
    }
    assert container["command"] == ["sh", "-c", "echo $$(date) $$$$ $$HOME"]
    assert container["args"] == ["$$(PASSWORD)"]
    assert {"name": "files", "subPath": "file.0", "mountPath": "/data/in/a/b.sql", "readOnly": True} in container[
        "volumeMounts"
    ]
    assert wanted["volumes"][1]["secret"]["items"] == [{"key": "file.0", "path": "file.0", "mode": 0o640}]
    assert not manifests(SPEC, {}, "s", "busybox", {}).pod["spec"]["automountServiceAccountToken"]


def test_a_template_gives_what_is_not_said_and_changes_nothing_that_is() -> None:
    template = yaml.safe_load("""
        metadata: {labels: {team: data, io.prime.pod: other}, annotations: {sidecar.istio.io/inject: "false"}}
        spec:
          restartPolicy: Always
          priorityClassName: batch
          securityContext: {runAsNonRoot: true, runAsUser: 65534}
          tolerations: [{key: gpu, operator: Equal}, {key: spot, operator: Exists}]
          volumes: [{name: data, emptyDir: {sizeLimit: 1Gi}}, {name: ca, configMap: {name: ca}}]
          containers:
            - name: task
              securityContext: {allowPrivilegeEscalation: false}
              resources: {requests: {cpu: 100m, memory: 1Gi}}
              env: [{name: PASSWORD, value: wrong}, {name: HTTPS_PROXY, value: "http://proxy"}]
              volumeMounts: [{name: ca, mountPath: /etc/ssl/certs}]
            - {name: beside, image: proxy}
    """)
    asked = PodOptions(tolerations=({"key": "gpu", "operator": "Exists"},), run_as_user=1000)
    spec = replace(SPEC, pod=asked, requests=Resources(0.5, None), files_url="http://a")
    plain = manifests(spec, {}, "s", "busybox", {}).pod
    made = manifests(spec, {"a:b": File(b"", 0o644)}, "s", "busybox", template).pod
    wanted, (container, beside) = made["spec"], made["spec"]["containers"]
    assert made["metadata"]["labels"] == {**plain["metadata"]["labels"], "team": "data"}
    assert made["metadata"]["annotations"]["sidecar.istio.io/inject"] == "false"
    assert (wanted["restartPolicy"], wanted["priorityClassName"]) == ("Never", "batch")
    assert wanted["securityContext"] == {"runAsNonRoot": True, "runAsUser": 1000}
    assert wanted["tolerations"] == [dict(asked.tolerations[0]), *template["spec"]["tolerations"]]
    assert wanted["volumes"] == [{"name": "data", "emptyDir": {"sizeLimit": "1Gi"}}, template["spec"]["volumes"][1]]
    assert container["resources"] == {"requests": {"cpu": "500m", "memory": "1Gi"}}
    assert container["env"][2:] == [{"name": "HTTPS_PROXY", "value": "http://proxy"}]
    assert container["volumeMounts"][3:] == [{"name": "ca", "mountPath": "/etc/ssl/certs"}]
    assert beside == {"name": "beside", "image": "proxy"}
    (fetcher,) = wanted["initContainers"]
    assert fetcher["securityContext"] == {"allowPrivilegeEscalation": False}
    assert fetcher["resources"] == container["resources"]
    del template["spec"]["securityContext"]["runAsUser"]
    made = manifests(replace(spec, pod=PodOptions()), {"a:b": File(b"", 0o644)}, "s", "busybox", template).pod
    assert made["spec"]["initContainers"][0]["securityContext"]["runAsUser"] != 0, "busybox would be root"
    never = tombstone("a", "busybox", template)
    assert never["metadata"]["labels"] == {"team": "data", "io.prime.pod": "tombstone"}
    assert len(never["spec"]["containers"]) == 1


@pytest.mark.parametrize(
    "files",
    [
        {"large": File(b"x" * SECRET_BYTES_MAX, 0o644)},
        {f"{i}": File(b"", 0o644) for i in range(101)},
        {"a:b": File(b"", 0o644)},
    ],
)
def test_files_that_no_secret_holds_are_fetched(files: dict[str, File]) -> None:
    url = "http://10.0.0.1:9/capability/files"
    made = manifests(replace(SPEC, files_url=url), files, "s", "registry.local/busybox", {})
    (fetcher,) = made.pod["spec"]["initContainers"]
    assert fetcher["image"] == "registry.local/busybox"
    assert url not in json.dumps(made.pod)
    assert made.values["files-url"] == url.encode()
    assert sum(map(len, made.values.values())) < 1000
    with pytest.raises(ExecutorError, match="--kubernetes-callback-host"):
        manifests(SPEC, files, "s", "busybox", {})


def test_what_no_pod_can_be_given_is_refused() -> None:
    with pytest.raises(ExecutorError, match=SPEC.name):
        manifests(replace(SPEC, image=None), {}, "s", "busybox", {})
    large = replace(SPEC, environment={str(i): "x" * 100_000 for i in range(11)}, files_url="http://a")
    with pytest.raises(ExecutorError, match="11000"):
        manifests(large, {}, "s", "busybox", {})


def test_a_secret_goes_with_its_pod_and_a_tombstone_asks_for_nothing() -> None:
    assert secret_manifest("s", "p", "u", {"a": b"\xff"})["metadata"]["ownerReferences"][0]["uid"] == "u"
    never = tombstone("Task_1", "busybox", {})
    assert never["metadata"]["name"] == object_name("Task_1")
    assert never["spec"]["schedulerName"] == "io.prime.never"
    assert "finalizers" not in never["metadata"]


def test_a_log_is_cut_into_the_same_records_however_it_comes() -> None:
    long = b"y" * (2 * RECORD_BYTES_MAX + 5)
    log = (
        b"2026-01-01T00:00:10.5Z one\n2026-01-01T00:00:11Z "
        + long
        + b"\n2026-01-01T00:00:12Z \n2026-01-01T00:00:13Z end"
    )
    for size in (7, 1000, 20_000, len(log)):
        lines = Lines()
        found = [record for at in range(0, len(log), size) for record in lines.feed(log[at : at + size])] + lines.end()
        assert [len(one.data) for one in found] == [3, RECORD_BYTES_MAX, RECORD_BYTES_MAX, 5, 0, 3]
        assert [one.partial for one in found] == [False, True, True, False, False, True]
        assert (found[0].time_ns, found[0].stream) == (AT_MS * 10**6 + 5 * 10**8, Stream.STDOUT)
        assert found[3].time_ns == (AT_MS + 1000) * 10**6
        assert lines.refusal == ""


def test_what_a_node_says_instead_of_a_log_is_no_output() -> None:
    lines = Lines()
    assert lines.feed(b"unable to retrieve container logs for docker://ab") == []
    assert lines.end() == []
    assert lines.refusal == "unable to retrieve container logs for docker://ab"


@pytest.mark.parametrize("asked", [PodOptions(run_as_user=0), PodOptions(node_selector={"team": "ads"})])
def test_with_a_policy_a_job_cannot_replace_the_user_or_the_nodes_of_its_template(asked: PodOptions) -> None:
    template = {"spec": {"nodeSelector": {"team": "pay"}, "securityContext": {"runAsUser": 2001}}}
    confined = replace(SPEC, confinement=Confinement("shop/pay"))
    with pytest.raises(ExecutorError, match=r"metadata\.kubernetes"):
        manifests(replace(confined, pod=asked), {}, "s", "busybox", template)
    added = replace(confined, pod=PodOptions(run_as_user=2001, node_selector={"disk": "ssd"}))
    assert manifests(added, {}, "s", "busybox", template).pod["spec"]["nodeSelector"] == {"team": "pay", "disk": "ssd"}
    assert manifests(replace(SPEC, pod=asked), {}, "s", "busybox", template)


def test_outputs_from_a_sidecar_count_only_if_its_log_is_whole() -> None:
    assert [returned_outputs(log) for log in (b"eyJh\nIjoxfQ==\n-end-\n", b"-end-\n")] == [b'{"a":1}', None]
    assert returned_outputs(b"e30=\n-end-\n  ") == b"{}", "the spaces after the last line may be cut anywhere"
    for log in (b"", b"eyJh\n", b"head: outputs.json: Permission denied\n-end-\n"):
        with pytest.raises(ValueError, match="sidecar"):
            returned_outputs(log)
