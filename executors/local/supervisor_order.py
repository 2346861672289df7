"""The agent's order to a supervisor, and how it is sent. The supervisor imports this file: standard library only."""

from __future__ import annotations

import json
import socket
import struct
from dataclasses import dataclass, field
from typing import Any, Final

from executors.base import WarmStart
from executors.local.cgroups import CgroupParent
from executors.privileges import User

FORMAT: Final = 1  # of an order and its response
_BYTES_MAX: Final = 16 * 1024 * 1024
_LENGTH: Final = struct.Struct("!I")


class UnknownOrder(Exception):
    """The order is in a format that this supervisor does not read."""


@dataclass(frozen=True, slots=True)
class Order:
    """The agent's order to a supervisor: the fields of `AttemptSpec`, with paths as strings and all defaults filled in.

    Attributes:
        state: the directory of the attempt's state files.
        limit_us: the mark of its processes, see `procfs.limit_mark`.
        root: the directory above all attempts' directories, to which the user gets access.
        user: the user it runs as; None = the agent's own.
        cgroups: where the attempt's cgroup is created, to limit its memory; None = the supervisor enforces the limit.
        umask: of a task with a user; None = that of the supervisor.
        processes_max: the processes and threads that its user may have in all; None = as many as the agent's.
        masked: the values that its log must not show. No file gets them.
        nice: by how much its CPU priority is lower than the agent's.
        warm: None = it starts cold.
        memory_guard: the supervisor runs `memory_guard.py` from now on.
    """

    name: str
    state: str
    limit_us: int
    directory: str
    log_directory: str
    command: list[str]
    environment: dict[str, str]
    labels: dict[str, str]
    memory_bytes: int | None
    not_after_s: float
    stop_grace_s: float
    log_limit_bytes: int
    root: str
    user: User | None
    cgroups: CgroupParent | None = None  # new fields need a default: an older agent may start this supervisor
    umask: int | None = None
    processes_max: int | None = None
    masked: list[str] = field(default_factory=list, repr=False)
    nice: int = 0
    warm: WarmStart | None = None
    memory_guard: bool = False

    @property
    def is_confined(self) -> bool:
        """Whether its user comes from a policy. Only then does it have its own umask."""
        return self.umask is not None

    def encode(self) -> bytes:
        """Return the length and the JSON, as sent over the socket."""
        body = json.dumps({"format": FORMAT, **_fields_of(self)}, default=_fields_of).encode()
        if len(body) > _BYTES_MAX:
            raise ValueError(f"{self.name}: environment and command are {len(body)} bytes, {_BYTES_MAX} at most")
        return _LENGTH.pack(len(body)) + body


def _fields_of(value: Any) -> dict[str, object]:
    """Return the fields of a dataclass with slots. `dataclasses.asdict` would deep-copy every item of its lists."""
    return {name: getattr(value, name) for name in value.__slots__}


def receive_order(report: socket.socket) -> Order | None:
    """Read the order. Returns None if the agent closed the socket before its end: then there is no start.

    Raises UnknownOrder. No part of an order is ignored, because it may restrict the task.
    """

    def receive(count: int) -> bytes:
        data = b""
        while len(data) < count and (piece := report.recv(min(count - len(data), 1024 * 1024))):
            data += piece
        return data

    head = receive(_LENGTH.size)
    length = _LENGTH.unpack(head)[0] if len(head) == _LENGTH.size else 0
    body = receive(min(length, _BYTES_MAX))
    if not length or len(body) != length:
        return None
    try:
        fields = json.loads(body)
        if (found := fields.pop("format", 1)) != FORMAT:
            raise UnknownOrder(f"the order has the format {found}, and this supervisor reads {FORMAT}")
        user = fields.pop("user")
        cgroups = fields.pop("cgroups", None)
        warm = fields.pop("warm", None)
        return Order(
            **fields,
            user=User(**user) if user is not None else None,
            cgroups=CgroupParent(**cgroups) if cgroups is not None else None,
            warm=WarmStart(**warm) if warm is not None else None,
        )
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise UnknownOrder(f"the order cannot be read: {error!r}") from error
