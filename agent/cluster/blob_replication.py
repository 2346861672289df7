"""Replication of blobs: stored on a majority before anything references them, fetched where they are missing.

Blobs always travel the same way: an agent that lacks a blob pulls it in pieces. To *spread* a blob means to tell the
voters what to pull, and to wait until a majority confirms that it is on disk (P1).
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Final

from agent.cluster.blob_confirmations import Confirmations
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.store.blobs import BLOB_BYTES_MAX, SMALL_BYTES, BlobStore
from agent.store.errors import BlobDamaged, BlobError, BlobLost, BlobMissing, is_full
from agent.util.clock import loop_time
from agent.util.notify import Notify
from agent.util.pacing import in_batches
from consensus.configuration import Configuration
from transport.frames import Lane

log = logging.getLogger(__name__)

PIECE_BYTES: Final = 256 * 1024
PIECES_AT_ONCE: Final = 4
NAMES_MAX: Final = 16  # per request: so many blobs of the maximum size can be copied in its time
SPREAD_S: Final = 10.0  # for each request
LOOK_S: Final = 1.0
AVOID_S: Final = 300.0  # how long an agent is asked last after it let a request time out


Roots = Callable[[], Iterable[tuple[str, str]]]
NamedIn = Callable[[str, bytes], Iterable[str]]


class GetBlob(Request, frozen=True):
    """Request for a piece of a blob."""

    digest: str
    offset: int


class Piece(Response, frozen=True):
    """Response with a piece of a blob. size: the size of the whole blob."""

    size: int
    data: bytes


class HoldBlobs(Request, frozen=True):
    """Request to have these blobs on disk. The receiver pulls missing ones from the sender."""

    digests: tuple[str, ...]


class Held(Response, frozen=True):
    """Confirmation that the blobs are on disk."""


class BlobReplication:
    """The blobs of this agent, and access to those of the other agents."""

    def __init__(self, store: BlobStore, replica: Replica, calls: Calls, named_in: NamedIn) -> None:
        """Serve the requests of other agents from now on.

        named_in: returns the digests that a blob references, from its kind and its bytes.
        """
        self.store = store
        self._replica = replica
        self._calls = calls
        self._references_in = named_in
        self._fetching: dict[str, asyncio.Task[None]] = {}
        self._confirmations = Confirmations()
        self._unawaited: dict[int, asyncio.Task[bool]] = {}  # requests that have outlived their `spread`, by node
        self._avoided: dict[int, float] = {}  # until when, by node
        self.missing_count = 1  # number of referenced blobs that are missing here; 1 until the first count
        self._counted_index = 0  # index of the table at the last count
        self._counted = Notify()
        self._logged: dict[str, str] = {}  # last logged reason why a blob is missing
        calls.serve(GetBlob, self._get)
        calls.serve(HoldBlobs, self._hold)

    # -- storing -----------------------------------------------------------------------------------------------------

    async def spread(self, digests: Sequence[str]) -> None:
        """Wait until one majority of the voters has all these local blobs on disk. Raises Refusal("no_majority").

        It must be the same majority for all of them: a blob is useful only together with those that it references.
        """
        node = self._replica.driver.node.id
        config = self._replica.driver.node.config
        if not digests or (config.singleton and node in config.voters.incoming):
            return
        digests = list(dict.fromkeys(digests))
        voters = config.voters.incoming | config.voters.outgoing
        self._confirmations.keep_only(voters)
        unconfirmed = {voter: self._unconfirmed(voter, digests) for voter in sorted(voters)}
        holders = {voter for voter in voters if not unconfirmed[voter]}
        if is_majority(config, holders):
            return
        requests = {
            asyncio.create_task(self._hold_here(names) if voter == node else self._request_hold(voter, names)): voter
            for voter, names in unconfirmed.items()
            if names
        }
        try:
            async with asyncio.timeout(SPREAD_S * -(-len(digests) // NAMES_MAX)):
                while requests and not is_majority(config, holders):
                    done, _ = await asyncio.wait(requests, return_when=asyncio.FIRST_COMPLETED)
                    for request in done:
                        voter = requests.pop(request)
                        if request.result():
                            holders.add(voter)
        except TimeoutError:
            log.warning(
                "too few agents have stored the blobs in time", extra={"count": len(digests), "holders": len(holders)}
            )
        finally:
            for request, voter in requests.items():
                self._stop_waiting(voter, request)
        if not is_majority(config, holders):
            text = "too few agents are reachable to store the data; nothing was changed"
            raise Refusal("no_majority", text, 503, retry_after_s=1)

    def _unconfirmed(self, node: int, digests: Sequence[str]) -> list[str]:
        """Return the blobs that a node must check. A job that runs again references mostly the same ones."""
        if node == self._replica.driver.node.id:
            return [digest for digest in digests if not self.store.are_recent([digest])]
        return self._confirmations.unconfirmed(node, digests, loop_time())

    def _stop_waiting(self, node: int, request: asyncio.Task[bool]) -> None:
        """Let one request per node finish in the background, and cancel any others (P12).

        If all were cancelled, the slowest voter would never be on record, and would check the same blobs for each run.
        """
        if node in self._unawaited:
            request.cancel()
            return
        self._unawaited[node] = request
        request.add_done_callback(lambda _request: self._unawaited.pop(node))

    async def _hold_here(self, digests: Sequence[str]) -> bool:
        """Return whether this agent has the blobs, after fetching any that are missing or damaged."""
        try:
            for digest in await asyncio.to_thread(self.store.renew, digests):
                await self.fetch(digest)
        except BlobError as error:
            log.debug("this agent has not stored the blobs", extra={"error": str(error)})
            return False
        return True

    async def _request_hold(self, node: int, digests: Sequence[str]) -> bool:
        """Return whether another node has confirmed the blobs."""
        try:
            for at in range(0, len(digests), NAMES_MAX):
                names = tuple(digests[at : at + NAMES_MAX])
                asked_s = loop_time()
                await self._calls.request(node, HoldBlobs(names), Held, timeout_s=SPREAD_S, lane=Lane.BULK)
                self._confirmations.add(node, names, asked_s)
        except Refusal as refusal:
            log.debug("an agent has not stored the blobs", extra={"node": node, "error": refusal.message})
            self._confirmations.forget(node)  # it may be down because of its disk
            return False
        return True

    async def _hold(self, sender: Sender, request: HoldBlobs) -> Held:
        if len(request.digests) > NAMES_MAX:
            raise Refusal("invalid", f"a request can name at most {NAMES_MAX} blobs", 422)
        try:
            lacking = await asyncio.to_thread(self._renew, request.digests)
            await self._pull(sender.node, lacking)
        except BlobError as error:  # usually a full disk: other agents may have space
            raise Refusal("not_held", str(error), 507, retry_after_s=1) from error
        return Held()

    def _renew(self, digests: Sequence[str]) -> list[str]:
        """Call `BlobStore.renew` with names from elsewhere. Raises Refusal("invalid"), BlobError."""
        try:
            return self.store.renew(digests)
        except ValueError as error:
            raise Refusal("invalid", str(error), 422) from error

    # -- fetching ----------------------------------------------------------------------------------------------------

    async def get(self, digest: str) -> bytes:
        """Return a blob, from any agent that has it undamaged (P9). Raises BlobError if no reachable agent has it."""
        try:
            return await asyncio.to_thread(self.store.get, digest)
        except (BlobMissing, BlobDamaged) as error:
            log.debug("fetching a blob", extra={"blob": digest, "error": str(error)})
            await self.fetch(digest)
        return await asyncio.to_thread(self.store.get, digest)

    async def fetch(self, digest: str) -> None:
        """Store a blob on this disk. Raises BlobMissing, and BlobError if the disk is full."""
        task = self._fetching.get(digest)
        if task is None:
            task = self._fetching[digest] = asyncio.create_task(self._fetch(digest))
            task.add_done_callback(partial(self._fetched, digest))
        await asyncio.shield(task)

    def _fetched(self, digest: str, task: asyncio.Task[None]) -> None:
        self._fetching.pop(digest, None)
        if not task.cancelled():
            task.exception()  # marks the error as seen: the caller may have stopped waiting

    async def _fetch(self, digest: str) -> None:
        me = self._replica.driver.node
        rows = self._replica.table.rows.agents.values()
        lacking = {me.id}
        for node in self._sources():
            try:
                return await self._pull(node, [digest])
            except (Refusal, BlobError) as error:
                if is_full(error):
                    raise
                if isinstance(error, BlobDamaged) or (isinstance(error, Refusal) and error.code == "blob_missing"):
                    lacking.add(node)
                elif isinstance(error, Refusal) and error.code == "no_answer":
                    self._avoided[node] = loop_time() + AVOID_S
                log.debug("an agent does not have the blob", extra={"node": node, "blob": digest, "error": str(error)})
        if is_majority(me.config, lacking) and all(row.node in lacking or row.lost for row in rows):
            raise BlobLost(f"blob {digest} is on no agent")
        raise BlobMissing(f"blob {digest} is on no reachable agent")

    def _sources(self) -> list[int]:
        """Return the other agents in the order in which to ask them for a blob.

        The leader is the last of the agents that keep every blob. Ephemeral agents only have those of their own tasks.
        A request to a disconnected agent fails at once, but a hung agent costs a timeout, so it moves to the end.
        """
        me = self._replica.driver.node
        rows = self._replica.table.rows.agents.values()
        others = (me.config.members | {row.node for row in rows}) - {me.id}
        ephemeral = {row.node for row in rows if row.ephemeral}
        self._avoided = {node: until_s for node, until_s in self._avoided.items() if until_s > loop_time()}

        def rank(node: int) -> tuple[int, ...]:
            tie_breaker = hash((me.id, node))  # spreads the agents' requests over the followers
            is_learner = node not in me.config.voters
            return (node in self._avoided, node in ephemeral, node == me.leader, is_learner, tie_breaker)

        return sorted(others, key=rank)

    async def _pull(self, node: int, digests: Sequence[str]) -> None:
        """Copy blobs from a node. Small ones are stored together, with one sync. Raises Refusal, BlobError."""
        small = []
        for digest in digests:
            data = await self._download(node, digest)
            if len(data) <= SMALL_BYTES:
                small.append(data)
            else:
                await asyncio.to_thread(self.store.put_all, [data])
        if small:
            await asyncio.to_thread(self.store.put_all, small)

    async def _download(self, node: int, digest: str) -> bytes:
        first = await self._piece(node, digest, 0)
        if first.size > BLOB_BYTES_MAX:
            raise BlobDamaged(
                f"blob {digest} has {first.size} bytes according to node {node}; at most {BLOB_BYTES_MAX} are allowed"
            )
        parts = [first.data]
        offsets = range(len(first.data), first.size, PIECE_BYTES) if first.data else range(0)
        for at in range(0, len(offsets), PIECES_AT_ONCE):
            pieces = [self._piece(node, digest, offset) for offset in offsets[at : at + PIECES_AT_ONCE]]
            parts += [piece.data for piece in await asyncio.gather(*pieces)]
        data = b"".join(parts)
        if hashlib.sha256(data).hexdigest() != digest:
            raise BlobDamaged(f"blob {digest}: node {node} sent other bytes")
        return data

    async def _piece(self, node: int, digest: str, offset: int) -> Piece:
        return await self._calls.request(node, GetBlob(digest, offset), Piece, lane=Lane.BULK)

    async def _get(self, _sender: Sender, request: GetBlob) -> Piece:
        try:
            return await asyncio.to_thread(self._read_piece, request.digest, max(0, request.offset))
        except (FileNotFoundError, ValueError) as error:
            raise Refusal("blob_missing", str(error), 404) from error
        except OSError as error:
            raise Refusal("unavailable", str(error), 503) from error

    def _read_piece(self, digest: str, offset: int) -> Piece:
        """Return a piece of a blob. Its bytes are not checked here: the receiver checks the whole blob once."""
        with self.store.open(digest) as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(min(offset, size))
            return Piece(size, file.read(PIECE_BYTES))

    # -- referenced blobs --------------------------------------------------------------------------------------------

    async def sync_forever(self, roots: Roots) -> None:
        """Fetch missing blobs that the table references, repeatedly. Ends when cancelled.

        roots: returns (kind, digest) of the blobs that the table references directly. Called on the event loop.
        """
        complete: set[str] = set()  # roots that are here with all blobs that they reference
        while True:
            changed = self._replica.changed()
            index = self._replica.applied_index
            referenced = {digest: kind async for part in in_batches(roots()) for kind, digest in part}
            complete &= referenced.keys()
            lacking = {digest: referenced[digest] for digest in referenced.keys() - complete}
            self._logged = {digest: problem for digest, problem in self._logged.items() if digest in lacking}
            async for part in in_batches(lacking.items()):
                complete |= await asyncio.to_thread(self._whole_among, part)
            for digest, kind in lacking.items():
                if digest not in complete and await self._make_whole(kind, digest):
                    complete.add(digest)
            # Rendered files are only for people to look at, and the agent that has them may be gone for good.
            self.missing_count = sum(kind != "manifest" for digest, kind in lacking.items() if digest not in complete)
            self._counted_index = index
            self._counted.notify()
            if not self.missing_count:
                await asyncio.shield(changed)
            await asyncio.sleep(LOOK_S)

    def _whole_among(self, roots: Iterable[tuple[str, str]]) -> set[str]:
        """Return the roots that are here with all blobs that they reference. roots: (digest, kind)."""
        whole = set()
        has = cache(self.store.has)  # the bundles of a partitioned job all reference the same files
        for digest, kind in roots:
            with suppress(BlobError):  # `_make_whole` fetches or reports it
                if all(map(has, self._references_in(kind, self.store.get(digest)))):
                    whole.add(digest)
        return whole

    async def counted(self, index: int) -> None:
        """Wait until `missing_count` was counted from a table at this index or a later one."""
        while self._counted_index < index:
            await asyncio.shield(self._counted.next())

    async def _make_whole(self, kind: str, digest: str) -> bool:
        try:
            await self.fetch_whole(kind, digest)
        except BlobError as error:
            again = self._logged.get(digest) == str(error)  # it is tried again each second
            level = logging.DEBUG if again else logging.WARNING
            log.log(level, "a blob is missing", extra={"kind": kind, "blob": digest, "error": str(error)})
            self._logged[digest] = str(error)
            return False
        return True

    async def fetch_whole(self, kind: str, digest: str, *, read: bool = False) -> None:
        """Fetch a blob with all blobs that it references. Raises BlobError after fetching all that is available.

        read: check every byte and replace damaged blobs (P9). Otherwise existing files are assumed to be whole.
        """
        missing: BlobError | None = None
        references = list(dict.fromkeys(await self._references(kind, digest)))
        for reference in await asyncio.to_thread(self._renew if read else self._absent, references):
            try:
                await self.fetch(reference)
            except BlobError as error:
                missing = error if missing is None or isinstance(missing, BlobLost) else missing
        if missing is not None:
            raise missing

    def _absent(self, digests: Sequence[str]) -> list[str]:
        return [digest for digest in digests if not self.store.has(digest)]

    async def spread_whole(self, kind: str, digest: str) -> None:
        """Spread a blob with all blobs that it references, see `spread`. Raises BlobError too."""
        await self.spread([digest, *await self._references(kind, digest)])

    async def _references(self, kind: str, digest: str) -> list[str]:
        data = await self.get(digest)
        return await asyncio.to_thread(lambda: list(self._references_in(kind, data)))


def is_majority(config: Configuration, holders: Collection[int]) -> bool:
    """Return whether some nodes are a majority of the voters."""
    return all(
        2 * sum(node in holders for node in half) > len(half)
        for half in (config.voters.incoming, config.voters.outgoing)
        if half
    )
