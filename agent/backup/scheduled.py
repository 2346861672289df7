"""Scheduled backups: the leader saves snapshots to a store, and the other agents follow its state.

docs/design/backups.md has the steps of a backup, and what each failure leads to.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import aclosing, closing, suppress
from enum import StrEnum
from functools import partial
from typing import Final, TypeVar

import msgspec
from msgspec.structs import replace

from agent.backup import catalog
from agent.backup.catalog import Entry, Name
from agent.backup.snapshot import Saving
from agent.backup.snapshot_file import SnapshotError
from agent.backup.snapshot_store import SnapshotStore, Tally, Upload, is_store_full
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.config.settings import AgentConfig
from agent.errors import Refusal
from agent.replication.divergence import SKEW_MS
from agent.service.context import Context
from agent.store.errors import BackupStoreAway, StoreError
from agent.util.allocator import release_freed_memory
from agent.util.clock import loop_time
from agent.util.lasting_thread import LastingThread
from consensus.messages import NONE

log = logging.getLogger(__name__)
T = TypeVar("T")

LOOK_S: Final = 300.0  # between the leader's looks at the store, which notice a lost snapshot or a jump of the clock
FOLLOW_S: Final = 10.0  # between the other agents' requests to the leader
ROLE_S: Final = 0.5  # between an agent's looks at its own role
REQUEST_S: Final = 2.0
HANDOVER_S: Final = 5.0  # for a former leader to say whether it is still saving
CALL_S: Final = 300.0  # for one call to the store
READ_BYTES: Final = 1024 * 1024  # per request; a client of an object store holds several copies of them
RETRY_S: Final = 1.0  # after a failure; doubled after each further one
RETRY_MAX_S: Final = 300.0


class Cause(StrEnum):
    """Why backups fail."""

    STORE_FULL = "store_full"
    STORE_UNAVAILABLE = "store_unavailable"  # it is missing, cannot be reached, or refuses the agent
    DAMAGED = "damaged"  # it has returned other bytes than it got
    SNAPSHOT = "snapshot"  # the leader cannot read its own data
    CLEANUP = "cleanup"  # the last snapshot counts, but older ones cannot be deleted
    SETTINGS = "settings"  # the leader does not make backups


_SAVE_FAILURES: Final = frozenset(Cause) - {Cause.CLEANUP}


class Plan(msgspec.Struct, array_like=True, frozen=True):
    """The settings `backup-to`, `backup-every`, `backup-keep` and `backup-history`."""

    to: str
    every_s: float
    keep: int
    history: bool

    @classmethod
    def of(cls, config: AgentConfig) -> Plan | None:
        """Return an agent's plan. None: it has no store, or it is ephemeral and so never leads."""
        if not config.backup_to or config.ephemeral:
            return None
        return cls(config.backup_to, config.backup_every_s, config.backup_keep, config.backup_history)


class LastBackup(msgspec.Struct, array_like=True, frozen=True):
    """The newest scheduled snapshot that counts. lacking: the number of referenced blobs that it lacks."""

    url: str
    time_ms: int
    lacking: int

    def age_s(self, now_ms: int) -> float:
        """Return its age. That of a snapshot from the future is 0 until the next one replaces it."""
        return max(0, now_ms - self.time_ms) / 1000


class Failure(msgspec.Struct, array_like=True, frozen=True):
    """The failure of the last try. cause: a `Cause`, or one of a later release."""

    cause: str
    message: str


class AskBackups(Request, frozen=True):
    """Request for the leader's state of the backups."""


class BackupState(Response, frozen=True):
    """The backups as one agent knows them.

    Attributes:
        plan: None if it makes no backups.
        is_from_store: whether a leader has read `last` in the store. Otherwise a missing one proves nothing.
    """

    plan: Plan | None = None
    last: LastBackup | None = None
    failure: Failure | None = None
    is_from_store: bool = False


class AskSaving(Request, frozen=True):
    """A new leader's question whether the receiver is still saving a backup."""


class SavingState(Response, frozen=True):
    """The response to `AskSaving`."""

    is_saving: bool


def due_in_s(last: LastBackup | None, every_s: float, now_ms: int) -> float:
    """Return the time until the next backup, 0 if it is due."""
    if last is None:
        return 0.0
    clock_was_set_back = last.time_ms > now_ms + SKEW_MS
    return 0.0 if clock_was_set_back else max(0.0, every_s - last.age_s(now_ms))


class Backups:
    """One agent's part in the backups.

    state: its own while it leads, else the one that the leader has reported last.
    """

    def __init__(self, context: Context, calls: Calls, plan: Plan | None, version: str) -> None:
        """version: of the program. Raises ValueError if the plan's store cannot be used."""
        self.state = BackupState(plan)
        self._context = context
        self._replica = context.replica
        self._calls = calls
        self._plan = plan
        self._saver = None if plan is None else Saver(context, plan, version)
        self._since_s: float | None = None  # when the loop began
        self._is_saving = False
        calls.serve(AskBackups, self._serve)
        calls.serve(AskSaving, self._serve_saving)

    def age_s(self) -> float | None:
        """Return the age of the last backup, or the time for which this agent has waited for one.

        None: it expects no backups, because it has no plan or the cluster is paused.
        """
        if self._since_s is None:
            return None
        last = self.state.last
        return loop_time() - self._since_s if last is None else last.age_s(self._context.now_ms())

    async def current_state(self) -> BackupState:
        """Return the leader's state, or the last known one if the leader does not respond (P6)."""
        leader = self._replica.leader
        if leader == self._replica.driver.node.id:
            return self._own_state()
        if leader != NONE:
            await self._ask(leader)
        return self.state

    def _own_state(self) -> BackupState:
        """Return the state by this agent's own plan. That of an earlier leader may differ."""
        return replace(self.state, plan=self._plan)

    async def _serve(self, _sender: Sender, _request: AskBackups) -> BackupState:
        return self._own_state()

    async def _serve_saving(self, _sender: Sender, _request: AskSaving) -> SavingState:
        return SavingState(self._is_saving)

    async def _ask(self, leader: int) -> None:
        try:
            reported = await self._calls.request(leader, AskBackups(), BackupState, timeout_s=REQUEST_S)
        except Refusal:  # the leader is silent, and the age of the last backup grows
            return
        if self._replica.leader != leader:
            return
        if reported.plan is None and self._plan is None:
            self.state = BackupState()
        elif reported.plan is None:
            text = f"leader {self._replica.name_of(leader)} is not taking backups; set its --backup-to, or upgrade it"
            self.state = BackupState(self._plan, self.state.last, Failure(Cause.SETTINGS, text))
        elif reported.is_from_store:
            self.state = reported
        else:
            self.state = replace(reported, last=reported.last or self.state.last)

    async def run_forever(self) -> None:
        """Make backups while this agent leads, and follow the leader otherwise. Ends when cancelled."""
        if self._saver is None:
            return
        self._since_s = loop_time()
        with closing(self._saver) as saver:
            while True:
                if self._replica.leads_in_time:
                    await self._lead(saver, self._replica.term)
                else:
                    await self._follow(min(FOLLOW_S, saver.plan.every_s))

    async def _follow(self, every_s: float) -> None:
        """Ask the leader at intervals. Returns when this agent leads."""
        ask_at_s = 0.0
        while not self._replica.leads_in_time:
            if loop_time() >= ask_at_s and self._replica.leader != NONE:
                ask_at_s = loop_time() + every_s
                await self.current_state()
            await asyncio.sleep(ROLE_S)

    async def _lead(self, saver: Saver, term: int) -> None:
        """Make backups until this agent no longer leads in that term, and finish the one in progress."""
        self.state = self._own_state()
        self._forget_failure(Cause.SETTINGS)
        async with asyncio.TaskGroup() as group:
            saving = group.create_task(self._save_forever(saver, term), name="backup")
            while self._leads_in(term):
                await asyncio.wait((self._replica.leader_changed(),), timeout=ROLE_S)
            if self._is_saving:
                log.info("finishing the backup that was started before the election")
            else:
                saving.cancel()

    def _leads_in(self, term: int) -> bool:
        return self._replica.leads and self._replica.term == term

    async def _wait_for_former_leader(self) -> bool:
        """Wait until no reachable agent is saving a backup. Returns whether one was."""
        own = self._replica.driver.node.id
        agents = self._replica.table.rows.agents.values()
        others = [agent.node for agent in agents if agent.node != own and not agent.ephemeral]
        return any(await asyncio.gather(*map(self._wait_for_backup_of, others)))

    async def _wait_for_backup_of(self, node: int) -> bool:
        """Wait until an agent is not saving a backup. Returns whether it was."""
        was_saving = False
        try:
            while (await self._calls.request(node, AskSaving(), SavingState, timeout_s=HANDOVER_S)).is_saving:
                was_saving = True
                await asyncio.sleep(ROLE_S)
        except Refusal as refusal:  # it is down
            if was_saving:
                fields = {"former_leader": self._replica.name_of(node), "error": str(refusal)}
                log.warning("backup abandoned, because the former leader does not respond", extra=fields)
        return was_saving

    async def _save_forever(self, saver: Saver, term: int) -> None:
        inherits = await self._wait_for_former_leader()
        retry_s = RETRY_S
        while True:
            try:
                wait_s = await self._turn(saver, inherits=inherits)
            except _Deposed:
                return
            except Exception as error:  # no failure of a backup may stop the agent
                self._note_failure(_failure_of(error))
                wait_s = retry_s
                retry_s = min(2 * retry_s, RETRY_MAX_S, saver.plan.every_s)
            else:
                retry_s = RETRY_S
            if not self._leads_in(term):
                return
            inherits = False
            await asyncio.sleep(wait_s)

    async def _turn(self, saver: Saver, *, inherits: bool) -> float:
        """Look at the store, and make a backup if one is due. Returns the time until the next turn.

        inherits: a former leader has just finished a backup, and left the cleanup to this one.
        """
        plan = saver.plan
        folder = catalog.folder_of(self._replica.table.rows)
        entries = await saver.entries(folder)
        name, last = await saver.last_of(folder, entries) or (None, None)
        self.state = replace(self.state, last=last, is_from_store=True)
        if inherits and name is not None:
            await self._clean_up(saver, folder, name)
        if due_in_s(last, plan.every_s, self._context.now_ms()):
            self._forget_failure(*_SAVE_FAILURES)  # only the next backup deletes again
        else:
            self._is_saving = True  # before `save` confirms the lead, so that every later leader sees it
            try:
                name, last = await saver.save(folder, entries)
            finally:
                self._is_saving = False
            self.state = replace(self.state, last=last)
            self._forget_failure(*_SAVE_FAILURES)
            await self._clean_up(saver, folder, name)
        return min(LOOK_S, due_in_s(last, plan.every_s, self._context.now_ms()))

    async def _clean_up(self, saver: Saver, folder: str, verified: Name) -> None:
        try:
            await saver.clean_up(folder, verified)
        except BackupStoreAway as error:
            self._note_failure(Failure(Cause.CLEANUP, f"cannot delete old snapshots: {error}"))
        else:
            self._forget_failure(Cause.CLEANUP)

    def _forget_failure(self, *causes: Cause) -> None:
        if self.state.failure is not None and self.state.failure.cause in causes:
            self.state = replace(self.state, failure=None)

    def _note_failure(self, failure: Failure) -> None:
        log.warning("a backup has failed", extra={"cause": failure.cause, "error": failure.message})
        self.state = replace(self.state, failure=failure)


class _Deposed(Exception):
    """This agent no longer leads, so it may neither start a backup nor delete one."""


class _ReadBackError(SnapshotError):
    """The store has returned other bytes than it got."""


def _failure_of(error: Exception) -> Failure:
    if isinstance(error, BackupStoreAway):
        return Failure(Cause.STORE_FULL if is_store_full(error) else Cause.STORE_UNAVAILABLE, str(error))
    if isinstance(error, _ReadBackError):
        return Failure(Cause.DAMAGED, str(error))
    if isinstance(error, StoreError | SnapshotError):
        return Failure(Cause.SNAPSHOT, f"the leader cannot create a snapshot: {error}")
    log.error("a snapshot cannot be created", exc_info=error)
    return Failure(
        Cause.SNAPSHOT, f"the leader cannot create a snapshot: {type(error).__name__}; see its log for details"
    )


class Saver:
    """The steps of a backup. Each raises BackupStoreAway if the store fails."""

    def __init__(self, context: Context, plan: Plan, version: str) -> None:
        """version: of the program. Raises ValueError if the plan's store cannot be used."""
        self.plan = plan
        self._context = context
        self._version = version
        self._store = SnapshotStore(plan.to)
        self._thread = LastingThread("backup")

    def close(self) -> None:
        """Let the thread for the store end."""
        self._thread.close()

    async def entries(self, folder: str) -> list[Entry]:
        """Return the scheduled snapshots of a folder, oldest first."""
        return catalog.scheduled(await self._call(self._store.entries, folder))

    async def last_of(self, folder: str, entries: list[Entry]) -> tuple[Name, LastBackup] | None:
        """Return the newest of these snapshots that counts, and still has its size."""
        for entry in reversed(entries):
            path = f"{folder}/{entry.name}"
            if entry.counts and (receipt := await self._call(self._store.receipt, path)):
                return entry.name, LastBackup(self._store.url_of(path), entry.name.time_ms, receipt.lacking)
        return None

    async def save(self, folder: str, entries: list[Entry]) -> tuple[Name, LastBackup]:
        """Write a snapshot after these entries, read it back and let it count."""
        await self._confirm_lead()
        if (doubt := self._context.replica.paused_reason) is not None:  # its table may be wrong (P9)
            raise SnapshotError(doubt)
        began_s = loop_time()
        saving = Saving(self._context, self._version, history=self.plan.history)
        name = catalog.next_name(entries, saving.header.index, saving.header.time_ms)
        path = f"{folder}/{name}"
        with suppress(BackupStoreAway):  # `clean_up` tries again, and reports it
            await self._delete(folder, catalog.remains(entries, name))
        url = self._store.url_of(path)
        try:
            sent = await self._upload(path, saving)
            await self._verify(path, sent, saving.lacking)
        except asyncio.CancelledError:
            log.warning("backup abandoned, because the agent is stopping", extra={"snapshot": url})
            raise
        log.info("backup saved", extra={"snapshot": url, "bytes": sent.size, "s": round(loop_time() - began_s, 1)})
        return name, LastBackup(url, name.time_ms, saving.lacking)

    async def _verify(self, path: str, sent: Tally, lacking: int) -> None:
        """Read an upload back, and write its receipt."""
        try:
            await self._read_back(path, sent)
            await self._call(self._store.write_receipt, path, sent, lacking)
        except BackupStoreAway, SnapshotError:
            with suppress(BackupStoreAway):  # else each further try would add a snapshot that does not count
                await self._call(self._store.delete, path)
            raise

    async def clean_up(self, folder: str, verified: Name) -> None:
        """Delete the snapshots that are no longer needed now that one was read back."""
        await self._confirm_lead()
        entries = await self.entries(folder)
        spared = await self._newest_with_all_files(folder, entries)
        surplus = catalog.surplus(entries, verified, self.plan.keep)
        await self._delete(folder, [entry for entry in surplus if entry is not spared])

    async def _newest_with_all_files(self, folder: str, entries: list[Entry]) -> Entry | None:
        """Return the newest snapshot that lacks no blob. It may have the last copy of what the later ones lack."""
        for entry in reversed(entries):
            if entry.counts:
                receipt = await self._call(self._store.receipt, f"{folder}/{entry.name}")
                if receipt is not None and not receipt.lacking:
                    return entry
        return None

    async def _confirm_lead(self) -> None:
        """Return when a majority has confirmed that this agent leads. Raises _Deposed."""
        replica = self._context.replica
        await replica.caught_up()
        if not replica.leads:
            raise _Deposed

    async def _upload(self, path: str, saving: Saving) -> Tally:
        upload = Upload(self._store, path)

        def write(piece: bytes) -> None:
            upload.write(piece)
            release_freed_memory()

        try:
            async with aclosing(saving.pieces()) as pieces:
                async for piece in pieces:
                    await self._call(write, piece)
            await self._call(upload.finish)
        except BaseException:  # after a cancellation too, which must not wait for the store
            self._thread.submit(upload.discard)
            raise
        return upload.sent

    async def _read_back(self, path: str, sent: Tally) -> None:
        found = Tally()
        pieces = self._store.read(path, READ_BYTES)

        def read_piece() -> bool:
            piece = next(pieces, b"")
            found.add(piece)
            release_freed_memory()
            return bool(piece)

        while await self._call(read_piece):
            pass
        try:
            found.must_equal(sent, self._store.url_of(path))
        except SnapshotError as error:
            raise _ReadBackError(str(error)) from error

    async def _delete(self, folder: str, entries: Iterable[Entry]) -> None:
        for entry in entries:
            await self._confirm_lead()
            if not entry.counts:
                url = self._store.url_of(f"{folder}/{entry.name}")
                log.warning("deleting an abandoned backup", extra={"snapshot": url})
            for file in entry.files:
                await self._call(self._store.delete, f"{folder}/{file}")

    async def _call(self, work: Callable[..., T], *arguments: object) -> T:
        """Return the result of a blocking call to the store."""
        try:
            async with asyncio.timeout(CALL_S):
                return await self._thread.call(partial(work, *arguments))
        except TimeoutError as error:
            raise BackupStoreAway(f"backup store {self._store.url}: no response within {CALL_S:g} s") from error
