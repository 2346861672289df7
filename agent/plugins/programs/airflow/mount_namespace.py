"""A mount namespace that shows folders at paths which the host lacks (docs/design/dags.md).

As a program, it prints those of the paths in the variable PATHS that this host cannot show.
"""

from __future__ import annotations

import ctypes
import os
import stat
import sys
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from prime._dag_contract import IMAGE_HOMES

_NEW_MOUNTS = 0x20000
_NEW_USER = 0x10000000
_READ_ONLY = 1
_REMOUNT = 32
_BIND = 4096
_RECURSIVE = 16384
_SLAVE = 1 << 19
_NO_NEW_PRIVILEGES = 38
_CAPABILITIES_V3 = 0x20080522
_libc: Final = ctypes.CDLL(None, use_errno=True)


def is_allowed() -> bool:
    """Return whether this process can mount. A child tries it: Ubuntu lets a process enter, and denies the mount."""
    if sys.platform != "linux":
        return False
    if (pid := os.fork()) == 0:
        try:
            enter()
            mount_memory(Path("/dev"))
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(pid, 0)[1] == 0


def is_free(path: str, needed: Iterable[str]) -> bool:
    """Return whether a mount would hide nothing of the host, or only a home of Airflow without a needed path."""
    place = Path(path)
    try:
        if not os.path.lexists(path):
            return os.access(_existing_parent(place), os.R_OK | os.X_OK)
        if path in IMAGE_HOMES:
            return not any(Path(form(one)).is_relative_to(path) for one in needed for form in (str, os.path.realpath))
        return any(map(_is_shared, place.parents)) and not place.is_symlink() and _is_empty(place)
    except OSError:
        return False


def enter() -> bool:
    """Give this process its own mounts. Return whether that took a user namespace. Raises OSError."""
    user = os.geteuid()
    group = os.getegid()
    if is_unprivileged := _libc.unshare(_NEW_MOUNTS) != 0:
        _check(_libc.unshare(_NEW_MOUNTS | _NEW_USER), "unshare")
        for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
            Path("/proc/self", name).write_text(text)
    _mount("", "/", _RECURSIVE | _SLAVE)  # the host's later mounts arrive here, and none of these leaves
    _check(_libc.prctl(_NO_NEW_PRIVILEGES, *map(ctypes.c_ulong, (1, 0, 0, 0))), "prctl")
    return bool(is_unprivileged)


def drop_capabilities() -> None:
    """Give up what a new user namespace has granted. A fork would keep it. Raises OSError."""
    _check(_libc.capset((ctypes.c_uint32 * 2)(_CAPABILITIES_V3, 0), (ctypes.c_uint32 * 6)()), "capset")


def mount_memory(folder: Path, mode: int = 0o700) -> None:
    """Cover a folder by an empty one in memory. Raises OSError."""
    _check(_libc.mount(b"prime", bytes(folder), b"tmpfs", ctypes.c_ulong(0), b"mode=%o" % mode), str(folder))


def bind(source: Path, place: Path) -> None:
    """Show a file or folder in the place of an existing one. Raises OSError."""
    _mount(str(source), str(place), _BIND | _RECURSIVE)


def show(tree: Path, paths: Collection[str]) -> None:
    """Show what a tree has at these paths. Raises OSError."""
    absent: dict[Path, dict[Path, Path]] = {}
    for place in map(Path, paths):
        if place.is_symlink() or not place.exists():
            parent = _existing_parent(place)
            absent.setdefault(parent.resolve(), {})[place.relative_to(parent)] = Path(f"{tree}{place}")
    for parent, sources in absent.items():
        if any(map(_is_shared, (parent, *parent.parents))):  # a cover would hide the new files of /tmp from others
            for name, source in sources.items():
                _make_like(source, parent / name)
        else:
            _cover(parent, sources)
    for path in paths:
        bind(Path(f"{tree}{path}"), Path(path))


def _cover(parent: Path, added: dict[Path, Path]) -> None:
    """Replace a folder by one that has its entries, and further empty ones. Nothing else can be added to it later."""
    descriptor = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
    here = Path.cwd()
    cover = parent if parent.name else Path("/..")  # only this path leads to a mount on top of the root
    try:
        mount_memory(parent, 0o755)
        for entry in Path(f"/proc/self/fd/{descriptor}").iterdir():
            if any(entry.name == name.parts[0] for name in added):
                continue
            if entry.is_symlink():
                (cover / entry.name).symlink_to(entry.readlink())
            elif os.path.exists(entry):  # noqa: PTH110  it raises nothing for another user's FUSE mount
                _make_like(entry, cover / entry.name)
                bind(entry, cover / entry.name)
        for name, source in added.items():
            _make_like(source, cover / name)
        _mount("", str(cover), _REMOUNT | _READ_ONLY)  # a new file there would vanish with the task
        if not parent.name:
            os.chroot(cover)
        os.chdir(here)
    finally:
        os.close(descriptor)


def _make_like(source: Path, place: Path) -> None:
    place.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        place.mkdir(exist_ok=True)
    else:
        place.touch()


def _existing_parent(place: Path) -> Path:
    return next(filter(os.path.exists, place.parents))


def _is_shared(folder: Path) -> bool:
    return bool(folder.stat().st_mode & stat.S_ISVTX)


def _is_empty(place: Path) -> bool:
    return not any(place.iterdir()) if place.is_dir() else place.is_file() and not place.stat().st_size


def _mount(source: str, target: str, flags: int) -> None:
    _check(_libc.mount(os.fsencode(source), os.fsencode(target), None, ctypes.c_ulong(flags), None), target)


def _check(result: int, what: str) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), what)


if __name__ == "__main__":
    _can_mount = is_allowed()
    sys.stdout.write(":".join(one for one in os.environ["PATHS"].split(":") if not (_can_mount and is_free(one, ()))))
