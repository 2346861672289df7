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
from agent.runtable.table import Table
from tests.runtable.builders import Driver

HERE: Final = Path(__file__).parent
COMMANDS_MAX: Final = 300  # of a log that is kept


class Played(msgspec.Struct, array_like=True):
    """A log, the code of each command, the records of the runs that ended, and the table after the last command."""

    log: list[bytes]
    codes: list[str]
    records: list[bytes]
    table: bytes


def play(log: Sequence[bytes]) -> Played:
    """Apply a log to an empty table."""
    table = Table()
    applied = [apply(table, index, data) for index, data in enumerate(log, 1)]
    records = [ended.record for one in applied for ended in one.finished]
    return Played(list(log), [one.code for one in applied], records, table.dump())


def kept(release: str) -> list[Played]:
    """The logs of a release."""
    return msgspec.msgpack.decode(lzma.decompress((HERE / release / "logs.xz").read_bytes()), type=list[Played])


@pytest.fixture(scope="session", autouse=True)
def _keep_logs() -> Iterator[None]:
    logs: dict[int, list[bytes]] = {}
    say = Driver.say

    def say_and_keep(driver: Driver, *arguments: Any, **keywords: Any) -> Any:
        logs[id(driver.log)] = driver.log
        return say(driver, *arguments, **keywords)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Driver, "say", say_and_keep)
        yield
    played = [play(log) for log in sorted({tuple(log) for log in logs.values() if len(log) <= COMMANDS_MAX})]
    (HERE / __version__).mkdir(exist_ok=True)
    (HERE / __version__ / "logs.xz").write_bytes(lzma.compress(msgspec.msgpack.encode(played)))
