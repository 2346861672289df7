"""A plugin of pytest for `make release-data`: keeps the logs that the tests of the run table make, with their results.

Later releases must get the same tables from them, or the agents of a mixed cluster would differ.
"""

from __future__ import annotations

import lzma
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest

from agent import __version__
from agent.runtable.apply import apply
from agent.runtable.rows.model import TableImage
from agent.runtable.table import Table
from tests.runtable.builders import Driver

HERE: Final = Path(__file__).parent
RELEASES = sorted((path.parent.name for path in HERE.glob("*/logs.xz")), key=lambda name: [*map(int, name.split("."))])
COMMANDS_MAX: Final = 300  # of a log that is kept


class Played(msgspec.Struct, array_like=True):
    """A log, the code of each command, the records of the runs that ended, and the table after the last command.

    first: the table before the log; empty = that of the first release.
    """

    log: list[bytes]
    codes: list[str]
    records: list[bytes]
    table: bytes
    first: bytes = b""


def play(log: Sequence[bytes], first: bytes) -> Played:
    """Apply a log to its first table."""
    table = Table.load([first]) if first else Table(TableImage())
    applied = [apply(table, index, data) for index, data in enumerate(log, 1)]
    records = [ended.record for one in applied for ended in one.finished]
    return Played(list(log), [one.code for one in applied], records, table.dump(), first)


def kept(release: str) -> list[Played]:
    """The logs of a release."""
    return msgspec.msgpack.decode(lzma.decompress((HERE / release / "logs.xz").read_bytes()), type=list[Played])


@pytest.fixture(scope="session", autouse=True)
def _keep_logs() -> Iterator[None]:
    logs: dict[int, tuple[list[bytes], bytes]] = {}
    say = Driver.say

    def say_and_keep(driver: Driver, *arguments: Any, **keywords: Any) -> Any:
        if not driver.log:
            logs[id(driver.log)] = driver.log, driver.table.dump()
        return say(driver, *arguments, **keywords)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Driver, "say", say_and_keep)
        yield
    short = {(tuple(log), first) for log, first in logs.values() if len(log) <= COMMANDS_MAX}
    played = [play(log, first) for log, first in sorted(short)]
    (HERE / __version__).mkdir(exist_ok=True)
    (HERE / __version__ / "logs.xz").write_bytes(lzma.compress(msgspec.msgpack.encode(played)))
