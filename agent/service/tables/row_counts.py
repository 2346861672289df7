"""The runs of ticks, and the number of rows that each has written."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Sequence
from typing import Final

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.task_outputs import decode_outputs
from agent.runtable.rows.model import Instance, InstanceKind, InstanceState, Run, RunState
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.problems.tick_ranges import job_of
from agent.store.errors import BlobError
from agent.store.run_records import run_of

log = logging.getLogger(__name__)

KEPT_MAX: Final = 100_000  # P12: blobs of outputs whose `rows` are in memory
Tick = tuple[str, int]  # `project/job`, and the time


class TickRuns:
    """Reads the runs of ticks from the history, and their outputs."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context, self._catalog = context, catalog
        self._rows: dict[str, int | None] = {}  # by the hash of outputs

    async def runs(self, ticks: Iterable[Tick], reach: Reach) -> dict[Tick, Run]:
        """Return the run that stands for each tick, unless it is deleted or beyond the reach. Raises HistoryError."""
        replica = self._context.replica
        known = {tick: one for tick in ticks if (one := tick_run(replica.table, *job_of(tick[0]), tick[1]))}
        found = {tick: run for tick, (run_id, _state) in known.items() if (run := replica.run(run_id)) is not None}
        found |= await asyncio.to_thread(self._ended, {tick: run for tick, run in known.items() if tick not in found})
        return {tick: run for tick, run in found.items() if reach.has(run.project, run.namespace)}

    def _ended(self, ticks: dict[Tick, tuple[str, RunState]]) -> dict[Tick, Run]:
        history, found = self._context.replica.history, {}
        for (key, tick_ms), (known_id, state) in ticks.items():
            run_id = known_id or history.run_of_tick(*job_of(key), tick_ms, state)
            if run_id and (row := history.get(run_id)) is not None:
                found[key, tick_ms] = run_of(row)
        return found

    async def rows(self, runs: dict[Tick, Run]) -> dict[Tick, int | None]:
        """Return the output `rows` of each run, summed over items. None: it has none, or the run has not succeeded."""
        tasks = {tick: await self._writing(tick[0], run) for tick, run in runs.items() if run.state is RunState.SUCCESS}
        digests = {one.outputs for some in tasks.values() for task in some for one in task if one.outputs}
        counts = {digest: self._rows[digest] for digest in digests if digest in self._rows}
        if unread := digests - counts.keys():
            counts |= await self._read(unread)
        totals = {tick: [_total(task, counts) for task in some] for tick, some in tasks.items()}
        return {tick: next((one for one in reversed(totals.get(tick, ())) if one is not None), None) for tick in runs}

    async def _writing(self, key: str, run: Run) -> list[list[Instance]]:
        """Return the successful tasks or steps that may have written the job's table, each as its instances."""
        tasks: dict[str, list[Instance]] = {}
        for one in run.instances:
            is_work = one.plan.kind is InstanceKind.TASK and one.plan.at_once is None
            if is_work and one.state is InstanceState.SUCCESS and not one.dropped:
                tasks.setdefault(one.plan.item_of or one.plan.name, []).append(one)
        steps = sum(one.plan.kind is InstanceKind.TASK and not one.plan.item_of for one in run.instances)
        job = self._catalog.applied(*job_of(key)) if steps > 1 else None
        blobs = await self._catalog.job_blobs([job]) if job is not None else {}
        named = {name for blob in blobs.values() for name in _steps_with_table(blob.job)}
        return [instances for name, instances in tasks.items() if name in named or not named]

    async def _read(self, digests: set[str]) -> dict[str, int | None]:
        found = await asyncio.to_thread(self._read_here, digests)
        for digest in digests - found.keys():
            try:
                found[digest] = _rows_in(await self._context.load(digest))
            except BlobError as error:  # retention is deleting the run, or its agent is away
                log.debug("the outputs of a run are not available", extra={"blob": digest, "error": str(error)})
                break
        if len(self._rows) + len(found) > KEPT_MAX:
            self._rows.clear()
        self._rows |= found
        return found

    def _read_here(self, digests: Iterable[str]) -> dict[str, int | None]:
        found = {}
        for digest in digests:
            try:
                found[digest] = _rows_in(self._context.blobs.get(digest))
            except BlobError:
                continue  # `_read` asks the other agents
        return found


def _steps_with_table(job: JobSpec) -> list[str]:
    return [step.instance for step in job.steps or () if step.writes or "TABLE" in step.config]


def _total(instances: Sequence[Instance], counts: dict[str, int | None]) -> int | None:
    """Return the rows of a task or of all its items, None unless each has a number."""
    rows = [counts.get(instance.outputs or "") for instance in instances]
    return None if None in rows else sum(filter(None, rows))


def _rows_in(outputs: bytes) -> int | None:
    """Return the output `rows` if it is a count. A shell task writes it as a text."""
    text = str(decode_outputs(outputs).get("rows"))
    return int(text) if text.isascii() and text.isdigit() and len(text) < 16 else None
