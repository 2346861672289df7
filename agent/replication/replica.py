"""This agent's replica of the run table. Changes are proposed, made durable on a majority and applied.

`driver` makes entries durable and passes them on in order. The replica applies them to the table and sends finished
runs to the history. A cluster of one agent is a cluster with one voter.
"""

from __future__ import annotations

import asyncio
import logging
import random
import sys
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final, TypeVar

from agent.config import election_time
from agent.errors import AgentStopped, Refusal
from agent.replication.catch_up import SharedCatchUp
from agent.replication.checksums import Digests
from agent.replication.cluster_clock import TABLE_AHEAD_MS, ClusterClock
from agent.replication.driver import Driver
from agent.replication.history_writer import HistoryWriter
from agent.replication.network import Network
from agent.replication.pending import PROPOSALS_MAX
from agent.runtable import codec, levels
from agent.runtable import commands as c
from agent.runtable.apply import Applied, apply
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import Run, first_image
from agent.runtable.table import Table, TableLoader, parts_of
from agent.store.history.history import History
from agent.util.clock import loop_time
from agent.util.notify import Notify
from agent.util.pacing import paced
from consensus.disk.durable_log import DurableLog
from consensus.messages import NONE, ConfState, Entry, EntryKind, HardState, SnapshotMeta
from consensus.ready import Role

log = logging.getLogger(__name__)
T = TypeVar("T")

PROPOSE_S: Final = 5.0  # an election takes less; see `Replica.patience_s`
RETRY_S: Final = 0.1
LEADER_S: Final = 3.0  # for a leader and its first comparison of clocks; `propose` then tries again
SILENT_S: Final = 2.0  # time without a message; some elections take less
IDLE_WAKE_S: Final = 0.5  # how often heartbeats wake the loops, which also watch state outside the table
APPLY_S: Final = 5.0  # until this agent has applied what the leader has, so that a client can read its writes here
SNAPSHOT_ENTRIES: Final = 10_000  # a start applies those since the last one again, and takes no part in the cluster yet
NOTHING_HAPPENED: Final = frozenset({"no_leader", "not_committed", "unreachable", "tables_differ"})
NEW_WORK: Final = (c.SubmitRun, c.SubmitPipeline, c.CreateReplay)
REPEATABLE: Final = (
    c.SubmitRun,
    c.SubmitPipeline,
    c.CreateReplay,
    c.RepeatRun,
    c.ImportRun,
    c.InstanceStarted,
    c.InstanceEnded,
)  # applying them twice has no further effect
OF_MEMBERS: Final = (
    c.AgentUp,
    c.AgentLost,
    c.AssumeStopped,
    c.AgentDraining,
    c.AgentRemoved,
    c.SetLeaseTerms,
)  # all that an agent proposes below `levels.PREVIOUS`, because older agents would misread its other commands


def found(durable: DurableLog, agents: Iterable[Agent] = ()) -> None:
    """Begin a log with the founders of a cluster, who all vote. Does nothing if the log has begun.

    agents: the founders' rows, the same on each founder. Empty: this node alone, whose row does not exist yet.
    """
    if durable.snapshot_meta().index:
        return
    rows = {row.id: row for row in sorted(agents, key=lambda row: row.id)}
    voters = tuple(sorted(row.node for row in rows.values())) or (durable.identity.node,)
    image = first_image(durable.identity.cluster, rows)
    image.index = 1
    meta = SnapshotMeta(1, 1, ConfState(voters))
    head = durable.install_snapshot(meta, HardState(1, 0, 1), Table(image).image())
    durable.storage.install_snapshot(head.snapshot)
    durable.storage.hard_state = HardState(1, 0, 1)


class Replica:
    """The run table of this agent and the way to change it. It is the driver's state machine.

    table: read it on the event loop's thread only. Only this class changes it.
    clock_ms: returns the cluster's time in milliseconds since the epoch.
    """

    election_s = election_time.DEFAULT_S  # this agent's setting
    _delay_s = 0.0  # see `patience_s`
    _logged_leader: tuple[str | None, int] = ("", 0)  # the leader and term that were logged last

    def __init__(
        self,
        durable: DurableLog,
        network: Network,
        history: History,
        *,
        clock_ms: Callable[[], int],
        jitter: Callable[[int], int] = random.randrange,
        snapshot_bytes: int,
        election_s: float = election_time.DEFAULT_S,
    ) -> None:
        """Create a replica.

        Args:
            durable, history: opened; the log must have begun (see `found`).
            clock_ms: returns the host's time in milliseconds since the epoch.
            jitter: see `consensus` Config.
            snapshot_bytes: size of the log between two snapshots.
            election_s: see `Driver`.

        Raises HistoryError if the history lacks runs that the log no longer has (P4).
        """
        # An agent that joins has no snapshot yet.
        self.table = Table.load(durable.read_snapshot()) if durable.snapshot_meta().index else Table()
        _check_level(self.table, "this agent's cluster state")
        self.history = history
        self.election_s = election_s
        self._note_election_times()
        self.digests = Digests()
        self.paused_reason: str | None = None  # the reason why nothing may be proposed here
        self.has_room: Callable[[], bool] = lambda: True  # whether this agent's disk has space for more work
        self._access_index = _access_index(durable, self.applied_index)
        self.clock = ClusterClock(clock_ms)
        self.clock_ms: Callable[[], int] = self.clock.now_ms
        self._waiting_for_clock = 0  # proposals that wait for the clock
        self.applied_at_s = loop_time()
        self._durable = durable
        self._failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._changed = Notify()
        # when `applied` last woke the tasks that wait for a change
        self._woken_index = 0
        self._woken_s = 0.0
        self._routine = True  # all entries since then were
        self._leader_changed = Notify()
        self._table_behind = asyncio.Event()
        self._ends: dict[str, asyncio.Future[None]] = {}  # runs whose end is waited for
        self.forward: Callable[[int, bytes], Awaitable[Applied]] | None = None  # (leader, encoded command)
        self.leader_changes = 0  # number of leaders seen since the start
        self.history_writer = HistoryWriter(history, durable.storage.last_index(), self._on_history_written)
        history.check_covers(durable.snapshot_meta().index, durable.storage.last_index())
        self.driver = Driver(
            durable,
            self,
            network,
            jitter=jitter,
            snapshot_bytes=snapshot_bytes,
            snapshot_entries=SNAPSHOT_ENTRIES,
            on_failed=self._on_failed,
            election_s=election_s,
        )
        self.driver.on_role = self._on_role
        self.driver.contacts.on_return = self.notify_changed
        self._catch_up = SharedCatchUp(self.caught_up)

    # -- reading -----------------------------------------------------------------------------------------------------

    @property
    def applied_index(self) -> int:
        """Index of the last entry in the table."""
        return self.table.rows.index

    @property
    def access_is_pending(self) -> bool:
        """Whether the log had an access file at this agent's start which the table does not have again yet (P8)."""
        return self.applied_index < self._access_index

    @property
    def waiting(self) -> int:
        """Number of unanswered proposals."""
        return self.driver.waiting

    @property
    def snapshots(self) -> int:
        """Number of snapshots since this agent started."""
        return self.driver.snapshots_made

    @property
    def leader(self) -> int:
        """Node number of the leader with which this agent has contact, or of this agent if it leads.

        NONE: there is none. The time limit matters for a standby, which never starts an election: it would name the
        last leader for ever.
        """
        node = self.driver.node
        leader_contact_s = self.driver.leader_contact_s
        if node.leader in (NONE, node.id):
            return node.leader
        silent_s = self.patience_s(SILENT_S) + self.driver.delay_s(node.id)
        is_recent = leader_contact_s is not None and loop_time() - leader_contact_s < silent_s
        return node.leader if is_recent else NONE

    def patience_s(self, usual_s: float) -> float:
        """Return a time-out that outlasts an election in this cluster. usual_s: one that does so by default.

        The longest election time of all agents counts, because an agent gives no vote before its own has passed.
        """
        return usual_s + self._delay_s

    def _note_election_times(self) -> None:
        others_ms = max((row.election_ms for row in self.table.rows.agents.values()), default=0)
        self._delay_s = election_time.delay_s(max(self.election_s, others_ms / 1000))

    def age_ms(self) -> int | None:
        """Return how old this agent's table may be, in milliseconds (P6).

        None: unknown, because this agent has never received a change.
        """
        node = self.driver.node
        now_s = loop_time()
        if node.leader == node.id:
            return 0  # without a majority it would have stopped leading
        if self.driver.leader_contact_s is None:  # none since the start: only the last command's time is known
            time_ms = self.table.rows.time_ms
            return max(0, self.clock_ms() - time_ms) if time_ms else None
        since_s = self.driver.leader_contact_s
        if node.committed > self.applied_index:
            since_s = min(since_s, self.applied_at_s)
        return round(1000 * (now_s - since_s))

    def settled_ms(self) -> int:
        """Return the time by which the age of something is judged before it is deleted (`ClusterClock.settled_ms`)."""
        return self.clock.settled_ms(self.clock_ms())

    def table_ahead_ms(self) -> int:
        """Return how far the table's time is ahead of the cluster's. 0: no more than the tolerated errors explain."""
        ahead_ms = self.table.rows.time_ms - self.clock_ms()
        return ahead_ms if ahead_ms > TABLE_AHEAD_MS else 0

    @property
    def term(self) -> int:
        """Term of the log, as far as this agent knows."""
        return self.driver.node.term

    @property
    def leads(self) -> bool:
        """Whether this agent leads and has applied everything committed before its term."""
        return self.driver.leads

    @property
    def is_recent(self) -> bool:
        """Whether all agents have at least the previous release. Otherwise only the members and leases can change."""
        return self.table.rows.level >= levels.PREVIOUS

    @property
    def leads_in_time(self) -> bool:
        """Whether this agent leads, may start work, and knows the time, because its clock was compared in this term."""
        return self.leads and self.is_recent and (not self.clock.required or self.clock.term == self.term)

    def run(self, run_id: str) -> Run | None:
        """Return a run that has not ended, or whose record is not in the history yet."""
        return self.table.rows.runs.get(run_id) or self.history_writer.runs.get(run_id)

    def runs_not_in_history(self) -> list[Run]:
        """Return every run whose last state is not in the history yet."""
        return [
            *self.table.rows.runs.values(),
            *(run for run in self.history_writer.runs.values() if run.id not in self.table.rows.runs),
        ]

    def changed(self) -> asyncio.Future[None]:
        """Return a future that completes when more was applied. Get it before you look at the table."""
        return self._changed.next()

    def changed_if(self, matters: Callable[[], object] = bool) -> asyncio.Future[None]:
        """Return a future like `changed`, for a loop that most runs do not concern.

        Submissions, assignments and reports complete it only if `matters()` is true after them; by default never.
        Waking a loop costs as much as applying such a command. See `Notify.next_if`.
        """
        return self._changed.next_if(matters)

    def ended(self, run_id: str) -> asyncio.Future[None]:
        """Return a future that completes when an unfinished run may have ended.

        Check that the run is unfinished just before. A caller that waits for one run is not woken by changes of others.
        """
        future = self._ends.get(run_id)
        if future is None:
            future = self._ends[run_id] = asyncio.get_running_loop().create_future()
        return future

    def _notify_ended(self, run_ids: Iterable[str]) -> None:
        for run_id in run_ids:
            future = self._ends.pop(run_id, None)
            if future is not None and not future.done():
                future.set_result(None)

    async def wait_applied(self, index: int, timeout_s: float, *, on_its_way: bool = False) -> bool:
        """Wait until the table has the entry at `index`. Returns False if that takes longer than timeout_s seconds.

        A delayed learner requests the entry, unless `on_its_way` says that the leader has already sent it.
        """
        try:
            async with asyncio.timeout(timeout_s):
                if self.applied_index < index and not on_its_way:
                    await self.catch_up_if_delayed()
                while self.applied_index < index:
                    await asyncio.shield(self.changed())
        except TimeoutError:
            return False
        return True

    # -- delayed learners --------------------------------------------------------------------------------------------

    @property
    def has_delayed_learners(self) -> bool:
        """Whether the cluster is so large that its learners receive the log in turns."""
        return bool(self.driver.node.delayed_learners)

    def update_learner(self, node: int) -> None:
        """As the leader, send a delayed learner all committed entries now, because it has to act on one of them."""
        if node in self.driver.node.delayed_learners:
            self.driver.node.update_learner(node)
            self.driver.wake()

    async def catch_up_if_delayed(self, *, is_paced: bool = True) -> None:
        """As a delayed learner, fetch what the leader has held back (P6). Gives up after one election timeout."""
        node = self.driver.node
        if node.id in node.delayed_learners and self.leader != NONE:
            await self._catch_up.wait(self.election_s, is_paced=is_paced)

    # -- writing -----------------------------------------------------------------------------------------------------

    async def propose(self, command: codec.AnyCommand) -> Applied:
        """Make `command` durable on a majority and apply it on this agent. Returns the result (P1).

        It is repeated for `PROPOSE_S` if nothing has happened or if repeating is harmless.

        Raises:
            Refusal: it was not accepted, or the outcome is unknown: "overloaded", "disk_full", "no_leader",
                "not_committed", "unreachable", "tables_differ", "feature_level", "outcome_unknown".
            AgentStopped: this agent has failed.
        """
        data = codec.encode(command)
        self._refuse_unknown(data)
        again = NOTHING_HAPPENED | {"outcome_unknown"} if isinstance(command, REPEATABLE) else NOTHING_HAPPENED
        until_s = loop_time() + self.patience_s(PROPOSE_S)
        while True:
            leader_changed = self.leader_changed()
            try:
                return await self._propose_once(data)
            except Refusal as refusal:
                if refusal.code not in again or loop_time() >= until_s:
                    raise
            await asyncio.wait((leader_changed,), timeout=RETRY_S)

    async def propose_in_term(self, command: codec.AnyCommand, term: int) -> Applied:
        """Propose a decision that this agent made as the leader of `term`.

        It is valid in that term only, and proposed once. A later leader may know more. Raises Refusal as `propose`.
        """
        if not self.leads or self.term != term:
            raise Refusal("no_leader", "this agent is no longer the leader", 503, retry_after_s=1)
        return await self.propose_locally(codec.encode(command), term=term)

    async def propose_locally(self, data: bytes, *, term: int | None = None) -> Applied:
        """Propose an encoded command on this agent, while it leads. Every proposal of the cluster passes through here.

        Raises Refusal as `propose`: "feature_level" for commands that not every agent knows, "tables_differ" while
        proposals are held, "disk_full" for new work that no agent has space for.
        """
        if self.paused_reason is not None:
            raise Refusal("tables_differ", self.paused_reason, 503, retry_after_s=5)
        self._refuse_unknown(data)
        self._refuse_without_room(data)
        if self.clock.required:
            led = await self._term_with_clock()
            term = led if term is None else term
        applied: Applied = await self.driver.submit(self.clock.stamped(data), term=term)
        return applied

    async def _term_with_clock(self) -> int:
        """Return the term that this agent leads, once its clock was compared in that term.

        Raises Refusal, AgentStopped.
        """
        until_s = loop_time() + LEADER_S
        if self._waiting_for_clock >= PROPOSALS_MAX:  # P12
            raise Refusal("overloaded", "too many requests are waiting for a leader; try again", 429, retry_after_s=1)
        self._waiting_for_clock += 1
        try:
            while not (self.leads and self.clock.term == self.term):
                waits = (self.leader_changed(), self.changed())
                if self.driver.failure is not None:
                    raise self.driver.failure
                if self.driver.node.leader not in (NONE, self.driver.node.id) or loop_time() > until_s:
                    raise Refusal("no_leader", "this agent is not the leader", 503, retry_after_s=1)
                await asyncio.wait(waits, timeout=RETRY_S, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._waiting_for_clock -= 1
        return self.term

    def clock_compared(self, term: int, ahead_ms: int, *, complete: bool) -> None:
        """See `ClusterClock.compared`."""
        if self.clock.compared(term, ahead_ms, complete=complete):
            self.notify_changed()

    def pause_proposals(self, reason: str | None) -> None:
        """Refuse proposals from now on, for this reason. None: accept them again."""
        if self.paused_reason is not None and reason is None:
            log.info("proposals are accepted again")
        self.paused_reason = reason

    def refuse_newer(self, level: int, what: str = "this") -> None:
        """Raise Refusal("feature_level") for a command, field or job key that not all agents of the cluster know."""
        rows = self.table.rows
        if level > rows.level:
            older = ", ".join(f"{agent.id} ({agent.version})" for agent in rows.agents.values() if agent.level < level)
            text = f"{what} needs feature level {level}, but the cluster is at {rows.level}; upgrade {older}"
            raise Refusal("feature_level", f"{text}, or remove agents that will not return", 409)

    def _refuse_unknown(self, data: bytes) -> None:
        """Refuse a command at which an older agent would stop, or that it would apply in another way."""
        self.refuse_newer(codec.level_of(data))
        if not self.is_recent and not isinstance(codec.decode(data), OF_MEMBERS):
            self.refuse_newer(levels.PREVIOUS)

    def _refuse_without_room(self, data: bytes) -> None:
        """Refuse new work if no agent's disk has space for it. A repeated request gets its existing run (P2)."""
        rows = self.table.rows
        me = self.driver.node.id
        durable = (row for row in rows.agents.values() if row.node != me and not row.ephemeral)
        if self.has_room() or any(row.slots and not row.lost for row in durable):
            return
        command = codec.decode(data)
        command = command.run if isinstance(command, c.RepeatRun) else command
        new = isinstance(command, NEW_WORK) and command.request not in rows.requests
        if new or (isinstance(command, c.ScheduleTicks) and command.gives):
            text = "no agent has disk space for more work; free some space"
            raise Refusal("disk_full", text, 507, retry_after_s=30)

    async def _propose_once(self, data: bytes) -> Applied:
        leader = self.driver.node.leader
        if self.forward is None or leader in (NONE, self.driver.node.id):
            applied = await self.propose_locally(data)
        else:
            applied = await self.forward(leader, data)
            await self.wait_applied(applied.index, APPLY_S, on_its_way=True)
        return applied

    def leader_changed(self) -> asyncio.Future[None]:
        """Return a future that completes when the known leader changes. Get it before you look."""
        return self._leader_changed.next()

    def name_of(self, node: int) -> str:
        """Return the id of the agent with this node number, or the number if the table does not have it."""
        return next((agent.id for agent in self.table.rows.agents.values() if agent.node == node), str(node))

    def _on_role(self, role: Role) -> None:
        node = self.driver.node
        leader = None if node.leader == NONE else self.name_of(node.leader)
        if self._logged_leader != (leader, self.term):
            self._logged_leader = (leader, self.term)
            self.leader_changes += leader is not None
            message = "no leader is known" if leader is None else "a leader is known"
            log.info(message, extra={"agent": leader, "term": self.term, "role": role.name.lower()})
        self._leader_changed.notify()
        self._changed.notify()

    async def caught_up(self) -> int:
        """Wait until the table has everything acknowledged before this call. Returns its index."""
        return await self.driver.read_index()

    async def run_forever(self) -> None:
        """Run the replica. Ends when cancelled. Raises AgentStopped when the disk has failed (P9)."""
        self.driver.start()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.history_writer.run_forever(), name="history")
                group.create_task(self._derive_forever(), name="derived")
                await self._failed
        except ExceptionGroup as errors:
            self.driver.fail(errors.exceptions[0])  # a task's; a failure of the driver is set already
            raise self.driver.failure or AgentStopped(str(errors)) from errors

    async def _derive_forever(self) -> None:
        """Update the sizes of runs and the graph of jobs in slices, so that their next reader need not do it all."""
        while True:
            await self._table_behind.wait()
            self._table_behind.clear()
            await paced(self.table.size_steps())
            await paced(self.table.graph_steps())

    def _on_failed(self, _error: BaseException) -> None:
        if not self._failed.done() and self.driver.failure is not None:
            self._failed.set_exception(self.driver.failure)

    # -- the driver's state machine ----------------------------------------------------------------------------------

    def apply(self, entry: Entry) -> Applied:
        """See `state_machine.Machine`."""
        if entry.kind != EntryKind.NORMAL or not entry.data:
            self.table.rows.index = entry.index
            self._routine = False
            return Applied(entry.index)
        before_ms = self.table.rows.time_ms
        applied = apply(self.table, entry.index, entry.data)
        if applied.code == "newer_level":
            raise AgentStopped(_too_old(codec.level_of(entry.data), f"entry {entry.index} of the log"))
        self._routine &= applied.routine
        self.digests.applied(self.table, before_ms)
        if applied.finished:
            if self.history_writer.add(entry.index, applied.finished) and self.leads:  # logged by the leader only
                for finished in applied.finished:
                    if not (finished.noted or finished.run.is_passenger):
                        log.info("run ended", extra=_log_fields(finished.run))
            self._notify_ended(finished.run.id for finished in applied.finished)
        return applied

    def ready(self) -> bool:
        """See `state_machine.Machine`. False while the history's disk is slower than the log's (P12)."""
        return not self.history_writer.is_crowded

    def applied(self) -> None:
        """See `state_machine.Machine`. Most heartbeats apply nothing, and need not wake every loop of the agent."""
        self.applied_at_s = loop_time()
        if self.table.is_behind:
            self._table_behind.set()
        if not self._routine or self.applied_at_s - self._woken_s >= IDLE_WAKE_S:
            self._woken_s = self.applied_at_s
            self._note_election_times()
            self._changed.notify()
        elif self.applied_index != self._woken_index:
            self._changed.notify(routine=True)
        self._woken_index = self.applied_index
        self._routine = True

    def snapshot(self) -> Iterable[bytes]:
        """See `state_machine.Machine`."""
        return self.table.image()

    def loader(self) -> TableLoader:
        """See `state_machine.Machine`. The loader raises msgspec.DecodeError for invalid bytes (P9)."""
        return TableLoader()

    def restore(self, meta: SnapshotMeta, state: Table) -> Iterable[object]:
        """See `state_machine.Machine`."""
        _check_level(state, f"the leader's snapshot of entry {meta.index}")
        old, self.table = self.table, state
        self.digests.restart()
        self._notify_ended(tuple(self._ends))
        self._changed.notify()
        return parts_of(old)

    async def before_snapshot(self, index: int) -> None:
        """Wait until the history has all finished runs up to `index`, or has recorded that they are missing (P4).

        An index that is not applied yet belongs to a leader's snapshot, which replaces the entries in between.
        """
        if index > self.applied_index:
            paused_reason = self.history_index
            log.info("finished runs are missing on this agent", extra={"after": paused_reason, "up_to": index})
            await self.history_writer.write(partial(self.history.note_missing, paused_reason, index))
        else:
            await self._history_written(index)
            await self.history_writer.write(partial(self.history.set_covered, index))

    def notify_changed(self, *, routine: bool = False) -> None:
        """Wake the tasks that wait for the table, because something outside it has changed.

        routine: every run causes such a change, see `changed_if`.
        """
        self._changed.notify(routine=routine)

    # -- finished runs -----------------------------------------------------------------------------------------------

    @property
    def history_index(self) -> int:
        """Log index up to which the history has every ended run, except for its gaps and pruned runs."""
        return self.history_writer.reached(self.applied_index)

    def _on_history_written(self) -> None:
        self._changed.notify(routine=True)
        self.driver.wake()

    async def history_settled(self) -> None:
        """Wait until the history has every run that has ended so far."""
        await self._history_written(self.applied_index)

    async def _history_written(self, index: int) -> None:
        while self.history_index < index:
            await asyncio.shield(self.changed())

    async def close(self) -> None:
        """Close threads and files. Finished runs that the history lacks are read from the log at the next start."""
        await self.driver.close()
        if not self._failed.done():
            self._failed.cancel()
        await asyncio.to_thread(self.history_writer.close)
        await asyncio.to_thread(self.digests.close)
        self._durable.close()
        self.history.close()


def _log_fields(run: Run) -> dict[str, object]:
    return {"run": run.id, "project": run.project, "job": run.job, "state": run.state, "reason": run.reason}


def _access_index(durable: DurableLog, after: int) -> int:
    """Return the index of the last entry after another that applies an access file. 0: none does, or it is removed."""
    for entry in reversed(durable.storage.entries(after + 1, durable.storage.last_index() + 1, sys.maxsize)):
        is_new = entry.kind == EntryKind.NORMAL and codec.level_of(entry.data) == codec.LEVELS[c.PutAccess]
        if is_new and isinstance(command := codec.decode(entry.data), c.PutAccess):
            return entry.index if command.access.issuers or command.access.namespaces is not None else 0
    return 0


def _check_level(table: Table, where: str) -> None:
    if table.rows.level > levels.NEWEST:
        raise AgentStopped(_too_old(table.rows.level, where))


def _too_old(level: int, where: str) -> str:
    return (
        f"{where} needs feature level {level}, and this release supports {levels.NEWEST}. It was not applied "
        "and nothing is lost. Start this agent with the same release as the others"
    )
