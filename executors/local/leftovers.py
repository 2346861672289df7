"""The processes that outlive their task (docs/reference/executors.md#background-processes).

They get `WAIT_S` to finish. The executor only reports those that fail or must be killed, and the worker decides what
that means for the attempt. The supervisor and the keeper import this file, so it uses the standard library only.
"""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

KILLED_FACT: Final = "killed_processes"
FAILED_FACT: Final = "failed_processes"
WAIT_S: Final = 5.0
_SERVICES_WAIT_S: Final = 4.0  # a service may hold a pipe open, whose reader then needs time to finish
_NAMES_MAX: Final = 3
_SERVICES: Final = frozenset({"gpg-agent", "dirmngr", "keyboxd", "scdaemon", "ssh-agent"})
_SSH_MASTER: Final = re.compile(r"ssh: .* \[mux\]|(\S*/)?ssh (.* )?(-[A-Za-z]*M[A-Za-z]*|(-o)?ControlMaster=\w+)( |$)")
_GIT_CLEANUP: Final = re.compile(r"(\S*/)?git (gc|maintenance)\b")
_FOLLOWS: Final = re.compile(r"-\w*[fF]\w*|--follow.*")
_PYTHON_HELPERS: Final = (".resource_tracker import main", "multiprocessing.forkserver import main")
_REQUESTED_ENDS: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGKILL, signal.SIGPIPE, signal.SIGTERM)


class Role(Enum):
    """What a leftover process is for."""

    WORK = auto()
    SERVICE = auto()  # such as `gpg-agent`, which the work may still need
    IDLE = auto()  # such as `tail -f`, which nothing needs


class Leftover(NamedTuple):
    """A process whose parent has ended. program: its name, without a folder."""

    program: str
    role: Role

    @classmethod
    def of(cls, program: str, command: Sequence[str]) -> Leftover:
        """Recognise a process by its name and its arguments."""
        program = os.path.basename(program)  # noqa: PTH119  not a path on every system
        line = " ".join(command)
        if program in _SERVICES or _SSH_MASTER.match(line):
            return cls(program, Role.SERVICE)
        is_follower = program == "tail" and any(map(_FOLLOWS.fullmatch, command))  # another `tail` has output to write
        is_cleanup = bool(_GIT_CLEANUP.match(line)) or any(helper in line for helper in _PYTHON_HELPERS)
        return cls(program, Role.IDLE if program == "sleep" or is_follower or is_cleanup else Role.WORK)


class Leftovers:
    """The wait for the leftover processes of one task.

    Attributes:
        has_work: whether work was still running at the latest `due`.
    """

    def __init__(self) -> None:
        self._since_s: float | None = None
        self._killed: set[str] = set()
        self._failed: set[str] = set()
        self.has_work = False

    def due(self, running: Mapping[int, Leftover], now_s: float) -> list[int]:
        """Return the processes to kill now, with their descendants. The first call starts the wait."""
        if self._since_s is None:
            self._since_s = now_s
        waited_s = now_s - self._since_s
        work = {one.program for one in running.values() if one.role is Role.WORK}
        self.has_work = bool(work)
        if waited_s >= WAIT_S:
            self._killed |= work
        if not work or waited_s >= WAIT_S:
            return [*running]
        spared = {Role.WORK} if waited_s >= _SERVICES_WAIT_S else {Role.WORK, Role.SERVICE}
        return [pid for pid, one in running.items() if one.role not in spared]

    def ended(self, process: Leftover, code: int) -> None:
        """Note how a process ended. code: negative for a signal. A script may end its own helper with `kill`."""
        was_told_to = any(code in (-number, 128 + number) for number in _REQUESTED_ENDS)
        if process.role is Role.WORK and code and not was_told_to:
            self._failed.add(f"{process.program} (exit code {code if code > 0 else 128 - code})")

    @property
    def facts(self) -> dict[str, str]:
        """The work that was killed and the work that failed."""
        found: Iterable[tuple[str, Collection[str]]] = ((KILLED_FACT, self._killed), (FAILED_FACT, self._failed))
        return {fact: ", ".join(sorted(names)[:_NAMES_MAX]) or "unknown" for fact, names in found if names}
