"""Makes the plan of a repair, job by job in the order of their dependencies. `tick_judge.py` decides each tick."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from functools import cache, partial
from itertools import chain, islice
from typing import Final

from agent.errors import Refusal
from agent.runtable.indexes.dependencies import JobKey, in_order
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GatePlan
from agent.runtable.rows.replay_rows import TICKS_MAX
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.runs import past
from agent.runtable.runs.repair_ticks import last_run
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_record import state_of
from agent.service.context import Context
from agent.service.jobs import job_links
from agent.service.jobs.catalog import Catalog
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.repair.inheritance import EarlierRuns
from agent.service.repair.plan import LeftOut, PlannedJob, PlannedTick, RepairPlan
from agent.service.repair.request import Selection
from agent.service.repair.tick_judge import Rules, TickJudge
from agent.service.submit.gates import Upstreams, upstreams_of
from agent.service.submit.runs import Runs
from agent.store.errors import BlobError
from agent.util.timestamps import moment

AT_ONCE: Final = 100  # ticks or jobs that are processed before other tasks get their turn
LATER_MAX: Final = 1000  # ticks of one job that a plan lists as left out, because an earlier one will outdate them


class Planner:
    """The computation of one plan."""

    def __init__(
        self, context: Context, catalog: Catalog, runs: Runs, finder: OpenTickFinder, selection: Selection, rules: Rules
    ) -> None:
        self._catalog, self._runs, self._finder, self._selection, self._rules = catalog, runs, finder, selection, rules
        self._table, self._earlier, self._scope = finder.table, EarlierRuns(context, catalog), cache(runs.scope)
        self._plan = RepairPlan(self._table.rows.index)
        self._judge = TickJudge(finder, self._earlier, self._plan, selection, rules)
        self._count = 0

    async def plan(self) -> RepairPlan:
        """Return the plan. Raises Refusal("too_many_ticks")."""
        table, retried = self._table, self._rules.retried
        if retried is not None:
            key = retried.project, retried.job
            tick = PlannedTick(key, retried.tick_ms, TickState.RUNNING, follows=True)
            self._plan.jobs[key] = PlannedJob(key, ticks={retried.tick_ms: tick})
            self._judge.will_write(tick)
        keys = dict.fromkeys(sorted({*self._selection.times, *self._selection.named, *self._plan.jobs}))
        for key in (line := list(keys)):  # grows in the loop
            new = [below for below in job_links.downstreams(table, key) if below not in keys]
            keys.update(dict.fromkeys(new))
            line += new
        for number, key in enumerate(in_order(partial(job_links.upstreams, table), keys), 1):
            await self._add_job(key)
            if number % AT_ONCE == 0:
                await asyncio.sleep(0)
        _spare_older_ticks(self._plan)
        return self._plan

    async def _add_job(self, key: JobKey) -> None:
        row, plan = self._catalog.applied(*key), self._plan
        if row is None or "/".join(key) not in self._table.rows.records:
            return
        above = [plan.jobs[upstream] for upstream in job_links.upstreams(self._table, key) if upstream in plan.jobs]
        chained = key in self._selection.times or key in self._selection.named
        chained = chained and past.is_needed(self._table, "/".join(key))  # its later ticks are below the selected ones
        candidates = self._candidates(key, everything=bool(above) or key in plan.jobs or chained)
        candidates |= {at: state_of(self._table, *key, at) for at in self._following(key, above)}
        renewed = key in self._judge.writing or any(tick.left is None for job in above for tick in job.ticks.values())
        if not candidates and not renewed:
            return
        job, needs = plan.jobs.pop(key, None) or PlannedJob(key), self._finder.needs(*key)
        job.latest, job.ordered = not needs.all, not needs.all or (needs.by_window and not self._rules.older)
        plan.jobs[key] = job
        try:
            blob = await self._catalog.job_blob(row)
            job.prepared = await self._runs.prepare_scheduled(self._scope(key[0], row.namespace), blob)
            upstreams = await upstreams_of(self._catalog, job.prepared.bundle)
            outdated = self._limited(self._outdated(key, upstreams, above))
            await self._add_ticks(job, upstreams, dict.fromkeys(outdated, TickState.STALE) | candidates)
        except (Refusal, BlobError, ValueError) as error:
            if isinstance(error, Refusal) and error.code == "too_many_ticks":
                raise
            job.prepared = None
            job.ticks = {at: PlannedTick(key, at, state) for at, state in sorted(candidates.items())}
            for tick in job.ticks.values():
                tick.leave(LeftOut.INVALID, f"no run can be made of the job: {error}")
        if not job.ticks:
            del plan.jobs[key]

    def _candidates(self, key: JobKey, *, everything: bool) -> dict[int, TickState]:
        """Return the open, stale, waiting and named ticks of a job. everything: also those that are not selected."""
        finder, table, selection = self._finder, self._table, self._selection
        found = {at: state_of(table, *key, at) for at in selection.named.get(key, ())}
        timeline = finder.timelines.of("/".join(key))
        for ticks in chain(finder.open_ticks(*key), finder.stale_ticks(*key)):
            whole = [(ticks.first_ms, ticks.last_ms)]
            for first_ms, last_ms in whole if everything else selection.times.get(key, ()):
                within = timeline.within(max(first_ms, ticks.first_ms) - 1, min(last_ms, ticks.last_ms))
                found.update(dict.fromkeys(self._limited(within), ticks.state))
        withheld = (at for at in self._judge.withheld(key) if everything or selection.has(key, at))
        found |= {at: state_of(table, *key, at) for at in withheld}  # not open yet, but they will be missed
        self._judge.open[key] = set(found)
        index = table.concurrency
        for run_id in (*index.active(key), *index.held(key), *index.behind(key)) if everything else ():
            run = table.rows.runs[run_id]
            if run.origin in TICK_ORIGINS and run.only_waits and timeline.previous_ms(run.scheduled_at_ms) is not None:
                found[run.scheduled_at_ms] = TickState.RUNNING
        return found

    def _following(self, key: JobKey, above: Iterable[PlannedJob]) -> Iterator[int]:
        """Yield the ticks, also closed ones, that `schedule.after` gives a run when those of the plan succeed."""
        text = "/".join(key)
        followed = job_names.meant(self._table, self._table.rows.schedules[text].terms.after)
        for job in (job for job in above if "/".join(job.key) == followed):
            timeline = self._finder.timelines.of(text)
            ticks = (at for at, tick in job.ticks.items() if tick.left is None and self._judge.follows(key, at))
            yield from (at for at in ticks if timeline.next_ms(at - 1) == at)

    def _outdated(self, key: JobKey, upstreams: Upstreams, above: Iterable[PlannedJob]) -> Iterator[int]:
        """Yield successful ticks of a job that may wait for ticks which run again."""
        text = "/".join(key)
        states, timeline = self._table.rows.records.get(text, TickRecord()).states, self._finder.timelines.of(text)
        for job in above if self._rules.retried is None or self._rules.stale else ():
            done_ms = -1
            for tick in (tick for tick in job.ticks.values() if tick.left is None):
                hull = upstreams.awaiting(job.key, tick.tick_ms - 1, tick.tick_ms, self._finder.now_ms)
                for after_ms, through_ms, state in states.within(max(hull[0] - 1, done_ms), hull[1]) if hull else ():
                    done_ms = through_ms
                    within = timeline.within(after_ms, through_ms) if state is TickState.SUCCESS else ()
                    yield from (at for at in within if not self._finder.is_superseded(text, at))

    def _later(self, key: JobKey, after_ms: int) -> Iterator[int]:
        """Yield the successful ticks of a job that build on one which runs again (`depends_on_past`)."""
        text, rules = "/".join(key), self._rules
        spans = self._table.rows.records[text].states.within(after_ms)
        timeline = self._finder.timelines.of(text)
        ticks = (at for span in spans if span.state is TickState.SUCCESS for at in timeline.within(*span[:2]))
        return islice(ticks, None if rules.stale else LATER_MAX if rules.retried is None else 0)

    def _limited(self, ticks: Iterable[int]) -> Iterator[int]:
        for tick_ms in ticks:
            self._count += 1
            if self._count > TICKS_MAX:
                text = f"a repair can have at most {TICKS_MAX} ticks; choose fewer jobs, or a period with --since"
                raise Refusal("too_many_ticks", f"{text} and --until", 422)
            yield tick_ms

    async def _add_ticks(self, job: PlannedJob, upstreams: Upstreams, states: dict[int, TickState]) -> None:
        """Judge ticks in their order. With `depends_on_past`, the first one that runs brings in the later successes."""
        ticks, writing = sorted(states.keys() - job.ticks.keys()), self._judge.writing
        if job.key not in writing:
            ticks = await self._judge_ticks(job, upstreams, ticks, states, until_written=True)
        if job.key in writing:
            later = list(self._limited(at for at in self._later(job.key, writing[job.key]) if at not in states))
            states = dict.fromkeys(later, TickState.STALE) | states
            await self._judge_ticks(job, upstreams, sorted(ticks + later), states, until_written=False)
        job.ticks = dict(sorted(job.ticks.items()))

    async def _judge_ticks(
        self,
        job: PlannedJob,
        upstreams: Upstreams,
        ticks: list[int],
        states: dict[int, TickState],
        *,
        until_written: bool,
    ) -> list[int]:
        """Judge ticks, and return those that are left. until_written: stop once the job is in `TickJudge.writing`."""
        for first in range(0, len(ticks), AT_ONCE):
            batch = ticks[first : first + AT_ONCE]
            gates = await asyncio.to_thread(_gates, upstreams, batch) if upstreams.bundle.dependencies else {}
            run_ids = {tick_ms: last_run(self._table, *job.key, tick_ms)[0] for tick_ms in batch}
            runs = await self._earlier.read([run_ids[at] for at in batch if states[at] is not TickState.STALE])
            for number, tick_ms in enumerate(batch, first + 1):
                tick = PlannedTick(job.key, tick_ms, states[tick_ms], run_ids[tick_ms])
                await self._judge.add(job, tick, runs.get(tick.run_id), gates.get(tick_ms, ()))
                if until_written and job.key in self._judge.writing:
                    return ticks[number:]
            await asyncio.sleep(0)
        return []


def _gates(upstreams: Upstreams, ticks: Iterable[int]) -> dict[int, tuple[GatePlan, ...]]:
    return {tick_ms: upstreams.gates(moment(tick_ms), strict=False, scheduled=True) for tick_ms in ticks}


def _spare_older_ticks(plan: RepairPlan) -> None:
    """Of a job that needs only its latest tick, run that one, those with a waiting run, and those that are awaited."""
    needed: set[tuple[JobKey, int]] = set()
    for job in reversed(plan.jobs.values()):
        ticks = [tick for tick in job.ticks.values() if tick.runs]
        for tick in ticks[:-1] if job.latest else ():
            if (job.key, tick.tick_ms) not in needed and tick.state is not TickState.RUNNING:
                tick.leave(LeftOut.SUPERSEDED, "the job needs only its latest tick, whose success closes this one")
        needed.update((above.key, above.tick_ms) for tick in ticks if tick.runs for above in tick.needs)
