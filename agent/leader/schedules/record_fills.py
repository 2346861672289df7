"""The leader's loop that fills tick records from the table and the history (docs/design/ticks.md, "Upgrade").

It works on one job at a time, and reads and computes in a thread. It remembers nothing: the next leader begins again
with the records that are not `filled`, and finds the same results.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import FOLLOWED_MAX, Timeline
from agent.leader.schedules.earlier_ticks import EarlierRuns, Known, Result, earlier_periods, earlier_spans
from agent.leader.schedules.timelines import timeline_of
from agent.migrations.blobs import load_bundle
from agent.replication.replica import Replica
from agent.runtable.commands import FillRecord
from agent.runtable.handlers.record_fills import SPANS_MAX, renamed_ms
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.model import NEVER, FinishedRow, Origin, Run
from agent.runtable.rows.tick_rows import FOR_EVER, PERIODS_MAX, Period, Span
from agent.runtable.runs.lifecycle import small_row
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, schedule_ticks
from agent.runtable.ticks.tick_results import result_of, state_of_row
from agent.store.errors import BlobError
from agent.store.history.history import History, HistoryRow, RunFilter
from agent.store.run_records import run_of

log: Final = logging.getLogger(__name__)

PAGE: Final = 200  # runs in one read of the history, which other readers wait for
BUNDLES_MAX: Final = 200  # the newest bundles of one job that are read for their timetables
RETRY_S: Final = 60.0  # after a round in which a record could not be filled
LOOK_S: Final = 1.0  # while the history has gaps

Load = Callable[[str], Awaitable[bytes]]
"""Returns a blob, from another agent if necessary. Raises BlobError."""


class _Name(NamedTuple):
    """A name under which the history has the runs of a job that ended after one time and up to another."""

    name: str
    after_ms: int
    through_ms: int


async def run_record_fills(replica: Replica, load: Load) -> None:
    """Fill the tick records that need it while this agent leads. Ends when cancelled."""

    def has_work() -> bool:
        return replica.leads_in_time and bool(replica.table.unfilled)

    while True:
        changed = replica.changed_if(has_work)
        if not has_work():
            await asyncio.shield(changed)
        elif replica.history.missing:  # other agents send these runs, or report that they are lost
            await asyncio.sleep(LOOK_S)
        elif not await Round(replica, load).fill_all():
            await asyncio.wait((replica.leader_changed(),), timeout=RETRY_S)


class Round:
    """One pass over the records that are not filled. Whatever ends after its start is recorded by `apply`."""

    def __init__(self, replica: Replica, load: Load) -> None:
        """Note the records to fill."""
        self._replica = replica
        self._load = load
        self._table = replica.table
        self._term = replica.term
        self._renamed_ms = {key: renamed_ms(self._table, key) for key in self._table.unfilled}

    async def fill_all(self) -> bool:
        """Fill each record, after that of the job which it follows. Return whether another round may begin at once."""
        table = self._table
        finished = await asyncio.to_thread(_by_job, table.rows.finished.copy())
        await self._replica.history_settled()
        log.info("tick records are being filled", extra={"count": len(self._renamed_ms)})
        failed = set[str]()
        for key in sorted(self._renamed_ms, key=lambda key: (len(_followed(table, key)), key)):
            if not self._replica.leads or self._replica.term != self._term:
                return True
            try:
                if failed.intersection(_followed(table, key)):
                    failed.add(key)
                else:
                    await self._fill(key, finished.get(key, {}))
            except Refusal as refusal:
                log.warning("a tick record has to wait", extra={"job": key, "code": refusal.code})
                failed.add(key)
            except Exception:  # such as a damaged run in the history: it must not stop the other jobs
                log.exception("a tick record cannot be filled", extra={"job": key})
                failed.add(key)
        log.info("tick records are filled", extra={"left": len(table.unfilled)})
        return not failed

    async def _fill(self, key: str, rows: Mapping[str, FinishedRow]) -> None:
        """Fill one record. If its job changes meanwhile, it is left to the next round."""
        table = self._table
        project, _, job = key.partition("/")
        followed = _followed(table, key)
        if not self._is_due(key) or (followed and followed[0] in table.unfilled):
            return
        runs = await asyncio.to_thread(_read, self._replica.history, project, _names(table, key), rows)
        runs.bundles.update((run.scheduled_at_ms, run.bundle) for run in _unfinished(table, key) if _is_given(run))
        given = await self._schedules(runs.bundles)
        if not self._is_due(key):
            return
        known = _known(table, key)
        if periods := await asyncio.to_thread(_periods, key, known, given):
            if await self._propose(project, job, known, periods=periods) == "stale" or not self._is_due(key):
                return
            known = _known(table, key)
        spans = await asyncio.to_thread(_spans, key, known, runs)
        for first in range(0, len(spans) or 1, SPANS_MAX):
            part = tuple(spans[first : first + SPANS_MAX])
            done = first + SPANS_MAX >= len(spans)
            code = await self._propose(project, job, known, spans=part, done=done)
            if code == "invalid":
                raise Refusal(code, "the run table rejected the spans", 500)
            if code != "ok":
                return

    def _is_due(self, key: str) -> bool:
        """Return whether a record is not filled, and belongs to the same job as at the start of the round."""
        return key in self._table.unfilled and renamed_ms(self._table, key) == self._renamed_ms[key]

    async def _schedules(self, bundles: Mapping[int, str]) -> dict[int, ScheduleSpec]:
        """Return the schedule in the bundle of each tick's run, as far as the bundles can still be read."""
        digests = await asyncio.to_thread(lambda: list(dict.fromkeys(map(bundles.get, sorted(bundles, reverse=True)))))
        specs = {}
        for digest in filter(None, digests[:BUNDLES_MAX]):
            try:
                specs[digest] = load_bundle(await self._load(digest)).job.schedule
            except (BlobError, msgspec.DecodeError) as error:
                log.warning("the timetable of earlier runs is unknown", extra={"blob": digest, "error": str(error)})
        return await asyncio.to_thread(lambda: {at_ms: specs[one] for at_ms, one in bundles.items() if one in specs})

    async def _propose(
        self,
        project: str,
        job: str,
        known: Known,
        *,
        periods: tuple[Period, ...] = (),
        spans: tuple[Span, ...] = (),
        done: bool = False,
    ) -> str:
        now_ms = self._replica.clock.now_ms()
        seen_ms = self._renamed_ms[f"{project}/{job}"]
        command = FillRecord(now_ms, project, job, known.row.revision, seen_ms, periods, spans, done)
        return (await self._replica.propose_in_term(command, self._term)).code


# -- on the event loop -------------------------------------------------------------------------------------------------


def _followed(table: Table, key: str) -> list[str]:
    """Return the jobs with a record that a job runs after, directly and through others. A circle has none."""
    found: list[str] = []
    while key in table.rows.records and len(found) < FOLLOWED_MAX:
        key = job_names.meant(table, table.rows.schedules[key].terms.after)
        if key not in table.rows.records:
            return found
        found.append(key)
    return []


def _names(table: Table, key: str) -> list[_Name]:
    """Return the names that a job has had. Earlier runs under these names are those of other jobs."""
    records = table.rows.records
    project, _, job = key.partition("/")
    found = []
    after_ms = NEVER
    for name, until_ms in (*((former.name, former.until_ms) for former in records[key].names), (job, FOR_EVER)):
        others = (former for other in table.renamed.get(f"{project}/{name}", ()) for former in records[other].names)
        given_up = (former.until_ms for former in others if former.name == name and former.until_ms < until_ms)
        found.append(_Name(name, max((after_ms, *given_up)), until_ms))
        after_ms = until_ms
    return found


def _unfinished(table: Table, key: str) -> Iterator[Run]:
    return (table.rows.runs[run_id] for run_id in table.listing.newest(*key.split("/", 1)))


def _known(table: Table, key: str) -> Known:
    rows = table.rows
    project, _, job = key.partition("/")
    try:
        timeline = timeline_of(table, project, job)
    except ValueError:  # as in `_spans`
        timeline = Timeline()
    followed = _followed(table, key)
    jobs = (each for replay in rows.replays.values() if replay.goes_on for each in replay.plan.jobs)
    stretches = (stretch for each in jobs if (each.project, each.job) == (project, job) for stretch in each.stretches)
    return Known(
        rows.schedules[key],
        schedule_ticks.mark_ms(rows, project, job),
        rows.records[key],
        timeline,
        rows.time_ms,
        rows.records[followed[0]].states if followed else None,
        [(stretch[0] - 1, stretch[1]) for stretch in stretches],
    )


# -- in a thread -------------------------------------------------------------------------------------------------------


def _by_job(finished: Mapping[str, FinishedRow]) -> dict[str, dict[str, FinishedRow]]:
    """Return the small rows of the runs of ticks, by job."""
    found: dict[str, dict[str, FinishedRow]] = {}
    for run_id, row in finished.items():
        if row.origin in TICK_ORIGINS:
            found.setdefault(f"{row.project}/{row.job}", {})[run_id] = row
    return found


def _read(history: History, project: str, names: Sequence[_Name], rows: Mapping[str, FinishedRow]) -> EarlierRuns:
    """Return the finished runs of a job's ticks. rows: the table's, which count where the history lacks a run's end."""
    runs = EarlierRuns()
    left = dict(rows)
    empty = Table()
    for stored in _stored(history, project, names):
        run = run_of(stored)
        row = left.get(stored.run_id)
        if _is_given(run):
            runs.bundles[run.scheduled_at_ms] = run.bundle
        if row is None or row.index <= stored.index:
            left.pop(run.id, None)
            state = result_of(empty, run, small_row(empty, run))
            runs.add(run.scheduled_at_ms, Result(stored.finished_at_ms, stored.index, state))
    for row in left.values():
        runs.add(row.scheduled_at_ms, Result(row.finished_at_ms, row.index, state_of_row(row)))
    return runs


def _stored(history: History, project: str, names: Sequence[_Name]) -> Iterator[HistoryRow]:
    for name, after_ms, through_ms in names:
        page, cursor = history.list(RunFilter(project, job=name), PAGE)
        while True:
            yield from (
                row for row in page if row.origin in TICK_ORIGINS and after_ms < row.finished_at_ms <= through_ms
            )
            if cursor is None:
                break
            page, cursor = history.list(RunFilter(project, job=name), PAGE, cursor)


def _is_given(run: Run) -> bool:
    """Return whether the schedule has created a run."""
    return run.origin is Origin.SCHEDULE and not run.repeats


def _periods(key: str, known: Known, given: Mapping[int, ScheduleSpec]) -> tuple[Period, ...]:
    """Return the newest of a job's earlier periods. They leave half of the record's room to later changes."""
    try:
        periods = earlier_periods(known, given)
    except ValueError as error:
        log.warning("earlier timetables of a job are not valid", extra={"job": key, "error": str(error)})
        return ()
    return periods[max(0, len(periods) + len(known.record.periods) - PERIODS_MAX // 2) :]


def _spans(key: str, known: Known, runs: EarlierRuns) -> list[Span]:
    try:
        return earlier_spans(known, runs)
    except ValueError as error:  # such as a time zone that this host does not know; runs are recorded by their own time
        log.warning("the ticks of a job cannot be computed", extra={"job": key, "error": str(error)})
        return earlier_spans(replace(known, timeline=Timeline()), runs)
