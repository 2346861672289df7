"""What a retry, clear, cancel or mark of a run would do now.

The use case itself prepares its command. Instead of being proposed, the command is applied to a copy of the run in a
table of its own. So a plan follows the same rules as the action, and changes nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, fields
from typing import Final, NoReturn

from msgspec.structs import replace

from agent.errors import Refusal
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS, apply
from agent.runtable.rows.model import INSTANCE_FINAL, Instance, InstanceState, Run, TableImage
from agent.runtable.runs.batches import lead_of
from agent.runtable.table import Table, pack_run, unpack_run
from agent.service.actions.older_runs import why_older
from agent.service.actions.retry_selection import Chosen
from agent.service.actions.run_actions import RunActions
from agent.service.actions.run_again import as_named_now, part_of
from agent.service.context import Accepted, Context
from agent.service.queries import Queries
from agent.util.wording import worded

DEPENDENTS_MAX: Final = 100

Action = Callable[[RunActions], Awaitable[Accepted]]


@dataclass(frozen=True, slots=True)
class RunPlan:
    """The effect of an action.

    Attributes:
        refused: why it is not possible now, "" = it is. Everything else is empty then.
        runs: instances that run again.
        keeps: ended instances that stay as they are.
        stops: running instances that are stopped, with the agent.
        ends: unfinished instances that get this final state without running.
        later: runs of later ticks that run again too.
        dependents: jobs whose runs wait for this run.
    """

    refused: str = ""
    runs: tuple[str, ...] = ()
    keeps: tuple[str, ...] = ()
    stops: tuple[tuple[str, str], ...] = ()
    ends: tuple[tuple[str, str], ...] = ()
    later: tuple[str, ...] = ()
    dependents: tuple[str, ...] = ()


class _Prepared(BaseException):  # not an error: it ends a use case that has prepared its command
    def __init__(self, command: codec.AnyCommand) -> None:
        super().__init__()
        self.command = command


class _Rehearsal(Context):
    """A context in which nothing is proposed."""

    __slots__ = ()

    async def propose(self, command: codec.AnyCommand) -> NoReturn:
        raise _Prepared(command)


class RunPlans:
    """The use case."""

    def __init__(self, context: Context, queries: Queries) -> None:
        self._context = context
        self._queries = queries
        rehearsal = _Rehearsal(*(getattr(context, each.name) for each in fields(Context)))
        self._actions = RunActions(rehearsal, queries)

    async def needs_older(self, run_id: str, plan: RunPlan) -> bool:
        """Return whether a plan repeats a run's task, and may do so only with `older`. Raises Refusal."""
        chosen = Chosen(await self._queries.run(run_id), plan.runs)
        return await why_older(self._context, self._queries, chosen) is not None

    async def plan(self, run_id: str, action: Action) -> RunPlan:
        """Return what an action would do to a run. Raises Refusal("unknown_run", "unknown_instance")."""
        run = as_named_now(self._context, await self._queries.run(run_id))
        if not run.final:
            run = lead_of(self._context.replica.table, run)
        try:
            await action(self._actions)
        except _Prepared as prepared:
            return self._effect(run, prepared.command)
        except Refusal as refusal:
            if refusal.status == 404:
                raise
            return RunPlan(refusal.message)
        raise AssertionError("the action did not propose a command")

    def _effect(self, run: Run, command: codec.AnyCommand) -> RunPlan:
        table = self._context.replica.table
        before = unpack_run(pack_run(run))
        assert before is not None
        later: tuple[str, ...] = ()
        if isinstance(command, c.ClearRuns):
            later = tuple(cleared.run_id for cleared in command.runs if cleared.run_id != run.id)
            command = part_of(command, run)
        if isinstance(command, c.CancelRun | c.MarkInstance):  # these may name a passenger of this run
            command = replace(command, run_id=run.id)
        scratch = _scratch(table, before)
        if isinstance(command, c.ClearRun | c.MarkRun) and command.record:
            command = replace(command, record=pack_run(before))
        applied = apply(scratch, table.rows.index + 1, codec.encode(command))
        if not applied.ok:
            return RunPlan(worded(REFUSALS[applied.code]))
        ended = next((each.run for each in applied.finished if each.run.id == run.id), None)
        return _difference(run, ended or scratch.rows.runs[run.id], later, self._dependents(run))

    def _dependents(self, run: Run) -> tuple[str, ...]:
        table = self._context.replica.table
        waiting = (table.rows.runs.get(run_id) for run_id in table.awaiting.waiters(run))
        return tuple(dict.fromkeys(each.job for each in waiting if each is not None))[:DEPENDENTS_MAX]


def _scratch(table: Table, run: Run) -> Table:
    """Return a table with one run, without what it waits for."""
    rows = table.rows
    run.gates = []
    finished = rows.finished.get(run.id)
    return Table(
        TableImage(
            index=rows.index,
            time_ms=rows.time_ms,
            limits=rows.limits,
            agents={agent.id: replace(agent) for agent in rows.agents.values()},
            runs={} if run.final else {run.id: run},
            finished={} if finished is None else {run.id: finished},
            level=rows.level,
        )
    )


def _difference(before: Run, after: Run, later: tuple[str, ...], dependents: tuple[str, ...]) -> RunPlan:
    pairs: Sequence[tuple[Instance, Instance]] = list(zip(before.instances, after.instances, strict=True))
    again = [new.plan.name for old, new in pairs if old.final and not new.final]
    stops = [
        (new.plan.name, new.open_attempt.agent)
        for _old, new in pairs
        if new.open_attempt is not None and new.open_attempt.stop_wanted is not None
    ]
    return RunPlan(
        runs=tuple(again),
        keeps=tuple(old.plan.name for old, new in pairs if old.final and old.state is new.state),
        stops=tuple(stops),
        ends=tuple(
            (new.plan.name, new.state.value)
            for old, new in pairs
            if new.state is not old.state and new.state in INSTANCE_FINAL and new.state is not InstanceState.SKIPPED
        ),
        later=later,
        dependents=dependents,
    )
