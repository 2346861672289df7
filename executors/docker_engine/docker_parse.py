"""Parsers for responses of a Docker engine: times, containers, log records. Pure: no socket, clock or thread."""

from __future__ import annotations

import ipaddress
import posixpath
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from executors.base import AttemptSpec, LogLine, Outcome, Resources, Stream
from executors.container_common import describe_code, parse_time_ns
from executors.container_paths import DATA_DIRECTORY
from executors.errors import EngineUnreachable, ExecutorError, NoRoom, Unsettled

DIGEST_LABEL = "io.prime.image-digest"
LIMITS_LABEL = "io.prime.limits"
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"  # the engine's, if an image has none

RECORD_SIZE_MAX = 16 * 1024  # an engine splits a line into records of this many bytes
# smallest limits of a container that an engine accepts
CORES_MIN = 0.01
MEMORY_BYTES_MIN = 6 * 1024 * 1024
FRAME_SIZE_MAX = 16 * 1024 * 1024  # of one frame of the log stream; a longer one is not a log stream
REMOVED = "the container was removed by another program"

_HEADER_SIZE = 8
_STREAMS = {1: Stream.STDOUT, 2: Stream.STDERR}


def format_time(time_ns: int) -> str:
    """Format nanoseconds since the epoch for the engine's `since`: seconds, a dot and nine digits."""
    return f"{time_ns // 1_000_000_000}.{time_ns % 1_000_000_000:09d}"


@dataclass(frozen=True, slots=True)
class Image:
    """An image of the engine. digest: its name in a registry, `repository@sha256:...`; None for a local image."""

    id: str
    digest: str | None
    entrypoint: tuple[str, ...]
    command: tuple[str, ...]
    working_directory: str
    path: str


def parse_image(data: Mapping[str, Any]) -> Image:
    """Parse an image. data: the response to `GET /images/{name}/json`."""
    digests = data.get("RepoDigests") or []
    config = data.get("Config") or {}
    environment = dict(item.partition("=")[::2] for item in config.get("Env") or ())
    return Image(
        id=data["Id"],
        digest=digests[0] if digests else None,
        entrypoint=tuple(config.get("Entrypoint") or ()),
        command=tuple(config.get("Cmd") or ()),
        working_directory=config.get("WorkingDir") or "/",
        path=environment.get("PATH") or DEFAULT_PATH,
    )


def failure(operation: str, status: int, message: str, *, final: bool) -> ExecutorError:
    """Return the error for an error response of the engine.

    Args:
        operation: The operation, for the message.
        status: The HTTP status.
        message: The engine's message.
        final: True if a failure of the engine counts as a refusal. Else it leaves the attempt's state open: Unsettled.
    """
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        return EngineUnreachable(f"{operation}: the engine is not ready: {message}")
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR and not final:
        return Unsettled(f"{operation}: the engine failed: {message}")
    if "no space left on device" in message:
        return NoRoom(f"{operation}: the engine's disk is full: {message}")
    return ExecutorError(f"{operation}: the engine refused: {message}")


def pull_error(line: Mapping[str, Any]) -> str:
    """Return the error in one line of a pull's response, "" for none.

    The field `error` is deprecated since API 1.48, and will be empty or left out.
    """
    detail = line.get("errorDetail") or {}
    return str(detail.get("message") or line.get("error") or (f"error {detail}" if detail else ""))


@dataclass(frozen=True, slots=True)
class Host:
    """An engine's host. cores: how many it has. limits_cores, limits_memory: whether its kernel can limit them."""

    cores: int
    limits_cores: bool
    limits_memory: bool


def parse_host(info: Mapping[str, Any]) -> Host:
    """Parse the host. info: the response to `GET /info`."""
    return Host(info["NCPU"], info.get("CpuCfsQuota", True), info.get("MemoryLimit", True))


def accepted_limits(requested: Resources, host: Host) -> tuple[Resources, str]:
    """Return the limits nearest to `requested` that the engine accepts, and a note on the differences."""
    cores = requested.cpu_cores
    memory = requested.memory_bytes
    notes = []
    if cores is not None and not host.limits_cores:
        cores = None
        notes.append("cores are not limited: the Docker host's kernel does not support CPU limits")
    elif cores is not None and not CORES_MIN <= cores <= host.cores:
        cores = min(max(cores, CORES_MIN), host.cores)
        range_ = f"{CORES_MIN} to {host.cores}"
        notes.append(f"limited to {cores:g} cores instead of {requested.cpu_cores:g}: its engine accepts {range_}")
    if memory is not None and not host.limits_memory:
        memory = None
        notes.append("memory is not limited: the Docker host's kernel does not support memory limits")
    elif memory is not None and memory < MEMORY_BYTES_MIN:
        memory = MEMORY_BYTES_MIN
        notes.append(
            f"limited to {memory} bytes of memory instead of {requested.memory_bytes}: that is the engine's minimum"
        )
    return Resources(cores, memory), "; ".join(notes)


def command_paths(spec: AttemptSpec, image: Image) -> tuple[str, ...]:
    """Return the paths in the container at which execvp(3) looks for the program of `spec`; empty if it has none.

    An entry point in the spec replaces the image's command too, as in the engine.
    """
    if spec.entrypoint is None:
        arguments = image.entrypoint + (spec.command or image.command)
    else:
        arguments = spec.entrypoint + spec.command
    if not arguments:
        return ()
    if "/" in arguments[0]:
        return (posixpath.normpath(posixpath.join(spec.working_directory or image.working_directory, arguments[0])),)
    folders = (spec.environment.get("PATH") or image.path).split(":")
    return tuple(
        posixpath.normpath(posixpath.join(image.working_directory, folder, arguments[0])) for folder in folders
    )


def gateway_of(config: Mapping[str, str]) -> str:
    """Return the host's address in an entry of a network's `IPAM.Config`. Engines omit it for a bridge just made."""
    return config.get("Gateway") or str(ipaddress.ip_network(config["Subnet"], strict=False)[1])


def in_data_directory(path: str) -> bool:
    """Return True for a path below the attempt's own directory."""
    return path.startswith(f"{DATA_DIRECTORY}/")


@dataclass(frozen=True, slots=True)
class Container:
    """The needed fields of an inspected container. status: the engine's term, such as created, running, exited."""

    id: str
    name: str
    status: str
    exit_code: int
    oom_killed: bool
    error: str
    created_ns: int
    started_ns: int | None
    finished_ns: int | None
    memory_bytes: int
    stop_signal: str
    facts: Mapping[str, str]

    @property
    def never_started(self) -> bool:
        """True if it was created and no start has taken effect."""
        return self.started_ns is None

    @property
    def alive(self) -> bool:
        """True if its processes may be running, or may still be started."""
        return self.status in ("created", "running", "paused", "restarting")


def parse_container(data: Mapping[str, Any]) -> Container:
    """Parse a container. data: the response to `GET /containers/{id}/json`."""
    state = data["State"]
    config = data["Config"]
    labels = config.get("Labels") or {}
    facts = {"image": config["Image"], "image_id": data["Image"], "container_id": data["Id"]}
    if labels.get(DIGEST_LABEL):
        facts["image_digest"] = labels[DIGEST_LABEL]
    if labels.get(LIMITS_LABEL):
        facts["limits"] = labels[LIMITS_LABEL]
    return Container(
        id=data["Id"],
        name=data["Name"].removeprefix("/"),
        status=state["Status"],
        exit_code=state["ExitCode"],
        oom_killed=state["OOMKilled"],
        error=state.get("Error") or "",
        created_ns=parse_time_ns(data["Created"]) or 0,
        started_ns=parse_time_ns(state["StartedAt"]),
        finished_ns=parse_time_ns(state["FinishedAt"]),
        memory_bytes=(data.get("HostConfig") or {}).get("Memory") or 0,
        stop_signal=config.get("StopSignal") or "SIGTERM",
        facts=facts,
    )


def outcome_of(container: Container) -> Outcome | None:
    """Return how the container ended; None while it has not."""
    if container.alive:
        return None
    started_ms = None if container.started_ns is None else container.started_ns // 1_000_000
    finished_ms = None if container.finished_ns is None else container.finished_ns // 1_000_000
    if started_ms is not None and finished_ms is not None:
        finished_ms = max(started_ms, finished_ms)  # the engine may record the start late
    if container.status != "exited":  # removing, dead: removed while it ran, so its exit code means nothing
        return Outcome(None, "executor_error", REMOVED, started_ms, finished_ms, container.facts)
    code = container.exit_code
    reason = None
    message = ""
    if code != 0:
        reason = "exit_code"
        message = describe_code(code)
        if container.oom_killed:
            reason = "oom"
            message = f"{message}: out of memory, limit {container.memory_bytes} bytes"
        if container.error:
            message = f"{message}; the engine reports: {container.error}"
    return Outcome(code, reason, message, started_ms, finished_ms, container.facts)


class Frames:
    """Splits the bytes of a log stream into records.

    A frame is `stream, 0, 0, 0, length (4 bytes, big-endian)`, then `time, space, data`. Each frame holds one record
    (Docker Engine API, "Attach to a container", stream format).
    """

    def __init__(self) -> None:
        self._rest = bytearray()
        self._cut = {Stream.STDOUT: False, Stream.STDERR: False}  # whether a long line is incomplete

    def feed(self, chunk: bytes) -> list[LogLine]:
        """Return the records completed by `chunk`. Raises ExecutorError if this is not a log stream."""
        self._rest += chunk
        records: list[LogLine] = []
        start = 0
        while len(self._rest) - start >= _HEADER_SIZE:
            size = int.from_bytes(self._rest[start + 4 : start + _HEADER_SIZE], "big")
            stream = _STREAMS.get(self._rest[start])
            if stream is None or size > FRAME_SIZE_MAX:
                raise ExecutorError(
                    f"the engine's log stream is not in frames (stream {self._rest[start]}, {size} bytes): "
                    "was the container made with a terminal?"
                )
            end = start + _HEADER_SIZE + size
            if end > len(self._rest):
                break
            records.append(self._record(stream, bytes(self._rest[start + _HEADER_SIZE : end])))
            start = end
        del self._rest[:start]
        return records

    def _record(self, stream: Stream, payload: bytes) -> LogLine:
        stamp, _, data = payload.partition(b" ")
        time_ns = parse_time_ns(stamp.decode("ascii", "replace")) or 0
        if data.endswith(b"\n"):
            self._cut[stream] = False
            return LogLine(time_ns, stream, data[:-1])
        # Without a newline this is one of three: a full record of a line that continues; the last record of a long
        # line, from which the `local` driver drops the newline; the task's last output, which has no newline.
        full = len(data) >= RECORD_SIZE_MAX
        was_cut = self._cut[stream]
        self._cut[stream] = full
        return LogLine(time_ns, stream, data, partial=full or not was_cut)
