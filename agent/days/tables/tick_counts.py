"""The row counts of single ticks, whether they ran alone or in a batch, and the baselines that they provide."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from agent.days.problems.doubt_rule import Counts
from agent.days.tables.batch_counts import BatchTicks
from agent.days.tables.index import Entry
from agent.days.tables.row_counts import JobTick, TickRuns, Written
from agent.lineage.job_keys import job_of
from agent.lineage.job_links import written_by
from agent.lineage.listing import identity
from agent.runtable.rows.model import InstanceKind, Origin, Reason, Run, RunState
from agent.service.auth.reach import Reach, namespace_of
from agent.service.context import Context
from agent.service.data_days import DataDayFinder
from agent.util.pacing import in_slices

OWN_WORK: Final = frozenset({Origin.SCHEDULE, Origin.REPLAY})  # an imported run has no counts


class TickCounts:
    """One reading of a job's counts, in which each batch is read once.

    Its coroutines raise StoreError if outputs are out of reach, because those must not pass for an empty day.
    """

    def __init__(self, context: Context, runs: TickRuns, days: DataDayFinder, path: str) -> None:
        self._context = context
        self._runs = runs
        self._days = days
        self._path = path
        table = context.replica.table
        project, _name = key = job_of(path)
        self._reach = Reach(namespaces=frozenset({(project, namespace_of(table, key))}))
        self._tables = [Entry(name, identity(name)) for name in written_by(table, key)]
        self._is_only = len({entry.identity for entry in self._tables}) == 1
        self._by_lead: dict[str, Mapping[int, Counts]] = {}

    async def current(self, times: Iterable[int]) -> dict[int, Counts]:
        """Return by tick the rows that its successful run wrote to each table.

        For a tick that ran alone, an unreported count is 0. A tick of a batch lacks the tables that only have a total.
        """
        return await self._of_runs(await self._runs.runs(((self._path, at_ms) for at_ms in times), self._reach))

    async def baselines(self, times: Collection[int]) -> dict[int, Counts]:
        """Return `current`, completed with each tick's newest earlier counts where a batch reported only a total."""
        counts = await self.current(times)
        incomplete = [tick_ms for tick_ms, of_tick in counts.items() if not self._is_complete(of_tick)]
        successes = await self._runs.successes(self._path, incomplete)
        while incomplete := [
            at_ms for at_ms in incomplete if successes[at_ms] and not self._is_complete(counts[at_ms])
        ]:
            runs = await self._runs.by_ids({(self._path, at_ms): successes[at_ms].pop(0) for at_ms in incomplete})
            readable = {tick: run for tick, run in runs.items() if self._reach.has(run.project, run.namespace)}
            for tick_ms, earlier in (await self._of_runs(readable)).items():
                counts[tick_ms] = {**earlier, **counts[tick_ms]}
        return counts

    async def unsplit_totals(self, lead: Run) -> Counts:
        """Return a batch's rows for the tables that have no counts per tick."""
        split = (await self._of_batch(lead.id)).get(lead.scheduled_at_ms, {})
        return {name: rows for name, rows in (await self._totals_of(lead)).items() if name not in split}

    async def execution_totals(self, tick_ms: int) -> Counts:
        """Return the rows that a tick's successful run wrote to each table, together with the rest of its batch."""
        tick = (self._path, tick_ms)
        run = (await self._runs.runs([tick], self._reach)).get(tick)
        if run is not None and run.is_passenger:
            run = await self._runs.by_id(run.batch)
        return {} if run is None else await self._totals_of(run)

    async def _totals_of(self, run: Run) -> Counts:
        tick = (self._path, run.scheduled_at_ms)
        written = await self._written({tick: run})
        return self._totals(written[tick]) if written else {}

    def _is_complete(self, counts: Counts) -> bool:
        return all(entry.name in counts for entry in self._tables)

    async def _of_runs(self, runs: Mapping[JobTick, Run]) -> dict[int, Counts]:
        counts = {}
        alone = {tick: run for tick, run in runs.items() if not run.batch}
        async for (_path, tick_ms), written in in_slices((await self._written(alone)).items()):
            counts[tick_ms] = self._totals(written)
        async for (_path, tick_ms), run in in_slices(runs.items()):
            if run.batch and _has_done_its_work(run):
                counts[tick_ms] = (await self._of_batch(run.batch)).get(tick_ms, {})
        return counts

    async def _of_batch(self, lead_id: str) -> Mapping[int, Counts]:
        if lead_id not in self._by_lead:
            lead = await self._runs.by_id(lead_id)
            self._by_lead[lead_id] = {} if lead is None else await self._split(lead)
        return self._by_lead[lead_id]

    async def _split(self, lead: Run) -> Mapping[int, Counts]:
        """Return the counts that a batch reported per tick."""
        tick = (self._path, lead.scheduled_at_ms)
        written = (await self._written({tick: lead})).get(tick, Written())
        reported = {entry: by_time for entry in self._tables if (by_time := written.rows_by_time(entry)) is not None}
        windows = await self._days.windows_of(lead) if reported else None
        if windows is None:
            return {}
        ticks = BatchTicks(windows, lead.batch_ticks)
        counts: dict[int, dict[str, int]] = {}
        async for entry, by_time in in_slices(reported.items()):
            total = written.known_rows(entry, is_only=self._is_only)
            for tick_ms, rows in ticks.split(by_time, total).items():
                counts.setdefault(tick_ms, {})[entry.name] = rows
        return counts

    async def _written(self, runs: Mapping[JobTick, Run]) -> dict[JobTick, Written]:
        runs = {tick: run for tick, run in runs.items() if _has_done_its_work(run)}
        for run in runs.values():
            await self._context.fetch_missing({instance.outputs for instance in run.instances if instance.outputs})
        return await self._runs.written(runs)

    def _totals(self, written: Written) -> Counts:
        return {entry.name: written.known_rows(entry, is_only=self._is_only) for entry in self._tables}


def _has_done_its_work(run: Run) -> bool:
    """Return whether a run has succeeded here, and no operator has marked one of its tasks."""
    if run.state is not RunState.SUCCESS or run.origin not in OWN_WORK:
        return False
    tasks = (instance for instance in run.instances if instance.plan.kind is InstanceKind.TASK)
    return not any(task.reason is Reason.MARKED for task in tasks)
