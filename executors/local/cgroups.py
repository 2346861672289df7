"""Cgroups of local attempts, with which the kernel limits the memory of all processes of an attempt together.

Only part of the cgroup tree may belong to the agent. In a systemd service that part begins at the service's own cgroup,
if the unit has `Delegate=`:

- **Version 2.** A cgroup with processes cannot limit its children. The agent must therefore run in a cgroup of its own
  below the service's (`DelegateSubgroup=`, systemd 254). The attempts' cgroups are beside it. Without that setting,
  systemd could not start the agent again while tasks run.
- **Version 1.** The attempts' cgroups are below the agent's. systemd delegates them to root only.

An attempt's cgroup contains its processes without the supervisor, which removes it at the end. It therefore lasts as
long as the attempt, whatever happens to the agent. Its limit may not: since 258, systemd starts a service in the
service's own cgroup, which must have no controller enabled then. Releases from 261 on disable the controllers first,
and that removes all limits. Only the next agent enables them again, because the supervisor could do so too early.

The supervisor imports this file, so it uses the standard library only.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

PREFIX: Final = "attempt-"  # of the cgroups' names: no file of the kernel begins like this
_DELEGATED: Final = ("user.delegate", "trusted.delegate")  # attributes by which systemd marks a delegated cgroup
_MEMORY: Final = "memory"
_NO_RESTART: Final = range(258, 261)  # releases of systemd that cannot start a service whose cgroup has a controller
_SYSTEMCTL_S: Final = 10.0


class NoCgroups(Exception):
    """The agent may not create cgroups for its attempts. The message says why."""


@dataclass(frozen=True, slots=True)
class CgroupParent:
    """The cgroup that may have the attempts' cgroups as children. version: of the kernel's interface, 1 or 2."""

    directory: str
    version: int


def find_parent(proc: Path = Path("/proc/self"), *, enable: bool = True) -> CgroupParent:
    """Return the parent for the attempts' cgroups. Raises NoCgroups.

    proc: the directory of the agent's process. enable: whether to enable memory limits below the parent.
    """
    try:
        groups, mounts = _groups_and_mounts(proc)
        unified = _directory(mounts, groups.get(""), "cgroup2")
        if unified is not None and _MEMORY in _controllers(unified.parent):
            return _parent_v2(unified, enable=enable)
        legacy = _directory(mounts, groups.get(_MEMORY), "cgroup", _MEMORY)
        if legacy is not None:
            systemd = _directory(mounts, groups.get("name=systemd"), "cgroup", "name=systemd")
            return _parent_v1(legacy, [directory for directory in (unified, systemd) if directory is not None])
    except OSError as error:
        raise NoCgroups(f"{error.filename}: {error.strerror}") from error
    raise NoCgroups("no cgroup above the agent's can limit memory")


def process_limits(proc: Path = Path("/proc/self")) -> dict[Path, int]:
    """Return the limits for processes and threads of the agent's cgroup and those above it, by their files."""
    limits = {}
    for file in (directory / "pids.max" for directory in own_and_above("pids", proc)):
        with contextlib.suppress(OSError, ValueError):  # the controller is not enabled, or the limit is "max"
            limits[file] = int(file.read_text(encoding="ascii"))
    return limits


def own_and_above(controller: str, proc: Path) -> tuple[Path, ...]:
    """Return the directory of a process's cgroup for a controller, followed by all directories above it."""
    try:
        groups, mounts = _groups_and_mounts(proc)
    except OSError:  # a kernel without cgroups
        return ()
    legacy = _directory(mounts, groups.get(controller), "cgroup", controller)
    own = legacy or _directory(mounts, groups.get(""), "cgroup2")
    return (own, *own.parents) if own else ()


def _groups_and_mounts(proc: Path) -> tuple[dict[str, str], str]:
    """Return the cgroups of a process as {controller: path}, and its mounts. The controller "" stands for version 2."""
    groups, mounts = (
        (proc / file).read_text(encoding="utf-8", errors="surrogateescape") for file in ("cgroup", "mountinfo")
    )
    lines = [line.split(":", 2) for line in groups.splitlines()]
    return {name: path for _, names, path in lines for name in names.split(",")}, mounts


def _directory(mounts: str, path: str | None, kind: str, option: str = "") -> Path | None:
    """Return where a cgroup is mounted; None if it is not visible. Parses /proc/PID/mountinfo (proc(5))."""
    if path is None:
        return None
    for line in reversed(mounts.splitlines()):  # a later mount hides earlier ones
        place, _, source = line.partition(" - ")
        root, point = place.split(" ")[3:5]
        mounted_kind, _, options = source.split(" ", 2)
        if mounted_kind == kind and (not option or option in options.split(",")) and Path(path).is_relative_to(root):
            return Path(point) / Path(path).relative_to(root)
    return None


def _controllers(directory: Path) -> list[str]:
    try:
        return (directory / "cgroup.controllers").read_text(encoding="ascii").split()
    except FileNotFoundError:  # above the mount, or not a cgroup of version 2
        return []


def _parent_v2(own: Path, *, enable: bool) -> CgroupParent:
    parent = own.parent
    if own.name.startswith(PREFIX):
        raise NoCgroups(f"this agent is itself a prime task, in {own}")
    if not _is_delegated(parent):
        raise NoCgroups(f"{parent} is not delegated to this agent (systemd: Delegate=, DelegateSubgroup=)")
    if parent.name.endswith(".service") and (release := _systemd_release()) in _NO_RESTART:
        raise NoCgroups(f"with cgroups for tasks, systemd {release} could not restart the agent (systemd 261 can)")
    if enable:
        (parent / "cgroup.subtree_control").write_text(f"+{_MEMORY}", encoding="ascii")
    return CgroupParent(str(parent), 2)


def _systemd_release() -> int | None:
    """Return the release of the installed systemd; None if it is unknown."""
    import subprocess  # the supervisor does not need it

    try:
        done = subprocess.run(["systemctl", "--version"], capture_output=True, timeout=_SYSTEMCTL_S, check=False)
    except OSError, subprocess.TimeoutExpired:
        return None
    found = re.match(rb"systemd (\d+)", done.stdout)
    return int(found[1]) if found else None


def _parent_v1(own: Path, in_systemd: Collection[Path]) -> CgroupParent:
    """in_systemd: the agent's cgroup in the hierarchies that systemd manages. It marks only those as delegated."""
    if own.name.startswith(PREFIX):
        raise NoCgroups(f"this agent is itself a prime task, in {own}")
    places = [own, *in_systemd, *(directory.parent for directory in in_systemd)]  # the parent: DelegateSubgroup=
    if not any(map(_is_delegated, places)):
        raise NoCgroups(f"{own} is not delegated to this agent (systemd: Delegate=)")
    if not os.access(own, os.W_OK):
        raise NoCgroups(f"{own} is not writable")
    return CgroupParent(str(own), 1)


def _is_delegated(directory: Path) -> bool:
    """Return whether this agent may create cgroups there. Root can write everywhere, so only systemd's mark counts."""
    for name in _DELEGATED:
        with contextlib.suppress(OSError):
            if os.getxattr(directory, name) == b"1":
                return True
    own = os.geteuid() != 0 and directory.stat().st_uid == os.geteuid()
    return own and not directory.name.endswith(".slice")  # a slice belongs to the user's own systemd


class Cgroup:
    """The cgroup of one attempt."""

    def __init__(self, parent: CgroupParent, name: str, memory_bytes: int) -> None:
        """Create it with its limit. Raises OSError: then there is none."""
        self.directory = Path(parent.directory, PREFIX + name)
        self._version = parent.version
        self._memory_bytes = memory_bytes
        self.directory.mkdir(exist_ok=True)
        try:
            self.set_limit()
        except OSError:
            self.remove()
            raise

    def set_limit(self) -> None:
        """Write the limit. Raises OSError, also while the controller is disabled."""
        if self._version == 1:
            self._write("memory.limit_in_bytes", self._memory_bytes)
            self._write_if_known("memory.memsw.limit_in_bytes", self._memory_bytes)  # the same value: no swap
        else:
            self._write("memory.max", self._memory_bytes)
            self._write_if_known("memory.swap.max", 0)
            self._write_if_known("memory.oom.group", 1)

    def has_limit(self) -> bool:
        """Return whether a limit is in force. In version 2 it is gone once the controller was disabled."""
        return self._version == 1 or self._read("memory.max").strip().isdigit()

    def _write(self, file: str, value: int) -> None:
        fd = os.open(self.directory / file, os.O_WRONLY)  # never creates a file
        try:
            os.write(fd, str(value).encode())
        finally:
            os.close(fd)

    def _write_if_known(self, file: str, value: int) -> None:
        """Write a setting that some kernels do not have: without swap accounting, or before 4.19."""
        with contextlib.suppress(FileNotFoundError):
            self._write(file, value)

    def _read(self, file: str) -> str:
        try:
            return (self.directory / file).read_text(encoding="ascii")
        except OSError:
            return ""

    def add(self, pid: int) -> None:
        """Move a process into it. Its future children are born there. Raises OSError."""
        self._write("cgroup.procs", pid)

    def out_of_memory(self) -> bool:
        """Return whether the kernel has killed one of its processes because memory was short."""
        events = self._read("memory.oom_control" if self._version == 1 else "memory.events")
        return any(line.startswith("oom_kill ") and line != "oom_kill 0" for line in events.splitlines())

    def peak_bytes(self) -> int:
        """Return the most memory that its processes have used together; the limit, if the kernel does not record it."""
        peak = self._read("memory.max_usage_in_bytes" if self._version == 1 else "memory.peak").strip()
        return int(peak) if peak.isdigit() else self._memory_bytes

    def remove(self) -> None:
        """Remove it, with any cgroups that its processes have created below it. Its processes must have ended."""
        remove_cgroup(str(self.directory))


def remove_cgroup(directory: str) -> None:
    """Remove a cgroup and those below it, as far as they have no processes. Idempotent. directory: "" = none."""
    with contextlib.suppress(OSError):
        for path, _folders, _files in os.walk(directory, topdown=False):
            os.rmdir(path)  # noqa: PTH106  as os.walk gives it
