"""The producers of gone values in the plan of a repair or backfill (docs/design/values.md)."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from agent.errors import Refusal
from agent.jobspec.reads import Reader, reads, value_ticks
from agent.lineage.builds import value_ticks_of_build
from agent.runtable.rows.model import INSTANCE_SUCCESSFUL, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs.gates import TICKS_MAX
from agent.service.actions.run_actions import RunActions
from agent.service.auth.caller import Caller
from agent.service.context import Context
from agent.service.gone_values import gone_steps, gone_tick, successful_run, wanted_in
from agent.service.jobs.catalog import Catalog
from agent.service.repair.inheritance import EarlierRuns
from agent.service.repair.plan import LeftOut, PlannedJob, PlannedTick, RepairPlan
from agent.service.repair.request import NamedTick, Rules, Selection
from agent.service.submit.gates import upstreams_of
from agent.util.pacing import in_slices
from agent.util.text import listed
from agent.util.value_file import Held

REASON: Final = "its value is gone, and a repair runs it again"
DISPLACED: Final = "it must make room in values-max for the earlier ticks of this plan"


class Producers:
    """The successful ticks whose gone values the plans of one request need."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._seen: set[NamedTick] = set()
        self._read: set[tuple[NamedTick, str]] = set()  # each with the namespace of its reader
        self._gone: dict[NamedTick, tuple[Run, str]] = {}
        self._marked: set[NamedTick] = set()
        self._has_made_room = False

    async def plan(
        self, make: Callable[[], Awaitable[RepairPlan]], selection: Selection, rules: Rules, parallel: int
    ) -> RepairPlan:
        """Return the plan that `make` gives for a selection, with notes. With `stale` it has the producers too."""
        while True:
            if rules.stale:
                for project, job, tick_ms in self._gone:
                    selection.named.setdefault((project, job), set()).add(tick_ms)
                    selection.gone.add(((project, job), tick_ms))
            plan = await make()
            known = len(self._gone)
            async for job_plan in in_slices([*plan.jobs.values()]):
                await self._examine(plan, job_plan)
            if rules.stale and len(self._gone) == known:
                await self._make_room(plan, parallel)
            if not rules.stale or len(self._gone) == known:
                break
        by_cause: dict[str, list[str]] = {}
        for tick, (_run, cause) in self._gone.items():
            if (planned := plan.find(*tick)) is not None and planned.runs:
                planned.why = f"its value is gone, so it is marked as failed and runs again: {cause}"
            else:
                by_cause.setdefault(cause, []).append(
                    f"{tick.job} {plan.words((tick.project, tick.job), tick.tick_ms)}"
                )
        cure = "they are left out" if rules.stale else "--stale marks them as failed and runs them first"
        for cause, names in by_cause.items():
            plan.notes.append(f"the values of {listed(names)} are gone, so their readers fail: {cause}; {cure}")
        plan.notes += [note async for note in self._notes_on_steps(plan)]
        return plan

    async def _examine(self, plan: RepairPlan, job: PlannedJob) -> None:
        """Find the gone values among the inputs of a job's ticks that the plan does not run anyway."""
        if job.prepared is None or not any(one.jobs for one in wanted_in(job.prepared.bundle).values()):
            return
        wanted = wanted_in(job.prepared.bundle)
        upstreams = await upstreams_of(self._catalog, job.prepared.bundle)
        async for tick in in_slices([tick for tick in job.ticks.values() if _may_run(tick)]):
            read = {name for step in wanted.keys() - tick.keeps for name in wanted[step].jobs}
            for one in self._with_values(upstreams.reader, tick, {(job.key[0], name) for name in read}):
                planned = plan.find(*one)
                if one in self._seen or (planned is not None and planned.writes):
                    continue
                self._seen.add(one)
                self._read.add((one, job.prepared.bundle.namespace))
                found = await gone_tick(self._context, *one)
                if found is not None and found[0].namespace == job.prepared.bundle.namespace:
                    self._gone[one] = found

    async def _make_room(self, plan: RepairPlan, parallel: int) -> None:
        """Count as gone the inputs that the plan's earlier ticks would displace before they are read.

        A new run is assumed to need as much room as the largest one of its job. This is done once for a request.
        """
        if (values := self._context.values) is None or self._has_made_room:
            return
        self._has_made_room = True

        def is_read(held: Held) -> bool:
            return (_tick_of(held), held.namespace) in self._read and _tick_of(held) not in self._gone

        first_ms = min((held.tick_ms for held in filter(is_read, values.local.stored)), default=0)
        of_runs = Counter[tuple[tuple[str, str], str]]()
        least = 0
        most = 0
        for held in values.local.stored:
            of_runs[(held.project, held.job), held.run] += held.size
        for key, size in {key: size for (key, _run), size in reversed(of_runs.most_common())}.items():
            ticks = plan.jobs[key].ticks.values() if key in plan.jobs else ()
            if earlier := sum(tick.runs and tick.tick_ms < first_ms for tick in ticks):
                least = least + min(earlier, parallel) * size
                most = most + parallel * size
        # The displaced ticks run too, and fill all places.
        for held in (
            await values.local.displaced(most, is_read)
            if least and await values.local.displaced(least, is_read)
            else ()
        ):
            run = await successful_run(self._context, *_tick_of(held))
            if run is not None and run.id == held.run:
                self._gone[_tick_of(held)] = run, DISPLACED

    def _with_values(self, reader: Reader, tick: PlannedTick, jobs: Container[tuple[str, str]]) -> Iterator[NamedTick]:
        """Yield the ticks of some jobs whose values a tick would get now."""
        for read in reads(reader, tick.tick_ms, TICKS_MAX, jobs):
            ticks = [*value_ticks(reader, read)] if read.direct else []
            if read.direct and read.job in reader.builds:
                ticks = value_ticks_of_build(self._context.replica.table, reader, tick.tick_ms, read.job, ticks)
            yield from (NamedTick(*read.job, at_ms) for at_ms in ticks)

    async def _notes_on_steps(self, plan: RepairPlan) -> AsyncIterator[str]:
        """Yield a note for each cause for which successful steps must run again."""
        earlier = EarlierRuns(self._context, self._catalog)
        by_cause = dict[str, list[str]]()
        for job in plan.jobs.values():
            if job.prepared is None or len(wanted_in(job.prepared.bundle)) < 2:
                continue
            ticks = [one for one in job.ticks.values() if one.is_open and _may_run(one)]
            async for tick in in_slices(ticks):
                for run in (await earlier.read([tick.run_id])).values():
                    unfinished = {one.plan.in_job for one in run.instances if one.state not in INSTANCE_SUCCESSFUL}
                    done = {one.plan.in_job for one in run.instances} - unfinished
                    for name, cause in (await gone_steps(self._context, run, job.prepared.bundle, done)).items():
                        by_cause.setdefault(cause, []).append(
                            f"{name} of {job.key[1]} {plan.words(job.key, tick.tick_ms)}"
                        )
        for cause, names in by_cause.items():
            yield f"the values of the steps {listed(names)} are gone: {cause}; with --stale these steps run again"

    def unmarked(self, plan: RepairPlan) -> list[NamedTick]:
        """Return the producers that a plan runs, and that have yet to be marked as failed."""
        planned = (tick for tick in self._gone if (found := plan.find(*tick)) is not None and found.runs)
        return [tick for tick in planned if tick not in self._marked]

    async def mark(self, plan: RepairPlan, actions: RunActions, caller: Caller) -> None:
        """Mark the producers that a plan runs as failed, which outdates the plan. Raises Refusal."""
        for tick in self.unmarked(plan):
            await actions.mark(self._gone[tick][0].id, None, "failed", replace(caller, why=REASON))
            self._marked.add(tick)

    @contextmanager
    def naming_marks(self) -> Iterator[None]:
        """Add to a refusal which producers are marked already."""
        try:
            yield
        except Refusal as refusal:
            if not self._marked:
                raise
            jobs = listed(sorted({tick.job for tick in self._marked}))
            marked = f"ticks of {jobs} whose values are gone are marked as failed; repair these jobs too"
            text = f"{refusal.message}; {marked}"
            raise Refusal(refusal.code, text, refusal.status, retry_after_s=refusal.retry_after_s) from refusal


def _tick_of(held: Held) -> NamedTick:
    return NamedTick(held.project, held.job, held.tick_ms)


def _may_run(tick: PlannedTick) -> bool:
    """Return whether a plan runs a tick, or would with `stale` although it has no data."""
    return tick.runs or (tick.left is LeftOut.STALE and tick.is_open and tick.state is not TickState.STALE)
