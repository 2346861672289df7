"""The leader's loop that judges the row counts of each new success once, and stores the doubtful ticks.

Lists of problems therefore read no history. A new leader judges the successes of the last day again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from functools import cache
from itertools import chain
from typing import Final

from agent.days.problems.doubt_rule import USUAL_MIN, batch_doubts, comparable_ticks, doubt_about, is_comparable
from agent.days.problems.tick_ranges import Timelines
from agent.days.tables.row_counts import TickRuns
from agent.days.tables.tick_counts import OWN_WORK, TickCounts
from agent.errors import Refusal
from agent.jobspec.python_calls import is_dag
from agent.lineage.job_keys import job_of, path_in, record_of
from agent.lineage.job_links import written_by
from agent.runtable import commands as c
from agent.runtable.indexes.change_list import Follower
from agent.runtable.rows.model import NEVER, FinishedRow, Origin, RunState
from agent.runtable.rows.tick_rows import Doubt, TickState
from agent.runtable.runs.repair_ticks import doubtful_ticks
from agent.runtable.ticks.key_history import last_success_ms
from agent.runtable.ticks.tick_data import last_run
from agent.runtable.ticks.tick_record import state_of
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.context import Context
from agent.service.data_days import DataDayFinder
from agent.service.jobs.catalog import Catalog
from agent.store.errors import StoreError
from agent.util.clock import loop_time
from agent.util.pacing import in_slices

log: Final = logging.getLogger("agent.service.tables.doubts")

LOOK_S: Final = 2.0  # between two looks
AGAIN_S: Final = 60.0  # until a job is tried again whose runs or outputs could not be read
RECENT_MS: Final = 24 * 3_600_000  # older successes are not judged
JUST_NOW_MS: Final = 30_000  # the leader has judged the successes that are older
CATCH_UP_S: Final = 10.0  # how long a request waits
BATCH: Final = 100  # ticks of a job that are read together (P12)


class Doubts:
    """The loop. What it remembers may be lost without harm."""

    def __init__(self, context: Context, catalog: Catalog, runs: TickRuns) -> None:
        self._context = context
        self._catalog = catalog
        self._runs = runs
        self._days = DataDayFinder(context, catalog)
        self._changes = Follower()
        self._noted_index = 0  # successes up to this log index are judged, or in `_unjudged`
        self._caught_up_index = 0  # up to this log index, `catch_up` has judged the runs of replays
        self._unjudged: dict[str, float] = {}  # by the id of a run: the loop's time of its next try

    async def run_forever(self) -> None:
        """Check the row counts of new successes while this agent leads. Ends when cancelled."""
        replica = self._context.replica
        while True:
            await asyncio.sleep(LOOK_S)
            if not replica.leads_in_time:
                continue
            try:
                await self.look()
            except Exception:  # a job must not be able to stop the leader
                log.exception("row counts cannot be judged")

    def is_undecided(self, path: str, tick_ms: int) -> bool:
        """Return whether a tick runs again, or has a new result that this loop has yet to judge."""
        table = self._context.replica.table
        run_id, _state = tick_run(table, *job_of(path), tick_ms) or ("", None)
        if run_id in table.rows.runs or run_id in self._unjudged:
            return True
        finished = table.rows.finished.get(run_id)
        return finished is not None and self._is_new(finished)

    async def look(self) -> None:
        """Check the row counts of the successes since the last look. A job that cannot be read is tried later."""
        await self._note_successes()
        due = await self._due_runs()
        async for path, tick_of_run in in_slices(due.items()):
            # The time of the next try, in case this one fails.
            self._unjudged |= dict.fromkeys(tick_of_run, loop_time() + AGAIN_S)
            try:
                await self._judge_job(path, sorted(set(tick_of_run.values())))
            except (Refusal, StoreError, OSError, ValueError) as error:
                log.warning("the row counts of a job were not judged", extra={"job": path, "error": str(error)})
                continue
            for run_id in tick_of_run:
                self._unjudged.pop(run_id, None)

    async def catch_up(self) -> None:
        """Judge the ticks that a repair or backfill has just loaded, on any agent, without waiting for the leader.

        A reload ends the doubt about its tick. Until it is judged, a list would look healthy although it has no rows.
        """
        table = self._context.replica.table
        index = table.rows.index
        try:
            async with asyncio.timeout(CATCH_UP_S):
                for path, times in (await self._just_repaired()).items():
                    await self._judge_job(path, sorted(times))
        except (TimeoutError, Refusal, StoreError, OSError, ValueError) as error:  # the leader still judges them
            log.warning("the newest row counts were not judged", extra={"error": str(error) or "it takes too long"})
            return
        self._caught_up_index = index

    async def lacks_baseline(self, path: str) -> bool:
        """Return whether the tick after a job's newest success has no baseline for a table that this success filled.

        Raises Refusal, StoreError, ValueError.
        """
        table = self._context.replica.table
        newest_ms = last_success_ms(record_of(table, job_of(path)))
        if newest_ms == NEVER or not await self._is_checked(path):
            return False
        timeline = Timelines(table).of(path)
        next_ms = timeline.next_ms(newest_ms)
        if next_ms is None or not is_comparable(timeline, next_ms):
            return False
        counts = TickCounts(self._context, self._runs, self._days, path)
        baselines = await counts.baselines((await self._compared_with(path, [next_ms])).get(next_ms, ()))
        loaded = {name for name, rows in (await counts.execution_totals(newest_ms)).items() if rows >= USUAL_MIN}
        return bool(loaded.difference(*baselines.values()))

    async def _just_repaired(self) -> dict[str, set[int]]:
        """Return by job the ticks whose runs in a replay have succeeded in the last seconds, and since `catch_up`."""
        since_ms = self._context.now_ms() - JUST_NOW_MS
        newest_first = []
        for run in reversed(self._context.replica.table.rows.finished.values()):
            is_new = run.index > self._caught_up_index and run.finished_at_ms >= since_ms
            if not is_new and not run.ended_index:  # a later note moves an old run among the new ones
                break
            if is_new and run.origin is Origin.REPLAY:
                newest_first.append(run)
        by_job: dict[str, set[int]] = {}
        async for run in in_slices(newest_first):
            if self._needs_judging(run):
                by_job.setdefault(path_in(run), set()).add(run.scheduled_at_ms)
        return by_job

    async def _note_successes(self) -> None:
        """Add the runs that have succeeded since the last look to those to judge."""
        table = self._context.replica.table
        index = table.rows.index
        changed = self._changes.take(table.run_changes)  # None if the changes since the last look are unknown
        run_ids = list(table.rows.finished if changed is None else changed)
        async for run_id in in_slices(run_ids):
            finished = table.rows.finished.get(run_id)
            if finished is not None and self._is_new(finished) and self._needs_judging(finished):
                self._unjudged[run_id] = 0.0  # due at once
        self._noted_index = index

    def _is_new(self, run: FinishedRow) -> bool:
        """Return whether a run has ended after the last look. A later note on it does not count."""
        return (run.ended_index or run.index) > self._noted_index  # `ended_index` is set only after such a note

    def _needs_judging(self, run: FinishedRow) -> bool:
        """Return whether a run is a tick's success of the last day, from after the upgrade, by a job with tables.

        The upgrade is the one that brought the check of row counts. Manual and imported runs do not count.
        """
        if run.state is not RunState.SUCCESS or run.origin not in OWN_WORK:
            return False
        table = self._context.replica.table
        since_ms = max(table.rows.doubts_since_ms, table.rows.time_ms - RECENT_MS)
        return run.finished_at_ms > since_ms and bool(written_by(table, (run.project, run.job)))

    async def _due_runs(self) -> dict[str, dict[str, int]]:
        """Return the runs to judge now by their job, each with its tick. Forget those that no longer need it."""
        by_job: dict[str, dict[str, int]] = {}
        async for run_id, due_s in in_slices(list(self._unjudged.items())):
            run = self._context.replica.table.rows.finished.get(run_id)
            if run is None or not self._needs_judging(run):
                self._unjudged.pop(run_id, None)
            elif due_s <= loop_time():
                by_job.setdefault(f"{run.project}/{run.job}", {})[run_id] = run.scheduled_at_ms
        return by_job

    async def _judge_job(self, path: str, times: Sequence[int]) -> None:
        """Store a doubt for each of some ticks of a job that has written far fewer rows than usual.

        `times` are the ticks, oldest first. Raises Refusal, StoreError, ValueError.
        """
        if not await self._is_checked(path):  # a DAG, a dbt job, or one with `check_rows: false`
            return
        counts = TickCounts(self._context, self._runs, self._days, path)
        leads = [self._batch_of(path, tick_ms) async for tick_ms in in_slices(times)]
        for lead_id in dict.fromkeys(filter(None, leads)):
            await self._judge_batch(path, lead_id, counts)
        for start in range(0, len(times), BATCH):
            seen_index = self._context.replica.applied_index
            doubts = await self._find_doubts(path, times[start : start + BATCH], counts)
            if doubts:
                await self._context.propose(c.PutDoubts(self._context.now_ms(), path, tuple(doubts), seen_index))

    def _batch_of(self, path: str, tick_ms: int) -> str:
        """Return the ID of the lead whose batch last loaded a tick, or ""."""
        _run_id, row = last_run(self._context.replica.table, *job_of(path), tick_ms)
        return "" if row is None else row.batch

    async def _judge_batch(self, path: str, lead_id: str, counts: TickCounts) -> None:
        """Store a doubt for each tick of a batch whose total is far below the sum of its ticks' baselines.

        Tables with counts per tick are left to `_find_doubts`.
        """
        table = self._context.replica.table
        seen_index = self._context.replica.applied_index
        lead = await self._runs.by_id(lead_id)
        totals = {} if lead is None else await counts.unsplit_totals(lead)
        if lead is None or not totals:
            return
        compared_with = await self._compared_with(path, lead.batch_ticks)
        earlier = {*chain.from_iterable(compared_with.values())} - doubtful_ticks(table, *job_of(path))
        known = await counts.baselines(earlier)
        baselines = [[known[at_ms] for at_ms in times if at_ms in known] for times in compared_with.values()]
        found = batch_doubts(lead.batch_ticks, totals, baselines)
        if doubts := tuple(doubt for doubt in found if self._batch_of(path, doubt.tick_ms) == lead_id):
            await self._context.propose(c.PutDoubts(self._context.now_ms(), path, doubts, seen_index))

    async def _is_checked(self, path: str) -> bool:
        """Return whether the row counts of a job are judged.

        They are not if the job has `check_rows: false`. A DAG is never judged, and its spec must not have that key.
        The counts of dbt can mean new rows or all rows, so the job needs at least one task that is not dbt.
        """
        project, name = job_of(path)
        blob = await self._catalog.job_blob(self._catalog.job(project, name))
        if blob.job.behavior.check_rows is False or is_dag(blob.job):
            return False
        plugins = self._catalog.plugins(project)
        derived_from_dbt = [task for task, plugin in plugins.items() if plugin.origin == "dbt"]
        dbt_tasks = {"dbt", *derived_from_dbt}
        tasks = blob.job.steps or (blob.job.task,)
        return any(task.name not in dbt_tasks for task in tasks)

    async def _find_doubts(self, path: str, times: Sequence[int], counts: TickCounts) -> list[Doubt]:
        """Return a doubt for each of some ticks of a job that has written far fewer rows than usual, oldest first.

        A doubtful tick is no measure for later ones, so the second empty Monday is noticed too. A dismissed one is.
        """
        table = self._context.replica.table
        record = table.rows.records.get(path)
        if record is None:
            return []
        compared_with = await self._compared_with(path, times)
        if not compared_with:
            return []
        current = {tick_ms: rows for tick_ms, rows in (await counts.current(compared_with)).items() if rows}
        baselines = await counts.baselines({at_ms for tick_ms in current for at_ms in compared_with[tick_ms]})

        judged = {doubt.tick_ms for doubt in record.doubts}
        doubtful = {doubt.tick_ms for doubt in record.doubts if not doubt.dismissed}
        doubts = []
        for tick_ms, earlier in compared_with.items():
            if tick_ms in judged or tick_ms not in current:  # it has a doubt already, or no counts of its own
                continue
            measures = [baselines[at_ms] for at_ms in earlier if at_ms in baselines and at_ms not in doubtful]
            doubt = doubt_about(tick_ms, current[tick_ms], measures)
            if doubt is not None:
                doubts.append(doubt)
                doubtful.add(tick_ms)
        return doubts

    async def _compared_with(self, path: str, times: Sequence[int]) -> dict[int, list[int]]:
        """Return the earlier successes with which each tick is compared."""
        table = self._context.replica.table
        timeline = Timelines(table).of(path)

        @cache
        def has_succeeded(tick_ms: int) -> bool:
            return state_of(table, *job_of(path), tick_ms) is TickState.SUCCESS

        compared_with = {}
        async for tick_ms in in_slices(times):
            comparable = comparable_ticks(timeline, tick_ms)  # at the same time of earlier weeks
            if earlier := list(filter(has_succeeded, comparable)):
                compared_with[tick_ms] = earlier
        return compared_with
