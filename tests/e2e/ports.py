"""Loopback ports for servers that tests start later, or stop and start again."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from itertools import cycle, islice
from pathlib import Path
from typing import Final

PORTS: Final = range(12_000, 32_000)  # below those that Linux gives to connections, which could take one in a pause
BLOCK: Final = 500


def free_ports(count: int) -> list[int]:
    """Return the next unused ports of this process's block.

    A port looks free until its server has started, so each process has its own block and takes the ports in turn.
    """
    return list(islice(filter(_is_free, _own_block()[1]), count))


def moved_port(folder: Path) -> Path:
    """Compile the library that redirects a port which an agent's stored data names, and return its path."""
    library = folder / "moved_port.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("moved_port.c")], check=True)
    return library


@cache
def _own_block() -> tuple[socket.socket, Iterator[int]]:
    """Claim a block by listening on its first port until the process ends."""
    for first in PORTS[::BLOCK]:
        with suppress(OSError):
            return socket.create_server(("127.0.0.1", first)), cycle(range(first + 1, first + BLOCK))
    raise AssertionError("all blocks of ports are taken")


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True
