"""Snapshots of a running cluster: creation by an agent, and reading of a snapshot file.

A snapshot has the table at one index, unaffected by later writes, and every blob that it references. That is everything
that another cluster needs to continue, except for the key of the secrets. `snapshot_file` defines the format, and
`restore` restores a snapshot.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, TypeVar

import msgspec

from agent.backup import snapshot_file as form
from agent.backup.snapshot_file import Header, Kind, SnapshotError
from agent.runtable.rows.model import TableImage
from agent.runtable.table import Table, TableLoader
from agent.security.keyring import sealed_with
from agent.service.context import Context
from agent.store.blob_references import blob_references, manifests_in, named_by_catalog, named_by_run
from agent.store.errors import BlobError, HistoryError
from agent.store.history.history import START, HistoryBatch, Position, end_of
from agent.store.run_records import run_of

log = logging.getLogger(__name__)
T = TypeVar("T")

TABLE_BYTES: Final = 256 * 1024  # of the table, per record
RUNS_BYTES: Final = 256 * 1024  # of finished runs, per record
BLOBS_BYTES: Final = 256 * 1024  # of blobs, per turn of a thread
PIN_MS: Final = 3_600_000

Root = tuple[str, str]  # kind of the blob, digest


def secret_keys(rows: TableImage) -> tuple[str, ...]:
    """Return the ids of the keys that encrypt the table's secrets, 8 hexadecimal digits each."""
    return tuple(sorted({sealed_with(secret.ciphertext) for secret in rows.secrets.values()}))


def named_by_rows(rows: TableImage) -> Iterator[Root]:
    """Yield (kind, digest) of the blobs that a table references."""
    yield from named_by_catalog(rows)
    for replay in rows.replays.values():
        yield from (("bundle", job.bundle) for job in replay.plan.jobs)
    yield from (("bundle", row.bundle) for row in rows.announced.values())
    yield from manifests_in(rows)
    for run in rows.runs.values():
        yield from named_by_run(run)


def stream(context: Context, version: str, *, history: bool) -> AsyncGenerator[bytes]:
    """Return the bytes of a snapshot of this agent's current table, piece by piece. See `Saving`."""
    return Saving(context, version, history=history).pieces()


class Saving:
    """One snapshot in progress.

    Attributes:
        header: that of the snapshot.
        lacking: the number of referenced blobs so far that no reachable agent had.
    """

    def __init__(self, context: Context, version: str, *, history: bool) -> None:
        """Fix this agent's current table. The caller has caught up with the leader.

        Args:
            version: of the program.
            history: whether to include finished runs and the blobs that they reference.
        """
        replica = context.replica
        rows = replica.table.rows
        self.header = Header(
            form.FORMAT,
            rows.cluster,
            rows.generation,
            rows.index,
            replica.term,
            replica.clock_ms(),
            version,
            context.agent,
            secret_keys(rows),
            history,
        )
        self.lacking = 0
        self._blob_count = 0
        self._run_count = 0
        self._context = context
        self._image = replica.table.image()
        self._roots = list(named_by_rows(rows))
        self._out = form.Writer()
        self._seen = _Digests()
        self._thread = ThreadPoolExecutor(1, "snapshot")  # with a pool, each of its threads would keep freed buffers
        self._pin(digest for _kind, digest in self._roots)

    async def pieces(self) -> AsyncGenerator[bytes]:
        """Yield the bytes of the snapshot, once. Long work runs in a thread. Raises HistoryError for a damaged run."""
        try:
            async with aclosing(self._records()) as records:
                async for piece in records:
                    yield piece
        finally:
            self._thread.shutdown(wait=False)

    async def _in_thread(self, work: Callable[..., T], *arguments: object, **options: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, partial(work, *arguments, **options))

    async def _records(self) -> AsyncGenerator[bytes]:
        yield self._out.struct(self.header)
        rows = iter(self._image)
        while record := await self._in_thread(self._table_record, rows):
            yield record
        async for records in self._blobs(self._roots, pins=True):
            yield records
        if self.header.history:
            await self._context.replica.history_settled()
            async for records in self._finished_runs():
                yield records
        yield self._out.struct(form.End(self._blob_count, self.lacking, self._run_count))

    def _pin(self, digests: Iterable[str]) -> None:
        """Keep these blobs until they are saved, even if the table stops referencing them."""
        self._context.blobs.pin(digests, self._context.now_ms() + PIN_MS)

    def _table_record(self, pieces: Iterator[bytes]) -> bytes:
        """Return the next record of the table, or b"" after the last one. Call it in a thread."""
        batch = []
        size = 0
        for piece in pieces:
            batch.append(piece)
            size += len(piece)
            if size >= TABLE_BYTES:
                break
        return self._out.record(Kind.TABLE, *batch) if batch else b""

    async def _blobs(self, roots: Sequence[Root], *, pins: bool) -> AsyncIterator[bytes]:
        """Yield records of these blobs and of all that they reference, each once.

        pins: whether to pin the referenced ones. Those of finished runs need no pin, because the history keeps them.
        """
        waiting = list(reversed(roots))
        while waiting:
            if records := await self._in_thread(self._local_records, waiting, pins=pins):
                yield records
            elif waiting:  # the next blob is missing or damaged on this disk
                data = await self._fetched(waiting[-1][1])
                yield await self._in_thread(self._next_record, waiting, data, pins=pins)

    def _local_records(self, waiting: list[Root], *, pins: bool) -> bytes:
        """Return records for the last waiting blobs, as far as this disk has them. Call it in a thread."""
        records: list[bytes] = []
        size = 0
        while waiting and size < BLOBS_BYTES:
            _kind, digest = waiting[-1]
            if digest in self._seen:
                waiting.pop()
                continue
            try:
                data = self._context.blobs.get(digest)
            except BlobError:
                break
            records.append(self._next_record(waiting, data, pins=pins))
            size += len(records[-1])
        return b"".join(records)

    def _next_record(self, waiting: list[Root], data: bytes | None, *, pins: bool) -> bytes:
        """Return the record of the last waiting blob, and let its references wait instead. data None: it is lacking."""
        kind, digest = waiting.pop()
        self._seen.add(digest)
        if data is None:
            self.lacking += 1
            return self._out.record(Kind.LACKING, bytes.fromhex(digest))
        references = list(blob_references(kind, data))
        if pins:
            self._pin(references)
        waiting.extend(("asset", reference) for reference in references)
        self._blob_count += 1
        return self._out.record(Kind.BLOB, bytes.fromhex(digest), data)

    async def _fetched(self, digest: str) -> bytes | None:
        """Return a blob from another agent. None: no reachable agent has it."""
        try:
            return await self._context.load(digest)
        except BlobError as error:
            log.warning("a blob is missing in the snapshot", extra={"blob": digest, "error": str(error)})
            return None

    async def _finished_runs(self) -> AsyncIterator[bytes]:
        """Yield records of all runs that ended up to the snapshot's index, and of the blobs that they reference."""
        at = START
        end = end_of(self.header.index)
        while at < end:
            history = self._context.replica.history
            part = await self._in_thread(history.part, at, self.header.index, RUNS_BYTES)
            if part.complete > at:
                roots = await self._in_thread(_named_by_part, part)
                yield await self._in_thread(self._out.struct, form.Runs(at, tuple(part.rows), part.complete))
                self._run_count += len(part.rows)
                async for records in self._blobs(roots, pins=False):
                    yield records
                at = part.complete
            else:
                to = min(part.resumes or end, end)
                yield self._out.struct(form.MissingRuns(at, to))
                at = to


class _Digests:
    """A set of digests that takes about 20 bytes for each. A `set` takes 150, and a history has millions of blobs.

    It keeps their first 160 bits, which no two blobs share.
    """

    def __init__(self) -> None:
        self._by_prefix: defaultdict[str, bytearray] = defaultdict(bytearray)

    def add(self, digest: str) -> None:
        self._by_prefix[digest[:3]] += bytes.fromhex(digest[:40])

    def __contains__(self, digest: str) -> bool:
        return bytes.fromhex(digest[:40]) in self._by_prefix[digest[:3]]


def _named_by_part(part: HistoryBatch) -> list[Root]:
    named: list[Root] = []
    for row in part.rows:
        if not row.sound:
            raise HistoryError(f"the record of run {row.run_id} at {row.position} is damaged; check the disk")
        named += named_by_run(run_of(row.unpack()))
    return named


# -- reading a snapshot ------------------------------------------------------------------------------------------------


@dataclass(slots=True)
class Contents:
    """The content of a complete and verified snapshot, without the blobs themselves. Sizes in bytes.

    lacking: blobs that it references and that no agent had when it was saved.
    """

    header: Header
    table: Table
    blobs: int = 0
    blob_bytes: int = 0
    runs: int = 0
    lacking: list[str] = field(default_factory=list)

    def described(self) -> dict[str, Any]:
        """Return a summary for people and programs."""
        head = self.header
        rows = self.table.rows
        return {
            **msgspec.structs.asdict(head),
            "agents": sorted(rows.agents),
            "projects": sorted(rows.projects),
            "jobs": sum(map(len, rows.jobs.values())),
            "unfinished_runs": dict(sorted(Counter(str(run.state) for run in rows.runs.values()).items())),
            "finished_runs": self.runs,
            "secrets": len(rows.secrets),
            "tokens": len(rows.tokens),
            "blobs": self.blobs,
            "blob_bytes": self.blob_bytes,
            "lacking": self.lacking,
        }


def read(pieces: Iterable[bytes]) -> Contents:
    """Read and verify a whole snapshot. Raises SnapshotError if it is damaged, truncated or not a snapshot."""
    header: Header | None = None
    loader = TableLoader()
    position = START
    blobs = blob_bytes = runs = 0
    named: set[str] = set()
    lacking: list[str] = []
    for kind, body in form.records(pieces):
        if kind is Kind.HEADER:
            header = form.decode(body, Header)
        elif kind is Kind.TABLE:
            _feed(loader, body)
        elif kind is Kind.BLOB:
            digest, data = form.blob_of(body)
            named.add(digest)
            blobs = blobs + 1
            blob_bytes = blob_bytes + len(data)
        elif kind is Kind.LACKING:
            lacking.append(body.hex())
        elif kind is Kind.RUNS:
            batch = form.decode(body, form.Runs)
            runs = runs + len(batch.rows)
            position = _follow(position, batch.after, batch.complete)
        elif kind is Kind.MISSING_RUNS:
            missing_runs = form.decode(body, form.MissingRuns)
            position = _follow(position, missing_runs.after, missing_runs.to)
        else:
            end = form.decode(body, form.End)
            if end != form.End(blobs, len(lacking), runs):
                raise SnapshotError("the snapshot's contents do not match the counts in its trailer")
    assert header is not None, "records come with their header"
    table = _table(loader, header)
    absent = {digest for _kind, digest in named_by_rows(table.rows)} - named - set(lacking)
    if absent:
        raise SnapshotError(f"a referenced blob is missing from the snapshot: {min(absent)}")
    if header.history and position < end_of(header.index):
        raise SnapshotError(f"the snapshot's run history is incomplete: it ends at {position}")
    return Contents(header, table, blobs, blob_bytes, runs, lacking)


def _follow(position: Position, after: Position, to: Position) -> Position:
    if after != position or to <= position:
        raise SnapshotError(f"the snapshot's run history is out of order: {after} follows {position}")
    return to


def _feed(loader: TableLoader, body: bytes) -> None:
    try:
        loader.feed(body)
    except msgspec.DecodeError as error:
        raise SnapshotError(f"cannot read the snapshot's cluster state: {error}") from error


def _table(loader: TableLoader, header: Header) -> Table:
    try:
        table = loader.finish()
    except msgspec.DecodeError as error:
        raise SnapshotError(f"cannot read the snapshot's cluster state: {error}") from error
    rows = table.rows
    if (rows.cluster, rows.generation, rows.index) != (header.cluster, header.generation, header.index):
        raise SnapshotError("the snapshot's cluster state does not match its header")
    return table
