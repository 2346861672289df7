"""The large values on this agent's disk, within `values-max` and `values-keep` (docs/design/data.md#values)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

import msgspec

from agent.jobspec.timing import duration
from agent.replication.replica import Replica
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.indexes.dependencies import JobKey
from agent.store.errors import NoRoom
from agent.store.upload_uses import UploadUses
from agent.store.value_eviction import Demand, DemandOf, Needs, Rank, demands, evicted, rank_of, surplus
from agent.store.values import Opener, ValueStore, crc32c_of
from agent.util.notify import Notify
from agent.util.pacing import in_slices
from agent.util.value_file import Held, Kind

log = logging.getLogger(__name__)


MIB: Final = 1024 * 1024
CHECK_S: Final = 2.0  # between two checks of the limits
RESERVE_BYTES: Final = (64 * MIB, 1024 * MIB)  # the bounds of the free space that values leave: a 20th of the disk
SPARE_MAX: Final = 5000  # P12: spare files can be tiny, and `ListValues` names every file
ARTIFACTS_MAX: Final = 10_000  # values, each with the files of one attempt
UPLOADS_MAX: Final = 10_000  # of finished runs
UNCLAIMED_MS: Final = 3_600_000  # how long an upload waits for a run that names it
CAUSES_MAX: Final = 10_000  # deleted values whose cause is remembered
CURE: Final = "raise that, lower the --parallel of a backfill, or give the job a store"
ARTIFACT_LIMITS: Final = f"within the limits for artifacts (half of values-max, and {ARTIFACTS_MAX} attempts)"
UPLOAD_LIMITS: Final = f"within the limits for uploads (half of values-max, and {UPLOADS_MAX} files)"


@dataclass(frozen=True, slots=True)
class ValueLimits:
    """The settings `values-max` and `values-keep`."""

    bytes_max: int = 10 * 1024 * MIB
    keep_s: float = 45 * 86400


async def _unknown_demand(_held: Held) -> Demand:
    return Demand.OPEN


class LocalValues:
    """The values that this agent has.

    Attributes:
        held: the complete ones, by id.
        of_jobs: the results among them, by project and job.
        changes: the jobs (`project/job`) whose entry in `of_jobs` or `sizes` has changed.
        causes: why it has deleted or refused others, by id.
        sizes: by project and job, that of the largest result that this agent has had or was offered.
        demand: returns how much a value is still wanted.
        upload_uses: finds the uploads of unfinished runs. None until the worker sets it.
    """

    def __init__(self, store: ValueStore, stored: Sequence[Held], replica: Replica, limits: ValueLimits) -> None:
        self._store = store
        self._replica = replica
        self.limits = limits
        self.held: dict[str, Held] = {}
        self.of_jobs: dict[JobKey, dict[str, Held]] = {}
        self.changes = ChangeList()
        for held in stored:
            self._add(held)
        self._coming: dict[str, Held] = {}  # values that are being written; their room is reserved
        results = sorted((held for held in stored if held.kind is Kind.RESULT), key=lambda held: held.size)
        self.sizes = {(held.project, held.job): held.size for held in results}
        self.demand: DemandOf = _unknown_demand
        self.upload_uses: UploadUses | None = None
        self.causes: dict[str, str] = {}
        self._changed = Notify()
        self._evicting = asyncio.Lock()

    def _add(self, held: Held) -> None:
        self._drop(held.id)
        self.held[held.id] = held
        if held.kind is Kind.RESULT:
            self.of_jobs.setdefault((held.project, held.job), {})[held.id] = held
            self.changes.add(f"{held.project}/{held.job}")

    def _drop(self, value_id: str) -> bool:
        """Forget a value, and return whether it was here."""
        held = self.held.pop(value_id, None)
        if held is None:
            return False
        if held.kind is Kind.RESULT:
            del self.of_jobs[held.project, held.job][value_id]
            self.changes.add(f"{held.project}/{held.job}")
        return True

    @property
    def stored(self) -> list[Held]:
        """The complete values on this disk."""
        return [*self.held.values()]

    @property
    def used_bytes(self) -> int:
        """The size of the values on this disk."""
        return sum(held.size for held in (*self.held.values(), *self._coming.values()))

    async def put(self, held: Held, pieces: AsyncIterable[bytes], opener: Opener | None = None) -> Held:
        """Store a value on this disk, and return it with its checksums. Raises ValueGone, and what `pieces` raises.

        Args:
            held: the value. That of another agent keeps its checksums, and the caller checks its pieces.
            pieces: its content.
            opener: opens a file with that content, which is linked in place of a copy if that is safe.
        """
        if held.kind is Kind.RESULT:
            self.sizes[held.project, held.job] = max(held.size, self.sizes.get((held.project, held.job), 0))
            self.changes.add(f"{held.project}/{held.job}")
        try:
            async with self._evicting:
                await self._make_room(held)
                self._coming[held.id] = held
            held = await self._write(held, pieces, opener)
            await asyncio.to_thread(self._store.complete, held)
            self._add(held)
        except OSError as error:
            raise NoRoom(f"an agent could not store it: {error.strerror or error}") from error
        finally:
            if held.id in self._coming and held.id not in self.held:
                with suppress(OSError):  # the next start deletes it
                    await asyncio.to_thread(self._store.remove, [held.id])
            self._coming.pop(held.id, None)
            self._changed.notify()
        return held

    async def _write(self, held: Held, pieces: AsyncIterable[bytes], opener: Opener | None) -> Held:
        is_linked = opener is not None and await asyncio.to_thread(self._store.link, held, opener)
        checksums = []
        if not held.size:  # an empty upload has no piece
            await asyncio.to_thread(self._store.append, held.id, b"")
        async for piece in pieces:
            if not is_linked:
                await asyncio.to_thread(self._store.append, held.id, piece)
            if not held.pieces:
                checksums.append(await asyncio.to_thread(crc32c_of, piece))
            del piece  # else it would stay in memory while the next one is read
        return msgspec.structs.replace(held, pieces=held.pieces or tuple(checksums))

    async def rename(self, staged: Held, upload: Held) -> Held:
        """Give a new upload its final ID, and return it. If that is here already, it is renewed. Raises NoRoom."""
        try:
            if upload.id in self.held:
                self._drop(staged.id)
                await asyncio.to_thread(self._store.remove, [staged.id])
                return await self.renew(upload)
            async with self._evicting:
                if not self._drop(staged.id):
                    raise NoRoom(self.causes.get(staged.id, "it was deleted to make room"))
                await asyncio.to_thread(self._store.rename, staged.id, upload)
                self._add(upload)
        except OSError as error:
            raise NoRoom(f"an agent could not store it: {error.strerror or error}") from error
        return upload

    async def renew(self, upload: Held) -> Held:
        """Record the new time, name or run of an upload that is here, and return it. A claim stays. Raises NoRoom."""
        async with self._evicting:
            own = self.held.get(upload.id)
            if own is None:
                raise NoRoom(self.causes.get(upload.id, "it was deleted to make room"))
            newer = upload if upload.at_ms >= own.at_ms else own
            renewed = msgspec.structs.replace(
                own, run=upload.run or own.run, at_ms=newer.at_ms, original_name=newer.original_name
            )
            if renewed != own:
                self._add(renewed)  # first, so that `expire` leaves its file
                try:
                    await asyncio.to_thread(self._store.complete, renewed)
                except OSError as error:
                    raise NoRoom(f"an agent could not store it: {error.strerror or error}") from error
        return renewed

    async def piece(self, held: Held, number: int) -> bytes | None:
        """Return a checked piece of a value; None if it is not here. A damaged value is deleted."""
        if held.id not in self.held:
            return None
        with suppress(FileNotFoundError):
            if piece := await asyncio.to_thread(self._store.piece, held, number):
                return piece
        await self.remove([held], "its file was damaged")
        return None

    # -- limits --------------------------------------------------------------------------------------------------------

    @property
    def oldest_ms(self) -> int:
        """The time before which values have expired."""
        return self._replica.clock_ms() - round(self.limits.keep_s * 1000)

    @property
    def expiry(self) -> str:
        """The cause for an expired value."""
        return f"it has expired after {duration.format(timedelta(seconds=self.limits.keep_s))} (values-keep)"

    def has_expired(self, held: Held) -> bool:
        """Return whether a value is too old to be kept, unless an unfinished run needs it."""
        if held.is_unclaimed:
            return held.at_ms < self._replica.clock_ms() - UNCLAIMED_MS
        return held.at_ms < self.oldest_ms

    async def spare_bytes(self) -> int:
        """Return the free space of the disk beyond what the log and the history get first. Raises OSError."""
        free, size = await asyncio.to_thread(self._store.disk)
        return free - min(max(size // 20, RESERVE_BYTES[0]), RESERVE_BYTES[1])

    async def needs(self) -> Needs:
        """Return what the unfinished runs need."""
        needs = Needs()
        with_uploads = {held.scope for held in self.held.values() if held.kind is Kind.UPLOAD}
        possible_users = []
        async for run in in_slices([*self._replica.table.rows.runs.values()]):
            needs.add(run)
            if (run.project, run.namespace) in with_uploads:
                possible_users.append(run)
        if possible_users and self.upload_uses is not None:
            await self.upload_uses.add_to(needs, possible_users)
        return needs

    async def _evicted(self, size: int, demand: DemandOf, new: Held | None = None) -> list[Held]:
        if size <= 0:
            return []
        if new is not None and rank_of(new) is Rank.ARTIFACT:  # it displaces nothing that a run could need
            return evicted(self.held.values(), size, Needs(), new)
        needs = await self.needs()
        if new is not None and new.is_unclaimed:
            return evicted(self.held.values(), size, needs, new)
        wanted = await demands((held for held in self.held.values() if not needs(held)), size, demand)
        return evicted(self.held.values(), size, await self.needs(), new, wanted)  # runs have begun meanwhile

    async def displaced(self, size: int, is_awaited: Callable[[Held], bool]) -> list[Held]:
        """Return those of some awaited values that would give way to new ones of a size, in `values-max`."""

        async def demand(held: Held) -> Demand:
            return Demand.AWAITED if is_awaited(held) else await self.demand(held)

        found = await self._evicted(self.used_bytes + size - self.limits.bytes_max, demand)
        return [held for held in found if held.kind is Kind.RESULT and is_awaited(held)]

    def _surplus_artifacts(self, *new: Held) -> list[Held]:
        """Return the artifacts that exceed the limits of their class. Those in `new` can be among them."""
        pool = [held for held in (*self.held.values(), *new) if held.kind is Kind.ARTIFACT]
        coming = [held for held in self._coming.values() if held.kind is Kind.ARTIFACT]
        return surplus(pool, coming, self.limits.bytes_max // 2, ARTIFACTS_MAX)

    async def _surplus_uploads(self) -> list[Held]:
        """Return the uploads of finished runs that exceed the limits of their class."""
        claimed = [held for held in self.held.values() if held.kind is Kind.UPLOAD and not held.is_unclaimed]
        limits = self.limits.bytes_max // 2, UPLOADS_MAX
        if not surplus(claimed, (), *limits):
            return []
        needs = await self.needs()
        return surplus([held for held in claimed if not needs(held)], (), *limits)

    async def _surplus_spent(self, new: Held) -> list[Held]:
        """Return the spent values that keep artifacts and new uploads out of the last tenth of `values-max`.

        Spent values stay until their room is needed, so a busy cluster's store is full of them most of the time.
        """
        values = [*self.held.values(), *self._coming.values(), new]
        higher = [held for held in values if rank_of(held) > Rank.UNCLAIMED]
        beyond_max = sum(held.size for held in values) - self.limits.bytes_max
        size = min(beyond_max, sum(held.size for held in higher) - self.limits.bytes_max * 9 // 10)
        if size <= 0 or len(higher) == len(values):
            return []
        needs = await self.needs()
        wanted = await demands((held for held in self.held.values() if not needs(held)), size, self.demand)
        spent = [held for held in self.held.values() if wanted.get(held.id) is Demand.SPENT]
        return evicted(spent, size, await self.needs(), None, wanted)  # runs have begun meanwhile

    async def _make_room(self, new: Held) -> None:
        """Delete values so that a new one fits. Raises NoRoom if that cannot make enough room, and OSError."""
        if new.kind is Kind.ARTIFACT:
            if new in (too_many := self._surplus_artifacts(new)):
                raise NoRoom(f"there was no room for its {new.size} bytes {ARTIFACT_LIMITS}")
            await self.remove(too_many, f"it was deleted to make room {ARTIFACT_LIMITS}")
        if self.used_bytes + new.size > self.limits.bytes_max:
            await self.remove(await self._surplus_spent(new), "it was deleted to make room in values-max")
        coming = sum(held.size for held in self._coming.values())
        on_disk = coming + new.size - await self.spare_bytes()
        beyond_max = self.used_bytes + new.size - self.limits.bytes_max
        if (size := max(on_disk, beyond_max)) <= 0:
            return
        found = await self._evicted(size, self.demand, new)
        limit = "on the disk of an agent" if on_disk > beyond_max else f"in values-max ({self.limits.bytes_max} bytes)"
        if new in found or sum(held.size for held in found) < size:
            cure = f"; {CURE}" if new.kind is Kind.RESULT else ""
            raise NoRoom(f"there was no room for its {new.size} bytes {limit}{cure}")
        awaited = [held for held in found if held.kind is Kind.RESULT and await self.demand(held) is Demand.AWAITED]
        await self.remove(awaited, f"the values that wait for their readers did not all fit {limit}; {CURE}")
        await self.remove(found, f"it was deleted to make room {limit}")

    async def give_way(self, size: int = 0) -> None:
        """Delete values until the disk has room for so many bytes, and `values-max` holds. Raises OSError.

        Those that unfinished runs need stay, unless the log is about to lack space.
        """
        async with self._evicting:
            on_disk = size - await self.spare_bytes()
            beyond_max = self.used_bytes - self.limits.bytes_max
            if max(on_disk, beyond_max) <= 0 or not self.held:
                return
            cause = "it was deleted to make room"
            await self.remove(await self._evicted(beyond_max, self.demand), f"{cause} in values-max")
            lacking = size - await self.spare_bytes()
            found = await self._evicted(lacking, self.demand)
            if sum(held.size for held in found) < lacking:  # deleting them would not let these bytes fit
                found = await self._evicted(lacking - size, self.demand)
            await self.remove(found, f"{cause} on the disk of an agent")
            lacking = RESERVE_BYTES[0] - (await asyncio.to_thread(self._store.disk))[0]
            await self.remove(evicted(self.held.values(), lacking, Needs()), f"{cause} on the disk of an agent")

    async def expire(self) -> None:
        """Delete the expired values that no unfinished run needs, and surplus files. Raises OSError."""
        spare = sorted((held for held in self.held.values() if held.spare), key=lambda held: held.at_ms)
        await self.remove(spare[:-SPARE_MAX], f"the agents keep only the newest {SPARE_MAX} such files")
        if uploads := await self._surplus_uploads():
            async with self._evicting:
                unchanged = [held for held in uploads if self.held.get(held.id) is held]  # no run has claimed it again
                await self.remove(unchanged, f"it was deleted to make room {UPLOAD_LIMITS}")
        oldest_ms = self.oldest_ms
        suspects = (held for held in self.held.values() if held.at_ms < oldest_ms or not held.run)
        if old := [*filter(self.has_expired, suspects)]:
            needs = await self.needs()
            old = [held for held in old if not needs(held)]
            async with self._evicting:  # the same upload may arrive again while its file is deleted
                old = [held for held in old if self.held.get(held.id) is held]
                await self.remove([held for held in old if held.is_unclaimed], "no run used it within an hour")
                await self.remove([held for held in old if not held.is_unclaimed], self.expiry)

    async def remove(self, values: Sequence[Held], cause: str) -> None:
        """Delete values, and remember why. Raises OSError."""
        if not (ids := [held.id for held in values if self._drop(held.id)]):
            return
        log.info("values are deleted", extra={"count": len(ids), "why": cause})
        self.remember(ids, cause)
        await asyncio.to_thread(self._store.remove, ids)

    def remember(self, ids: Sequence[str], cause: str) -> None:
        """Note why some values are not here."""
        self.causes |= dict.fromkeys(ids, cause)
        while len(self.causes) > CAUSES_MAX:
            del self.causes[next(iter(self.causes))]

    async def run_forever(self) -> None:
        """Keep the limits. Ends when cancelled."""
        while True:
            while not self.held:
                await asyncio.shield(self._changed.next())
            await asyncio.sleep(CHECK_S)
            try:
                await self.give_way()
                if self._replica.table.rows.pause is None:
                    await self.expire()
            except OSError as error:
                log.warning("values cannot be deleted", extra={"error": str(error)})
