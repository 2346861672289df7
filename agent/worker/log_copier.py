"""The copy of an engine's output in this agent's log, with each line once."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from agent.store.errors import is_full
from agent.util.clock import loop_time
from agent.util.pacing import SLICE_S
from agent.worker.attempt import LocalAttempt
from agent.worker.engine_retry import ENGINE_WAIT_S, FULL_WAIT_S
from executors.base import Executor, LogLine, Stream
from executors.container_common import possible_gap
from executors.errors import ExecutorError, Unsettled
from executors.log_segments import RECORD_BYTES, ResumePoint, resume_points
from executors.log_writer import SegmentWriter
from executors.masking import Masker

log = logging.getLogger(__name__)

QUEUE_LINES: Final = 1024
BATCH_LINES: Final = 256


async def copy_logs_to_end(
    executor: Executor, attempt: LocalAttempt, directory: Path, target: Path, limit_bytes: int
) -> None:
    """Copy the output of an attempt until it has ended, whatever interrupts the copy. See `copy_logs`."""
    assert attempt.masked is not None
    while True:
        try:
            return await copy_logs(executor, attempt.name, directory, target, limit_bytes, attempt.masked)
        except Unsettled as error:
            log.warning("the engine does not answer", extra={**attempt.fields(), "error": str(error)})
            await asyncio.sleep(ENGINE_WAIT_S)
        except (ExecutorError, OSError) as error:  # costs output, never the attempt: e.g. a removed container
            if not is_full(error):
                log.warning("output is incomplete", extra={**attempt.fields(), "error": str(error)})
                return None
            log.warning("the disk is full; output waits", extra={**attempt.fields(), "error": str(error)})
            await asyncio.sleep(FULL_WAIT_S)


async def copy_logs(
    executor: Executor, name: str, directory: Path, target: Path, limit_bytes: int, masked: Sequence[str] = ()
) -> None:
    """Follow the output of an attempt until it has ended, and write it to the segments in `target`.

    Continues where an earlier copy stopped. masked: the values that the copy must not show. With them the engine's log
    is read from its beginning, because the earlier copy may have stopped inside a value.

    Raises:
        EngineUnreachable: call again; no line is lost or doubled.
        ExecutorError: the engine has no such attempt, or another copy is running.
        OSError: the disk fails.
    """
    points = await asyncio.to_thread(resume_points, target)
    since_ns = min(point.time_ns for point in points.values()) if len(points) == len(Stream) and not masked else 0
    queue: asyncio.Queue[LogLine | None] = asyncio.Queue(QUEUE_LINES)
    opening = asyncio.ensure_future(asyncio.to_thread(SegmentWriter, target, limit_bytes=limit_bytes))
    try:
        writer = await asyncio.shield(opening)
        async with asyncio.TaskGroup() as group:
            group.create_task(_write(queue, writer))
            lines = executor.logs(name, directory, since_ns, follow=True)
            masked_lines = with_masks(lines, masked) if masked else lines
            async for line in unseen(masked_lines, points):
                await queue.put(line)
            await queue.put(None)
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    finally:
        await asyncio.wait({opening})  # also when cancelled: its lock would block the next copy
        if opening.exception() is None:
            await asyncio.to_thread(_close, opening.result())


async def with_masks(lines: AsyncIterator[LogLine], values: Sequence[str]) -> AsyncIterator[LogLine]:
    """Yield the lines with these values masked. Bytes that were held back get the time of the line that releases them.

    The same lines always give the same records, so `unseen` can count those.
    """
    maskers = {stream: Masker(values) for stream in Stream}
    time_ns = 0
    until_s = loop_time() + SLICE_S
    async for line in lines:
        data = line.data if line.partial else line.data + b"\n"
        time_ns = max(time_ns, line.time_ns)
        output = b""
        for piece in maskers[line.stream].feed_in_steps(data):
            output += piece
            if loop_time() > until_s:  # an engine returns many lines at once, and many values make each slow
                await asyncio.sleep(0)
                until_s = loop_time() + SLICE_S
        line_records = (line,) if output == data else _records(output, line.stream, line.time_ns)
        for record in line_records:
            yield record
    for stream, masker in maskers.items():
        for record in _records(masker.finish(), stream, time_ns):
            yield record


def _records(output: bytes, stream: Stream, time_ns: int) -> Iterator[LogLine]:
    """Yield output as records that the writer does not split again."""
    lines = output.split(b"\n")
    for number, line in enumerate(lines, 1):
        ended = number < len(lines)
        for start in range(0, len(line) or ended, RECORD_BYTES):
            end = start + RECORD_BYTES
            yield LogLine(time_ns, stream, line[start:end], partial=end < len(line) or not ended)


async def unseen(lines: AsyncIterator[LogLine], points: dict[Stream, ResumePoint]) -> AsyncIterator[LogLine]:
    """Yield the lines after the resume points. Of lines with the time of a point, as many as it counts are skipped.

    If the engine has none of the copied lines any more, a line reports that later ones may be gone too (P12).
    """
    left = {stream: point.records for stream, point in points.items()}
    copied_ns = max((point.time_ns for point in points.values()), default=None)
    async for line in lines:
        if copied_ns is not None and line.time_ns > copied_ns:
            yield possible_gap(copied_ns)
        copied_ns = None
        point = points.get(line.stream)
        if point is not None and line.time_ns < point.time_ns:
            continue
        if point is not None and line.time_ns == point.time_ns and left[line.stream] > 0:
            left[line.stream] -= 1
            continue
        yield line


async def _write(queue: asyncio.Queue[LogLine | None], writer: SegmentWriter) -> None:
    """Write the queued lines in batches, outside the event loop."""
    while True:
        batch = [await queue.get()]
        while len(batch) < BATCH_LINES and not queue.empty():
            batch.append(queue.get_nowait())
        await _run_to_end(partial(_write_batch, writer, [line for line in batch if line is not None]))
        if None in batch:
            return


async def _run_to_end(work: Callable[[], None]) -> None:
    """Run `work` in a thread. A cancellation waits for its end, so that no file is closed while it is written."""
    running = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.wait({running})
        raise


def _write_batch(writer: SegmentWriter, batch: list[LogLine]) -> None:
    for line in batch:
        try:
            writer.write_line(line)
        except OSError as error:  # a full disk costs output, never the attempt; the segments show the gap
            log.warning("output lost", extra={"error": str(error)})


def _close(writer: SegmentWriter) -> None:
    try:
        writer.close()
    except OSError as error:
        log.warning("output lost", extra={"error": str(error)})
