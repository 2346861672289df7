"""The data directory of an ephemeral agent, which joins with a new identity at each start.

The file `ephemeral` marks such a directory and holds the epoch of its last start. The marker keeps an ephemeral agent
from discarding a voter's log, and a durable agent from voting with an incomplete directory.

Journal, attempts, output and the watchdog's state stay. The new agent stops the work that it finds there, and hands the
output over. Its epoch is higher, so its lease extends none of that work (P3).
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from agent.errors import ConfigError
from agent.store import data_dir as parts
from agent.store.identity import FILE as IDENTITY
from agent.util.files import sync_directory, write_whole

MARKER: Final = "ephemeral"
_DISCARDED: Final = (
    IDENTITY,
    parts.LOG,
    parts.PROMISES,
    parts.KEY,
    parts.DIFFERS,
    "history.db*",
    "blobs",
    "clock.json",
)


def check(data_dir: Path, *, ephemeral: bool) -> None:
    """Raise ConfigError if the directory belongs to the other kind of agent. Changes nothing."""
    is_marked = os.path.lexists(data_dir / MARKER)
    if is_marked and not ephemeral:
        raise ConfigError(f"{data_dir} belongs to an ephemeral agent; add --ephemeral, or use an empty directory")
    if ephemeral and not is_marked and any(os.path.lexists(data_dir / name) for name in (IDENTITY, "history.db")):
        raise ConfigError(
            f"{data_dir} belongs to a durable agent, and --ephemeral would discard its data. Nothing was changed. "
            "Remove that agent with `prime cluster leave`, and use an empty directory"
        )


@contextmanager
def renewed(data_dir: Path) -> Iterator[int]:
    """Lock the directory, discard what belongs to the last identity, and provide the new epoch. Raises ConfigError."""
    try:
        data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        lock = os.open(data_dir, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise ConfigError(f"cannot prepare {data_dir}: {error.strerror}") from error
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            check(data_dir, ephemeral=True)
            epoch = _renew(data_dir)
        except BlockingIOError as error:
            raise ConfigError(f"{data_dir} is in use by another agent; give each agent its own --data-dir") from error
        except (OSError, ValueError) as error:
            raise ConfigError(f"cannot prepare {data_dir}: {error}; use an empty directory") from error
        yield epoch
    finally:
        fcntl.flock(lock, fcntl.LOCK_UN)  # a process that is being forked may have a copy of the descriptor
        os.close(lock)


def _renew(data_dir: Path) -> int:
    marker = data_dir / MARKER
    epoch = 1 + (int(marker.read_text()) if marker.exists() else 0)
    write_whole(marker, f"{epoch}\n", replace=True)
    (data_dir / parts.FIRST_START).touch()
    if epoch > 1:
        for path in [path for pattern in _DISCARDED for path in data_dir.glob(pattern)]:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
    sync_directory(data_dir)
    return epoch
