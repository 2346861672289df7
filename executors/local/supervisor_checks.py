"""The agent's check that a supervisor still attends to a running attempt.

The agent connects to the attempt's socket and sends nothing. The attempt's thread in the supervisor then closes that
connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from executors.exit_waiters import readable
from executors.host import boot_id
from executors.local.attempt_socket import address
from executors.local.process_records import Record
from executors.watchdog_processes import send

_log = logging.getLogger(__name__)

CHECK_S: Final = 10.0  # between checks, and the time for a response
MISSED_MAX: Final = 30  # periods without a response. They are counted, so that a pause of the agent is only one


@contextlib.contextmanager
def connection(state: Path) -> Iterator[socket.socket | None]:
    """Yield a connection to the running attempt with that state; None if it has ended or its supervisor has died."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
        sock.setblocking(False)
        try:
            with address(state) as place:
                sock.connect(place)
        except FileNotFoundError, NotADirectoryError, ConnectionRefusedError:
            yield None
        else:
            yield sock


async def until_hung(record: Record, state: Path, report: Callable[[str], None], check_s: float) -> None:
    """Return when the supervisor has not responded for `MISSED_MAX` periods of `check_s` in a row.

    report: gets the problem from the first such period on, and "" when the supervisor responds again.
    """
    fields = {"attempt": record.name, "pid": record.pid}
    while True:
        await asyncio.sleep(check_s)
        try:
            with connection(state) as sock:
                if sock is not None and not await _responds(sock, record, report, check_s):
                    _log.warning("an attempt is given up, because its supervisor hangs", extra=fields)
                    return
        except OSError as error:  # such as too many open files, which says nothing about the supervisor
            _log.warning("the supervisor of an attempt cannot be checked", extra={**fields, "error": str(error)})
        finally:
            report("")


async def _responds(sock: socket.socket, record: Record, report: Callable[[str], None], check_s: float) -> bool:
    sock.shutdown(socket.SHUT_WR)
    for missed in range(1, MISSED_MAX + 1):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(check_s):
                await readable(sock.fileno())
            return True
        if missed == 1:
            _log.warning(
                "the supervisor of an attempt does not respond", extra={"attempt": record.name, "pid": record.pid}
            )
        report(
            f"its supervisor (process {record.pid}) has not responded for {missed * check_s:.0f} s; check the agent's "
            f"disk. After {MISSED_MAX * check_s:.0f} s the attempt is stopped and counts as lost"
        )
        if record.boot_id == boot_id():
            send(record.pid, record.start_ticks, signal.SIGCONT)  # if it was only stopped, no work is lost
    return False
