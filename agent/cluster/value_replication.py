"""The large values of Python functions: on a majority before their attempt's end is reported, and within limits.

An agent that lacks a value pulls it piece by piece, and checks each piece (P9). See docs/design/values.md.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import AsyncIterable, AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

import msgspec

from agent.cluster.blob_replication import PIECE_BYTES as PART_BYTES
from agent.cluster.blob_replication import PIECES_AT_ONCE as PARTS_AT_ONCE
from agent.cluster.blob_replication import SPREAD_S, is_majority
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.jobspec.timing import duration
from agent.replication.replica import Replica
from agent.store.errors import BlobMissing, NoRoom, ValueGone
from agent.store.value_eviction import Demand, DemandOf, Needs, demands, evicted
from agent.store.values import ValueStore
from agent.util.notify import Notify
from agent.util.pacing import in_slices
from agent.util.value_file import PIECE_BYTES, Header, Held, blob_of, hash_of, header_of, span_of
from transport.frames import Lane

log = logging.getLogger(__name__)

LEVEL: Final = 19  # the feature level from which all agents keep values
MIB: Final = 1024 * 1024
READING_MAX: Final = 4  # pieces at a time (P12)
SLOWEST_BYTES_S: Final = MIB  # of a copy between two agents
CHECK_S: Final = 2.0  # between two checks of the limits
CATCH_UP_S: Final = 60.0  # between two searches for missing values
RESERVE_BYTES: Final = (64 * MIB, 1024 * MIB)  # the bounds of the free space that values leave: a 20th of the disk
STORE_MS: Final = 300_000  # how long a value waits for unreachable agents, if others have no room for it
SPARE_MAX: Final = 5000  # P12: spare files can be tiny, and `ListValues` names every file
LISTED_MAX: Final = 100
CAUSES_MAX: Final = 10_000  # deleted values whose cause is remembered
CURE: Final = "raise that, lower the --parallel of a backfill, or give the job a store"
UNKNOWN_CAUSE: Final = "the agents have deleted it by values-keep or values-max, or were restored from a snapshot"


@dataclass(frozen=True, slots=True)
class ValueLimits:
    """The settings `values-max` and `values-keep`."""

    bytes_max: int = 10 * 1024 * MIB
    keep_s: float = 45 * 86400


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


class ListValues(Request, frozen=True):
    """Request for the newest values that the sender lacks, and for which it has room."""

    has: tuple[str, ...]
    since_ms: int
    room: int


class ListedValues(Response, frozen=True):
    """Response with values."""

    values: tuple[Held, ...] = ()


async def _unknown_demand(_held: Held) -> Demand:
    return Demand.OPEN


class Values:
    """The large values of this agent, and access to those of the others. calls: None = the agent is alone.

    Attributes:
        sizes: by project and job, that of the largest value that this agent has had or was offered.
        demand: returns how much a value is still wanted.
    """

    def __init__(
        self, store: ValueStore, stored: Sequence[Held], replica: Replica, calls: Calls | None, limits: ValueLimits
    ) -> None:
        self._store, self._replica, self._calls, self.limits = store, replica, calls, limits
        self._held = {held.id: held for held in stored}
        self._coming: dict[str, Held] = {}  # values that are being written; their room is reserved
        self._offered: dict[str, Callable[[int, int], bytes]] = {}  # values that the others pull from a task's file
        self.sizes = {(held.project, held.job): held.size for held in sorted(stored, key=lambda held: held.size)}
        self.demand: DemandOf = _unknown_demand
        self._pulling: set[str] = set()
        self._fetching = asyncio.Lock()
        self.missing_count = 0 if calls is None else 1  # until it has fetched from a majority; a learner waits for that
        self._causes: dict[str, str] = {}
        self._changed, self._evicting, self._reading = Notify(), asyncio.Lock(), asyncio.Semaphore(READING_MAX)
        if calls is not None:
            calls.serve(GetValue, self._get)
            calls.serve(HoldValue, self._hold)
            calls.serve(FindValues, self._find)
            calls.serve(ListValues, self._list)

    @property
    def stored(self) -> list[Held]:
        """The complete values on this disk."""
        return [*self._held.values()]

    @property
    def used_bytes(self) -> int:
        """The size of the values on this disk."""
        return sum(held.size for held in (*self._held.values(), *self._coming.values()))

    # -- storing -------------------------------------------------------------------------------------------------------

    async def put(self, held: Held, pieces: AsyncIterable[bytes]) -> Held:
        """Store a value on this disk, and return it with its hashes. Raises ValueGone, and what `pieces` raises."""
        self.sizes[held.project, held.job] = max(held.size, self.sizes.get((held.project, held.job), 0))
        try:
            async with self._evicting:
                await self._make_room(held)
                self._coming[held.id] = held
            hashes = [await asyncio.to_thread(self._store.append, held.id, piece) async for piece in pieces]
            held = msgspec.structs.replace(held, pieces=tuple(hashes))
            await asyncio.to_thread(self._store.complete, held)
            self._held[held.id] = held
        except OSError as error:
            raise NoRoom(f"an agent could not store it: {error.strerror or error}") from error
        finally:
            if held.id in self._coming and held.id not in self._held:
                with suppress(OSError):  # the next start deletes it
                    await asyncio.to_thread(self._store.remove, [held.id])
            self._coming.pop(held.id, None)
            self._changed.notify()
        return held

    async def store(self, held: Held, read: Callable[[int, int], bytes]) -> Held:
        """Store a new value here, or without room on the other agents. Return it with its hashes. Raises ValueGone.

        read: returns the bytes at an offset, up to a size. It blocks, and raises ValueGone or OSError.
        """
        offsets = range(0, held.size, PIECE_BYTES)
        try:
            return await self.put(held, (await asyncio.to_thread(read, at, PIECE_BYTES) for at in offsets))
        except NoRoom as error:
            if self._calls is None or not self._durable():
                raise
            self._remember([held.id], str(error))
        self._offered[held.id] = read
        try:
            hashes = (hashlib.sha256(read(at, PIECE_BYTES)).hexdigest() for at in offsets)
            held = msgspec.structs.replace(held, pieces=await asyncio.to_thread(tuple, hashes))
            while True:  # `spread` gives up after STORE_MS
                with suppress(Refusal):
                    await self.spread(held)
                    return held
                await asyncio.sleep(CHECK_S)
        except OSError as error:
            raise ValueGone(f"its file cannot be read: {error.strerror or error}") from error
        finally:
            del self._offered[held.id]

    async def spread(self, held: Held) -> None:
        """Wait until a majority of the voters has a value. Raises ValueGone, and Refusal if it may succeed later."""
        node, config = self._replica.driver.node.id, self._replica.driver.node.config
        holders = {node} if held.id in self._held else set()
        refused = {} if holders else {node: self._causes.get(held.id, UNKNOWN_CAUSE)}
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
            await self._remove([held], cause := next(iter(refused.values())))
            raise ValueGone(cause)
        raise Refusal("no_majority", "too few agents are reachable to store the value", 503, retry_after_s=1)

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

    async def _copy(self, held: Held, node: int) -> None:
        """Store a value that a node has. Raises ValueGone, BlobMissing."""
        while held.id in self._pulling:
            await asyncio.shield(self._changed.next())
        if held.id in self._held:
            return
        self._pulling.add(held.id)
        try:
            await self.put(held, self._range(held, 0, held.size, [node]))
        finally:
            self._pulling.discard(held.id)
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
        elif header.held is None:
            yield blob[offset : offset + size]
        else:
            async for piece in self._range(header.held, offset, size, []):
                yield piece

    async def _range(self, held: Held, offset: int, size: int, nodes: list[int]) -> AsyncIterator[bytes]:
        """Yield a range of a value. nodes: some that have it."""
        for number in range(offset // PIECE_BYTES, -(-(offset + size) // PIECE_BYTES)):
            async with self._reading:
                piece = await self._own_piece(held, number) or await self._pulled_piece(held, number, nodes)
            start = offset - number * PIECE_BYTES
            yield piece[max(0, start) : start + size]

    async def _own_piece(self, held: Held, number: int) -> bytes | None:
        if held.id not in self._held:
            return None
        with suppress(FileNotFoundError):
            if piece := await asyncio.to_thread(self._store.piece, held, number):
                return piece
        await self._remove([held], "its file was damaged")
        return None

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
        if (await asyncio.to_thread(hashlib.sha256, piece)).hexdigest() == held.pieces[number]:
            return piece
        await self._calls.request(node, GetValue(held.id, offsets[0], check=True), ValuePart, lane=Lane.BULK)
        return None

    async def _get(self, _sender: Sender, request: GetValue) -> ValuePart:
        if (held := self._held.get(request.id)) is not None and request.check:
            await self._own_piece(held, request.offset // PIECE_BYTES)
        with suppress(OSError, ValueGone):
            if (read := self._offered.get(request.id)) is not None and not request.check:
                return ValuePart(await asyncio.to_thread(read, request.offset, PART_BYTES))
            if request.id in self._held:
                return ValuePart(await asyncio.to_thread(self._store.read, request.id, request.offset, PART_BYTES))
        raise Refusal("blob_missing", "this agent does not have the value", 404)

    # -- gone values ---------------------------------------------------------------------------------------------------

    async def causes(self, headers: Sequence[Header]) -> list[str]:
        """Return why each value is gone; "" if an agent has it, or too few agents are reachable to know."""
        lacking = [one.held for one in headers if one.held is not None and one.held.id not in self._held]
        responses = await self._ask(lacking) if lacking else {}
        found = {
            held.id: self._cause(held, {node: causes[number] for node, causes in responses.items()})
            for number, held in enumerate(lacking)
        }
        return [found.get(one.held.id, "") if one.held is not None else one.gone for one in headers]

    async def _ask(self, values: Sequence[Held], nodes: Sequence[int] = ()) -> dict[int, tuple[str | None, ...]]:
        """Return what the reachable durable agents, or some nodes, know of some values, by node."""
        request, responses = FindValues(tuple(held.id for held in values)), {}

        async def ask(calls: Calls, node: int) -> None:
            with suppress(Refusal):
                responses[node] = (await calls.request(node, request, FoundValues, lane=Lane.BULK)).causes

        if self._calls is not None:
            await asyncio.gather(*(ask(self._calls, node) for node in nodes or self._durable()))
        return responses

    def _durable(self) -> list[int]:
        """Return the nodes of the other agents that keep values."""
        me, rows = self._replica.driver.node, self._replica.table.rows.agents.values()
        return sorted(me.config.members - {me.id} - {row.node for row in rows if row.ephemeral or row.lost})

    def _cause(self, held: Held, responses: dict[int, str | None]) -> str:
        """Return why a value that this agent lacks is gone. A majority had it, so a majority must have responded."""
        me = self._replica.driver.node
        if None in responses.values() or (self._calls and not is_majority(me.config, {me.id, *responses})):
            return ""
        known = next(filter(None, (self._causes.get(held.id), *responses.values())), "")
        return known or (self._expiry if held.at_ms < self._oldest_ms else UNKNOWN_CAUSE)

    async def _find(self, _sender: Sender, request: FindValues) -> FoundValues:
        here = self._held.keys() | self._offered.keys()
        return FoundValues(tuple(None if one in here else self._causes.get(one, "") for one in request.ids))

    # -- limits --------------------------------------------------------------------------------------------------------

    @property
    def _oldest_ms(self) -> int:
        return self._replica.clock_ms() - round(self.limits.keep_s * 1000)

    @property
    def _expiry(self) -> str:
        return f"it has expired after {duration.format(timedelta(seconds=self.limits.keep_s))} (values-keep)"

    async def _spare_bytes(self) -> int:
        """Return the free space of the disk beyond what the log and the history get first. Raises OSError."""
        free, size = await asyncio.to_thread(self._store.disk)
        return free - min(max(size // 20, RESERVE_BYTES[0]), RESERVE_BYTES[1])

    async def _needs(self) -> Needs:
        needs = Needs()
        async for run in in_slices([*self._replica.table.rows.runs.values()]):
            needs.add(run)
        return needs

    async def _evicted(self, size: int, demand: DemandOf, new: Held | None = None) -> list[Held]:
        if size <= 0:
            return []
        needs = await self._needs()
        wanted = await demands((held for held in self._held.values() if not needs(held)), size, demand)
        return evicted(self._held.values(), size, await self._needs(), new, wanted)  # runs have begun meanwhile

    async def displaced(self, size: int, is_awaited: Callable[[Held], bool]) -> list[Held]:
        """Return those of some awaited values that would give way to new ones of a size, in `values-max`."""

        async def demand(held: Held) -> Demand:
            return Demand.AWAITED if is_awaited(held) else await self.demand(held)

        return [*filter(is_awaited, await self._evicted(self.used_bytes + size - self.limits.bytes_max, demand))]

    async def _make_room(self, new: Held) -> None:
        """Delete values so that a new one fits. Raises NoRoom if that cannot make enough room, and OSError."""
        coming = sum(held.size for held in self._coming.values())
        on_disk = coming + new.size - await self._spare_bytes()
        beyond_max = self.used_bytes + new.size - self.limits.bytes_max
        if (size := max(on_disk, beyond_max)) <= 0:
            return
        found = await self._evicted(size, self.demand, new)
        limit = "on the disk of an agent" if on_disk > beyond_max else f"in values-max ({self.limits.bytes_max} bytes)"
        if sum(held.size for held in found) < size:
            raise NoRoom(f"there was no room for its {new.size} bytes {limit}; {CURE}")
        awaited = [held for held in found if await self.demand(held) is Demand.AWAITED]
        await self._remove(awaited, f"the values that wait for their readers did not all fit {limit}; {CURE}")
        await self._remove(found, f"it was deleted to make room {limit}")

    async def give_way(self, size: int = 0) -> None:
        """Delete values until the disk has room for so many bytes, and `values-max` holds. Raises OSError.

        Those that unfinished runs need stay, unless the log is about to lack space.
        """
        async with self._evicting:
            on_disk, beyond_max = size - await self._spare_bytes(), self.used_bytes - self.limits.bytes_max
            if max(on_disk, beyond_max) <= 0 or not self._held:
                return
            cause = "it was deleted to make room"
            await self._remove(await self._evicted(beyond_max, self.demand), f"{cause} in values-max")
            lacking = size - await self._spare_bytes()
            found = await self._evicted(lacking, self.demand)
            if sum(held.size for held in found) < lacking:  # deleting them would not let these bytes fit
                found = await self._evicted(lacking - size, self.demand)
            await self._remove(found, f"{cause} on the disk of an agent")
            lacking = RESERVE_BYTES[0] - (await asyncio.to_thread(self._store.disk))[0]
            await self._remove(evicted(self._held.values(), lacking, Needs()), f"{cause} on the disk of an agent")

    async def expire(self) -> None:
        """Delete the expired values that no unfinished run needs, and surplus spare files. Raises OSError."""
        spare = sorted((held for held in self._held.values() if held.spare), key=lambda held: held.at_ms)
        await self._remove(spare[:-SPARE_MAX], f"the agents keep only the newest {SPARE_MAX} such files")
        oldest_ms = self._oldest_ms
        if old := [held for held in self._held.values() if held.at_ms < oldest_ms]:
            needs = await self._needs()
            await self._remove([held for held in old if not needs(held)], self._expiry)

    async def _remove(self, values: Sequence[Held], cause: str) -> None:
        if not (ids := [held.id for held in values if self._held.pop(held.id, None)]):
            return
        log.info("values are deleted", extra={"count": len(ids), "why": cause})
        self._remember(ids, cause)
        await asyncio.to_thread(self._store.remove, ids)

    def _remember(self, ids: Sequence[str], cause: str) -> None:
        self._causes |= dict.fromkeys(ids, cause)
        while len(self._causes) > CAUSES_MAX:
            del self._causes[next(iter(self._causes))]

    # -- in the background ---------------------------------------------------------------------------------------------

    async def run_forever(self) -> None:
        """Keep the limits, and fetch the values that this agent lacks. Ends when cancelled."""
        async with asyncio.TaskGroup() as group:
            if self._calls is not None:
                group.create_task(self._catch_up_forever(), name="missing values")
            while True:
                while not self._held:
                    await asyncio.shield(self._changed.next())
                await asyncio.sleep(CHECK_S)
                try:
                    await self.give_way()
                    if self._replica.table.rows.pause is None:
                        await self.expire()
                except OSError as error:
                    log.warning("values cannot be deleted", extra={"error": str(error)})

    async def _catch_up_forever(self) -> None:
        while not self._replica.table.rows.agents:
            await asyncio.shield(self._replica.changed())
        while True:
            rows, me = self._replica.table.rows, self._replica.driver.node
            is_ephemeral = any(row.node == me.id and row.ephemeral for row in rows.agents.values())
            # After the first pass a tenth of the room stays free, so that evicted values do not come back.
            bytes_max = self.limits.bytes_max if self.missing_count else self.limits.bytes_max * 9 // 10
            has_none = rows.level < LEVEL or is_ephemeral
            if has_none or is_majority(me.config, {me.id, *await self._fetch(bytes_max)}):  # each is on a majority
                self.missing_count = 0
            await asyncio.sleep(CHECK_S if self.missing_count else CATCH_UP_S)

    async def fetch_all(self) -> None:
        """Fetch the values of all other agents, as far as there is room. Raises BlobMissing if one does not respond."""
        if self._replica.table.rows.level < LEVEL:
            return
        responded = await self._fetch(self.limits.bytes_max)
        if silent := {*self._durable()} - responded:
            raise BlobMissing(f"{self._replica.name_of(min(silent))} has not sent its values")

    async def unknown_to(self, nodes: Sequence[int]) -> list[Held]:
        """Return the values of this agent that none of some nodes has, or has deleted by its limits."""
        own = self.stored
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
        room = min(bytes_max - self.used_bytes, await self._spare_bytes() - RESERVE_BYTES[0])
        if room < MIB:
            return False
        request = ListValues((*self._held,), self._oldest_ms, room)
        listed = (await self._calls.request(node, request, ListedValues, lane=Lane.BULK)).values
        for held in listed:
            with suppress(ValueGone):  # there is no room, or the other agent has just deleted it
                await self._copy(held, node)
        return len(listed) == LISTED_MAX and any(held.id in self._held for held in listed)

    async def _list(self, _sender: Sender, request: ListValues) -> ListedValues:
        found, room = list[Held](), request.room
        needs = await self._needs() if self._held.keys() - request.has else Needs()
        lacking = map(self._held.__getitem__, self._held.keys() - request.has)
        for held in sorted(lacking, key=lambda held: -held.at_ms):
            is_kept = held.at_ms >= request.since_ms or needs(held)
            if is_kept and held.size <= room and len(found) < LISTED_MAX:
                found.append(held)
                room -= held.size
        return ListedValues(tuple(found))
