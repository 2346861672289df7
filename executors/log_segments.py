"""Log files of attempts: output lines with time and stream, in bounded, numbered segments.

A directory holds `000001.log`, `000002.log`, ... in CRI's format, one record per line:

    2016-10-06T00:17:09.669794202Z stdout F text

A record's data are all bytes of a line up to its newline. Tag `F` ends a line. Tag `P` means that the line continues in
that stream's next record; a final `P` is a last line without a newline. The exact output of a stream is therefore the
data of each record, with a newline after each `F`.

Beyond the size limit the oldest segments except the first are deleted. A missing number shows that output is missing,
because it was deleted or because the disk was full (P12: bounded, and truncation is visible).
"""

from __future__ import annotations

import io
import os
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from functools import lru_cache
from pathlib import Path
from typing import BinaryIO, Self

from executors.base import LogLine, Stream

SEGMENT_BYTES = 8 * 1024 * 1024
RECORD_BYTES = 16 * 1024  # data of one record; longer lines are split
BATCH_RECORDS = 1000

_TIME_BYTES = 30  # 2016-10-06T00:17:09.669794202Z
PREFIX_BYTES = 40  # and " stdout F ": both streams' names have six letters
_TAGS = {f" {stream} {tag} ".encode(): (stream, tag == "P") for stream in Stream for tag in "FP"}
_BLOCK_BYTES = 256 * 1024
_DISORDER_NS = 60 * 10**9  # two streams copied from an engine may be this far out of order
_FILE_NAME = re.compile(r"(\d{6,})\.log")


@dataclass(frozen=True, slots=True)
class Gap:
    """Missing output: whole segments, or bytes of a segment that are not a valid record (P9: damage is shown)."""

    missing_segments: int
    damaged_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Position:
    """A position in a log, just after a record: number of a segment, bytes into it."""

    segment: int = 0
    offset: int = 0


@dataclass(frozen=True, slots=True)
class ResumePoint:
    """A stream's last time (ns since the epoch), and how many of its records at the log's end have that time."""

    time_ns: int
    records: int


@dataclass(frozen=True, slots=True)
class InMemory:
    """A log whose only segment, the first, is in memory. It is read like a directory."""

    data: bytes = field(repr=False)


Segments = Path | InMemory


@lru_cache(maxsize=64)
def _epoch_ns(text: bytes) -> int | None:
    try:
        return int(datetime.fromisoformat(f"{text.decode()}+00:00").timestamp()) * 10**9
    except ValueError:
        return None


def parse_record(raw: bytes) -> LogLine | None:
    """Parse one record without its newline; None if it is damaged."""
    head = _TAGS.get(raw[_TIME_BYTES:PREFIX_BYTES])
    fraction = raw[20:29]
    if head is None or raw[19:20] != b"." or raw[29:30] != b"Z" or not fraction.isdigit():
        return None
    seconds_ns = _epoch_ns(raw[:19])
    if seconds_ns is None:
        return None
    return LogLine(seconds_ns + int(fraction), head[0], raw[PREFIX_BYTES:], head[1])


def segment_path(directory: Path, number: int) -> Path:
    """Return the path of a segment."""
    return directory / f"{number:06d}.log"


def open_segment(directory: Segments, number: int) -> BinaryIO:
    """Open one of the segments that `segment_numbers` has returned. Raises OSError."""
    if isinstance(directory, InMemory):
        return io.BytesIO(directory.data)
    return segment_path(directory, number).open("rb")


def segment_numbers(directory: Segments) -> list[int]:
    """Return the numbers of the segments in `directory`, ascending; empty if there is no such directory."""
    if isinstance(directory, InMemory):
        return [1]
    try:
        names = os.listdir(directory)  # noqa: PTH208  half the cost of iterdir, and followers call this often
    except FileNotFoundError:
        return []
    return sorted(int(match[1]) for match in map(_FILE_NAME.fullmatch, names) if match)


def whole_bytes(file: BinaryIO) -> int:
    """Return the size up to the last newline, inclusive. The rest is torn or still being written."""
    end = file.seek(0, os.SEEK_END)
    while end:
        start = max(0, end - _BLOCK_BYTES)
        file.seek(start)
        newline = file.read(end - start).rfind(b"\n")
        if newline >= 0:
            return start + newline + 1
        end = start
    return 0


class Cursor:
    """Reads a log forward, also while it is being written: each `poll` returns what is new.

    It keeps its current segment open, and can therefore finish it even if it is deleted meanwhile.

    Args:
        since_ns: leave out earlier records.
        stream: only this one; None = both.
        after: the position of another cursor to continue from.
    """

    def __init__(
        self, directory: Segments, *, since_ns: int = 0, stream: Stream | None = None, after: Position | None = None
    ) -> None:
        self._directory = directory
        self._since_ns = since_ns
        self._stream = stream
        self._file: BinaryIO | None = None
        self._number, self._offset = (after.segment, after.offset) if after else (0, 0)
        self._sealed = False  # a later segment exists, so this one is complete
        self._polling = threading.Lock()  # a thread may poll while a cancelled reader leaves
        self._ended = False

    @property
    def position(self) -> Position:
        """The position just after the last record that was returned or left out."""
        return Position(self._number, self._offset)

    def poll(self, limit: int = BATCH_RECORDS) -> list[LogLine | Gap]:
        """Return at most `limit` next records; empty if there are none yet, and after the end of `with`."""
        with self._polling:
            return [] if self._ended else self._next(limit)

    def _next(self, limit: int) -> list[LogLine | Gap]:
        out: list[LogLine | Gap] = []
        while len(out) < limit:
            if self._file is None and not self._open(out):
                break
            assert self._file is not None
            raw = self._file.readline()
            if raw.endswith(b"\n"):
                self._offset += len(raw)
                self._take(raw, out)
            elif not self._end_of_segment(raw, out):
                break
        return out

    def _take(self, raw: bytes, out: list[LogLine | Gap]) -> None:
        line = parse_record(raw[:-1])
        if line is None:
            out.append(Gap(0, damaged_bytes=len(raw)))
        elif line.time_ns >= self._since_ns and self._stream in (None, line.stream):
            out.append(line)

    def _open(self, out: list[LogLine | Gap]) -> bool:
        """Open the first segment to read; False if there is none."""
        numbers = [number for number in segment_numbers(self._directory) if number >= self._number]
        if not numbers:
            return False
        begin = numbers[0]
        offset = 0
        if self._number:
            missing = begin - self._number
            offset = 0 if missing else self._offset
        else:
            missing = begin - 1
            if self._since_ns:
                begin = next((number for number in reversed(numbers) if self._starts_before_since(number)), begin)
                missing = missing if begin == numbers[0] else 0  # gaps before `since` are irrelevant
        if not self._open_number(begin, offset):
            return self._open(out)  # deleted since it was listed
        if missing:
            out.append(Gap(missing))
        return True

    def _starts_before_since(self, number: int) -> bool:
        try:
            with open_segment(self._directory, number) as file:
                line = parse_record(file.read(PREFIX_BYTES))
        except FileNotFoundError:
            return False
        return line is not None and line.time_ns + _DISORDER_NS < self._since_ns

    def _open_number(self, number: int, offset: int) -> bool:
        try:
            file = open_segment(self._directory, number)
        except FileNotFoundError:
            return False  # deleted since it was listed
        self.close()
        file.seek(offset)
        self._file = file
        self._number = number
        self._offset = offset
        self._sealed = False
        return True

    def _end_of_segment(self, torn: bytes, out: list[LogLine | Gap]) -> bool:
        """Move to the next segment; False if this one is the last so far."""
        assert self._file is not None
        later = [number for number in segment_numbers(self._directory) if number > self._number]
        if later and self._sealed:
            if torn:
                out.append(Gap(0, damaged_bytes=len(torn)))
                self._offset += len(torn)
            missing = later[0] - self._number - 1
            if self._open_number(later[0], 0) and missing:
                out.append(Gap(missing))
            return True
        # Records may have arrived between the last read and this listing, so read once more before moving on.
        self._sealed = bool(later)
        self._file.seek(self._offset)
        return self._sealed

    def close(self) -> None:
        """Close the open segment."""
        if self._file is not None:
            self._file.close()
            self._file = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._polling:
            self._ended = True
            self.close()


def read(
    directory: Segments, *, since_ns: int = 0, stream: Stream | None = None, after: Position | None = None
) -> Iterator[LogLine | Gap]:
    """Yield all present records in the order written, with a Gap where some are missing. Arguments as for Cursor."""
    with Cursor(directory, since_ns=since_ns, stream=stream, after=after) as cursor:
        while batch := cursor.poll():
            yield from batch


def _backward(directory: Segments) -> Iterator[tuple[Position, LogLine | Gap]]:
    """Yield all records from the last to the first, each with the position just after it."""
    after: int | None = None
    for number in reversed(segment_numbers(directory)):
        if after is not None and after - number > 1:
            yield Position(after), Gap(after - number - 1)
        try:
            file = open_segment(directory, number)
        except FileNotFoundError:
            continue  # deleted since it was listed: the next segment's number shows the gap
        after = number
        with file:
            for end, raw in _lines_backward(file):
                yield Position(number, end), parse_record(raw) or Gap(0, damaged_bytes=len(raw) + 1)
    if after is not None and after > 1:
        yield Position(after), Gap(after - 1)


def _lines_backward(file: BinaryIO) -> Iterator[tuple[int, bytes]]:
    """Yield each line without its newline, from the last to the first, with the offset after the newline."""
    behind = whole_bytes(file)
    end = behind - 1  # without the last newline
    if end < 0:
        return
    rest = b""
    while end > 0:
        start = max(0, end - _BLOCK_BYTES)
        file.seek(start)
        first, *others = (file.read(end - start) + rest).split(b"\n")
        for line in reversed(others):
            yield behind, line
            behind -= len(line) + 1
        rest = first
        end = start
    yield behind, rest


def tail_start(directory: Segments, count: int, *, stream: Stream | None = None) -> Position:
    """Return the position before the last `count` records, for a Cursor. Reads no more than it needs."""
    for behind, record in _backward(directory):
        if isinstance(record, LogLine) and stream in (None, record.stream):
            if not count:
                return behind
            count -= 1
    return Position()


def tail(directory: Segments, count: int, *, stream: Stream | None = None) -> list[LogLine | Gap]:
    """Return the last `count` records in the order written, and the gaps among them."""
    return list(read(directory, stream=stream, after=tail_start(directory, count, stream=stream)))


def resume_points(directory: Segments) -> dict[Stream, ResumePoint]:
    """Return where the copy of each stream ended. A stream without records has no entry.

    To continue with each line exactly once, request the engine's lines since `time_ns` and skip the first `records`
    lines of that time.
    """
    points: dict[Stream, ResumePoint] = {}
    open_streams = set(Stream)
    for _behind, record in _backward(directory):
        if isinstance(record, Gap) or record.stream not in open_streams:
            continue
        point = points.get(record.stream)
        if point is None:
            points[record.stream] = ResumePoint(record.time_ns, 1)
        elif point.time_ns == record.time_ns:
            points[record.stream] = ResumePoint(point.time_ns, point.records + 1)
        else:
            open_streams.discard(record.stream)
            if not open_streams:
                break
    return points
