"""Checks of the data directory at start: it must be complete and belong to this agent alone.

The whole directory is checked before any part is created or opened, because each part would create itself again if it
is missing. An agent without its key, log or journal would be another one under the same name (P3, P4, P9).

    first-start     exists until the first start has created every part; before that, nothing was promised
    differs         this agent's table differs from that of a majority (`cluster.divergence_monitor`); says what to do

A directory with an identity and without `first-start` must have all parts.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from agent.errors import ConfigError
from agent.store.identity import FILE as IDENTITY
from agent.util.files import create_private, sync_directory

FIRST_START: Final = "first-start"
DIFFERS: Final = "differs"
LOG: Final = "log"
SEGMENT_BYTES: Final = 16 * 1024 * 1024  # of each file of the log
DATABASES: Final = ("history.db", "journal.db")
KEY: Final = "secret.key"
PROMISES: Final = "promises"  # of `cluster.bootstrap.promises`: this agent's promises to other founders
ATTEMPTS: Final = "attempts"
_DIRECTORIES: Final = (LOG, "blobs", "logs", ATTEMPTS, "attempts-state")  # the last one has what is kept of attempts
_FILES: Final = (IDENTITY, FIRST_START, DIFFERS, *DATABASES, KEY, PROMISES, "agent.json", "agent.tmp")
_SHARED: Final = stat.S_IWGRP | stat.S_IWOTH
_PASSABLE: Final = 0o711
_BESIDE: Final = ("", "-wal", "-shm", "-journal")  # suffixes of SQLite's files for one database
_NOTE: Final = "The agent's first start is not complete. The next start continues it and removes this file.\n"


def prepare(data_dir: Path, key_file: Path | None = None, *, run_as: str = "") -> None:
    """Create the directory at the first start, check that it is complete at every other, and close it to other users.

    Args:
        key_file: the keyring's file, if it is outside the directory.
        run_as: the user of the attempts; "" means the agent's own. The executor opens the path for another user, and it
            stays open for attempts that still run. The same holds for the users of namespaces.

    Raises ConfigError for missing parts, or a file in place of a directory and vice versa, before anything is created.
    """
    check(data_dir, key_file)
    is_new = not (data_dir / IDENTITY).exists()
    try:
        data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        if is_new:
            (data_dir / FIRST_START).write_text(_NOTE)
            sync_directory(data_dir)
        _make_private(data_dir, {ATTEMPTS} if run_as or _is_passable(data_dir / ATTEMPTS) else set())
    except OSError as error:
        raise ConfigError(f"cannot prepare {error.filename or data_dir}: {error.strerror or error}") from error


def check(data_dir: Path, key_file: Path | None = None) -> None:
    """Raise ConfigError if an agent must not start with this directory. Changes nothing. key_file: as in `prepare`."""
    _refuse_other_owner(data_dir)
    _check_kinds(data_dir)
    if (data_dir / DIFFERS).exists():
        raise ConfigError(f"{data_dir / DIFFERS}: {(data_dir / DIFFERS).read_text().strip()}")
    if not (data_dir / FIRST_START).exists():
        if (data_dir / IDENTITY).exists():
            _refuse_missing(data_dir, key_file or data_dir / KEY)
        else:
            _refuse_without_identity(data_dir)


def verify_files(data_dir: Path) -> None:
    """Mark the first start as finished: every part exists now, and none may be missing later."""
    if (data_dir / FIRST_START).exists():
        sync_directory(data_dir)  # first make the parts' names durable
        (data_dir / FIRST_START).unlink()
        sync_directory(data_dir)


def mark_differs(data_dir: Path, text: str) -> None:
    """Prevent further starts with this directory, and record why. Raises OSError."""
    with suppress(FileExistsError):
        create_private(data_dir / DIFFERS, text + "\n")


def _refuse_other_owner(data_dir: Path) -> None:
    """Raise ConfigError for parts that belong to another user, as after a command or a restored copy run as root.

    Parts that other users may write are accepted. So is a directory that this agent can access, such as a Kubernetes
    volume.
    """
    me = os.geteuid()
    if me == 0:
        return
    parts = [data_dir]
    if os.access(data_dir, os.R_OK | os.W_OK | os.X_OK):
        parts = [data_dir / name for name in (*_DIRECTORIES, *_FILES)]
        parts += (data_dir / LOG).glob("*") if os.access(data_dir / LOG, os.R_OK | os.X_OK) else ()
    for path in parts:
        if not os.path.lexists(path) or (found := path.lstat()).st_uid == me or found.st_mode & _SHARED:
            continue
        raise ConfigError(
            f"{path} belongs to user {found.st_uid}, but this agent runs as user {me}. Nothing was changed. "
            f"Run: chown -R {me} {data_dir}"
        )


def _check_kinds(data_dir: Path) -> None:
    if data_dir.exists() and not data_dir.is_dir():
        raise ConfigError(f"{data_dir} is not a directory; choose another one with --data-dir")
    for names, is_right, kind in ((_DIRECTORIES, Path.is_dir, "directory"), (_FILES, Path.is_file, "file")):
        for name in names:
            path = data_dir / name
            if os.path.lexists(path) and not is_right(path):
                raise ConfigError(f"{path} must be a {kind}; move it aside")


def _refuse_missing(data_dir: Path, key: Path) -> None:
    missing = list(_missing(data_dir, key))
    if missing:
        raise ConfigError(
            f"{data_dir}: this agent's {', '.join(missing)} {'are' if len(missing) > 1 else 'is'} missing. Nothing was "
            "changed. Restore the missing parts, or the whole directory from one copy. To discard the agent's data, "
            "start with an empty directory (leave keep/ in it)"
        )


def _missing(data_dir: Path, key: Path) -> Iterator[str]:
    if not _has_content(data_dir / LOG):
        yield f"{LOG}/"
    for name in (*DATABASES, PROMISES):
        if not _has_content(data_dir / name):
            yield name
    if not key.exists():
        yield KEY if key.parent == data_dir else f"key file {key}"


def _refuse_without_identity(data_dir: Path) -> None:
    found = [name for name in (LOG, *DATABASES) if _has_content(data_dir / name)]
    if found:
        raise ConfigError(
            f"{data_dir / IDENTITY} is missing, but the directory contains {', '.join(found)}; restore it from a copy "
            "of the data directory, or start with an empty one (leave keep/ in it)"
        )


def _has_content(path: Path) -> bool:
    """Whether a file has bytes, or a directory has entries."""
    if path.is_dir():
        return any(path.iterdir())
    return path.is_file() and path.stat().st_size > 0


def _is_passable(folder: Path) -> bool:
    """Whether other users may pass through a folder, and nothing else."""
    return folder.is_dir() and stat.S_IMODE(folder.stat().st_mode) == _PASSABLE


def _make_private(data_dir: Path, but: Collection[str]) -> None:
    """Close what may hold secrets to other users, whatever the modes of the directory and the umask are (P8)."""
    for name in _DIRECTORIES:
        (data_dir / name).mkdir(mode=0o700, exist_ok=True)
        if name not in but:
            (data_dir / name).chmod(0o700)
    for name in DATABASES:
        for suffix in _BESIDE:
            with suppress(FileNotFoundError):
                (data_dir / f"{name}{suffix}").chmod(0o600)
