"""The large values of Python functions: on a majority before their attempt's end is reported.

An agent that lacks a value pulls it piece by piece, and checks each piece (P9). See docs/design/data.md#values.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

import msgspec

from agent.cluster.blob_replication import PIECE_BYTES as PART_BYTES
from agent.cluster.blob_replication import PIECES_AT_ONCE as PARTS_AT_ONCE
from agent.cluster.blob_replication import SPREAD_S, is_majority
from agent.cluster.local_values import LocalValues, ValueLimits
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.cluster.storage_reports import StorageReports
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.store.disk_budget import MIB, RESERVE_BYTES, Needs
from agent.store.errors import BlobMissing, NoRoom, ValueGone
from agent.store.values import Opener, ValueStore, crc32c_of, is_intact
from agent.util.notify import Notify
from agent.util.value_file import PIECE_BYTES, Header, Held, Kind, blob_of, hash_of, header_of, span_of
from transport.frames import Lane

log = logging.getLogger(__name__)

READING_MAX: Final = 4  # pieces at a time (P12)
SLOWEST_BYTES_S: Final = MIB  # of a copy between two agents
AGAIN_S: Final = 2.0  # while too few agents respond
CATCH_UP_S: Final = 60.0  # between two searches for missing values
STORE_MS: Final = 300_000  # how long a value waits for unreachable agents, if others have no room for it
LISTED_MAX: Final = 100
UNKNOWN_CAUSE: Final = "the agents have deleted it by values-keep or values-max, or were restored from a snapshot"


class GetValue(Request, frozen=True):
    """Request for a part of a value. check: its piece has arrived damaged, so the receiver checks its own."""

    id: str
    offset: int
    check: bool = False


class ValuePart(Response, frozen=True):
    """Response with a part of a value."""

    data: bytes


class HoldValue(Request, frozen=True):
    """Request to have a value on disk. The receiver pulls it."""

    held: Held


class FindValues(Request, frozen=True):
    """Request for the state of some values."""

    ids: tuple[str, ...]


class FoundValues(Response, frozen=True):
    """Response for each value. None: the agent has it. Else why it has deleted it, or "" if it does not know."""

    causes: tuple[str | None, ...]


class DescribeValue(Request, frozen=True):
    """Request for a value of which the sender knows only the ID."""

    id: str


class DescribedValue(Response, frozen=True):
    """Response with a value. If the agent lacks it, `cause` is as in `FoundValues`."""

    held: Held | None
    cause: str


class ListValues(Request, frozen=True):
    """Request for the newest values that the sender lacks, and for which it has room."""

    has: tuple[str, ...]
    since_ms: int
    room: int


class ListedValues(Response, frozen=True):
    """Response with values."""

    values: tuple[Held, ...] = ()


class Values:
    """The large values of this agent, and access to those of the others. calls: None = the agent is alone."""

    def __init__(
        self, store: ValueStore, stored: Sequence[Held], replica: Replica, calls: Calls | None, limits: ValueLimits
    ) -> None:
        self.local = LocalValues(store, stored, replica, limits)
        self.reports = StorageReports(self.local, replica, calls)
        self._store = store
        self._replica = replica
        self._calls = calls
        self._offered: dict[str, Callable[[int, int], bytes]] = {}  # values that the others pull from a task's file
        self._pulling: set[str] = set()
        self._declined: set[str] = set()  # artifacts of other agents that the limits here would evict first
        self._fetching = asyncio.Lock()
        self.missing_count = 0 if calls is None else 1  # until it has fetched from a majority; a learner waits for that
        self._changed = Notify()
        self._reading = asyncio.Semaphore(READING_MAX)
        if calls is not None:
            calls.serve(GetValue, self._get)
            calls.serve(HoldValue, self._hold)
            calls.serve(FindValues, self._find)
            calls.serve(DescribeValue, self._describe)
            calls.serve(ListValues, self._list)

    # -- storing -------------------------------------------------------------------------------------------------------

    async def store(self, held: Held, read: Callable[[int, int], bytes], opener: Opener | None = None) -> Held:
        """Store a new value here, or without room on the other agents. Raises ValueGone.

        Args:
            held: the value. It is returned with its checksums.
            read: returns the bytes at an offset, up to a size. It blocks, and raises ValueGone or OSError.
            opener: see `LocalValues.put`.
        """
        offsets = range(0, held.size, PIECE_BYTES)
        try:
            pieces = (await asyncio.to_thread(read, at, PIECE_BYTES) for at in offsets)
            return await self.local.put(held, pieces, opener)
        except NoRoom as error:
            if self._calls is None or not self._durable():
                raise
            self.local.remember([held.id], str(error))
        self._offered[held.id] = read
        try:
            checksums = (crc32c_of(read(at, PIECE_BYTES)) for at in offsets)
            held = msgspec.structs.replace(held, pieces=await asyncio.to_thread(tuple, checksums))
            while True:  # `spread` gives up after STORE_MS
                with suppress(Refusal):
                    await self.spread(held)
                    return held
                await asyncio.sleep(AGAIN_S)
        except OSError as error:
            raise ValueGone(f"its file cannot be read: {error.strerror or error}") from error
        finally:
            del self._offered[held.id]

    async def spread(self, held: Held) -> None:
        """Wait until a majority of the voters has a value. Raises ValueGone, and Refusal if it may succeed later."""
        node = self._replica.driver.node.id
        config = self._replica.driver.node.config
        holders = {node} if held.id in self.local.held else set()
        refused = {} if holders else {node: self.local.causes.get(held.id, UNKNOWN_CAUSE)}
        # A learner gets it too, because it may be about to replace a voter.
        others = {*config.voters.incoming, *config.voters.outgoing, *self._durable()} - {node} if self._calls else ()
        requests = {asyncio.create_task(self._request_hold(other, held)) for other in sorted(others)}
        try:
            await asyncio.sleep(0)  # the requests are sent
            while requests and not is_majority(config, holders):
                done, requests = await asyncio.wait(requests, return_when=asyncio.FIRST_COMPLETED)
                for other, refusal in (task.result() for task in done):
                    if refusal is None:
                        holders.add(other)
                    elif refusal.code == "not_held" and other in config.voters:
                        refused[other] = refusal.message
        finally:
            for task in requests:  # their agents go on by themselves
                task.cancel()
        if is_majority(config, holders) or (holders and not others):
            return
        is_possible = bool(others) and is_majority(config, {node, *others} - refused.keys())
        if refused and (not is_possible or self._replica.clock_ms() > held.at_ms + STORE_MS):
            cause = next(iter(refused.values()))
            if held.kind is not Kind.UPLOAD or held.is_unclaimed:  # else an earlier run may need this copy
                await self.local.remove([held], cause)
            raise ValueGone(cause)
        raise Refusal("no_majority", "too few agents are reachable to store the value", 503, retry_after_s=1)

    async def rename(self, staged: Held, upload_id: str) -> Held:
        """Give an upload that has just arrived here its final ID, and return it. Raises ValueGone."""
        async with self._only_writer(upload_id):
            upload = msgspec.structs.replace(staged, id=upload_id, at_ms=self._replica.clock_ms())
            return await self.local.rename(staged, upload)

    async def renew(self, upload: Held) -> None:
        """Wait until a majority has an upload with its new time and run. Raises as `spread`, and BlobMissing."""
        with suppress(NoRoom):  # the others can be a majority
            await self._copy(upload)
        await self.spread(upload)

    async def _request_hold(self, node: int, held: Held) -> tuple[int, Refusal | None]:
        assert self._calls is not None
        timeout_s = SPREAD_S + held.size / SLOWEST_BYTES_S
        try:
            await self._calls.request(node, HoldValue(held), ListedValues, timeout_s=timeout_s, lane=Lane.BULK)
        except Refusal as refusal:
            return node, refusal
        return node, None

    async def _hold(self, sender: Sender, request: HoldValue) -> ListedValues:
        try:
            await self._copy(request.held, sender.node)
        except ValueGone as error:
            raise Refusal("not_held", str(error), 507) from error
        except BlobMissing as error:
            raise Refusal("unreachable", str(error), 503, retry_after_s=1) from error
        return ListedValues()

    async def _copy(self, held: Held, *nodes: int) -> None:
        """Store a value of other agents. nodes: some that have it. Raises ValueGone, BlobMissing."""
        async with self._only_writer(held.id):
            if held.id not in self.local.held:
                await self.local.put(held, self._range(held, 0, held.size, [*nodes]))
            elif held.kind is Kind.UPLOAD:
                await self.local.renew(held)

    @asynccontextmanager
    async def _only_writer(self, value_id: str) -> AsyncIterator[None]:
        """Wait until nothing else writes a value's file here, and keep it so during the block."""
        while value_id in self._pulling:
            await asyncio.shield(self._changed.next())
        self._pulling.add(value_id)
        try:
            yield
        finally:
            self._pulling.discard(value_id)
            self._changed.notify()

    # -- reading -------------------------------------------------------------------------------------------------------

    async def content(self, blob: bytes, position: int | None = None) -> AsyncIterator[bytes]:
        """Yield the file of the value with this outputs blob, in pieces.

        position: of an item of a split list, to get only its element.

        Raises ValueGone, and BlobMissing while too few agents are reachable.
        """
        header = header_of(blob)
        assert header is not None
        if header.gone:
            raise ValueGone(header.gone)
        offset, size = span_of(header, blob, position)
        if header.url:
            yield blob_of(Header(url=header.url, offset=offset, size=size, hash=hash_of(header, blob, position)))
        else:
            async for piece in self.part(blob, offset, size):
                yield piece

    async def part(self, blob: bytes, offset: int, size: int) -> AsyncIterator[bytes]:
        """Yield a range of the file of a value that is neither gone nor in a store. Raises as `content`."""
        header = header_of(blob)
        assert header is not None
        if header.held is None:
            yield blob[offset : offset + size]
        else:
            async for piece in self._range(header.held, offset, size, []):
                yield piece

    def read(self, held: Held, offset: int, size: int) -> AsyncIterator[bytes]:
        """Yield a range of a value. Raises as `content`."""
        return self._range(held, offset, size, [])

    async def find(self, value_id: str) -> Held:
        """Return the value with an ID. Raises ValueGone, and BlobMissing while too few agents are reachable."""
        if (held := self.local.held.get(value_id)) is not None:
            return held
        me = self._replica.driver.node
        causes = {me.id: self.local.causes.get(value_id, "")}
        if self._calls is not None:
            requests = [asyncio.create_task(self._request_description(node, value_id)) for node in self._durable()]
            try:
                for request in asyncio.as_completed(requests):
                    with suppress(Refusal):
                        node, described = await request
                        if described.held is not None:
                            return described.held
                        causes[node] = described.cause
            finally:
                for task in requests:
                    task.cancel()
            if not is_majority(me.config, {*causes}):
                raise BlobMissing("too few agents are reachable to find the file")
        raise ValueGone(next(filter(None, causes.values()), UNKNOWN_CAUSE))

    async def _request_description(self, node: int, value_id: str) -> tuple[int, DescribedValue]:
        assert self._calls is not None
        return node, await self._calls.request(node, DescribeValue(value_id), DescribedValue, lane=Lane.BULK)

    async def _describe(self, _sender: Sender, request: DescribeValue) -> DescribedValue:
        return DescribedValue(self.local.held.get(request.id), self.local.causes.get(request.id, ""))

    async def _range(self, held: Held, offset: int, size: int, nodes: list[int]) -> AsyncIterator[bytes]:
        """Yield a range of a value. nodes: some that have it."""
        for number in range(offset // PIECE_BYTES, -(-(offset + size) // PIECE_BYTES)):
            async with self._reading:
                piece = await self.local.piece(held, number) or await self._pulled_piece(held, number, nodes)
            start = offset - number * PIECE_BYTES
            yield piece[max(0, start) : start + size]

    async def _pulled_piece(self, held: Held, number: int, nodes: list[int]) -> bytes:
        """Return a piece from the first of `nodes` that has it. Fills that list, if none of them has."""
        for _ in range(2):
            while nodes:
                with suppress(Refusal):
                    if piece := await self._piece_of(nodes[0], held, number):
                        return piece
                del nodes[0]
            responses = {node: causes[0] for node, causes in (await self._ask([held])).items()}
            if cause := self._cause(held, responses):
                raise ValueGone(cause)
            nodes += (node for node, known in responses.items() if known is None)
        raise BlobMissing(f"the value of the run {held.run} is on no reachable agent")

    async def _piece_of(self, node: int, held: Held, number: int) -> bytes | None:
        """Return a piece from a node; None if it is damaged there. Raises Refusal."""
        assert self._calls is not None
        offsets = range(number * PIECE_BYTES, min((number + 1) * PIECE_BYTES, held.size), PART_BYTES)
        parts: list[ValuePart] = []
        for at in range(0, len(offsets), PARTS_AT_ONCE):
            asked = (GetValue(held.id, offset) for offset in offsets[at : at + PARTS_AT_ONCE])
            parts += await asyncio.gather(*(self._calls.request(node, one, ValuePart, lane=Lane.BULK) for one in asked))
        piece = b"".join(part.data for part in parts)
        if await asyncio.to_thread(is_intact, piece, held.pieces[number]):
            return piece
        await self._calls.request(node, GetValue(held.id, offsets[0], check=True), ValuePart, lane=Lane.BULK)
        return None

    async def _get(self, _sender: Sender, request: GetValue) -> ValuePart:
        if (held := self.local.held.get(request.id)) is not None and request.check:
            await self.local.piece(held, request.offset // PIECE_BYTES)
        with suppress(OSError, ValueGone):
            if (read := self._offered.get(request.id)) is not None and not request.check:
                return ValuePart(await asyncio.to_thread(read, request.offset, PART_BYTES))
            if request.id in self.local.held:
                return ValuePart(await asyncio.to_thread(self._store.read, request.id, request.offset, PART_BYTES))
        raise Refusal("blob_missing", "this agent does not have the value", 404)

    # -- gone values ---------------------------------------------------------------------------------------------------

    async def causes(self, headers: Sequence[Header]) -> list[str]:
        """Return why each value is gone; "" if an agent has it, or too few agents are reachable to know."""
        lacking = [one.held for one in headers if one.held is not None and one.held.id not in self.local.held]
        responses = await self._ask(lacking) if lacking else {}
        found = {
            held.id: self._cause(held, {node: causes[number] for node, causes in responses.items()})
            for number, held in enumerate(lacking)
        }
        return [found.get(one.held.id, "") if one.held is not None else one.gone for one in headers]

    async def _ask(self, values: Sequence[Held], nodes: Sequence[int] = ()) -> dict[int, tuple[str | None, ...]]:
        """Return what the reachable durable agents, or some nodes, know of some values, by node."""
        request = FindValues(tuple(held.id for held in values))
        responses = {}

        async def ask(calls: Calls, node: int) -> None:
            with suppress(Refusal):
                responses[node] = (await calls.request(node, request, FoundValues, lane=Lane.BULK)).causes

        if self._calls is not None:
            await asyncio.gather(*(ask(self._calls, node) for node in nodes or self._durable()))
        return responses

    def _durable(self) -> list[int]:
        """Return the nodes of the other agents that keep values."""
        me = self._replica.driver.node
        rows = self._replica.table.rows.agents.values()
        return sorted(me.config.members - {me.id} - {row.node for row in rows if row.ephemeral or row.lost})

    def _cause(self, held: Held, responses: dict[int, str | None]) -> str:
        """Return why a value that this agent lacks is gone. A majority had it, so a majority must have responded."""
        me = self._replica.driver.node
        if None in responses.values() or (self._calls and not is_majority(me.config, {me.id, *responses})):
            return ""
        known = next(filter(None, (self.local.causes.get(held.id), *responses.values())), "")
        return known or (self.local.expiry if held.at_ms < self.local.oldest_ms else UNKNOWN_CAUSE)

    async def _find(self, _sender: Sender, request: FindValues) -> FoundValues:
        here = self.local.held.keys() | self._offered.keys()
        return FoundValues(tuple(None if one in here else self.local.causes.get(one, "") for one in request.ids))

    # -- in the background ---------------------------------------------------------------------------------------------

    async def run_forever(self) -> None:
        """Keep the limits, and fetch the values that this agent lacks. Ends when cancelled."""
        async with asyncio.TaskGroup() as group:
            if self._calls is not None:
                group.create_task(self._catch_up_forever(), name="missing values")
            await self.local.run_forever()

    async def _catch_up_forever(self) -> None:
        while not self._replica.table.rows.agents:
            await asyncio.shield(self._replica.changed())
        while True:
            rows = self._replica.table.rows
            me = self._replica.driver.node
            is_ephemeral = any(row.node == me.id and row.ephemeral for row in rows.agents.values())
            # After the first pass a tenth of the room stays free, so that evicted values do not come back.
            bytes_max = self.local.limits.bytes_max if self.missing_count else self.local.limits.bytes_max * 9 // 10
            if is_ephemeral or is_majority(me.config, {me.id, *await self._fetch(bytes_max)}):  # each is on a majority
                self.missing_count = 0
            await asyncio.sleep(AGAIN_S if self.missing_count else CATCH_UP_S)

    async def fetch_all(self) -> None:
        """Fetch the values of all other agents, as far as there is room. Raises BlobMissing if one does not respond."""
        responded = await self._fetch(self.local.limits.bytes_max)
        if silent := {*self._durable()} - responded:
            raise BlobMissing(f"{self._replica.name_of(min(silent))} has not sent its values")

    async def unknown_to(self, nodes: Sequence[int]) -> list[Held]:
        """Return the values of this agent that none of some nodes has, or has deleted by its limits."""
        own = self.local.stored
        responses = [*(await self._ask(own, nodes)).values()] if own else []
        return [held for number, held in enumerate(own) if all(causes[number] == "" for causes in responses)]

    async def _fetch(self, bytes_max: int) -> set[int]:
        """Copy the values of the other agents up to a limit, and return the nodes that have sent theirs."""
        responded = set()
        for node in self._durable():
            try:
                async with self._fetching:
                    while await self._catch_up(node, bytes_max):
                        pass
                responded.add(node)
            except (Refusal, BlobMissing, OSError) as error:
                log.debug("missing values were not fetched", extra={"node": node, "error": str(error)})
        return responded

    async def _catch_up(self, node: int, bytes_max: int) -> bool:
        """Copy values of a node, and return whether it may have more."""
        assert self._calls is not None
        room = min(bytes_max - self.local.used_bytes, await self.local.spare_bytes() - RESERVE_BYTES[0])
        if room < MIB:
            return False
        request = ListValues((*self.local.held, *self._declined), self.local.oldest_ms, room)
        listed = (await self._calls.request(node, request, ListedValues, lane=Lane.BULK)).values
        for held in listed:
            try:
                await self._copy(held, node)
            except ValueGone as error:  # there is no room, or the other agent has just deleted it
                if held.kind is Kind.ARTIFACT and isinstance(error, NoRoom):
                    self._declined.add(held.id)
                    self.local.remember([held.id], str(error))
        self._declined.intersection_update(self.local.causes)  # P12
        has_progressed = any(held.id in self.local.held or held.id in self._declined for held in listed)
        return len(listed) == LISTED_MAX and has_progressed

    async def _list(self, _sender: Sender, request: ListValues) -> ListedValues:
        found = list[Held]()
        room = request.room
        needs = await self.local.needs() if self.local.held.keys() - request.has else Needs()
        lacking = map(self.local.held.__getitem__, self.local.held.keys() - request.has)
        for held in sorted(lacking, key=lambda held: -held.at_ms):
            has_expired = self.local.has_expired(held) if held.is_unclaimed else held.at_ms < request.since_ms
            is_kept = not has_expired or needs(held)
            if is_kept and held.size <= room and len(found) < LISTED_MAX:
                found.append(held)
                room -= held.size
        return ListedValues(tuple(found))
