"""The file in which an agent keeps the cluster's time, so that a restart does not make it trust a wrong clock."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from typing import Final

import msgspec

from agent.replication.cluster_clock import ClusterClock, Reading
from agent.util.files import write_whole

log: Final = logging.getLogger(__name__)

NAME: Final = "clock.json"
EVERY_S: Final = 600.0


class _Saved(msgspec.Struct, frozen=True):
    """The content of the file. boot: the kernel's id of the boot to which the steady clock belongs."""

    boot: str
    reading: Reading


def load(data_dir: Path, clock: ClusterClock, boot: str) -> None:
    """Let the clock continue from the file. Without a readable one it starts from the voters' clocks. Blocks."""
    path = data_dir / NAME
    try:
        saved = msgspec.json.decode(path.read_bytes(), type=_Saved)
    except FileNotFoundError:
        return
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        log.warning("the saved time cannot be read and is ignored", extra={"file": str(path), "error": str(error)})
        return
    clock.resume(saved.reading, same_boot=saved.boot == boot)


def save(data_dir: Path, reading: Reading, boot: str) -> None:
    """Replace the file. A failure is logged. Blocks."""
    path = data_dir / NAME
    try:
        write_whole(path, msgspec.json.encode(_Saved(boot, reading)).decode(), replace=True)
    except OSError as error:
        log.warning("the time cannot be saved; trying again later", extra={"file": str(path), "error": str(error)})


async def save_forever(data_dir: Path, clock: ClusterClock, boot: str) -> None:
    """Save the time at intervals and after each step. Ends when cancelled."""
    while True:
        stepped = clock.stepped.next()
        reading = clock.reading()
        if reading is not None:
            await asyncio.to_thread(save, data_dir, reading, boot)
        await asyncio.wait((stepped,), timeout=EVERY_S)
