"""Output on other agents: this agent reads it in parts and passes it on to the client.

No connection state is kept between two parts. Each request names the cursor from which to resume.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Final

import msgspec

from agent.api import log_tail
from agent.api.log_tail import LogCursor, Looks, Marked
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.rows.agent_rows import Agent
from agent.store.errors import LogsError
from agent.store.logs import LogStore
from executors.base import LogLine, Stream
from executors.log_segments import Gap, Segments
from transport.frames import Lane

PART_BYTES: Final = 512 * 1024
PART_RECORDS: Final = 2048
POLL_S: Final = 0.3
APPLY_S: Final = 5.0  # to apply the entry with the attempt that the asking agent has seen
ASK_S: Final = 15.0
LOOKS: Final = Looks(per_s=200)  # each poll is a request to another agent


class OutputSelection(msgspec.Struct, array_like=True, frozen=True):
    """Selects the output of an attempt. The fields are as in `log_tail.batches`.

    after: the text of a cursor, "" = from the beginning.
    """

    run: str
    instance: str
    attempt: int
    since_ns: int
    stream: str
    tail: int
    after: str


class ReadLog(Request, frozen=True):
    """Requests the next part of an attempt's output. index: the log index at which the asking agent saw the attempt."""

    wanted: OutputSelection
    index: int


class Record(msgspec.Struct, array_like=True, frozen=True):
    """A line, or a gap if `stream` is empty.

    numbers: (time_ns, partial) of a line, (missing segments, damaged bytes) of a gap.
    """

    mark: str
    stream: str
    numbers: tuple[int, int]
    data: bytes = b""


class Part(Response, frozen=True):
    """A part of an attempt's output. ended: whether these are the last records."""

    records: tuple[Record, ...]
    ended: bool


class RemoteLogs:
    """Reads output on other agents, and serves this agent's output to them."""

    def __init__(
        self,
        calls: Calls,
        replica: Replica,
        logs: LogStore,
        ended: Callable[[str, str, int], bool],
        missing: Callable[[str, str, int], Awaitable[Refusal]],
    ) -> None:
        """Serve this agent's output. The last two functions take (run, instance, number).

        Args:
            calls: sends and receives requests between agents.
            replica: this agent's run table.
            logs: this agent's logs.
            ended: returns whether nothing more will be written to an attempt's log.
            missing: returns the refusal for a log that no longer exists.
        """
        self._missing = missing
        self._calls = calls
        self._replica = replica
        self._logs = logs
        self._ended = ended
        calls.serve(ReadLog, self._serve)

    async def batches(
        self, agent: Agent, selection: OutputSelection, *, follow: bool, first: Part | None = None
    ) -> AsyncGenerator[list[Marked]]:
        """Yield records like `log_tail.batches`, but from another agent. Raises Refusal like `part`.

        first: a part that was already received.
        """
        with LOOKS.follower():
            while True:
                part = first or await self.part(agent, selection)
                first = None
                selection = msgspec.structs.replace(selection, tail=-1)  # `tail` is only for the first part
                if part.records:
                    yield [_marked(record) for record in part.records]
                    selection = msgspec.structs.replace(selection, after=part.records[-1].mark)
                elif part.ended or not follow:
                    return
                else:
                    await asyncio.sleep(LOOKS.pause_s(POLL_S))

    async def part(self, agent: Agent, selection: OutputSelection) -> Part:
        """Return the next part. Raises Refusal if the agent does not respond (503) or is lost (409)."""
        question = ReadLog(selection, self._replica.applied_index)
        try:
            return await self._calls.request(agent.node, question, Part, timeout_s=ASK_S, lane=Lane.BULK)
        except Refusal as refusal:
            if refusal.code not in {"unreachable", "no_answer"}:
                raise
            row = self._replica.table.rows.agents.get(agent.id)
            is_lost = row is None or row.lost
            state = "is lost" if is_lost else "is not responding"
            text = f"the output is on agent {agent.id}, which {state}; try again when the agent is back"
            if is_lost:  # that may take days, so clients that follow the run must not retry
                raise Refusal("output_away", text, 409) from refusal
            raise Refusal("unreachable", text, 503, retry_after_s=1) from refusal

    async def _serve(self, _sender: Sender, read_request: ReadLog) -> Part:
        selection = read_request.wanted
        if (
            min(selection.attempt, selection.since_ns) < 0
            or selection.tail < -1
            or selection.stream not in {"", *Stream}
        ):
            raise Refusal("invalid", "invalid request for an attempt's output", 422)
        if not await self._replica.wait_applied(read_request.index, APPLY_S):
            raise Refusal(
                "unreachable", "the agent that holds the output has not caught up yet; try again", 503, retry_after_s=1
            )
        attempt = (selection.run, selection.instance, selection.attempt)
        ended = self._ended(*attempt)  # checked first, so that the read is complete
        try:
            async with self._logs.opened(attempt) as segments:
                if segments is None and ended:
                    raise await self._missing(*attempt)
                return Part(() if segments is None else await _next_records(segments, selection), ended)
        except LogsError as error:
            raise Refusal("logs", str(error), 500) from error


async def _next_records(segments: Segments, selection: OutputSelection) -> tuple[Record, ...]:
    """Return the records of the next part. Raises LogsError."""
    records: list[Record] = []
    size = 0
    batches = log_tail.batches(
        segments,
        selection.attempt,
        ended=lambda: True,
        since_ns=selection.since_ns,
        stream=Stream(selection.stream) if selection.stream else None,
        tail=selection.tail if selection.tail >= 0 else None,
        after=LogCursor.parse(selection.after),
    )
    async with aclosing(batches):
        async for batch in batches:
            records += [_record(*marked) for marked in batch]
            size += sum(len(marked[1].data) for marked in batch if isinstance(marked[1], LogLine))
            if size >= PART_BYTES or len(records) >= PART_RECORDS:
                break
    return tuple(records)


def _record(mark: LogCursor, line: LogLine | Gap) -> Record:
    if isinstance(line, Gap):
        return Record(str(mark), "", (line.missing_segments, line.damaged_bytes))
    return Record(str(mark), line.stream, (line.time_ns, int(line.partial)), line.data)


def _marked(record: Record) -> Marked:
    mark = LogCursor.parse(record.mark)
    assert mark is not None  # the other agent made it with `str`
    first, second = record.numbers
    if not record.stream:
        return mark, Gap(missing_segments=first, damaged_bytes=second)
    return mark, LogLine(time_ns=first, stream=Stream(record.stream), data=record.data, partial=bool(second))
