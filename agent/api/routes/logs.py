"""The route for the output of attempts, as text or as server-sent events that a client can resume."""

from __future__ import annotations

import asyncio
import base64
import math
import re
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Final, Literal

from aiohttp import web

from agent.api import log_tail
from agent.api.context import ApiContext
from agent.api.log_tail import LogCursor, Marked
from agent.api.remote_logs import OutputSelection
from agent.api.routes import log_location
from agent.api.routes.log_location import Source
from agent.api.routes.log_search import LogSearch
from agent.api.row_watchers import ROW_WATCHERS, RowWatchers
from agent.api.schemas.log_schema import (
    LogContextView,
    LogEndEvent,
    LogGapEvent,
    LogLineEvent,
    LogSearchAnswer,
    LogSearchQuery,
    LogsQuery,
)
from agent.api.server import sse
from agent.api.server.routing import Routes, Within, context_of
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.rows.model import Instance, Run
from agent.worker.worker import Worker
from executors.base import LogLine, Stream
from executors.log_segments import Gap

LAST_LINES: Final = 50
EARLIER_LINES: Final = 10_000  # with `before`, unless `tail` says less (P12)
LAST_LINE_BYTES: Final = 64 * 1024
VARY: Final = {"Vary": "Accept"}
_END_ID: Final = re.compile(r"(\d{1,9})\.end")  # the id of the event after an attempt's last line
Take = Callable[[list[Marked]], Awaitable[None]]
ROUTES: Final = Routes()


@dataclass(frozen=True, slots=True)
class _Output:
    """The requested output.

    Args:
        name: the name of the instance.
        number: the number of the attempt, 0 = the first one that starts.
        after: the cursor from which the client resumes.
        source: where the output is, None until that is known.
    """

    context: ApiContext
    run: Run
    name: str
    number: int
    query: LogsQuery
    after: LogCursor | None
    source: Source | None = None

    @property
    def selection(self) -> OutputSelection:
        """The selection as sent to another agent."""
        tail = -1 if self.tail is None else self.tail
        stream = self.query.stream or ""
        after = str(self.after or "")
        return OutputSelection(self.run.id, self.name, self.number, self.since_ns, stream, tail, after)

    @property
    def tail(self) -> int | None:
        """How many of the last lines to read. With `before` it is not known where they begin."""
        return self.query.tail if self.query.before is None else None

    @property
    def since_ns(self) -> int:
        """The time before which lines are left out, 0 = none."""
        return 0 if self.query.since is None else _nanoseconds(self.query.since)


@ROUTES.read(
    "/api/v1/runs/{run}/instances/{instance}/logs",
    "instanceLogs",
    Within.RUN,
    media="text/plain",
    events=(("line", LogLineEvent), ("gap", LogGapEvent), ("end", LogEndEvent)),
    refusals=(409, 410),
)
async def _logs(request: web.Request, parameters: LogsQuery) -> web.StreamResponse:
    """Get an attempt's logs as text or server-sent events."""
    if parameters.before is not None:
        _time_ns(parameters.before)  # refuses what is no time, before the response begins
    context = context_of(request)
    run = await context.service.queries.execution(request.match_info["run"])
    name = request.match_info["instance"]
    may_come = parameters.follow and not run.final
    instance, _last = context.service.queries.find_attempt(run, name, None if may_come else parameters.attempt)
    accepted = request.headers.get("Accept", "")
    as_events = sse.CONTENT_TYPE in accepted or (parameters.follow and "text/plain" not in accepted)
    last_id = request.headers.get("Last-Event-ID", "") if as_events else ""
    after = LogCursor.parse(last_id)
    number = _attempt_number(parameters.attempt, last_id, instance, more_comes=may_come and not instance.final)
    if number is None:
        return web.Response(status=204, headers=VARY)  # stops an EventSource from reconnecting
    if after is not None and after.attempt != number:
        after = None
    output = _Output(context, run, name, number or instance.number, parameters, after)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(request.app[sse.FOLLOWERS].place(request))  # before asking another agent
        if 0 < output.number <= instance.number:  # now an error can still be a problem document
            output = await _locate(output, stack)
        if as_events:
            return await sse.stream(request, partial(_send_events, output, stack, request.app[ROW_WATCHERS]), VARY)
        headers = {"Content-Type": "text/plain; charset=utf-8", "Cache-Control": "no-store", **VARY}
        return await sse.lasting(request, headers, partial(_send_text, request, replace(output, after=None), stack))


def _attempt_number(attempt: int | None, last_id: str, instance: Instance, *, more_comes: bool) -> int | None:
    """Return the number of the attempt to send, 0 = the last one, None = the client already has everything.

    Args:
        attempt: the number in the request.
        last_id: the id of the last event that the client received. After the end of an attempt comes the next one.
        instance: the instance with the output.
        more_comes: whether the instance may get another attempt, for which the response waits.
    """
    mark = LogCursor.parse(last_id)
    ended = _END_ID.fullmatch(last_id)
    if ended is None or attempt not in {None, int(ended[1])}:
        return attempt or (mark.attempt if mark is not None else 0)
    if attempt is not None:
        return None
    last = int(ended[1])
    later = [known.number for known in instance.attempts if known.number > last]
    return later[0] if later else last + 1 if more_comes else None


async def _locate(output: _Output, stack: AsyncExitStack) -> _Output:
    """Add the source if it is not known yet. Raises Refusal like `log_location.find`."""
    if output.source is not None:
        return output
    source = await log_location.find(output.context, output.run, output.name, output.number, output.selection, stack)
    return replace(output, source=source)


async def _send_events(output: _Output, stack: AsyncExitStack, watchers: RowWatchers, out: sse.EventStream) -> None:
    """Send `line` and `gap` events, each with an id to resume from, and an `end` event with the attempt's result."""

    async def take(batch: list[Marked]) -> None:
        await out.write(b"".join(_event(record, str(mark)) for mark, record in batch))

    started = await _await_attempt(output, watchers, out.heartbeat)
    if started.number:
        await _pump(_batches(await _locate(started, stack)), take, out.heartbeat)
    instance = started.run.instance(started.name)
    assert instance is not None
    last = started.number or instance.number
    await out.send("end", await _end(started), f"{last}.end")


async def _send_text(
    request: web.Request, output: _Output, stack: AsyncExitStack, response: web.StreamResponse
) -> None:
    """Send the exact bytes of the output. A gap is shown as a separate line."""

    async def take(batch: list[Marked]) -> None:
        data = b"".join(_text(record, timestamps=output.query.timestamps) for _mark, record in batch)
        await sse.write(request, response, data)

    async def idle() -> None:
        if sse.has_left(request):
            raise ConnectionResetError("the client disconnected")

    started = await _await_attempt(output, request.app[ROW_WATCHERS], idle)
    if started.number:
        await _pump(_batches(await _locate(started, stack)), take, idle)


async def _await_attempt(output: _Output, watchers: RowWatchers, idle: Callable[[], Awaitable[None]]) -> _Output:
    """If output is followed, wait until the attempt exists. The returned `number` is 0 if there will be none."""
    if not output.query.follow:
        return output
    queries = output.context.service.queries
    while True:
        changed = watchers.next(output.run.id)
        run = await queries.run(output.run.id)
        instance = run.instance(output.name)
        assert instance is not None
        if instance.number >= max(1, output.number):
            return replace(output, run=run, number=output.number or instance.number)
        if instance.final or run.final:
            return replace(output, run=run, number=0)
        done, _pending = await asyncio.wait([changed], timeout=sse.HEARTBEAT_S)
        if not done:
            await idle()


def _batches(output: _Output) -> AsyncGenerator[list[Marked]]:
    if output.query.before is None:
        return _read(output)
    return _last(_until(output), EARLIER_LINES if output.query.tail is None else output.query.tail)


def _read(output: _Output) -> AsyncGenerator[list[Marked]]:
    context = output.context
    follow = output.query.follow
    source = output.source
    assert source is not None
    if source.agent is not None:
        return context.remote_logs.batches(source.agent, output.selection, follow=follow, first=source.first)
    assert source.directory is not None
    run = output.run.id
    name = output.name
    number = output.number

    def ended() -> bool:
        whole = source.whole or not follow
        return whole or nothing_more_comes(context.service.context.replica, context.worker, run, name, number)

    return log_tail.batches(
        source.directory,
        number,
        ended=ended,
        since_ns=output.since_ns,
        stream=None if output.query.stream is None else Stream(output.query.stream),
        tail=output.tail,
        after=output.after,
    )


async def _until(output: _Output) -> AsyncGenerator[list[Marked]]:
    """Yield the records up to the place that `before` and `skip` give, or all."""
    before = output.query.before
    skip = output.query.skip
    before_ns = math.inf if before is None else _time_ns(before)
    end_ns = before_ns if skip is None else before_ns + 1
    held = deque[Marked]()  # the last lines of the time `before`
    async with aclosing(_read(output)) as batches:
        async for batch in batches:
            found = []
            is_last = False
            for each in batch:
                record = each[1]
                if isinstance(record, Gap) or record.time_ns < before_ns:
                    found.append(each)
                elif record.time_ns >= end_ns:
                    is_last = True
                else:
                    held.append(each)
                    if len(held) > (skip or 0):
                        found.append(held.popleft())
            yield found
            if is_last:
                return


async def _last(batches: AsyncGenerator[list[Marked]], count: int) -> AsyncGenerator[list[Marked]]:
    """Yield the last records as one batch."""
    found: deque[Marked] = deque(maxlen=count)
    async with aclosing(batches):
        async for batch in batches:
            found.extend(batch)
    yield list(found)


async def last_lines(
    context: ApiContext,
    run: Run,
    instance: str,
    number: int,
    stream: Literal["stdout", "stderr"] | None = None,
    *,
    count: int = LAST_LINES,
) -> str:
    """Return the last lines of an attempt's output, wherever it is. Raises Refusal, LogsError."""
    output = _Output(context, run, instance, number, LogsQuery(tail=count, stream=stream), None)
    pieces: deque[bytes] = deque(maxlen=count)
    async with AsyncExitStack() as stack, aclosing(_batches(await _locate(output, stack))) as batches:
        async for batch in batches:
            pieces.extend(_text(record, timestamps=False)[:LAST_LINE_BYTES] for _mark, record in batch)
    return b"".join(pieces).decode(errors="replace")


async def _pump(batches: AsyncGenerator[list[Marked]], take: Take, idle: Callable[[], Awaitable[None]]) -> None:
    """Pass on each batch as it arrives. Call `idle` regularly while there is none."""
    async with aclosing(batches):
        coming = asyncio.ensure_future(anext(batches, None))
        try:
            while True:
                done, _pending = await asyncio.wait([coming], timeout=sse.HEARTBEAT_S)
                if not done:
                    await idle()
                    continue
                batch = coming.result()
                if batch is None:
                    return
                await take(batch)
                coming = asyncio.ensure_future(anext(batches, None))
        finally:
            coming.cancel()
            await asyncio.gather(coming, return_exceptions=True)


def nothing_more_comes(replica: Replica, worker: Worker, run_id: str, name: str, number: int) -> bool:
    """Return whether an attempt's output is complete: the worker has stopped writing, and the run table has its end."""
    if worker.writes(run_id, name, number):
        return False
    run = replica.run(run_id)
    instance = run.instance(name) if run is not None else None
    attempt = instance.attempt(number) if instance is not None else None
    return attempt is None or not attempt.open


async def _end(output: _Output) -> LogEndEvent:
    run = await output.context.service.queries.run(output.run.id)
    instance = run.instance(output.name)
    assert instance is not None
    attempt = instance.attempt(output.number)
    if attempt is None:
        return LogEndEvent(attempt=None, state=instance.state, exit_code=None, reason=instance.reason)
    return LogEndEvent(attempt=attempt.number, state=attempt.state, exit_code=attempt.exit_code, reason=attempt.reason)


def _event(record: LogLine | Gap, event_id: str) -> bytes:
    if isinstance(record, Gap):
        gap = LogGapEvent(missing_segments=record.missing_segments, damaged_bytes=record.damaged_bytes)
        return sse.encoded("gap", gap, event_id)
    return sse.encoded("line", _line(record), event_id)


def _line(record: LogLine) -> LogLineEvent:
    text, is_text = _decoded(record.data)
    return LogLineEvent(
        time=timestamp(record.time_ns),
        stream=record.stream,
        text=text,
        partial=record.partial,
        base64=None if is_text else base64.b64encode(record.data).decode(),
    )


@ROUTES.read("/api/v1/runs/{run}/instances/{instance}/logs/search", "searchLogs", Within.RUN, refusals=(409, 410))
async def _search(request: web.Request, sent: LogSearchQuery) -> LogSearchAnswer:
    """Search an attempt's full log.

    Search the whole output of an attempt, wherever it is.
    """
    context = context_of(request)
    name = request.match_info["instance"]
    run = await context.service.queries.run(request.match_info["run"])
    _instance, attempt = context.service.queries.find_attempt(run, name, sent.attempt)
    if attempt is None:
        return LogSearchAnswer(total=0, matches=[])
    selection = LogsQuery(stream=sent.stream, before=sent.before, skip=sent.skip)
    output = _Output(context, run, name, attempt.number, selection, None)
    search = LogSearch(sent.q, sent.limit, sent.around)
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(request.app[sse.FOLLOWERS].place(request))
        async with aclosing(_until(await _locate(output, stack))) as batches:
            async for batch in batches:
                for _mark, record in batch:
                    if isinstance(record, LogLine):
                        search.add(record)
    around = None
    if search.after:
        around = LogContextView(lines=[*map(_line, (*search.before, *search.after))], match=len(search.before))
    return LogSearchAnswer(total=search.total, matches=[*map(_line, search.matches)], context=around)


def _decoded(data: bytes) -> tuple[str, bool]:
    try:
        return data.decode(), True
    except UnicodeDecodeError:
        return data.decode(errors="replace"), False


def _text(record: LogLine | Gap, *, timestamps: bool) -> bytes:
    if isinstance(record, Gap):
        extent = f"{record.missing_segments} segments" if record.missing_segments else f"{record.damaged_bytes} bytes"
        return f"--- output is missing here: {extent} ---\n".encode()
    head = f"{timestamp(record.time_ns)} {record.stream} ".encode() if timestamps else b""
    return head + record.data + (b"" if record.partial and not timestamps else b"\n")


def _nanoseconds(at: datetime) -> int:
    """Convert a time exactly. A float of seconds would be wrong by some hundred nanoseconds."""
    since_epoch = at - datetime(1970, 1, 1, tzinfo=UTC)
    return ((since_epoch.days * 86_400 + since_epoch.seconds) * 10**6 + since_epoch.microseconds) * 1000


def _time_ns(text: str) -> int:
    """Convert the time of a line back. Raises Refusal("invalid")."""
    seconds, _dot, fraction = text.removesuffix("Z").partition(".")
    try:
        return _nanoseconds(datetime.fromisoformat(f"{seconds}+00:00")) + int(fraction.ljust(9, "0"))
    except ValueError as error:
        raise Refusal("invalid", f"query: `before` is not a valid timestamp: {text!r}", 400) from error


def timestamp(time_ns: int) -> str:
    """Return a time in RFC 3339 with nanoseconds."""
    seconds, nanoseconds = divmod(time_ns, 10**9)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{nanoseconds:09d}Z"
