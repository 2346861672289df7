"""The hash of an attempt's data, for a job with `compare_data` (docs/design/unchanged.md#hashes)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.compare_checks import runs_sql
from agent.jobspec.instances import tasks_of
from agent.jobspec.intervals import interval_of
from agent.jobspec.python_calls import Kind, step_kind
from agent.jobspec.render.declared_tables import declared_tables
from agent.jobspec.task_outputs import decode_outputs
from agent.jobspec.yaml_document import shorten
from agent.lineage.listing import identity
from agent.rendering.renderer import Renderer
from agent.replication.replica import Replica
from agent.runtable.rows.data_hash import HASH_BYTES, DataHash
from agent.runtable.rows.model import Instance, InstanceKind, Reason, Run
from agent.runtable.ticks.unchanged_runs import covers_targets
from agent.runtable.views.steps import last_steps
from agent.store.errors import StoreError
from agent.util.table_names import short_name, whole_name
from agent.util.timestamps import moment
from agent.util.value_file import header_of
from agent.worker.attempt import EndNote, LocalAttempt
from agent.worker.start.preparation import Preparer
from executors.errors import ExecutorError
from prime._contract import DROPPED, OUTPUTS_FACT, RETURN_KEY
from prime._data_report import COUNT, VERSION

log = logging.getLogger(__name__)

_VALUE: Final = ""  # the only target of a job without tables
_NO_REPORT: Final = (
    "the task did not report its data; update the project's copy of the plugin, "
    "or, for a pod, set metadata.kubernetes.large_outputs"
)


class _NotCompared(Exception):
    """An attempt has no hash. The message says why."""


class _Report(msgspec.Struct, frozen=True):
    """What is known of an attempt's data, as `prime/_data_report.py` writes it. tables: the kind of each, by name."""

    hash: str = ""
    tables: dict[str, str] = {}
    has_value: bool = False
    obstacle: str = ""


@dataclass(frozen=True, slots=True)
class _Ended:
    """An attempt that has succeeded or skipped, apart from the rows that can change while a thread reads it.

    Attributes:
        step: its name in the job.
        is_last: no step comes after it, so its value is that of the job.
        code: the numbers of its run's code and revision.
        outputs, report: the blob, and the JSON of a `_Report`. Both can be empty.
    """

    bundle: Bundle
    tick_ms: int
    step: str
    is_last: bool
    is_skipped: bool
    code: tuple[int, int]
    outputs: bytes
    report: bytes


class DataHashes:
    """The hashes of one worker's attempts."""

    def __init__(self, replica: Replica, renderer: Renderer, preparer: Preparer) -> None:
        self._replica = replica
        self._renderer = renderer
        self._preparer = preparer

    async def with_hash(self, attempt: LocalAttempt, note: EndNote) -> EndNote:
        """Return the end of an attempt with the hash of its data. If the run gets none, the attempt's log says why."""
        run = self._run_with_key(attempt)
        instance = None if run is None else run.instance(attempt.instance)
        if run is None or instance is None or not _has_done_work(instance, note):
            return note
        try:
            data = await self._hash(attempt, run, instance, note)
        except (_NotCompared, StoreError, ValueError) as error:
            await self._explain(attempt, f"not compared: {error}")
            return note
        return replace(note, data=data)

    def _run_with_key(self, attempt: LocalAttempt) -> Run | None:
        """Return the run of an attempt if the applied job has `compare_data`. This test costs other jobs no thread."""
        rows = self._replica.table.rows
        run = rows.runs.get(attempt.run_id)
        schedule = None if run is None else rows.schedules.get(f"{run.project}/{run.job}")
        return run if schedule is not None and schedule.terms.compare_data else None

    async def _hash(self, attempt: LocalAttempt, run: Run, instance: Instance, note: EndNote) -> DataHash:
        bundle = await asyncio.to_thread(self._renderer.bundle, run.bundle)
        if not bundle.job.behavior.compare_data:
            raise _NotCompared("the run was created without compare_data")
        if run.batch:
            raise _NotCompared("a batch always counts as changed")
        if note.facts.get(OUTPUTS_FACT) == DROPPED:
            raise _NotCompared("some of the task's outputs were dropped")
        ended = _Ended(
            bundle=bundle,
            tick_ms=run.scheduled_at_ms,
            step=instance.plan.in_job,
            is_last=instance.plan.in_job in last_steps(run),
            is_skipped=note.reason is not None,
            code=(run.code, run.revision),
            outputs=note.outputs or b"",
            report=await self._preparer.data_report(attempt),
        )
        data, targets = await self._renderer.in_thread(run.project, _hash_of, ended)
        if not ended.is_skipped and (line := _line_on_uncovered(run, instance, ended, data, targets)):
            await self._explain(attempt, line)
        return data

    async def _explain(self, attempt: LocalAttempt, line: str) -> None:
        try:
            await self._preparer.add_to_log(attempt, line)
        except (ExecutorError, OSError) as error:
            log.warning("a log lacks why its run is not compared", extra={**attempt.fields(), "error": str(error)})


def _has_done_work(instance: Instance, note: EndNote) -> bool:
    """Return whether an attempt of a task, a step or an item has succeeded, or has found nothing to do."""
    if instance.plan.kind is not InstanceKind.TASK:
        return False
    is_skip = note.reason == Reason.EXIT_CODE and note.exit_code in instance.plan.skip_exit_codes
    return note.reason is None or is_skip


def _hash_of(ended: _Ended) -> tuple[DataHash, list[str]]:
    """Return the hash of an attempt, and the targets of its run. Raises _NotCompared, ValueError."""
    bundle = ended.bundle
    targets = _targets(bundle, ended.tick_ms)
    report = _Report("skipped") if ended.is_skipped else _report_of(ended)
    if report.obstacle:
        raise _NotCompared(report.obstacle)
    for name, kind in report.tables.items():
        if kind == COUNT:
            raise _NotCompared(f"{_shown(name, bundle)} reported only a row count")

    window = interval_of(bundle, moment(ended.tick_ms))
    described: list[object] = [window.start.timestamp(), window.end.timestamp(), report.hash]
    if VERSION in report.tables.values():  # it may describe the source, of which other code makes other rows
        described += [ended.code, bundle.params, bundle.overrides, [bundle.assets[path] for path in bundle.own_assets]]
    digest = sha256(msgspec.json.encode(described, order="sorted")).digest()[:HASH_BYTES]

    reported = {_identity(name, bundle) for name in report.tables}
    if report.has_value and ended.is_last:
        reported.add(_VALUE)
    covered = tuple(position for position, target in enumerate(targets) if target in reported)
    return DataHash(digest, len(targets), covered), list(targets.values())


def _targets(bundle: Bundle, tick_ms: int) -> dict[str, str]:
    """Return the names of what a run must report, by their identities. A task `sql` always reports its TABLE."""
    declared = declared_tables(bundle, moment(tick_ms))
    for problem in declared.problems:
        if "writes[" in problem.key or not declared.tables:
            raise _NotCompared(f"the table in {problem.key} is not known before the run")
    names = sorted(table.name for table in declared.tables.values() if table.is_written)
    if names:
        return {identity(name): _shown(name, bundle) for name in names}
    writers = [task for task in tasks_of(bundle.job).values() if bundle.plugins[task.name].destination_urn_template]
    for task in writers:
        if not runs_sql(bundle, task):
            raise _NotCompared(f"the {task.name} plugin writes a table that is not in the job's `writes`")
    return {} if writers else {_VALUE: _VALUE}


def _report_of(ended: _Ended) -> _Report:
    """Return what a success has reported. A function describes its value itself, and other outputs are read here."""
    task = tasks_of(ended.bundle.job)[ended.step]
    kind = step_kind(task.config).kind
    if kind is Kind.SPLIT:  # it passes on a list, whose elements the items stand for
        return _Report()
    header = header_of(ended.outputs)
    if header is not None and header.gone:
        raise _NotCompared("the return value is no longer available")
    if kind is Kind.FUNCTION:
        return _own_report(ended)

    outputs = decode_outputs(ended.outputs or b"{}")
    outputs_hash = sha256(ended.outputs).hexdigest()
    if ended.report or runs_sql(ended.bundle, task):
        own = _own_report(ended)
        return replace(own, hash=own.hash + outputs_hash)
    if header is not None:
        raise _NotCompared("the task is not a function, but wrote a return value file")
    has_value = outputs not in ({}, {RETURN_KEY: None})
    return _Report(outputs_hash, _tables_in(outputs), has_value)


def _own_report(ended: _Ended) -> _Report:
    try:
        return msgspec.json.decode(ended.report, type=_Report)
    except msgspec.DecodeError:  # its message could quote the hash
        raise _NotCompared(_NO_REPORT) from None


def _tables_in(outputs: Mapping[str, object]) -> dict[str, str]:
    """Return the kind of each entry in the output `tables` of a script."""
    tables = outputs.get("tables")
    if not isinstance(tables, dict):
        return {}
    found = {}
    for name, entry in tables.items():
        if not isinstance(entry, dict):
            continue
        if entry.get("version") not in (None, ""):
            found[name] = VERSION
        elif "rows" in entry:
            found[name] = COUNT
    return found


def _line_on_uncovered(run: Run, instance: Instance, ended: _Ended, data: DataHash, targets: Sequence[str]) -> str:
    """Return the line for the log of a last step if the run's attempts have left a target out. Otherwise return ""."""
    hashes = [data, *(run.hashes or {}).values()]
    if not ended.is_last or covers_targets(hashes):
        return ""
    covered = {position for one in hashes for position in one.covered}
    name = next(name for position, name in enumerate(targets) if position not in covered)
    lack = "the job has no `writes` table or return value" if name == _VALUE else f"no data was reported for {name}"
    works = (one for one in run.instances if one.plan.kind is InstanceKind.TASK and one.plan.at_once is None)
    if all(one.final or one is instance for one in works):
        return f"not compared: {lack}"
    return "" if data.covered else f"not compared, unless another step or item reports it: {lack}"


def _identity(name: str, bundle: Bundle) -> str:
    return identity(whole_name(name, bundle.project))


def _shown(name: str, bundle: Bundle) -> str:
    name = short_name(name, bundle.project)
    return name if name.isprintable() and len(name) <= 200 else shorten(name)
