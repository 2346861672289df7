"""The producers of gone values in the plan of a repair or backfill (docs/design/data.md)."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from agent.days.gone_values import GoneValue, gone_steps, gone_tick, inputs_of_others, successful_run, wanted_in
from agent.days.repair.planning.plan import LeftOut, PlannedJob, PlannedTick, RepairPlan
from agent.days.repair.reuse.inheritance import EarlierRuns
from agent.days.repair.selection.request import Rules, Selection
from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.reads import Reader, reads
from agent.lineage import job_links, partitions
from agent.lineage.builds import value_ticks_of_build
from agent.lineage.changes import is_forgotten
from agent.lineage.job_keys import record_of
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import INSTANCE_SUCCESSFUL, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.ticks.tick_data import awaited
from agent.service.actions.run_actions import RunActions
from agent.service.auth.caller import Caller
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.submit.gates import gates_at, upstreams_of
from agent.util.pacing import in_slices
from agent.util.text import listed
from agent.util.timestamps import moment
from agent.util.value_file import Held

REASON: Final = "its value is gone, and a repair runs it again"
DISPLACED: Final = "it will be evicted to fit this plan's earlier days within values-max"

MakePlan = Callable[[], Awaitable[RepairPlan]]


class Producers:
    """The successful ticks whose values are gone, although ticks in the plans of one request would read them.

    An input whose result is forgotten is rerun in the same way, because its readers cannot start without one.
    """

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._reader_namespaces: dict[Tick, str] = {}  # for each examined producer, that of its first reader
        self._gone: dict[Tick, GoneValue] = {}
        self._forgotten: set[Tick] = set()  # awaited ticks whose results are no longer known
        self._marked: set[Tick] = set()
        self._has_estimated_room = False

    async def plan(self, make: MakePlan, selection: Selection, rules: Rules, parallel: int) -> RepairPlan:
        """Return the plan that `make` gives, with notes on gone values. With `stale`, it also runs their producers."""
        if rules.automatic:  # only an operator may mark a success as failed
            return await make()
        if rules.stale:
            plan = await self._plan_with_producers(make, selection, parallel)
        else:
            plan = await make()
            await self._find_gone(plan)
        self._explain(plan, rules)
        plan.notes += await self._notes_on_steps(plan)
        return plan

    async def _plan_with_producers(self, make: MakePlan, selection: Selection, parallel: int) -> RepairPlan:
        """Add the producers of gone values to the selection and plan again, until no planned tick lacks a value."""
        while True:
            for tick, gone in self._gone.items():
                selection.named_ticks.setdefault(tick.key, set()).add(tick.tick_ms)
                if gone.run is None:
                    selection.extra.setdefault(tick.key, {})[tick.tick_ms] = gone.cause
                else:
                    selection.with_gone_values.add((tick.key, tick.tick_ms))
            for tick in self._forgotten:
                selection.named_ticks.setdefault(tick.key, set()).add(tick.tick_ms)
            plan = await make()
            count_before = self._count
            await self._find_gone(plan)
            await self._find_forgotten(plan)
            if self._count == count_before:
                # Values that the plan's own runs would push out of the store.
                await self._find_displaced(plan, parallel)
            if self._count == count_before:
                return plan

    @property
    def _count(self) -> int:
        """The number of upstream ticks that must be rerun."""
        return len(self._gone) + len(self._forgotten)

    async def _find_forgotten(self, plan: RepairPlan) -> None:
        """Record the inputs that keep ticks out of a plan, because a full tick record has forgotten their results."""
        table = self._context.replica.table
        async for job in in_slices(list(plan.jobs.values())):
            waiting = [tick for tick in job.ticks.values() if tick.why_left_out is LeftOut.BELOW]
            if job.prepared is None or not waiting:
                continue
            if not any(record_of(table, key).at_limit for key in job_links.upstreams(table, job.key)):
                continue
            upstreams = await upstreams_of(self._catalog, job.prepared.bundle)
            async for tick in in_slices(waiting):
                gates = await gates_at(upstreams, moment(tick.tick_ms), strict=False, scheduled=True)
                for upstream in map(Tick._make, awaited(gates)):
                    is_dismissed = record_of(table, upstream.key).dismissed.covers(upstream.tick_ms)
                    if is_forgotten(table, upstream.key, upstream.tick_ms) and not is_dismissed:
                        self._forgotten.add(upstream)

    async def _find_gone(self, plan: RepairPlan) -> None:
        """Record the gone values that the ticks of a plan would read."""
        async for job in in_slices(list(plan.jobs.values())):
            if job.prepared is None:  # the job cannot run
                continue
            bundle = job.prepared.bundle
            of_functions = {step: wanted.jobs for step, wanted in wanted_in(bundle).items()}
            by_step = {**inputs_of_others(bundle), **of_functions}  # the jobs whose values each step takes
            if not any(by_step.values()):
                continue
            upstreams = await upstreams_of(self._catalog, bundle)
            keys = {name: self._jobs_called(bundle, name) for names in by_step.values() for name in names}
            ticks = [tick for tick in job.ticks.values() if _may_run(tick)]
            async for tick in in_slices(ticks):
                running_steps = by_step.keys() - tick.keeps
                jobs_read = {key for step in running_steps for name in by_step[step] for key in keys[name]}
                for_function = not running_steps.isdisjoint(of_functions)
                for producer in self._producers_of(upstreams.reader, tick, jobs_read):
                    await self._examine(plan, producer, bundle.namespace, for_function=for_function)

    def _jobs_called(self, bundle: Bundle, name: str) -> list[JobKey]:
        """Return the jobs that an input stands for: the members of a family, or else the job with that name."""
        members = partitions.members_read(self._context.replica.table, bundle, name)
        return [(bundle.project, name)] if members is None else list(members.values())

    async def _examine(self, plan: RepairPlan, producer: Tick, namespace: str, *, for_function: bool) -> None:
        """Record if the value of a tick is gone, unless the plan runs that tick anyway. namespace: of its reader."""
        if producer in self._reader_namespaces or producer in self._gone:  # it was examined before
            return
        planned = plan.find(*producer)
        if planned is not None and planned.writes:
            return
        if for_function:  # other readers need less, so a function's needs may have to be examined later
            self._reader_namespaces[producer] = namespace
        found = await gone_tick(self._context, producer, namespace, for_function=for_function)
        if found is not None:
            self._gone[producer] = found

    def _producers_of(self, reader: Reader, tick: PlannedTick, jobs: Container[JobKey]) -> Iterator[Tick]:
        """Yield the ticks of some upstream jobs whose values a tick would get if it ran now."""
        table = self._context.replica.table
        for read in reads(reader, tick.tick_ms, TICKS_MAX, jobs):
            if not read.direct:  # values come only from direct dependencies
                continue
            times = list(read.of_window)
            if read.job in reader.builds:  # a build's newest success can stand for the awaited tick
                times = value_ticks_of_build(table, reader, tick.tick_ms, read.job, times)
            for tick_ms in times:
                yield Tick(*read.job, tick_ms)

    async def _find_displaced(self, plan: RepairPlan, parallel: int) -> None:
        """Count as gone the stored values that the plan itself would delete before it reads them.

        The store may be full with March 8 to 10. If the plan first loads March 1 to 7, their values take that room,
        so March 8 to 10 must run again too. This is estimated once for a request.
        """
        values = self._context.values
        if values is None or self._has_estimated_room:  # None = this agent stores no large values
            return
        self._has_estimated_room = True
        store = values.local
        results = [held for of_job in store.of_jobs.values() for held in of_job.values()]
        first_read_ms = min((held.tick_ms for held in results if self._is_read(held)), default=0)
        least_bytes, most_bytes = _room_needed(plan, results, first_read_ms, parallel)
        # The new values fit without displacing one that the plan reads.
        if not least_bytes or not await store.displaced(least_bytes, self._is_read):
            return
        # The displaced ticks run too, so each job will have as many runs as it may.
        for held in await store.displaced(most_bytes, self._is_read):
            tick = _tick_of(held)
            run = await successful_run(self._context, *tick)
            if run is not None and run.id == held.run:  # the value is that of the tick's present success
                self._gone[tick] = GoneValue(run, DISPLACED)

    def _is_read(self, held: Held) -> bool:
        """Return whether a tick of the plan reads a stored value, and the plan does not produce it again."""
        tick = _tick_of(held)
        is_read_in_own_namespace = self._reader_namespaces.get(tick) == held.namespace
        return is_read_in_own_namespace and tick not in self._gone

    def _explain(self, plan: RepairPlan, rules: Rules) -> None:
        """Give the producers that a plan runs their reason, and name the others in its notes."""
        by_cause = defaultdict[str, list[str]](list)
        for tick in self._forgotten:
            if (planned := plan.find(*tick)) is not None and planned.runs:
                planned.why = "its result has expired, and a downstream run needs it"
        for tick, gone in self._gone.items():
            planned = plan.find(*tick)
            if planned is not None and planned.runs:
                how = "rerun" if gone.run is None else "marked as failed and rerun"
                planned.why = f"its return value is gone, so it is {how}: {gone.cause}"
            else:
                by_cause[gone.cause].append(f"{tick.job} {plan.day_in_words(tick.key, tick.tick_ms)}")
        cure = "they are left out" if rules.stale else "--stale reruns them first"
        for cause, names in by_cause.items():
            plan.notes.append(f"return values of {listed(names)} are gone, so downstream runs fail: {cause}; {cure}")

    async def _notes_on_steps(self, plan: RepairPlan) -> list[str]:
        """Return notes on the successful steps of failed runs that must run again, because their values are gone."""
        by_cause = defaultdict[str, list[str]](list)
        for job in plan.jobs.values():
            async for tick, step, cause in self._gone_steps(job):
                by_cause[cause].append(f"{step} of {plan.name_of(tick)}")
        return [
            f"the return values of steps {listed(names)} are gone: {cause}; --stale reruns these steps"
            for cause, names in by_cause.items()
        ]

    async def _gone_steps(self, job: PlannedJob) -> AsyncIterator[tuple[PlannedTick, str, str]]:
        """Yield tick, step and cause for each gone value that a later step of one of a job's open ticks needs."""
        if job.prepared is None:  # the job cannot run
            return
        bundle = job.prepared.bundle
        if len(wanted_in(bundle)) < 2:  # with a single function, no step can pass a value to another
            return
        earlier = EarlierRuns(self._context, self._catalog)
        ticks = [tick for tick in job.ticks.values() if tick.is_open and _may_run(tick)]
        async for tick in in_slices(ticks):
            runs = await earlier.read([tick.run_id])
            run = runs.get(tick.run_id)
            if run is None:
                continue
            causes = await gone_steps(self._context, run, bundle, _finished_steps(run))
            for step, cause in causes.items():
                yield tick, step, cause

    def unmarked(self, plan: RepairPlan) -> dict[Tick, Run]:
        """Return the producers that a plan runs, and whose runs have yet to be marked as failed."""
        found = {}
        for tick, gone in self._gone.items():
            planned = plan.find(*tick)
            runs = planned is not None and planned.runs
            if runs and gone.run is not None and tick not in self._marked:
                found[tick] = gone.run
        return found

    async def mark(self, plan: RepairPlan, actions: RunActions, caller: Caller) -> None:
        """Mark the producers that a plan runs as failed. The caller must then plan again. Raises Refusal."""
        for tick, run in self.unmarked(plan).items():
            await actions.mark(run.id, None, "failed", replace(caller, why=REASON))
            self._marked.add(tick)

    @contextmanager
    def naming_marks(self) -> Iterator[None]:
        """If the request is refused after it has marked producers as failed, name their jobs in the refusal."""
        try:
            yield
        except Refusal as refusal:
            if not self._marked:
                raise
            jobs = listed(sorted({tick.job for tick in self._marked}))
            marked = f"runs of {jobs} whose return values are gone were marked as failed; repair these jobs too"
            text = f"{refusal.message}; {marked}"
            raise Refusal(refusal.code, text, refusal.status, retry_after_s=refusal.retry_after_s) from refusal


def _room_needed(plan: RepairPlan, stored: Iterable[Held], before_ms: int, parallel: int) -> tuple[int, int]:
    """Return the bytes that the values of a plan's ticks before a time need at once: at least, and at most.

    A new run is assumed to need as much as the largest stored run of its job.

    At least, each job keeps the values of these ticks, up to `parallel` of them. At most, it keeps `parallel` values.
    """
    least_bytes = 0
    most_bytes = 0
    for key, run_bytes in _largest_runs(stored).items():
        job = plan.jobs.get(key)
        if job is None:
            continue
        count = sum(tick.tick_ms < before_ms for tick in job.ticks_to_run)
        if count:
            least_bytes += min(count, parallel) * run_bytes
            most_bytes += parallel * run_bytes
    return least_bytes, most_bytes


def _largest_runs(stored: Iterable[Held]) -> dict[JobKey, int]:
    """Return for each job the most bytes that the stored values of one of its runs take."""
    by_job = defaultdict[JobKey, Counter[str]](Counter)
    for held in stored:
        by_job[held.project, held.job][held.run] += held.size
    return {key: max(by_run.values()) for key, by_run in by_job.items()}


def _finished_steps(run: Run) -> set[str]:
    """Return the names of the steps and hooks of a run that have succeeded with all their items."""
    names = {instance.plan.in_job for instance in run.instances}
    unfinished = {instance.plan.in_job for instance in run.instances if instance.state not in INSTANCE_SUCCESSFUL}
    return names - unfinished


def _tick_of(held: Held) -> Tick:
    """Return the tick that has produced a stored value."""
    return Tick(held.project, held.job, held.tick_ms)


def _may_run(tick: PlannedTick) -> bool:
    """Return whether a plan runs a tick, or the tick is missing and would run with `--stale`."""
    if tick.runs:
        return True
    is_missing = tick.is_open and tick.state is not TickState.STALE
    return is_missing and tick.why_left_out is LeftOut.STALE
