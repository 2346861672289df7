"""Clears all runs of a job whose ticks are in a period, in one command."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final

from agent.errors import Refusal
from agent.jobspec.jobspec import ScheduleSpec
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import InstanceKind, Origin, Run, RunState
from agent.runtable.ticks.tick_runs import runs_of_ticks
from agent.service.actions.older_runs import refuse_older
from agent.service.actions.retry_selection import Chosen, for_clear
from agent.service.actions.run_again import run_again
from agent.service.auth.caller import Caller
from agent.service.auth.rights import ALL, Rights
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.queries import Queries
from agent.service.replays.request import ReplayRequest, range_of, text_of
from agent.util.text import listed
from agent.util.timestamps import milliseconds
from agent.util.wording import worded

RUNS_MAX: Final = 200  # in one command, which blocks each agent while it is applied (P12)
NAMED_MAX: Final = 5  # run ids in one message


@dataclass(frozen=True, slots=True, kw_only=True)
class PeriodClear:
    """A request to clear the runs of a job.

    Args:
        start, end: as in `ReplayRequest`.
        instances, downstream, only_failed, older: as in `RunActions.clear`.
        task: also the task, without naming it.
    """

    project: str
    job: str
    start: str
    end: str | None = None
    instances: Collection[str] = ()
    task: bool = False
    downstream: bool = False
    only_failed: bool = False
    older: bool = False


@dataclass(frozen=True, slots=True)
class TickClear:
    """What a clear does with the run of a tick.

    Attributes:
        state: of the run before.
        run: None = its record was deleted.
        names: the instances that run again.
        left: why none does, "" if some do.
    """

    run_id: str
    tick_ms: int
    state: RunState
    run: Run | None = None
    names: tuple[str, ...] = ()
    left: str = ""


class PeriodClears:
    """The use case."""

    def __init__(self, context: Context, catalog: Catalog, queries: Queries) -> None:
        self._context = context
        self._catalog = catalog
        self._queries = queries

    async def plan(self, request: PeriodClear, rights: Rights = ALL) -> Sequence[TickClear]:
        """Return what `clear` would do now, by tick. Raises Refusal like `clear`."""
        table = self._context.replica.table
        row = self._catalog.applied(request.project, request.job)
        blob = row and await self._catalog.with_ticks(request.project, await self._catalog.job_blob(row))
        schedule = blob.job.schedule if blob else ScheduleSpec()
        period = ReplayRequest(request.project, request.job, request.start, request.end)
        first, last, _last_from = range_of(period, schedule)
        if first > last:
            raise Refusal("invalid", f"the start {text_of(first)} is after the end {text_of(last)}", 422)
        found = runs_of_ticks(table, request.project, request.job, milliseconds(first), milliseconds(last))
        if not found and row is None:
            self._catalog.job(request.project, request.job)  # raises a Refusal that suggests a name
        if len(found) > RUNS_MAX:
            text = f"expected a period with at most {RUNS_MAX} runs, got {len(found)}; choose a shorter period"
            raise Refusal("too_large", text + worded(", or use `prime repair` for missing ticks"), 413)
        return [await self._of_tick(request, TickClear(*each), rights) for each in found]

    async def clear(self, request: PeriodClear, caller: Caller) -> tuple[int, Sequence[TickClear]]:
        """Run instances of the ended runs again, of all these runs or none.

        Return the log index, and what was done with the run of each tick. Raises Refusal: "unknown_job", "invalid",
        "unknown_instance", "too_large", "nothing_to_clear", "not_proven_stopped", "stale", ...
        """
        planned = await self.plan(request, caller.rights)
        chosen = [Chosen(each.run, each.names) for each in planned if each.run is not None and each.names]
        if not chosen:
            text = worded(
                "none of the runs in this period can be cleared; see --dry-run, or use `prime repair` for missing ticks"
            )
            raise Refusal("nothing_to_clear", text, 409)
        unproven = [run.id for run, _names in chosen if any(instance.unproven for instance in run.instances)]
        if unproven and not caller.assume_stopped:
            text = "their tasks may still be running on a lost agent; if they have stopped, pass `--assume-stopped`"
            raise Refusal("not_proven_stopped", f"{listed(unproven, NAMED_MAX)}: {text}", 409)
        if not request.older:
            await refuse_older(self._context, self._queries, chosen, "clear")
        return await run_again(self._context, self._queries, chosen, caller, "clear"), planned

    async def _of_tick(self, request: PeriodClear, found: TickClear, rights: Rights) -> TickClear:
        run = await self._queries.run_or_none(found.run_id)
        if run is None:
            return replace(found, left="its record was deleted; a repair or a backfill creates a new run")
        if not rights.allows(Role.OPERATOR, run.project, run.namespace):
            return replace(found, left="it ran in another namespace; a repair or a backfill creates a new run")
        found = replace(found, run=run, state=run.state)
        if not run.final:
            return replace(found, left="it has not finished")
        if run.origin is Origin.EXTERNAL:
            return replace(found, left="another scheduler ran it")
        task = [instance.plan.name for instance in run.instances if instance.plan.kind is InstanceKind.TASK]
        names = [*request.instances, *(task if request.task else ())]
        try:
            chosen = for_clear(
                self._context, run, names, downstream=request.downstream, only_failed=request.only_failed
            )
        except Refusal as refusal:
            if refusal.code != "workspace_lost":
                raise
            return replace(found, left="its workspace is gone, so its task would have to rerun too")
        return replace(found, names=chosen.names, left="" if chosen.names else "nothing failed")
