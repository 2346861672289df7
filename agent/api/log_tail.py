"""Reading of an attempt's log in batches. Each record has a cursor from which a reader can resume.

A cursor has the position in the log where its batch begins, and how many records of the batch the reader has. Written
segments never change, so a position always yields the same records for the same filter.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from agent.store.errors import LogsError
from executors.base import LogLine, Stream
from executors.errors import ExecutorError
from executors.log_segments import Cursor, Gap, Position, Segments, segment_numbers, tail_start

BATCH_RECORDS: Final = 256
POLL_S: Final = 0.15
_MARK = re.compile(r"(\d{1,9})\.(\d{1,9})\.(\d{1,12})\.(\d{1,6})")


@dataclass(frozen=True, slots=True)
class LogCursor:
    """A place in an attempt's log: `count` records after the position."""

    attempt: int
    position: Position
    count: int

    def __str__(self) -> str:
        return f"{self.attempt}.{self.position.segment}.{self.position.offset}.{self.count}"

    @classmethod
    def parse(cls, text: str) -> LogCursor | None:
        """Parse the text of a cursor, None if it is not one."""
        match = _MARK.fullmatch(text)
        if match is None:
            return None
        attempt, segment, offset, count = map(int, match.groups())
        return cls(attempt, Position(segment, offset), count)


Marked = tuple[LogCursor, LogLine | Gap]


class Looks:
    """A common limit for how often all followers poll their logs, so that many followers do not cost more."""

    def __init__(self, per_s: float) -> None:
        self._per_s = per_s
        self._count = 0

    @contextmanager
    def follower(self) -> Iterator[None]:
        """Count a follower that polls during the block."""
        self._count += 1
        try:
            yield
        finally:
            self._count -= 1

    def pause_s(self, poll_s: float) -> float:
        """Return how long a follower waits between two polls. poll_s: the shortest pause, for few followers."""
        return max(poll_s, self._count / self._per_s)


LOOKS: Final = Looks(per_s=400)


async def batches(
    directory: Segments,
    attempt: int,
    *,
    ended: Callable[[], bool],
    since_ns: int = 0,
    stream: Stream | None = None,
    tail: int | None = None,
    after: LogCursor | None = None,
) -> AsyncGenerator[list[Marked]]:
    """Yield existing and new records until the log has ended. The caller must close the generator.

    Args:
        directory: the log's segments.
        attempt: the number of the attempt, for the cursors.
        ended: returns whether nothing more will be written.
        since_ns: leave out older records.
        stream: only records of this stream.
        tail: begin with this many of the last records.
        after: begin after this cursor; `tail` is ignored then.

    Raises LogsError if the log cannot be read.
    """
    start, skip = (after.position, after.count) if after is not None else (Position(), 0)
    if start.segment and start.segment not in await asyncio.to_thread(segment_numbers, directory):
        skip = 0  # the segment was deleted to stay within the limit: the reader gets a gap, then new records
    if after is None and tail is not None:
        start = await _begin(directory, tail, stream)
    cursor = Cursor(directory, since_ns=since_ns, stream=stream, after=start if start.segment else None)
    with cursor, LOOKS.follower():
        while True:
            is_last = ended()  # checked before polling, so that the poll returns everything written before the end
            base = cursor.position
            records = await _poll(directory, cursor)
            marked = [(LogCursor(attempt, base, count), record) for count, record in enumerate(records, 1)]
            skipped = marked[skip:]
            skip = max(0, skip - len(marked))
            if skipped:
                yield skipped
            elif not records:
                if is_last:
                    return
                await asyncio.sleep(LOOKS.pause_s(POLL_S))


async def _poll(directory: Segments, cursor: Cursor) -> list[LogLine | Gap]:
    """Return the next records. If cancelled, it waits for the thread, because the caller closes the cursor next."""
    look = asyncio.ensure_future(asyncio.to_thread(cursor.poll, BATCH_RECORDS))
    try:
        return await asyncio.shield(look)
    except (OSError, ExecutorError) as error:
        raise LogsError(f"log {directory}: {error}; check the disk") from error
    finally:
        await asyncio.wait([look])


async def _begin(directory: Segments, tail: int, stream: Stream | None) -> Position:
    """Return where the last `tail` records begin. Raises LogsError."""
    try:
        return await asyncio.to_thread(tail_start, directory, tail, stream=stream)
    except OSError as error:
        raise LogsError(f"log {directory}: {error}; check the disk") from error
