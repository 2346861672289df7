"""Parsers for responses of a Kubernetes API server: pods, their ends, log lines. Pure: no socket, clock or thread.

A container has **ended** if its node has seen it end (`Pod.end`) or if it can no longer begin. The phase alone proves
nothing: nodes before Kubernetes 1.22 report `Failed` before they kill a pod, and nothing afterwards. If no node will
report the end, `Pod.unreported` is true. After some time, `assumed_outcome` then gives the assumed outcome.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from executors.base import LogLine, Outcome, Started, Stream
from executors.container_common import NAME_LABEL, NO_SUCH_IMAGE, describe_code, parse_time_ns
from executors.errors import ExecutorError
from executors.pods.kubernetes_manifest import (
    AWAITED_ANNOTATION,
    CONTAINER,
    FETCHER,
    KIND_LABEL,
    MASKED_ANNOTATION,
    RETURNED,
    RETURNED_BYTES_MAX,
    RETURNER,
    TOMBSTONE,
)

ENDED_ANNOTATION: Final = "io.prime.ended"  # an agent has ended the pod: "" = on request, else because of its image
MESSAGE_BYTES_MAX: Final = 4096  # of a container's last message; a node cuts off the rest
MESSAGES_BYTES_MAX: Final = 12 * 1024  # of all containers of a pod together, in equal parts
RECORD_BYTES_MAX: Final = 16 * 1024  # a longer line is returned in parts
ENDED_PHASES: Final = ("Succeeded", "Failed")
NODE: Final = "kubelet"  # reports the state of pods
REMOVED: Final = "the pod was removed by another program, together with its exit code"

# The node cannot get the image, and keeps trying.
_NO_IMAGE: Final = frozenset(
    {"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "ImageInspectError"}
)
_AS_ROOT: Final = "runAsNonRoot"  # part of a node's message about an image whose user it may not run
# The node would keep trying for ever: fail now, so that a job with a wrong image gets its error.
_IMAGE_REFUSED: Final = re.compile(f"{_AS_ROOT}|InvalidImageName|NeverPull|{NO_SUCH_IMAGE}", re.IGNORECASE)
_UNKNOWN: Final = "ContainerStatusUnknown"
_NEVER_RAN: Final = frozenset({"ContainerCannotRun", "StartError", _UNKNOWN})
_REPORTED_BEFORE_KILL: Final = frozenset({"Evicted", "Preempting"})
# Reasons of a pod that its node ended for its own sake: a shutdown, room for a critical pod, or the loss of the node.
# Nodes before 1.26 set no condition `DisruptionTarget` with them. 1.20 uses Shutdown.
_BY_NODE: Final = frozenset({"Terminated", "NodeShutdown", "Shutdown", "Preempting", "NodeLost"})
# Reasons of a node that rejects a pod assigned to it, because it is full after all, has changed or has failed. The
# others mean that the pod needs something that the node does not have, such as AppArmor or SysctlForbidden.
_REFUSALS: Final = re.compile(
    "OutOf.+|NodeAffinity|NodeName|NodePorts|MatchNodeSelector|TaintToleration|TopologyAffinityError|InvalidNodeInfo"
    "|UnexpectedAdmissionError|UnexpectedPredicateFailureType|UnknownReason|VolumeAttachmentLimitExceeded"
)
_EVICTED: Final = "Evicted"
# Parts of a node's message with the reason `Evicted`.
_UNDER_PRESSURE: Final = "node had condition"  # it rejects the pod
_SHORT: Final = "node was low on resource"  # it needs the room
_USES_MORE: Final = re.compile(r"Container \S+ was using ")  # more than requested, so the node chose this pod
_ON_ITS_WAY: Final = frozenset({"ContainerCreating", "PodInitializing", ""})


@dataclass(frozen=True, slots=True)
class ContainerEnd:
    """How a container ended, as its node saw it. reason: the node's term, such as Completed, Error, OOMKilled."""

    exit_code: int
    reason: str
    message: str
    started_ms: int | None
    finished_ms: int | None


@dataclass(frozen=True, slots=True)
class Pod:
    """The needed fields of a Pod.

    Attributes:
        name: of the attempt.
        object_name: of the Pod.
        phase: of the Pod, like reason and message.
        node: "" = it has none yet.
        wait_reason: why it has not begun, in words; "" = it is about to.
        missing_image: the image that its node has not been able to get; "" = none.
        running: of its container, like end.
        reported_ms: when the API server had the last report from its node, by the server's clock; None = unknown.
        deleted_ms: when its deletion was requested, by the same clock. If grace_s is 0, of the last request.
        grace_s: how long the node may take to end it. 0 = that time is over, or Kubernetes did not wait for the node.
        deletion_reported: if grace_s is 0: the node has sent its last report after an earlier request to delete it.
        disrupted_ms: since when its node, or Kubernetes itself, has been ending it for reasons of their own.
        ended_by_agent: why an agent ended it; None = no agent did.
        message_bytes: a last message of this length may be truncated.
        masked_note: see `Started`.
        has_returner: its outputs are in the log of a sidecar.
    """

    namespace: str
    name: str
    object_name: str
    uid: str
    secret: str
    tombstone: bool
    created_ms: int
    phase: str
    reason: str
    message: str
    node: str
    wait_reason: str
    missing_image: str
    has_state: bool
    running: bool
    end: ContainerEnd | None
    reported_ms: int | None
    deleted_ms: int | None
    grace_s: int | None
    deletion_reported: bool
    disrupted_ms: int | None
    ended_by_agent: str | None
    message_bytes: int
    image: str
    memory: str
    facts: Mapping[str, str] = field(default_factory=dict)
    masked_note: str | None = ""
    has_returner: bool = False

    @property
    def started(self) -> Started:
        """The start of the attempt, always with the same values."""
        facts = {"pod": f"{self.namespace}/{self.object_name}", "pod_uid": self.uid}
        return Started(self.name, self.created_ms, facts, self.masked_note)

    @property
    def begun(self) -> bool:
        """True if its container has begun, or if its end is already certain."""
        return self.running or self.end is not None or self.terminated or self.deleted_ms is not None

    @property
    def room_bytes(self) -> int:
        """The size of the largest outputs that come back from it."""
        return (RETURNED_BYTES_MAX if self.has_returner else self.message_bytes) - 1

    @property
    def image_refused(self) -> bool:
        """True if it waits for an image that no further try will bring."""
        return bool(self.missing_image and _IMAGE_REFUSED.search(self.wait_reason))

    @property
    def terminated(self) -> bool:
        """True if its phase says that it runs nothing more."""
        return self.phase in ENDED_PHASES

    @property
    def refused(self) -> bool:
        """True if its node has rejected it: the next node may have room.

        A restarted node decides again. The pod has then run, and may still be running: see `unreported`.
        """
        why = _REFUSALS.fullmatch(self.reason) or _UNDER_PRESSURE in self.message
        return self.phase == "Failed" and self.end is None and not self.running and bool(why)

    @property
    def unreported(self) -> bool:
        """True if its container may be running, and no report from its node is expected any more."""
        if self.terminated and self.end is None:
            return self.running or self.refused or (not self.has_state and self.reason in _REPORTED_BEFORE_KILL)
        return self.running and self.deleted_ms is not None and self.grace_s == 0


def parse_pod(data: Mapping[str, Any]) -> Pod:
    """Parse a Pod. data: as the API server returns it."""
    meta = data["metadata"]
    spec = data["spec"]
    status = data.get("status") or {}
    notes = meta.get("annotations") or {}
    labels = meta.get("labels") or {}
    task: Mapping[str, Any] = next(
        (container for container in status.get("containerStatuses") or () if container["name"] == CONTAINER), {}
    )
    before = status.get("initContainerStatuses") or ()
    state = task.get("state") or {}
    # A node that has lost a container reports that it is waiting, and that it ended before.
    terminated = state.get("terminated") or (task.get("lastState") or {}).get("terminated")
    wait_reason, refused = _wait_reason(status, task, *before)
    # Since Kubernetes 1.26. It is the only sign of a disruption if the task ended with 0 on SIGTERM.
    disruption: Mapping[str, Any] = next(
        (
            item
            for item in status.get("conditions") or ()
            if (item["type"], item["status"]) == ("DisruptionTarget", "True")
        ),
        {},
    )
    grace_s = meta.get("deletionGracePeriodSeconds")
    deleted_ms = _time_ms(meta.get("deletionTimestamp"))
    containers = {
        container["name"]: container for container in [*(spec.get("initContainers") or ()), *spec["containers"]]
    }
    sharing = len(containers) + len(spec.get("ephemeralContainers") or ())
    task_spec = containers[CONTAINER]
    limits = (task_spec.get("resources") or {}).get("limits") or {}
    facts = {"node": spec.get("nodeName"), "image": task_spec["image"], "image_digest": _digest(task.get("imageID"))}
    return Pod(
        namespace=meta["namespace"],
        name=notes.get(NAME_LABEL, meta["name"]),
        object_name=meta["name"],
        uid=meta["uid"],
        secret=notes.get(AWAITED_ANNOTATION, ""),
        tombstone=labels.get(KIND_LABEL) == TOMBSTONE,
        created_ms=_time_ms(meta["creationTimestamp"]) or 0,
        phase=status.get("phase") or "",
        reason=status.get("reason") or disruption.get("reason") or "",
        message=status.get("message")
        or disruption.get("message")
        or next(filter(None, map(_failed_before, before)), ""),
        node=spec.get("nodeName") or "",
        wait_reason=wait_reason,
        missing_image=containers[refused]["image"] if refused else "",
        has_state=bool(state),
        has_returner=RETURNER in containers,
        running="running" in state,
        end=None if terminated is None else _end(terminated),
        reported_ms=next(
            (_time_ms(entry["time"]) for entry in meta.get("managedFields") or () if entry.get("manager") == NODE), None
        ),
        deleted_ms=None if deleted_ms is None else deleted_ms - 1000 * (grace_s or 0),
        grace_s=grace_s,
        deletion_reported=grace_s == 0 and 0 < meta.get("generation", 0) <= status.get("observedGeneration", 0),
        disrupted_ms=_time_ms(disruption.get("lastTransitionTime")),
        ended_by_agent=notes.get(ENDED_ANNOTATION),
        message_bytes=min(MESSAGE_BYTES_MAX, MESSAGES_BYTES_MAX // sharing),
        image=task_spec["image"],
        memory=limits.get("memory") or "",
        facts={key: value for key, value in facts.items() if value},
        masked_note=(notes[MASKED_ANNOTATION] or None) if MASKED_ANNOTATION in notes else "",
    )


def _time_ms(text: str | None) -> int | None:
    time_ns = parse_time_ns(text) if text else None
    return None if time_ns is None else time_ns // 1_000_000


def _digest(image_id: str | None) -> str:
    name = (image_id or "").rpartition("://")[2]
    return name if "@sha256:" in name else ""


def _wait_reason(status: Mapping[str, Any], *containers: Mapping[str, Any]) -> tuple[str, str]:
    """Return why it has not begun, and which of prime's own containers lacks its image. The pod may have others."""
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            return _describe(condition), ""
    for container in containers:
        waiting = (container.get("state") or {}).get("waiting") or {}
        if waiting.get("reason", "") not in _ON_ITS_WAY:
            text = _describe(waiting)
            refused = waiting["reason"] in _NO_IMAGE or _AS_ROOT in text
            return text, container["name"] if refused and container["name"] in (CONTAINER, FETCHER, RETURNER) else ""
    return "", ""


def _describe(report: Mapping[str, Any]) -> str:
    return ": ".join(part for part in (report.get("reason"), report.get("message")) if part)


def _failed_before(container: Mapping[str, Any]) -> str:
    """Return why the task could not start after this container; "" = it could."""
    end = (container.get("state") or {}).get("terminated") or {}
    if not end.get("exitCode"):
        return ""
    own = container["name"] == FETCHER
    what = "its files could not be fetched from the agent" if own else f"container {container['name']!r} failed before"
    return f"{what}: {end.get('message') or describe_code(end['exitCode'])}"


def _end(data: Mapping[str, Any]) -> ContainerEnd:
    return ContainerEnd(
        exit_code=data["exitCode"],
        reason=data.get("reason") or "",
        message=data.get("message") or "",
        started_ms=_time_ms(data.get("startedAt")),
        finished_ms=_time_ms(data.get("finishedAt")),
    )


def outcome_of(pod: Pod) -> Outcome | None:
    """Return how the attempt ended; None while that is not proven."""
    end = pod.end
    if end is not None and end.reason not in _NEVER_RAN:
        return _of_run(pod, end)
    if pod.unreported:
        return None
    if end is not None or (pod.terminated and not pod.running):
        return _never_began(pod, end.message if end is not None else "")
    if pod.deleted_ms is not None and (not pod.node or (pod.grace_s == 0 and not pod.running)):
        return _never_began(pod, "")
    return None


def _of_run(pod: Pod, end: ContainerEnd) -> Outcome:
    code = end.exit_code
    text = describe_code(end.exit_code)
    at_end = (end.started_ms, end.finished_ms, pod.facts)
    # A node's clock may be fast: what the API server knew before the request to delete had ended by then.
    ended_ms = min(filter(None, (end.finished_ms, pod.reported_ms)), default=0)
    if (
        pod.deleted_ms is not None
        and pod.ended_by_agent is None
        and (pod.deletion_reported or ended_ms >= pod.deleted_ms)
    ):
        why = "its pod was deleted by another program while it ran, as happens when a node is drained"
        return Outcome(code, "agent_lost", f"{why}: {text}", *at_end)
    before = pod.disrupted_ms is not None and (end.finished_ms or 0) < pod.disrupted_ms
    if pod.reason == _EVICTED and not before:
        return Outcome(code, _by_node(pod), f"evicted by its node: {pod.message}", *at_end)
    if code == 0 and (before or pod.disrupted_ms is None):
        return Outcome(0, None, "", *at_end)
    if end.reason == "OOMKilled":
        limit = f", limit {pod.memory} bytes" if pod.memory else ""
        return Outcome(code, "oom", f"{text}: out of memory{limit}", *at_end)
    if pod.reason and not before:  # such as DeadlineExceeded
        return Outcome(code, _by_node(pod), f"ended by Kubernetes: {pod.reason}: {pod.message}", *at_end)
    return Outcome(code, "exit_code", text, *at_end)


def _by_node(pod: Pod) -> str:
    """Return the reason of an end that the container did not cause itself.

    It is `agent_lost` if the node or the cluster ended the pod for reasons of their own. Every `DisruptionTarget` means
    that, and so does a deletion that no agent requested. If the pod used more than its request or limit, the failure is
    its own.
    """
    if pod.reason == _EVICTED and not pod.refused:
        if _SHORT in pod.message and not _USES_MORE.search(pod.message):
            return "agent_lost"
        return "oom" if f"{_SHORT}: memory" in pod.message else "executor_error"
    by_others = pod.disrupted_ms is not None or (pod.deleted_ms is not None and pod.ended_by_agent is None)
    return "agent_lost" if pod.refused or by_others or pod.reason in _BY_NODE else "executor_error"


def _never_began(pod: Pod, message: str) -> Outcome:
    """Return the outcome of a container that never ran, or of which no trace is left."""
    why = pod.ended_by_agent
    if why:
        return Outcome(None, "image", why, facts=pod.facts)
    if why is not None and pod.end is not None:  # nodes before 1.22 lose the exit code of what they end on request
        return Outcome(
            pod.end.exit_code, "exit_code", "it was stopped; its node does not know the exit code", facts=pod.facts
        )
    if why is not None:
        return Outcome(None, "executor_error", "it was stopped before it began", facts=pod.facts)
    if pod.deleted_ms is not None:
        when = "before it began" if pod.end is None else "while it ran"
        return Outcome(None, "agent_lost", f"its pod was deleted by another program {when}", facts=pod.facts)
    if pod.end is not None and pod.end.reason == _UNKNOWN:
        why = f"node {pod.node} has lost its container, as happens when a node is started again"
        return Outcome(None, "agent_lost", why, facts=pod.facts)
    text = ": ".join(part for part in (pod.reason, pod.message, message) if part) or "the node gave no reason"
    return Outcome(None, _by_node(pod), f"its container could not run: {text}", facts=pod.facts)


def assumed_outcome(pod: Pod) -> Outcome:
    """Return the assumed outcome of an `unreported` pod whose node stays silent."""
    if pod.terminated:
        how = "refused by its node" if pod.refused else "ended by Kubernetes"
        text = ": ".join(part for part in (pod.reason, pod.message) if part) or f"node {pod.node} is out of service"
        return Outcome(None, _by_node(pod), f"{how}: {text}", facts=pod.facts)
    why = f"its pod was deleted by force, and node {pod.node} does not report how it ended"
    return Outcome(None, "agent_lost", why, facts=pod.facts)


def outputs_of(pod: Pod) -> tuple[bytes | None, str]:
    """Return the content of the task's `out/outputs.json`, or None and a message if it is truncated."""
    if pod.end is None or not pod.end.message:
        return None, ""
    if pod.end.exit_code != 0 and not pod.end.message.startswith("{"):  # the node's own text on the failure
        return None, ""
    data = pod.end.message.encode()
    if len(data) <= pod.room_bytes:
        return data, ""
    shared = "" if pod.message_bytes == MESSAGE_BYTES_MAX else ": its containers share 12 KiB"
    return (
        None,
        f"out/outputs.json is larger than the {pod.room_bytes} bytes that come back from this pod{shared}"
        "; set metadata.kubernetes.large_outputs for more",
    )


def returned_outputs(log: bytes) -> bytes | None:
    """Return `out/outputs.json` from the log of the sidecar, None if there is no such file. Raises ValueError."""
    *lines, last = log.split() or [b""]
    if last != RETURNED.encode():
        raise ValueError("the log of its sidecar is incomplete")
    try:
        return binascii.a2b_base64(b"".join(lines), strict_mode=True) or None
    except binascii.Error:
        raise ValueError("its sidecar could not read the file") from None


class Lines:
    """Splits the bytes of a log into records. Each line is `time, space, data`, of either stream.

    A line longer than a record is returned in parts, split at the same places in each read. refusal: the node's message
    if it returned no log, "" = none.
    """

    def __init__(self) -> None:
        self._rest = bytearray()
        self._time_ns: int | None = None  # time of a long line that continues
        self.refusal = ""

    def feed(self, chunk: bytes) -> list[LogLine]:
        """Return the records completed by `chunk`."""
        self._rest += chunk
        *lines, rest = self._rest.split(b"\n")
        self._rest = rest
        found = [record for line in lines for record in self._cut(bytes(line), whole=True)]
        if len(rest) > 2 * RECORD_BYTES_MAX:
            found += self._cut(bytes(rest), whole=False)
        return found

    def end(self) -> list[LogLine]:
        """Return the last output, if it has no newline."""
        rest = bytes(self._rest)
        self._rest = bytearray()
        return [replace(record, partial=True) for record in self._cut(rest, whole=True)] if rest else []

    def _cut(self, line: bytes, *, whole: bool) -> list[LogLine]:
        """Return the records of a line. If it is not whole yet, keep its end."""
        time_ns = self._time_ns
        data = line
        if time_ns is None:
            stamp, _, data = line.partition(b" ")
            try:
                time_ns = parse_time_ns(stamp.decode("ascii", "replace")) or 0
            except ExecutorError:
                self.refusal = line.decode(errors="replace")
                return []
        records = []
        while len(data) > RECORD_BYTES_MAX:
            records.append(LogLine(time_ns, Stream.STDOUT, data[:RECORD_BYTES_MAX], partial=True))
            data = data[RECORD_BYTES_MAX:]
        if whole:
            self._time_ns = None
            return [*records, LogLine(time_ns, Stream.STDOUT, data)]
        self._time_ns = time_ns
        self._rest = bytearray(data)
        return records
