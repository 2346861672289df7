"""Common parts of the container executors: names and paths, times, exit codes, and positions in a log."""

from __future__ import annotations

import re
import signal
from calendar import timegm
from functools import lru_cache
from time import strptime
from typing import Final

from executors.base import LogLine, Stream
from executors.errors import ExecutorError, StartRefused
from executors.host import boottime_s

NAME_LABEL: Final = "io.prime.name"
REORDER_NS: Final = 250_000_000  # how far records may be out of order: two streams get their times before they queue
# Messages of a registry that will never provide the image. Any other failure may be temporary.
NO_SUCH_IMAGE: Final = (
    "not found|manifest unknown|no matching manifest|does not exist|denied|unauthorized|forbidden|no basic auth"
)

_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(?:Z|([+-])(\d\d):(\d\d))")


@lru_cache(maxsize=8)  # all lines of a burst of output have times within a few seconds
def _seconds(text: str) -> int:
    return timegm(strptime(text, "%Y-%m-%dT%H:%M:%S"))


def parse_time_ns(text: str) -> int | None:
    """Convert RFC 3339 to nanoseconds since the epoch; None for Go's zero time, which means "never"."""
    match = _TIME.fullmatch(text)
    if match is None:
        raise ExecutorError(f"the engine gave {text!r} where a time in RFC 3339 belongs")
    whole, fraction, sign, hours, minutes = match.groups()
    if whole.startswith("0001-"):
        return None
    offset = (int(hours) * 3600 + int(minutes) * 60) * (-1 if sign == "-" else 1) if sign else 0
    return (_seconds(whole) - offset) * 1_000_000_000 + int((fraction or "0").ljust(9, "0"))


def in_time(not_after_s: float) -> None:
    """Raise StartRefused if not_after_s (CLOCK_BOOTTIME) has passed."""
    late_s = boottime_s() - not_after_s
    if late_s > 0:
        raise StartRefused(f"the start came {late_s:.3f} s after its not-after: nothing was started")


def describe_code(code: int) -> str:
    """Describe an exit code; beyond 128 with the name of the signal."""
    if code > 128 and code - 128 in signal.valid_signals():
        number = code - 128
        known = number in {int(s) for s in signal.Signals}
        return f"exit code {code} ({signal.Signals(number).name if known else f'signal {number}'})"
    return f"exit code {code}"


class ReadPosition:
    """How far an attempt's log has been read, so that the next read continues exactly there.

    Two streams get their times before they queue for the log file, so times in the file may go back a little. Records
    are returned in the file's order with times that never go back: each has the latest time so far.

    `time_ns` is that time, and `seen` is the number of records returned with it. The counting began at the first record
    whose own time is `time_ns`. Skipping all records before that one, and then `seen` records, therefore leads to the
    first unread one, whatever the order. The same holds for a caller that starts again with `since_ns` = the last time
    it stored.
    """

    def __init__(self, since_ns: int) -> None:
        self.time_ns = since_ns
        self.seen = 0

    @property
    def filter_ns(self) -> int:
        """The engine's `since` for a read from here, early enough for records out of order."""
        return max(0, self.time_ns - REORDER_NS)


class Reader:
    """One read of the log, which advances its `ReadPosition`."""

    def __init__(self, position: ReadPosition) -> None:
        self._position = position
        self._found = False
        self._skip = position.seen

    def take(self, batch: list[LogLine]) -> list[LogLine]:
        """Return the new records of `batch`, with times that do not go back."""
        position = self._position
        fresh: list[LogLine] = []
        for record in batch:
            if not self._found:
                if record.time_ns < position.time_ns:
                    continue
                self._found = True
                if self._skip and record.time_ns != position.time_ns:
                    self._skip = 0
                    fresh.append(possible_gap(position.time_ns))
            if self._skip:
                self._skip -= 1
                continue
            if record.time_ns > position.time_ns:
                position.time_ns = record.time_ns
                position.seen = 0
            elif record.time_ns < position.time_ns:
                record = LogLine(position.time_ns, record.stream, record.data, record.partial)
            position.seen += 1
            fresh.append(record)
        return fresh


def possible_gap(time_ns: int) -> LogLine:
    """Return the line that follows the last line read if the engine no longer has that (P12: truncation is visible).

    No engine reports whether it has discarded later lines too.
    """
    text = b"prime: output may be missing here: the engine has rotated its log since the last read"
    return LogLine(time_ns, Stream.STDERR, text)
