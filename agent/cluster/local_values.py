"""The large values on this agent's disk, kept within the disk budget (docs/design/data.md#values)."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, defaultdict
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from typing import Final, Protocol

import msgspec

from agent.jobspec.timing import duration
from agent.replication.replica import Replica
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.indexes.dependencies import JobKey
from agent.store import disk_budget
from agent.store.disk_budget import MIB, Demand, DemandOf, Folder, Limit, Needs, Plan, Snapshot
from agent.store.errors import NoRoom
from agent.store.upload_uses import UploadUses
from agent.store.values import Opener, ValueStore, crc32c_of
from agent.util.notify import Notify
from agent.util.pacing import in_slices
from agent.util.value_file import Held, Kind

log = logging.getLogger(__name__)

CHECK_S: Final = 2.0  # between two checks of the limits
CAUSES_MAX: Final = 10_000  # deleted values whose cause is remembered
CURE: Final = "raise that, lower the --parallel of a backfill, or give the job a store"
WORKSPACE: Final = "workspace"
KINDS: Final = (*Kind, WORKSPACE)  # of the data in the disk budget
_LIMIT_TEXTS: Final = {
    Limit.DISK: "on the disk of an agent",
    Limit.VALUES_MAX: "in values-max ({bytes_max} bytes)",
    Limit.ARTIFACTS: f"within the limits for artifacts (half of values-max, and {disk_budget.ARTIFACTS_MAX} attempts)",
    Limit.UPLOADS: f"within the limits for uploads (half of values-max, and {disk_budget.UPLOADS_MAX} files)",
}


class WorkspaceStore(Protocol):
    """The workspaces that share the disk with the values (`worker/workspaces.py`)."""

    @property
    def folders(self) -> list[Folder]:
        """The workspaces, as last measured."""

    async def refresh(self) -> None:
        """Delete the workspaces that are due, and measure the others."""

    async def evict(self, folders: Sequence[Folder]) -> list[Folder]:
        """Delete workspaces early, unless a run uses them again. Return those that were deleted."""


class EndedAttempts(Protocol):
    """The folders of ended attempts, which are kept for inspection (`worker/cleanup.py`)."""

    @property
    def folder_count(self) -> int:
        """How many there are."""

    async def evict(self, count: int) -> None:
        """Delete the oldest ones early."""


@dataclass(frozen=True, slots=True)
class ValueLimits:
    """The settings `values-max` and `values-keep`."""

    bytes_max: int = 10 * 1024 * MIB
    keep_s: float = 45 * 86400


async def _unknown_demand(_held: Held) -> Demand:
    return Demand.OPEN


async def _none_unread(_job: JobKey, _values: Iterable[Held]) -> list[Held]:
    return []


class LocalValues:
    """The values that this agent has.

    Attributes:
        held: the complete ones, by id.
        of_jobs: the results among them, by project and job.
        changes: the jobs (`project/job`) whose entry in `of_jobs` or `sizes` has changed.
        causes: why it has deleted or refused others, by id.
        sizes: by project and job, that of the largest result that this agent has had or was offered.
        demand: returns how much a value is still wanted.
        unread_batches: returns those of a job's results that must never be deleted, see `Needs`.
        upload_uses: finds the uploads of unfinished runs. None until the worker sets it.
        workspaces, ended_attempts: None until the worker sets them.
        evictions: how many values and workspaces were deleted early since the agent started, by kind.
    """

    def __init__(self, store: ValueStore, stored: Sequence[Held], replica: Replica, limits: ValueLimits) -> None:
        self._store = store
        self._replica = replica
        self.limits = limits
        self.held: dict[str, Held] = {}
        self.of_jobs: dict[JobKey, dict[str, Held]] = {}
        self.changes = ChangeList()
        self._changed = Notify()
        for held in stored:
            self._add(held)
        self._coming: dict[str, Held] = {}  # values that are being written; their room is reserved
        self._linked: dict[str, Held] = {}  # new values whose bytes their task has already put on the disk
        results = sorted((held for held in stored if held.kind is Kind.RESULT), key=lambda held: held.size)
        self.sizes = {(held.project, held.job): held.size for held in results}
        self.demand: DemandOf = _unknown_demand
        self.unread_batches: Callable[[JobKey, Iterable[Held]], Awaitable[list[Held]]] = _none_unread
        self.upload_uses: UploadUses | None = None
        self.causes: dict[str, str] = {}
        self.workspaces: WorkspaceStore | None = None
        self.ended_attempts: EndedAttempts | None = None
        self.evictions = Counter(dict.fromkeys(KINDS, 0))
        self._evicting = asyncio.Lock()

    def _add(self, held: Held) -> None:
        self._drop(held.id)
        self.held[held.id] = held
        if held.kind is Kind.RESULT:
            self.of_jobs.setdefault((held.project, held.job), {})[held.id] = held
            self.changes.add(f"{held.project}/{held.job}")
        self._changed.notify()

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
                if opener is not None and await asyncio.to_thread(self._store.link, held, opener):
                    self._linked[held.id] = held
                await self._make_room(held)
                self._coming[held.id] = held
            held = await self._write(held, pieces)
            await asyncio.to_thread(self._store.complete, held)
            self._add(held)
        except OSError as error:
            raise NoRoom(f"an agent could not store it: {error.strerror or error}") from error
        finally:
            is_linked = self._linked.pop(held.id, None) is not None
            if (is_linked or held.id in self._coming) and held.id not in self.held:
                with suppress(OSError):  # the next start deletes it
                    await asyncio.to_thread(self._store.remove, [held.id])
            self._coming.pop(held.id, None)
        return held

    async def _write(self, held: Held, pieces: AsyncIterable[bytes]) -> Held:
        is_linked = held.id in self._linked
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
        return disk_budget.has_expired(held, self._replica.clock_ms(), round(self.limits.keep_s * 1000))

    async def spare_bytes(self) -> int:
        """Return the free space of the disk beyond what the log and the history get first. Raises OSError."""
        return disk_budget.spare_bytes(*await asyncio.to_thread(self._store.disk))

    async def snapshot(self) -> Snapshot:
        """Return the state of the disk, without what runs need. Raises OSError."""
        free_bytes, disk_bytes = await asyncio.to_thread(self._store.disk)
        free_bytes += disk_budget.total_size(self._linked.values())  # plans count them as yet to come
        folders = [] if self.workspaces is None else self.workspaces.folders
        ended = 0 if self.ended_attempts is None else self.ended_attempts.folder_count
        coming = [*self._coming.values()]
        return Snapshot(self.limits.bytes_max, free_bytes, disk_bytes, self.stored, coming, folders, attempts=ended)

    async def needs(self) -> Needs:
        """Return what the unfinished runs need, and the unread batches."""
        needs = Needs()
        async for job, results in in_slices([*self.of_jobs.items()]):
            needs.unread.update(held.id for held in await self.unread_batches(job, results.values()))
        with_uploads = {held.scope for held in self.held.values() if held.kind is Kind.UPLOAD}
        possible_users = []
        async for run in in_slices([*self._replica.table.rows.runs.values()]):
            needs.add(run)
            if (run.project, run.namespace) in with_uploads:
                possible_users.append(run)
        if possible_users and self.upload_uses is not None:
            await self.upload_uses.add_to(needs, possible_users)
        return needs

    async def _wanted(self, size: int, demand: DemandOf) -> dict[str, Demand]:
        needs = await self.needs()
        return await disk_budget.demands((held for held in self.held.values() if not needs(held)), size, demand)

    async def displaced(self, size: int, is_awaited: Callable[[Held], bool]) -> list[Held]:
        """Return those of some awaited values that would give way to new ones of a size, in `values-max`."""

        async def demand(held: Held) -> Demand:
            return Demand.AWAITED if is_awaited(held) else await self.demand(held)

        beyond_max = self.used_bytes + size - self.limits.bytes_max
        if beyond_max <= 0:
            return []
        wanted = await self._wanted(beyond_max, demand)
        needs = await self.needs()
        found = disk_budget.evicted(self.stored, beyond_max, needs, None, wanted)
        return [held for held in found if held.kind is Kind.RESULT and is_awaited(held)]

    async def _snapshot_to_fit(self, size: int) -> Snapshot:
        """Return the state of the disk, with what runs need if there is no room for so many bytes. Raises OSError."""
        snapshot = await self.snapshot()
        if self.workspaces is not None and snapshot.disk_shortage(size) > 0:
            await self.workspaces.refresh()
            snapshot = await self.snapshot()
        if snapshot.shortage(size) <= 0:
            return snapshot
        wanted = await self._wanted(snapshot.shortage(size), self.demand)
        if snapshot.disk_shortage(size) > 0:
            snapshot = replace(snapshot, shared=await asyncio.to_thread(self._store.shared, [*self.held]))
        needs = await self.needs()  # runs may have begun meanwhile
        return replace(snapshot, values=self.stored, coming=[*self._coming.values()], needs=needs, wanted=wanted)

    async def _carry_out(self, make_plan: Callable[[Snapshot], Plan], size: int) -> Limit | None:
        """Delete what a plan for so many bytes says, and return its refusal. Needs `_evicting`; raises OSError."""
        tried = set[str]()
        while True:
            snapshot = await self._snapshot_to_fit(size)
            folders = [folder for folder in snapshot.folders if folder.name not in tried]
            plan = make_plan(replace(snapshot, folders=folders))
            if plan.attempts:
                assert self.ended_attempts is not None
                await self.ended_attempts.evict(plan.attempts)
            elif plan.folders:
                tried.update(folder.name for folder in plan.folders)
                await self._evict_folders(plan.folders)
            else:
                await self._evict(plan.values, snapshot.wanted)
                return plan.refusal

    async def _make_room(self, new: Held) -> None:
        """Delete data so that a new value fits. Raises NoRoom if that cannot make enough room, and OSError."""
        if refusal := await self._carry_out(partial(disk_budget.plan_for_value, new=new), new.size):
            cure = f"; {CURE}" if new.kind is Kind.RESULT else ""
            raise NoRoom(f"there was no room for its {new.size} bytes {self._limit_text(refusal)}{cure}")

    async def make_room_to_pack(self, artifacts: Held) -> int:
        """Make room on the disk for the temporary file of new artifacts, if they would be stored. Raises OSError.

        Returns the bytes that the file may take. The free space can lag behind the plan, because a late value may
        arrive first, and an evicted one keeps its space while it is open.
        """
        spare_bytes = await self.spare_bytes()
        if spare_bytes >= artifacts.size:
            return spare_bytes
        async with self._evicting:
            refusal = await self._carry_out(partial(disk_budget.plan_for_value, new=artifacts), artifacts.size)
            spare_bytes = await self.spare_bytes()
        return spare_bytes if refusal else max(spare_bytes, artifacts.size)

    async def give_way(self, size: int = 0) -> None:
        """Delete data until the disk has room for inputs of so many bytes, and `values-max` holds. Raises OSError."""
        async with self._evicting:
            await self._carry_out(partial(disk_budget.plan_for_limits, input_bytes=size), size)

    async def make_room_for_runs(self, has_room: Callable[[], bool]) -> None:
        """Delete data until the agent can accept runs. Raises OSError.

        The disk may lack only inodes, so folders go whatever their size. What unfinished runs need goes last.

        has_room: checks the disk. It blocks.
        """
        await self.give_way()
        if self.ended_attempts is not None and not await asyncio.to_thread(has_room):
            await self.ended_attempts.evict(self.ended_attempts.folder_count)
        if self.workspaces is not None:
            await self.workspaces.refresh()
            for folder in disk_budget.folders_for_runs(self.workspaces.folders):
                if await asyncio.to_thread(has_room):
                    return
                await self._evict_folders([folder])
        if not await asyncio.to_thread(has_room):
            async with self._evicting:
                await self._carry_out(partial(disk_budget.last_resort, unread=(await self.needs()).unread), 0)

    async def expire(self) -> None:
        """Delete the expired values that no unfinished run needs, and surplus files. Raises OSError."""
        surplus_uploads = partial(disk_budget.surplus_uploads, values_max=self.limits.bytes_max)
        if surplus_uploads(self.stored, is_needed=Needs()):
            async with self._evicting:
                needs = await self.needs()
                await self._evict(dict.fromkeys(surplus_uploads(self.stored, is_needed=needs), Limit.UPLOADS), {})
        now_ms = self._replica.clock_ms()
        keep_ms = round(self.limits.keep_s * 1000)
        old = [held for held in self.held.values() if disk_budget.has_expired(held, now_ms, keep_ms)]
        spare = disk_budget.surplus_spare(self.held.values())
        if not (old or spare):
            return
        async with self._evicting:  # the same upload may arrive again while its file is deleted
            needs = await self.needs()
            causes = dict.fromkeys(spare, f"the agents keep only the newest {disk_budget.SPARE_MAX} such files")
            for held in old:
                if self.held.get(held.id) is held and not needs(held):
                    causes[held] = "no run used it within an hour" if held.is_unclaimed else self.expiry
            if deleted := await self._delete(causes):
                why = "; ".join(sorted({*causes.values()}))
                log.info("values are deleted", extra={"count": len(deleted), "why": why})

    def _limit_text(self, limit: Limit) -> str:
        return _LIMIT_TEXTS[limit].format(bytes_max=self.limits.bytes_max)

    async def _evict(self, limits: Mapping[Held, Limit], wanted: Mapping[str, Demand]) -> None:
        """Delete values early, each for a limit. Raises OSError."""
        causes = {}
        for held, limit in limits.items():
            where = self._limit_text(limit)
            if wanted.get(held.id) is Demand.AWAITED:
                causes[held] = f"the values that wait for their readers did not all fit {where}; {CURE}"
            else:
                causes[held] = f"it was deleted to make room {where}"
        self._report_evictions((held, limits[held]) for held in await self._delete(causes))

    async def _evict_folders(self, folders: Sequence[Folder]) -> None:
        assert self.workspaces is not None
        self._report_evictions((folder, Limit.DISK) for folder in await self.workspaces.evict(folders))

    def _report_evictions(self, evicted: Iterable[tuple[Held | Folder, Limit]]) -> None:
        """Count early evictions, and log a warning for each job, kind and limit."""
        sizes = defaultdict[tuple[str, str, str, str, Limit], list[int]](list)
        for item, limit in evicted:
            kind = item.kind if isinstance(item, Held) else WORKSPACE
            sizes[item.project, item.namespace, item.job, kind, limit].append(item.size)
            self.evictions[kind] += 1
        for (project, namespace, job, kind, limit), found in sizes.items():
            owner = {"project": project, "namespace": namespace, "job": job}
            amount = {"kind": str(kind), "count": len(found), "bytes": sum(found), "limit": str(limit)}
            log.warning("a job's data was evicted early to make room", extra=owner | amount)

    async def remove(self, values: Sequence[Held], cause: str) -> None:
        """Delete values that are damaged or could not be replicated, and remember why. Raises OSError."""
        if deleted := await self._delete(dict.fromkeys(values, cause)):
            log.info("values are deleted", extra={"count": len(deleted), "why": cause})

    async def _delete(self, causes: Mapping[Held, str]) -> list[Held]:
        """Delete values, remember the cause for each, and return those that were here. Raises OSError."""
        deleted = [held for held in causes if self._drop(held.id)]
        for held in deleted:
            self.remember([held.id], causes[held])
        if deleted:
            await asyncio.to_thread(self._store.remove, [held.id for held in deleted])
        return deleted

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
