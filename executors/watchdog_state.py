"""The watchdog's state, in memory and on disk: guarded attempts, the lease, and which attempts were ended.

`Watched` is pure. `StateFile` stores the messages that led to this state, one JSON object per line, so that the
successor of a killed watchdog has the same state. A line is written before the change is acknowledged or carried out.

The first line has the boot's id and the format; without a number it is 1. A later format may add keys and kinds of
lines, and must keep the meaning of these. A watchdog applies the lines that it knows of any format, because running
work must stay guarded (P3).

The watchdog uses this file, so it needs the standard library only.
"""

from __future__ import annotations

import errno
import json
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final

from executors.host import sync_data
from executors.process_state import sync_directory

FILE: Final = "watchdog.state"
FORMAT: Final = 1
LINES_MAX: Final = 4096  # beyond this the file is rewritten with the lines that still matter
GUARDS_MAX: Final = 65_536  # attempts at a time (P12)
FOREVER: Final = float("inf")
NEVER: Final = float("-inf")
# Reasons of `Watched.may_guard`.
NO_LEASE: Final = "the agent has no lease"
WAS_FENCED: Final = "it was fenced"


@dataclass(frozen=True, slots=True)
class Guard:
    """One guarded attempt.

    Attributes:
        epoch: its agent's epoch.
        waits: it keeps running even if its agent is lost.
        end: how to find it, see `watchdog_kill`.
    """

    name: str
    epoch: int
    waits: bool
    end: dict[str, Any]


class Watched:
    """All guarded attempts and the lease. Times are seconds of CLOCK_BOOTTIME."""

    def __init__(self) -> None:
        """Begin with no attempts and no lease."""
        self.until_s = NEVER
        self.epoch = 0
        self.stop_s = 3.0
        self.guards: dict[str, Guard] = {}
        self._epochs: Counter[int] = Counter()  # of the guards that can still become due
        self.fenced: dict[str, int] = {}  # name -> time of that decision, in milliseconds since the epoch
        self.unsignaled: set[str] = set()  # fenced attempts that had ended before a signal was sent to them
        self.agent_killed_ms = 0  # when the watchdog killed a stuck agent; 0 = it did not, or the next one knows

    def may_guard(self, guard: Guard, now_s: float, *, runs: bool) -> str:
        """Return why an attempt is rejected; "" = it may be guarded.

        runs: the agent reports that it is running already, so only fencing counts against it. A fenced attempt stays
        fenced: no message and no lease reverses that.
        """
        if guard.name in self.fenced:
            return WAS_FENCED
        if runs:
            return ""
        if len(self.guards) >= GUARDS_MAX:
            return f"{GUARDS_MAX} attempts are guarded already"
        if now_s >= self.until(guard.epoch):
            return NO_LEASE
        return ""

    def guard(self, guard: Guard) -> None:
        """Guard an attempt. From now on it ends with its lease."""
        self._count(guard.name, -1)
        self.guards[guard.name] = guard
        self._count(guard.name, 1)

    def _count(self, name: str, step: int) -> None:
        guard = self.guards.get(name)
        if guard is not None and not guard.waits and name not in self.fenced:
            self._epochs[guard.epoch] += step
            self._epochs = +self._epochs

    def release(self, name: str) -> None:
        """Forget an attempt. The agent has its end on record."""
        self._count(name, -1)
        self.guards.pop(name, None)
        self.fenced.pop(name, None)
        self.unsignaled.discard(name)

    def renew(self, until_s: float, epoch: int, stop_s: float) -> None:
        """Accept a lease. Only a lease of a later epoch can shorten it. A lease of an earlier epoch has no effect.

        until_s and stop_s belong together: the leader's margin holds for the two values of one grant, not for a
        mixture.
        """
        if epoch > self.epoch or (epoch == self.epoch and until_s >= self.until_s):
            self.until_s = until_s
            self.epoch = epoch
            self.stop_s = stop_s

    def bind(self, until_s: float) -> None:
        """Set an end for a lease without one: the agent is no longer alone in its cluster."""
        if self.until_s == FOREVER:
            self.until_s = until_s

    def fence(self, name: str, at_ms: int) -> None:
        """Record the decision to end this attempt."""
        self._count(name, -1)
        self.fenced.setdefault(name, at_ms)

    def mark_unsignaled(self, name: str) -> None:
        """Record that a fenced attempt had ended before a signal was sent to it."""
        if name in self.fenced:
            self.unsignaled.add(name)

    def until(self, epoch: int) -> float:
        """Return the time until which attempts of that epoch may run."""
        return self.until_s if epoch == self.epoch else NEVER

    def due(self, now_s: float) -> list[Guard]:
        """Return the attempts whose lease has ended and that are not fenced yet."""
        if now_s < self.next_due_s():
            return []
        return [
            guard
            for guard in self.guards.values()
            if not guard.waits and guard.name not in self.fenced and now_s >= self.until(guard.epoch)
        ]

    def next_due_s(self) -> float:
        """Return when the next attempts become due without a new lease; infinity = never."""
        return min(map(self.until, self._epochs), default=FOREVER)

    # -- the same as lines ---------------------------------------------------------------------------------------------

    def take(self, line: dict[str, Any]) -> None:
        """Apply one line. Raises KeyError, TypeError for an invalid one."""
        match line["do"]:
            case "guard":
                self.guard(Guard(line["name"], line["epoch"], line["waits"], line["end"]))
            case "release":
                self.release(line["name"])
            case "renew":
                self.renew(line["until_s"], line["epoch"], line["stop_s"])
            case "bind":
                self.bind(line["until_s"])
            case "fence":
                self.fence(line["name"], line["at_ms"])
            case "spare":
                self.mark_unsignaled(line["name"])
            case "kill":
                self.agent_killed_ms = line["at_ms"]
            case other:
                raise KeyError(other)

    def lines(self) -> Iterator[dict[str, Any]]:
        """Yield the lines that lead to this state."""
        yield {"do": "renew", "until_s": self.until_s, "epoch": self.epoch, "stop_s": self.stop_s}
        for guard in self.guards.values():
            yield {"do": "guard", **asdict(guard)}
        for name, at_ms in self.fenced.items():
            yield {"do": "fence", "name": name, "at_ms": at_ms}
        for name in self.unsignaled:
            yield {"do": "spare", "name": name}
        if self.agent_killed_ms:
            yield {"do": "kill", "at_ms": self.agent_killed_ms}


class StateFile:
    """The lines on disk. Only one watchdog at a time uses the file."""

    def __init__(self, directory: Path, boot_id: str) -> None:
        """Read the previous watchdog's lines, and rewrite the file. Raises OSError.

        boot_id: of this boot. Attempts guarded during another boot have ended with it. Those fenced then are still
        reported, and so is an agent that was killed.
        """
        self.watched = Watched()
        self.damaged = 0
        self._path = directory / FILE
        self._boot_id = boot_id
        self._read()
        self._fd = -1
        self.write_anew(self.watched.lines())

    def _read(self) -> None:
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return
        boot_id = ""
        for text in data.split(b"\n")[:-1]:  # a line without a newline was never acknowledged
            try:
                line = json.loads(text)
                if "boot_id" in line:
                    boot_id = line["boot_id"]
                else:
                    self.watched.take(line)
            except ValueError, KeyError, TypeError:
                self.damaged += 1  # the agent repeats what it knows
        if boot_id != self._boot_id:
            before, self.watched = self.watched, Watched()
            self.watched.fenced = before.fenced
            self.watched.unsignaled = before.unsignaled
            self.watched.agent_killed_ms = before.agent_killed_ms

    def write_anew(self, lines: Iterable[dict[str, Any]]) -> None:
        """Replace all lines by these, durably. Raises OSError: then nothing has changed."""
        temporary = self._path.with_name(f"{self._path.name}.new")
        fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND | os.O_CLOEXEC, 0o600)
        try:
            _write_whole(fd, _encoded([{"format": FORMAT, "boot_id": self._boot_id}, *lines]))
            os.fsync(fd)
            temporary.rename(self._path)
        except BaseException:
            os.close(fd)
            raise
        self.close()
        self._fd = fd
        sync_directory(self._path.parent)

    def write(self, lines: Iterable[dict[str, Any]], *, sync: bool) -> None:
        """Append lines. sync: they are durable when this returns. Raises OSError: then they may be stored or not."""
        data = _encoded(lines)
        length = os.fstat(self._fd).st_size
        try:
            _write_whole(self._fd, data)
        except OSError:
            os.ftruncate(self._fd, length)  # half a line would spoil the next one
            raise
        if sync:
            sync_data(self._fd)

    def close(self) -> None:
        """Close the file."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def _write_whole(fd: int, data: bytes) -> None:
    if os.write(fd, data) != len(data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _encoded(lines: Iterable[dict[str, Any]]) -> bytes:
    return b"".join(json.dumps(line).encode() + b"\n" for line in lines)
