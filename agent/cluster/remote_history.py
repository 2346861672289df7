"""The history of an ephemeral agent: it copies no finished runs, and sends each query to a durable agent (P6).

A request names a reading method of `History`. Arguments and result are encoded by the method's type hints. The file on
this agent has only the runs that ended since it joined. It serves look-ups of these, such as those of the worker.
"""

from __future__ import annotations

import asyncio
import inspect
import zlib
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Any, Final, get_args, get_origin, get_type_hints

import msgspec

from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.store.errors import HistoryError
from agent.store.history.history import History, HistoryGap, HistoryRow, RunFilter
from consensus.messages import NONE
from transport.frames import Lane

REMOTE: Final = frozenset(
    {
        *("get", "find", "find_pipelines", "runs_of", "list", "last", "part", "tail", "thinned_until_ms"),
        *("newest", "durations", "run_of_tick", "runs_of_ticks", "summaries", "summaries_after", "counts", "among"),
    }
)
ASK_S: Final = 10.0  # for each agent
QUERY_S: Final = 30.0  # for all of them
CATCH_UP_S: Final = 3.0
PAGE_RUNS: Final = 100  # in one response, so that it fits into a frame


class QueryHistory(Request, frozen=True):
    """Request to call a method of `REMOTE`, once the receiver's history has all runs up to this log index."""

    method: str
    arguments: dict[str, msgspec.Raw]
    index: int


class QueryResult(Response, frozen=True):
    """The compressed result. index: of the sender's table. gaps: finished runs that no agent has."""

    packed: bytes
    index: int
    gaps: tuple[HistoryGap, ...]


class RemoteHistory(History):
    """A history whose queries go to durable agents after `connect`. They block, so call them in a thread."""

    _cluster: tuple[Replica, Calls, asyncio.AbstractEventLoop] | None = None
    _source = NONE  # the node that sent the last result
    _lost: tuple[HistoryGap, ...] = ()

    def connect(self, replica: Replica, calls: Calls) -> None:
        """Send queries to other agents from now on."""
        self._cluster = replica, calls, asyncio.get_running_loop()

    @property
    def gaps(self) -> tuple[HistoryGap, ...]:
        """The gaps of the agent that sent the last result."""
        return self._lost

    @property
    def missing(self) -> tuple[HistoryGap, ...]:
        """Nothing, because only agents with a complete history respond."""
        return ()

    def get(self, run_id: str) -> HistoryRow | None:
        """See `History`. A record on this disk is the latest one if the log has had no gap since."""
        row = super().get(run_id)
        if row is not None and all(gap.to < row.position for gap in super().gaps):
            return row
        found: HistoryRow | None = self._query("get", run_id)
        return found

    def list(self, filter: RunFilter, limit: int, cursor: str | None = None) -> tuple[Any, str | None]:  # noqa: A002 - as in History
        """See `History`."""
        rows, cursor = self._query("list", filter, min(limit, PAGE_RUNS), cursor)
        while cursor is not None and len(rows) < limit:
            more, cursor = self._query("list", filter, min(limit - len(rows), PAGE_RUNS), cursor)
            rows += more
        return rows, cursor

    def _query(self, method: str, *args: Any, **kwargs: Any) -> Any:
        """Return the result of a method on a durable agent. Raises HistoryError."""
        local = getattr(History, method)
        if self._cluster is None:
            return local(self, *args, **kwargs)
        _self, *given = inspect.signature(local).bind(self, *args, **kwargs).arguments.items()
        arguments = {name: msgspec.Raw(_encode(value)) for name, value in given}
        sent = asyncio.run_coroutine_threadsafe(self._request(method, arguments), self._cluster[2])
        try:
            packed = sent.result(QUERY_S)
        except TimeoutError as error:
            sent.cancel()
            raise _unavailable(f"no response within {QUERY_S:g} s") from error
        return msgspec.msgpack.decode(zlib.decompress(packed), type=_types(method)["return"])

    async def _request(self, method: str, arguments: dict[str, msgspec.Raw]) -> bytes:
        assert self._cluster is not None
        replica, calls, _loop = self._cluster
        request = QueryHistory(method, arguments, replica.history_index)
        why = "none is known yet"
        for node in self._durable(replica):
            try:
                result = await calls.request(node, request, QueryResult, timeout_s=ASK_S, lane=Lane.BULK)
            except Refusal as refusal:
                why = f"{replica.name_of(node)}: {refusal.message}"
                continue
            self._source = node
            self._lost = result.gaps
            if replica.leader != NONE:  # readers expect no history that is newer than the table
                await replica.wait_applied(result.index, CATCH_UP_S)
            return result.packed
        raise _unavailable(why)

    def _durable(self, replica: Replica) -> Iterator[int]:
        """Yield the durable agents in the order to ask: the last source, followers, the leader, lost agents."""
        node = replica.driver.node
        rows = [row for row in replica.table.rows.agents.values() if not row.ephemeral]
        rows.sort(key=lambda row: (row.lost, row.node != self._source, row.node == node.leader, row.node ^ node.id))
        return (row.node for row in rows)


def _sending(method: str) -> Callable[..., Any]:
    return lambda self, *args, **kwargs: self._query(method, *args, **kwargs)


for _method in REMOTE - vars(RemoteHistory).keys():
    setattr(RemoteHistory, _method, _sending(_method))


def serve_history(replica: Replica, calls: Calls) -> None:
    """Respond to the queries of ephemeral agents from now on."""

    def call(request: QueryHistory) -> bytes:
        types = _types(request.method)
        given = {name: msgspec.msgpack.decode(raw, type=types[name]) for name, raw in request.arguments.items()}
        return zlib.compress(_encode(getattr(replica.history, request.method)(**given)), 1)

    async def respond(_sender: Sender, request: QueryHistory) -> QueryResult:
        if request.method not in REMOTE or request.arguments.keys() - _types(request.method).keys():
            raise Refusal("unknown_question", f"its release does not support the query {request.method}", 501)
        if not await replica.wait_applied(request.index, CATCH_UP_S) or replica.history.missing:
            raise Refusal("history_incomplete", "it is still copying finished runs", 503)
        await replica.history_settled()
        try:
            packed = await asyncio.to_thread(call, request)
        except HistoryError as error:
            raise Refusal("unavailable", str(error), 503) from error
        return QueryResult(packed, replica.applied_index, replica.history.gaps)

    calls.serve(QueryHistory, respond)


def _encode(value: object) -> bytes:
    return msgspec.msgpack.encode(value, enc_hook=list)  # for iterators


@cache
def _types(method: str) -> dict[str, Any]:
    """Return the types of a method's parameters and result, as they can be decoded."""
    hints = get_type_hints(getattr(History, method))
    return {name: list[*get_args(hint)] if get_origin(hint) is Iterable else hint for name, hint in hints.items()}  # type: ignore[misc]


def _unavailable(why: str) -> HistoryError:
    return HistoryError(f"this ephemeral agent reads finished runs from durable agents, but none responded ({why})")
