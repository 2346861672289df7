"""Orphans: attempts that earlier processes of this agent left running. They end before their records go (P3).

There are three kinds: attempts of a lost epoch, attempts that the table closed while the agent was away, and strays. A
stray runs in an engine under this agent's labels but has no record. Attempts that another agent has adopted are left
alone.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Any, Final

import msgspec

from agent.errors import Refusal
from agent.leases.interface import LeaseGuard
from agent.replication.replica import Replica
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import Reason, Run
from agent.store.errors import StoreError
from agent.store.history.history import RunFilter
from agent.store.journal import Journal
from agent.store.run_records import run_of
from agent.util.ids import AttemptKey
from agent.worker.attempt import EndNote, Intent, attempt_name, key_of, name_prefix, open_intents
from agent.worker.cleanup import AttemptCleaner
from agent.worker.engine_retry import until_stopped
from agent.worker.start.preparation import Preparer, Settings
from executors.base import Adoptable, Executor
from executors.errors import EngineUnreachable, ExecutorError

log = logging.getLogger(__name__)

RECENT_RUNS_MAX: Final = 500  # finished runs
CHECK_S: Final = 600.0  # between checks of engines that agents share
OWN_REASONS: Final = (None, Reason.EXIT_CODE, Reason.OOM)  # of work that has a result
CLUSTER_LABEL: Final = "io.prime.cluster"


@dataclass(eq=False)
class OrphanCleaner:
    """The cleaner of one worker's orphans, used at its start and whenever an engine becomes available.

    Attributes:
        journaled: runs a call in the journal's thread.
        local_names: returns the names of the attempts that have their own task.
        changed: called when an orphan has ended.
    """

    replica: Replica
    journal: Journal
    journaled: Callable[[Callable[[], Any]], Awaitable[Any]]
    executors: Mapping[str, Executor]
    preparer: Preparer
    cleanup: AttemptCleaner
    settings: Settings
    lease: LeaseGuard
    local_names: Callable[[], Collection[str]]
    changed: Callable[[], None]
    ended_epoch: int = 0  # all work of this epoch and earlier ones has ended
    closing: set[str] = field(default_factory=set)  # names of unwanted attempts that are not yet proven ended
    finished: list[AttemptKey] = field(default_factory=list)  # those of `ended_epoch` that ended by themselves

    async def end_lost_epoch(self) -> None:
        """End the work of the lost epoch, then wait for the next applied command.

        This agent was declared lost before it came back. The table has every attempt of that epoch, because the loss
        was committed after all of them. Attempts of a later epoch are checked once the agent has a lease.
        """
        changed = self.replica.changed()
        row = self.replica.table.rows.agents[self.settings.agent_id]
        if row.lost and row.epoch > self.ended_epoch:
            waiting = self._waiting_names()
            async with asyncio.TaskGroup() as group:
                for name, intent in await self._open_intents():
                    if (
                        intent.epoch <= row.epoch
                        and name not in waiting
                        and not await self.is_adopted_elsewhere(*intent.key)
                    ):
                        group.create_task(self._end(name, intent))
            self.finished = await self._finished(row, waiting)
            self.ended_epoch = row.epoch
            self.changed()
        await asyncio.shield(changed)

    async def _finished(self, row: Agent, waiting: Collection[str]) -> list[AttemptKey]:
        """Return the attempts of a lost agent that have a result of their own. Their work must have ended."""
        found = []
        for entry in await self.journaled(self.journal.entries):
            if entry.payload is None or entry.name in waiting:
                continue
            intent = msgspec.msgpack.decode(entry.payload, type=Intent)
            if (intent.run_id, intent.instance) not in self.replica.table.ready:
                continue
            if entry.outcome is not None:
                has_result = msgspec.msgpack.decode(entry.outcome, type=EndNote).reason in OWN_REASONS
            else:
                has_result = await self._has_ended_by_itself(entry.name, intent, row.lost_at_ms or 0)
            if has_result:
                found.append(intent.key)
        return found

    async def _has_ended_by_itself(self, name: str, intent: Intent, lost_at_ms: int) -> bool:
        """Return whether no stop has reached some ended work. Exit code 0 after a stop is no result (P3)."""
        executor = self.executors[intent.executor]
        directory = self.preparer.directory(*intent.key)
        try:
            if isinstance(executor, Adoptable) or await executor.attach(name, directory) is None:
                return False
            outcome = await executor.wait(name, directory)
        except ExecutorError as error:
            log.warning("a lost attempt's result is unknown", extra={"attempt": name, "error": str(error)})
            return False
        if outcome.reason not in OWN_REASONS or await self.lease.fenced(name):
            return False
        if outcome.stopped is None:  # the engine does not know, but this agent has stopped it only after the loss
            return outcome.finished_at_ms is not None and outcome.finished_at_ms < lost_at_ms
        return not outcome.stopped

    def _waiting_names(self) -> set[str]:
        """Return attempts that keep running while this agent is lost.

        Either their job has chosen that, or they cannot be fenced.
        """
        table = self.replica.table
        names = set()
        for run_id, name in table.assigned.get(self.settings.agent_id, ()):
            run = table.rows.runs[run_id]
            instance = run.instance(name)
            attempt = instance.open_attempt if instance is not None else None
            if instance is not None and attempt is not None and instance.outlives_loss:
                names.add(attempt_name(table, run_id, name, attempt.number))
        return names

    async def _open_intents(self) -> list[tuple[str, Intent]]:
        """Return the attempts that the journal has as intended and not ended."""
        return open_intents(await self.journaled(self.journal.entries))

    async def _end(self, name: str, intent: Intent) -> None:
        """Stop an attempt. Returns once its end is proven."""
        executor = self.executors[intent.executor]  # the agent starts only with all executors that its journal names
        directory = self.preparer.directory(intent.run_id, intent.instance, intent.number)
        fields = {
            "run": intent.run_id,
            "instance": intent.instance,
            "attempt": intent.number,
            "executor": intent.executor,
        }
        log.warning("an attempt that is no longer assigned to this agent is stopped", extra=fields)
        await until_stopped(lambda: executor.stop(name, directory, self.lease.stop_grace_s), fields)

    async def end_closed(self, group: asyncio.TaskGroup) -> None:
        """Clean up attempts that the table has closed, and end strays. Call it after a start, once there is a lease."""
        checked = set(self.local_names())
        for name in await self.lease.guarded_before() - checked:
            if await self.journaled(partial(self.journal.get, name)) is None:  # it was never started
                await self.lease.release(name)
        for name, intent in await self._open_intents():
            if name not in checked:
                checked.add(name)
                if await self.is_adopted_elsewhere(*intent.key):
                    await self.forget_adopted(name, *intent.key)
                    continue
                self.closing.add(name)
                group.create_task(self._close(name, intent))
        for entry in await self.journaled(self.journal.entries):
            if entry.name in checked:
                continue
            checked.add(entry.name)
            if entry.payload is None:
                await self.journaled(partial(self.journal.forget, [entry.name]))
                continue
            intent = msgspec.msgpack.decode(entry.payload, type=Intent)
            if await self.is_adopted_elsewhere(*intent.key):
                await self.forget_adopted(entry.name, *intent.key)
            else:
                await self._clean_up(entry.name, intent)
        await self.end_strays(self.executors)

    async def _close(self, name: str, intent: Intent) -> None:
        """End an attempt that the table closed while this agent was away."""
        await self._end(name, intent)
        self.closing.discard(name)
        await self._clean_up(name, intent)
        self.changed()

    async def _clean_up(self, name: str, intent: Intent) -> None:
        self.cleanup.add(name, intent.executor, self.preparer.directory(intent.run_id, intent.instance, intent.number))
        await self.lease.release(name)

    async def is_adopted_elsewhere(self, run_id: str, instance: str, number: int) -> bool:
        """Whether an attempt of this agent now belongs to another agent, or did when it ended."""
        run = self.replica.run(run_id)
        if run is None:
            row = await asyncio.to_thread(self.replica.history.get, run_id)
            run = run_of(row) if row is not None else None
        found = run.instance(instance) if run is not None else None
        attempt = found.attempt(number) if found is not None else None
        if attempt is None or attempt.agent == self.settings.agent_id:
            return False
        return bool(attempt.earlier or (attempt.open and attempt.engine))  # or will be: an ephemeral agent joined anew

    async def forget_adopted(self, name: str, run_id: str, instance: str, number: int) -> None:
        """Remove this agent's records of an attempt that another agent has adopted. The work keeps running."""
        fields = {"run": run_id, "instance": instance, "attempt": number}
        log.info("another agent has adopted an attempt", extra=fields)
        try:
            await asyncio.to_thread(self.preparer.forget, run_id, instance, number)
        except (StoreError, OSError) as error:
            log.warning("files of an adopted attempt cannot be removed", extra={**fields, "error": str(error)})
        await self.journaled(partial(self.journal.forget, [name]))

    async def check_forever(self) -> None:
        """End attempts in shared engines that the table has closed, in case their agent no longer exists.

        Only attempts that two checks in a row have found are ended: by then their agent has normally removed them.
        Returns at once without shared engines; else ends when cancelled.
        """
        shared = [kind for kind, executor in self.executors.items() if isinstance(executor, Adoptable)]
        previous = dict.fromkeys(shared, frozenset[str]())
        while shared:
            await asyncio.sleep(CHECK_S)
            for kind in shared:
                try:
                    closed = await self.closed_in(self.executors[kind])
                except Exception as error:
                    self._log_strays_left(kind, error)
                    continue
                await self._end_all(closed & previous[kind], kind)
                previous[kind] = closed

    async def closed_in(self, executor: Executor) -> frozenset[str]:
        """Return attempts in a shared engine that the table has closed. Raises ExecutorError, Refusal."""
        if self.replica.table.rows.pause is not None:  # a live cluster may have the same id and generation
            return frozenset()
        labels = {key: value for key, value in self.settings.labels.items() if key == CLUSTER_LABEL}
        names = await executor.list_names(labels)
        await self.replica.caught_up()  # now the table has everything that was assigned before the engine was asked
        table = self.replica.table
        open_names = {
            attempt_name(table, run.id, instance.plan.name, instance.open_attempt.number)
            for run in table.rows.runs.values()
            for instance in run.instances
            if instance.open_attempt is not None
        }
        prefix = name_prefix(table)  # about attempts of an earlier generation an operator decides
        return frozenset(name for name in names if name.startswith(prefix) and name not in open_names)

    async def end_strays(self, kinds: Iterable[str]) -> None:
        """End and remove strays: attempts that run under this agent's labels without a record.

        Engines that agents share are skipped: there an attempt may belong to another agent now.
        """
        for kind in kinds:
            executor = self.executors[kind]
            if isinstance(executor, Adoptable):
                continue
            try:
                names = await executor.list_names(self.settings.labels)
            except Exception as error:  # asked again when it answers, and at the next start
                if not isinstance(error, EngineUnreachable) or await self._has_used(kind):
                    self._log_strays_left(kind, error)
                continue
            await self._end_all(names, kind)

    async def _end_all(self, names: frozenset[str], kind: str) -> None:
        for name in names - set(self.local_names()):
            if await self.journaled(partial(self.journal.get, name)) is None:
                try:
                    await self._end_stray(name, self.executors[kind])
                except Exception as error:
                    self._log_strays_left(kind, error)

    async def _has_used(self, kind: str) -> bool:
        """Whether this agent recently got work for an executor. An engine that was never available has no strays."""

        unfinished = self.replica.runs_not_in_history()
        row = self.replica.table.rows.agents.get(self.settings.agent_id)
        if row is not None and row.ephemeral:  # it has a new id at each start, and the history is on other agents
            return any(self._was_assigned(run, kind) for run in unfinished)

        def has_used() -> bool:
            finished = map(run_of, self.replica.history.list(RunFilter(), RECENT_RUNS_MAX)[0])
            return any(self._was_assigned(run, kind) for run in chain(unfinished, finished))

        return await asyncio.to_thread(has_used)

    def _was_assigned(self, run: Run, kind: str) -> bool:
        own_id = self.settings.agent_id
        return any(
            instance.plan.executor == kind and any(attempt.agent == own_id for attempt in instance.attempts)
            for instance in run.instances
        )

    @staticmethod
    def _log_strays_left(kind: str, error: Exception) -> None:
        is_expected = isinstance(error, ExecutorError | Refusal)
        log.warning(
            "unknown attempts may still run", extra={"executor": kind, "error": str(error)}, exc_info=not is_expected
        )

    async def _end_stray(self, name: str, executor: Executor) -> None:
        log.warning("an attempt without a record is stopped", extra={"attempt": name, "executor": executor.kind})
        key = key_of(name)
        directory = self.settings.attempts / "stray" / name if key is None else self.preparer.directory(*key)
        await executor.stop(name, directory, 0)
        await executor.remove(name, directory)
        await self.cleanup.remove_files(executor.kind, name, directory)
