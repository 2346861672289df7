"""The runs of ticks, and the rows and columns that each has written.

A task reports them in two ways. The output `tables` has an entry for each table, as `prime.wrote` adds. The plain
output `rows` names no table, so it counts only for a job that writes exactly one.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from agent.days.tables.index import Entry
from agent.jobspec.task_outputs import decode_outputs
from agent.lineage.job_keys import job_of, record_of
from agent.lineage.listing import identity
from agent.runtable.rows.model import Instance, InstanceKind, InstanceState, Run, RunState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_runs import tick_run
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.store.run_records import run_of
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.table_names import whole_name
from agent.util.value_file import Column, header_of
from prime._dbt_contract import COLUMNS_MAX

log = logging.getLogger("agent.service.tables.row_counts")

KEPT_MAX: Final = 500_000  # P12: blobs of outputs, and their tables and columns, in memory
SUCCESSES_MAX: Final = 20  # P12: runs of one tick that are searched for an earlier count
DIGITS_MAX: Final = 15  # of a count

JobTick = tuple[str, int]  # the path of a job, and the time of a tick
_OutputsId = tuple[str, str]  # a project, which completes short names of tables, and the hash of outputs


class _Column(msgspec.Struct, frozen=True, gc=False):
    name: str
    type: str = ""


class _TableOutput(msgspec.Struct, frozen=True, gc=False):
    """An entry of the output `tables`, as a task writes it."""

    rows: int | str | None = None
    columns: tuple[_Column, ...] = ()
    rows_by_time: object = None  # any other format is ignored


class _TableReport(NamedTuple):
    """What an attempt has reported about one table. rows_by_time: its rows by ISO date or time."""

    rows: int | None
    columns: tuple[_Column, ...]
    rows_by_time: Mapping[str, int] | None = None


class _Report(NamedTuple):
    """What an attempt has reported: its plain output `rows`, and its tables by their identities."""

    plain_rows: int | None
    tables: Mapping[str, _TableReport]


_NO_REPORT: Final = _Report(None, {})


class _Step(NamedTuple):
    """The task or a step of a successful run.

    Attributes:
        reports: one for each of its items, or a single one.
        writes_table: its plain output `rows` can be that of the job's table.
    """

    reports: Sequence[_Report]
    writes_table: bool


class Written(NamedTuple):
    """What a successful run has reported, step by step."""

    steps: Sequence[_Step] = ()

    def rows(self, entry: Entry, *, is_only: bool) -> int | None:
        """Return the rows of a table by the last step whose items have all reported a count, or None.

        The counts of the items are added up. A count that names the table goes before a plain `rows`, even that of a
        later step. `is_only` is True if the job writes no other table.
        """
        for counts in reversed(self._counts(entry, is_only=is_only)):
            reported = [count for count in counts if count is not None]
            if len(reported) == len(counts):
                return sum(reported)
        return None

    def known_rows(self, entry: Entry, *, is_only: bool) -> int:
        """Return the rows of a table as `rows` does, but count an item or a run that has reported none as 0."""
        for counts in reversed(self._counts(entry, is_only=is_only)):
            reported = [count for count in counts if count is not None]
            if reported:
                return sum(reported)
        return 0

    def rows_by_time(self, entry: Entry) -> Mapping[str, int] | None:
        """Return the rows of a table by ISO date or time, from the step that `known_rows` uses. None if it has none."""
        for step in reversed(self.steps):
            reports = [report for report in _reports_about(entry, step) if report.rows is not None]
            if not reports:
                continue
            parts = [Counter(report.rows_by_time) for report in reports if report.rows_by_time is not None]
            return sum(parts, Counter[str]()) if parts else None
        return None

    def _counts(self, entry: Entry, *, is_only: bool) -> list[list[int | None]]:
        """Return for each step the rows that its items have written to a table. None = the item has no count.

        The most reliable list is the last one: counts that name the table come after the plain ones.
        """
        plain = []
        named = []
        for step in self.steps:
            if is_only and step.writes_table:
                plain.append([report.plain_rows for report in step.reports])
            of_table = _reports_about(entry, step)
            if of_table:
                named.append([report.rows for report in of_table])
        return plain + named

    def columns(self, entry: Entry) -> tuple[Column, ...]:
        """Return the columns of a table by the last step that has reported some."""
        for step in reversed(self.steps):
            for report in _reports_about(entry, step):
                if report.columns:
                    return tuple(Column(column.name, column.type) for column in report.columns)
        return ()


def _reports_about(entry: Entry, step: _Step) -> list[_TableReport]:
    """Return what the items of a step have reported about a table by its name."""
    return [report.tables[entry.identity] for report in step.reports if entry.identity in report.tables]


class _EndedTick(NamedTuple):
    """How to find the run of a tick in the history.

    Attributes:
        run_id: "" if the run table has forgotten it. The run is then found by its time and its `state`.
        names: the present name of its job and then the former ones, as a run keeps the name that its job had.
    """

    run_id: str
    state: RunState
    names: Sequence[str]


class TickRuns:
    """Reads the runs of ticks from the history, and their outputs."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._reports = Recent[_OutputsId, _Report](KEPT_MAX)

    async def runs(self, ticks: Iterable[JobTick], reach: Reach) -> dict[JobTick, Run]:
        """Return the run that stands for each tick, unless it is deleted or beyond the reach. Raises HistoryError."""
        replica = self._context.replica
        runs = {}
        ended = {}
        for path, tick_ms in ticks:
            known = tick_run(replica.table, *job_of(path), tick_ms)
            if known is None:
                continue
            run_id, state = known
            in_memory = replica.run(run_id)
            if in_memory is None:
                ended[path, tick_ms] = _EndedTick(run_id, state, _names_of(replica.table, path))
            else:
                runs[path, tick_ms] = in_memory
        runs |= await asyncio.to_thread(self._from_history, ended)
        return {tick: run for tick, run in runs.items() if reach.has(run.project, run.namespace)}

    async def by_id(self, run_id: str) -> Run | None:
        """Return a run, unless it was deleted. Raises HistoryError."""
        replica = self._context.replica
        if (run := replica.run(run_id)) is not None:
            return run
        row = await asyncio.to_thread(replica.history.get, run_id)
        return None if row is None else run_of(row)

    async def by_ids(self, run_ids: Mapping[JobTick, str]) -> dict[JobTick, Run]:
        """Return the finished runs with some IDs, unless they were deleted. Raises HistoryError."""
        ended = {tick: _EndedTick(run_id, RunState.SUCCESS, ()) for tick, run_id in run_ids.items()}
        return await asyncio.to_thread(self._from_history, ended)

    async def successes(self, path: str, times: Collection[int]) -> dict[int, list[str]]:
        """Return by tick the IDs of its newest successful runs in the history, newest first. Raises HistoryError."""
        replica = self._context.replica
        project, _job = job_of(path)
        run_ids: dict[int, list[str]] = {tick_ms: [] for tick_ms in times}
        for name in _names_of(replica.table, path) if times else ():
            found = await asyncio.to_thread(replica.history.runs_of_ticks, project, name, times, RunState.SUCCESS)
            for tick_ms, run_id in found:
                run_ids[tick_ms].append(run_id)
        return {tick_ms: of_tick[:SUCCESSES_MAX] for tick_ms, of_tick in run_ids.items()}

    def _from_history(self, ticks: Mapping[JobTick, _EndedTick]) -> dict[JobTick, Run]:
        """Return the runs of some ticks that the history still has. It reads the disk, so call it in a thread."""
        history = self._context.replica.history
        runs = {}
        for (path, tick_ms), ended in ticks.items():
            project, _job = job_of(path)
            run_id: str | None = ended.run_id
            for name in ended.names:
                if not run_id:
                    run_id = history.run_of_tick(project, name, tick_ms, ended.state)
            row = history.get(run_id) if run_id else None
            if row is not None:
                runs[path, tick_ms] = run_of(row)
        return runs

    async def written(self, runs: Mapping[JobTick, Run]) -> dict[JobTick, Written]:
        """Return what the successful ones of some runs have reported."""
        successes = {tick: run for tick, run in runs.items() if run.state is RunState.SUCCESS}
        reports = await self._reports_of(successes.values())
        written = {}
        async for (path, tick_ms), run in in_slices(successes.items()):
            written[path, tick_ms] = await self._written(path, run, reports)
        return written

    async def _written(self, path: str, run: Run, reports: Mapping[_OutputsId, _Report]) -> Written:
        """Return the reports of a run of the job `path`, grouped by its steps."""
        by_step: dict[str, list[_Report]] = {}
        for instance in run.instances:
            if _has_done_work(instance):
                step_name = instance.plan.item_of or instance.plan.name
                report = reports.get((run.project, instance.outputs or ""), _NO_REPORT)
                by_step.setdefault(step_name, []).append(report)

        writing_steps = await self._steps_that_declare_table(path) if _has_several_steps(run) else set()
        steps = []
        for step_name, of_items in by_step.items():
            writes_table = not writing_steps or step_name in writing_steps  # if none declares it, any step can
            steps.append(_Step(of_items, writes_table))
        return Written(steps)

    async def _steps_that_declare_table(self, path: str) -> set[str]:
        """Return the names of the steps of an applied job that have `writes`, or the config `TABLE`."""
        job = self._catalog.applied(*job_of(path))
        if job is None:
            return set()
        blobs = await self._catalog.job_blobs([job])
        names = set()
        for blob in blobs.values():  # one, or none if it cannot be read now
            for step in blob.job.steps or ():
                if step.writes or "TABLE" in step.config:
                    names.add(step.instance)
        return names

    async def _reports_of(self, runs: Iterable[Run]) -> dict[_OutputsId, _Report]:
        """Return the reports in the outputs of some runs, as far as they can be read. They are kept in memory."""
        reports = {}
        unread = set()
        for run in runs:
            for instance in run.instances:
                if not instance.outputs:
                    continue
                outputs_id = (run.project, instance.outputs)
                known = self._reports.get(outputs_id)
                if known is None:
                    unread.add(outputs_id)
                else:
                    reports[outputs_id] = known
        if unread:
            for outputs_id, report in (await self._read(unread)).items():
                reports[outputs_id] = self._reports.put(outputs_id, report, _weight(report))
        return reports

    async def _read(self, wanted: set[_OutputsId]) -> dict[_OutputsId, _Report]:
        """Read reports from this agent's disk, and the others from other agents until one is not available."""
        reports = await asyncio.to_thread(self._read_from_disk, wanted)
        for project, digest in wanted - reports.keys():
            try:
                data = await self._context.load(digest)
            except BlobError as error:  # retention is deleting the run, or its agent is away
                log.debug("the outputs of a run are not available", extra={"blob": digest, "error": str(error)})
                break
            reports[project, digest] = _report_in(project, data)
        return reports

    def _read_from_disk(self, wanted: Collection[_OutputsId]) -> dict[_OutputsId, _Report]:
        """Return those of some reports whose outputs this agent has."""
        reports = {}
        for project, digest in wanted:
            with suppress(BlobError):  # `_read` asks the other agents
                data = self._context.blobs.get(digest)
                reports[project, digest] = _report_in(project, data)
        return reports


def _has_done_work(instance: Instance) -> bool:
    """Return whether an instance is a successful task, step or item that still counts for its run."""
    if instance.plan.kind is not InstanceKind.TASK:
        return False
    only_groups_items = instance.plan.at_once is not None
    if only_groups_items or instance.dropped:  # a dropped item's value is no longer in the list
        return False
    return instance.state is InstanceState.SUCCESS


def _has_several_steps(run: Run) -> bool:
    """Return whether a run has more than one task. Items do not count."""
    tasks = [instance for instance in run.instances if instance.plan.kind is InstanceKind.TASK]
    steps = [task for task in tasks if not task.plan.item_of]
    return len(steps) > 1


def _names_of(table: Table, path: str) -> list[str]:
    """Return the name of a job and then its former names, the last one first. One that another job took is left out."""
    project, name = job_of(path)
    record = record_of(table, (project, name))
    former_names = [former.name for former in reversed(record.names)]
    still_its_own = [former for former in former_names if job_names.meant(table, f"{project}/{former}") == path]
    return [name, *still_its_own]


def _report_in(project: str, data: bytes) -> _Report:
    """Return the outputs `rows` and `tables` in a blob, with the tables that `prime.wrote` has added to a value."""
    outputs = decode_outputs(data)
    entries: dict[str, object] = {}
    in_outputs = outputs.get("tables")
    if isinstance(in_outputs, dict):  # any task may have an output of this name
        entries.update(in_outputs)
    header = header_of(data)
    if header:
        entries.update(header.tables)

    tables = {}
    for name, entry in entries.items():
        try:
            output = msgspec.convert(entry, _TableOutput)
        except msgspec.ValidationError:  # the task means something else by `tables`
            continue
        columns = output.columns[: COLUMNS_MAX + 1]  # one more than is shown, to know that the list is cut
        tables[identity(whole_name(name, project))] = _TableReport(_count(output.rows), columns, _by_time(output))
    return _Report(_count(outputs.get("rows")), tables)


def _by_time(output: _TableOutput) -> dict[str, int] | None:
    """Return the valid counts in `rows_by_time`, or None if the output has no such mapping."""
    if not isinstance(output.rows_by_time, dict):
        return None
    return {when: count for when, value in output.rows_by_time.items() if (count := _count(value)) is not None}


def _weight(report: _Report) -> int:
    """Return roughly how much memory a report takes, in columns."""
    of_tables = sum(4 + len(table.columns) + len(table.rows_by_time or ()) for table in report.tables.values())
    return 4 + of_tables


def _count(value: object) -> int | None:
    """Return a value as a count of rows, or None if it is no such count. A shell task writes it as a text."""
    text = str(value)
    is_number = text.isascii() and text.isdigit()
    return int(text) if is_number and len(text) <= DIGITS_MAX else None
