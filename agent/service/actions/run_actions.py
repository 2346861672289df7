"""What an operator can do with a run: cancel, note, retry, clear and mark."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, TypeAlias

from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.handlers.operator_commands import successor
from agent.runtable.rows.model import InstanceState, Origin, Run, RunState
from agent.service.actions.retry_selection import held_up_by, nothing_to_retry, to_clear, to_retry, with_companions
from agent.service.context import Accepted, Caller, Context, one_line, refuse_large
from agent.service.queries import Queries
from agent.util.text import listed

LATER_SHOWN: Final = 5  # run ids in one message
Names: TypeAlias = tuple[str, ...]
"""Names of instances."""


class RunActions:
    """The use cases of operators.

    assume_stopped, in all methods: the caller confirms that work on lost agents has ended, which prime cannot check.
    why, in all methods: the caller's reason, for the audit log.
    """

    def __init__(self, context: Context, queries: Queries) -> None:
        self._context, self._queries = context, queries

    async def cancel(
        self, run_id: str, caller: Caller, *, assume_stopped: bool = False, teardown: bool = False, why: str = ""
    ) -> Accepted:
        """Cancel a run. It becomes final when its running work has stopped.

        teardown: also cancel the teardown hooks, which otherwise still run.
        """
        run = await self._queries.run(run_id)
        if run.final:
            raise Refusal("run_final", f"run {run_id} has ended: {run.state}", 409)
        context = self._context
        command = c.CancelRun(
            context.now_ms(),
            run.id,
            caller.name,
            context.agent,
            assume_stopped,
            teardown,
            caller.address,
            context.reason(why),
        )
        applied = await context.propose(command)
        return Accepted(applied.index, await self._queries.accepted(run.id))

    async def note(self, run_id: str, text: str, caller: Caller) -> Accepted:
        """Add a note to the audit log of a run, which may have ended. Raises Refusal("invalid", "too_many_notes")."""
        text = one_line(text, "note")
        if not text:
            raise Refusal("invalid", "note: expected a text", 422)
        run, context = await self._queries.run(run_id), self._context
        record, index = await self._queries.record(run.id)
        command = c.NoteRun(context.now_ms(), run.id, record, index, text, caller.name, context.agent, caller.address)
        applied = await context.propose(command)
        return Accepted(applied.index, await self._queries.accepted(run.id))

    async def retry(
        self, run_id: str, caller: Caller, *, only_failed: bool = True, assume_stopped: bool = False, why: str = ""
    ) -> Accepted:
        """Run the instances again that did not succeed, or all. Earlier attempts are kept (P4).

        Later runs of the job that depend on their past, and ended only because of this one, run again too.
        """
        run = await self._queries.run(run_id)
        if not run.final:
            raise Refusal("run_not_final", f"run {run_id} has not ended: {run.state}; cancel it first, or wait", 409)
        refuse_external(run)
        refuse_replaced(self._context, run)
        selected = to_retry(run, only_failed=only_failed)
        if not selected:
            raise nothing_to_retry(f"run {run_id}")
        later = [await self._queries.run(later_id) for later_id in held_up_by(self._context.replica.table, run)]
        if later:
            names = with_companions(run, selected)
            chosen = [(run, names), *((other, with_companions(other, to_retry(other))) for other in later)]
            index = await self.retry_all(chosen, caller, assume_stopped=assume_stopped, why=why)
            note = f"runs again too, as they waited for it: {listed([other.id for other in later], LATER_SHOWN)}"
            return Accepted(index, await self._queries.accepted(run.id), names=names, notes=(note,))
        return await self._clear(run, selected, caller, "retry", assume_stopped=assume_stopped, why=why)

    async def retry_all(
        self, chosen: Sequence[tuple[Run, Names]], caller: Caller, *, assume_stopped: bool = False, why: str = ""
    ) -> int:
        """Run these instances of ended runs again, in one command. Returns its log index."""
        context = self._context
        cleared = [c.ClearedRun(run.id, names, *await self._queries.record(run.id)) for run, names in chosen]
        command = c.ClearRuns(
            context.now_ms(),
            tuple(cleared),
            caller.name,
            context.agent,
            "retry",
            assume_stopped,
            caller.address,
            await self._queries.forgotten_before([run for run, _names in chosen]),
            context.reason(why),
        )
        refuse_large(command, "retry fewer runs at a time")
        return (await context.propose(command)).index

    async def retry_several(self, project: str, job: str, run_ids: Sequence[str], caller: Caller) -> Accepted:
        """Retry ended runs of a job, all or none. Raises Refusal like `retry`."""
        chosen: dict[str, Run] = {}
        for run_id in run_ids:
            run = await self._queries.run(run_id)
            if (run.project, run.job) != (project, job):
                raise Refusal("unknown_run", f"run {run.id} is of the job {run.project}/{run.job}", 404)
            if not run.final:
                raise Refusal("run_not_final", f"run {run.id} has not ended: {run.state}", 409)
            refuse_external(run)
            refuse_replaced(self._context, run)
            if not to_retry(run):
                raise nothing_to_retry(f"run {run.id}")
            chosen[run.id] = run
        for run in tuple(chosen.values()):
            for later_id in held_up_by(self._context.replica.table, run):
                chosen.setdefault(later_id, await self._queries.run(later_id))
        all_names = [(run, with_companions(run, to_retry(run))) for run in chosen.values()]
        return Accepted(await self.retry_all(all_names, caller), names=tuple(chosen))

    async def clear(
        self,
        run_id: str,
        caller: Caller,
        *,
        instances: Collection[str] = (),
        downstream: bool = False,
        only_failed: bool = False,
        assume_stopped: bool = False,
        why: str = "",
    ) -> Accepted:
        """Run instances again.

        Args:
            run_id: the run.
            caller: the sender of the request.
            instances, downstream, only_failed: see `to_clear`.
            assume_stopped, why: see above.
        """
        run = await self._queries.run(run_id)
        selected = to_clear(run, instances, downstream=downstream, only_failed=only_failed)
        if only_failed and not selected:
            raise Refusal("nothing_to_clear", f"none of these instances of run {run_id} has failed", 409)
        return await self._clear(run, selected, caller, "clear", assume_stopped=assume_stopped, why=why)

    async def _clear(
        self, run: Run, selected: Collection[str], caller: Caller, action: str, *, assume_stopped: bool, why: str
    ) -> Accepted:
        """Clear these instances and the hooks that belong to them."""
        refuse_external(run)
        refuse_replaced(self._context, run)
        names = with_companions(run, selected)
        record, index = await self._queries.record(run.id)
        context = self._context
        command = c.ClearRun(
            context.now_ms(),
            run.id,
            names,
            record,
            index,
            caller.name,
            context.agent,
            action,
            assume_stopped,
            caller.address,
            await self._queries.forgotten_before([run]),
            context.reason(why),
        )
        applied = await context.propose(command)
        return Accepted(applied.index, await self._queries.accepted(run.id), names=names)

    async def mark(
        self,
        run_id: str,
        instance: str | None,
        state: str,
        caller: Caller,
        *,
        why: str = "",
        assume_stopped: bool = False,
    ) -> Accepted:
        """Set the result of an unfinished instance or run, or make an ended run successful. Raises Refusal.

        Running work of an unfinished instance is stopped first.

        Args:
            run_id: the run.
            instance: None = all unfinished instances, including hooks. An ended run is marked as a whole.
            state: "success" or "failed".
            caller: the operator.
            assume_stopped, why: see above. An ended run needs a reason.
        """
        if state not in ("success", "failed"):
            raise Refusal("invalid", f"expected the state success or failed, got {state!r}", 422)
        run, why = await self._queries.run(run_id), one_line(why)
        if run.final:
            self._refuse_mark(run, instance, state, why)
            refuse_unproven(run, assume_stopped=assume_stopped)
            return await self._mark_ended(run, caller, assume_stopped=assume_stopped, why=why)
        if instance is not None:
            self._queries.find_attempt(run, instance, None)  # whether there is such an instance
        context = self._context
        command = c.MarkInstance(
            context.now_ms(),
            run.id,
            instance or "",
            InstanceState(state),
            caller.name,
            context.agent,
            assume_stopped,
            caller.address,
            context.reason(why),
        )
        applied = await context.propose(command)
        return Accepted(applied.index, await self._queries.accepted(run.id))

    async def _mark_ended(self, run: Run, caller: Caller, *, assume_stopped: bool, why: str) -> Accepted:
        context = self._context
        later = held_up_by(context.replica.table, run)
        record, index = await self._queries.record(run.id)
        command = c.MarkRun(
            context.now_ms(), run.id, record, index, why, caller.name, context.agent, assume_stopped, caller.address
        )
        applied = await context.propose(command)
        notes = []
        if later:
            ids = listed(later, LATER_SHOWN)
            notes.append(f"ended because of it, and do not run again by themselves: {ids}; use `prime run retry`")
        if self._has_failed_runs(run.pipeline):
            notes.append(f"`prime run retry {run.pipeline}` repeats the runs of its pipeline that ended because of it")
        return Accepted(applied.index, await self._queries.accepted(run.id), notes=tuple(notes))

    def _has_failed_runs(self, pipeline: str) -> bool:
        """Return whether runs of a pipeline have ended because another one failed."""
        table = self._context.replica.table
        ended = (table.rows.finished.get(run_id) for run_id in table.pipelines.get(pipeline, ()))
        return any(row is not None and row.state is RunState.UPSTREAM_FAILED for row in ended)

    def _refuse_mark(self, run: Run, instance: str | None, state: str, why: str) -> None:
        ended = f"run {run.id} has ended: {run.state}"
        if run.state is RunState.SUCCESS:
            raise Refusal("run_final", f"{ended}; clear it to run it again", 409)
        if instance is not None or state != RunState.SUCCESS:
            raise Refusal("run_final", f"{ended}; it can only be marked as a whole, and only as success", 409)
        if not why:
            text = f"{ended}; to mark it successful give a reason (--reason), or clear it to run it again"
            raise Refusal("run_final", text, 409)
        refuse_external(run)
        refuse_replaced(self._context, run)


def refuse_external(run: Run) -> None:
    if run.origin is Origin.EXTERNAL:
        text = f"run {run.id} was imported from another scheduler: run it again there, and import the new result"
        raise Refusal("external", text, 409)


def refuse_replaced(context: Context, run: Run) -> None:
    """Raise Refusal("run_replaced") with the name of the run that has taken the place of this one."""
    newest = successor(context.replica.table, run)
    if newest is not None:
        text = f"run {newest} has taken the place of run {run.id}, whose spec may be older: use that run, or a replay"
        raise Refusal("run_replaced", text, 409)


def refuse_unproven(run: Run, *, assume_stopped: bool) -> None:
    if not assume_stopped and any(instance.unproven for instance in run.instances):
        text = f"the work of run {run.id} may still run on a lost agent; if it has ended, confirm it"
        raise Refusal("not_proven_stopped", f"{text} with `--assume-stopped`", 409)
