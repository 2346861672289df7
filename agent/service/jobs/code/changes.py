"""What an apply of jobs or of variables changes about code, and which days then keep old code."""

from __future__ import annotations

import logging
import sys
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import islice
from typing import Final, NamedTuple

import msgspec

from agent.jobspec.bundle import variables_of
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.instances import tasks_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec, OnStale
from agent.jobspec.needed_ticks import PastKind
from agent.jobspec.render.launch import TASK_IMAGE
from agent.leader.schedules.timelines import timeline_of
from agent.lineage import job_links, partitions
from agent.lineage.changes import needs_older
from agent.lineage.job_keys import applied_job, has_record, path_of, record_of
from agent.lineage.times import Stretch, Tick
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey, reached
from agent.runtable.rows.catalog_rows import Job, Namespace, Project
from agent.runtable.rows.code_rows import CodeChange, Codes
from agent.runtable.table import Table
from agent.runtable.ticks import codes as code_rules
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.code.comparison import CodeComparison, Difference
from agent.service.jobs.code.days import WrittenDays, days_of, has_own_days, kind_of, old_ticks
from agent.service.jobs.code.old_bundles import bundle_of_code, former_members
from agent.service.jobs.code.versions import DBT, Version
from agent.store.errors import BlobError
from agent.util.text import keeping_their_code, listed, printable
from prime._contract import CALL

log: Final = logging.getLogger(__name__)

PARTS_MAX: Final = 20  # in one view (P12)
NOTED_JOBS_MAX: Final = 20  # in the notes of one request; an edit of a shared helper can change thousands (P12)
_MEMBERS_SEARCHED: Final = 5  # for a run of a deleted family's code (P12)
_PARTS_IN_LINE: Final = 3
_READERS_IN_LINE: Final = 10

WindowsOf = Callable[[str, str], Awaitable[DataWindows | None]]


class CodeChangeView(msgspec.Struct, frozen=True):
    """A change of the code of a job.

    - `before`, `after`: the numbers of both codes; null if the job has no record of its codes.
    - `parts`: the first 20 of what differs, such as `SHARE in lib/rules.py`. None if the old code cannot be read.
    - `old`: the ticks that then have data of other code; null if there are none.
    - `readers`: if there are such ticks: all downstream jobs that the caller may read, as `project/job`.
    - `command`: the repair of these ticks, or "".
    - `lines`: all this for people.
    """

    before: int | None
    after: int | None
    parts: list[str]
    old: WrittenDays | None
    readers: list[str]
    command: str
    lines: list[str]


class Edit(NamedTuple):
    """How an apply changes the code of one job.

    Attributes:
        job: the new spec.
        difference: None = the code stays.
        change: for the run table. None = the job has no record of its codes.
        is_revised: the same apply gives the job a new `revision`, whose repair covers the old days.
        has_new_files: the files of its key `files` differ.
    """

    job: JobSpec
    difference: Difference | None
    change: CodeChange | None
    is_revised: bool = False
    has_new_files: bool = False


class CodeChanges:
    """Finds the changes of code in one request to a project. Create it before the request changes the table."""

    def __init__(
        self,
        context: Context,
        comparison: CodeComparison,
        project: str,
        plugins: Mapping[str, Plugin],
        windows_of: WindowsOf,
    ) -> None:
        self._context = context
        self._comparison = comparison
        self._project = project
        self._plugins = plugins
        self._windows_of = windows_of
        self._settings = self._table.rows.projects.get(project, Project())
        self.variables = cache(partial(variables_in, self._settings))

    @property
    def _table(self) -> Table:
        return self._context.replica.table

    def version(self, blob: JobBlob, variables: Mapping[str, str]) -> Version:
        """Return the version of one of the project's jobs."""
        return Version.of_blob(blob, variables, self._plugins)

    # -- comparing -----------------------------------------------------------------------------------------------------

    async def edit(self, row: Job | None, old: Version | None, new: Version) -> Edit:
        """Return how a new version changes the code of a job.

        Args:
            row: the applied job; None = it is new, or was deleted.
            old: its version; None = there is none, or it cannot be read.
            new: the version that replaces it.
        """
        key = self._project, new.job.name
        if old is None and has_record(self._table, key):  # it has ticks, so its last runs may show its code
            old = await self._last_run_version(key)
        is_recorded = self._is_recorded(key, old, new)
        if old is None and not (is_recorded and self._has_written(key)):
            return Edit(new.job, None, None)
        difference = await self._difference(old, new)
        spec = "" if row is None else row.spec
        change = CodeChange(spec) if difference is None else await self._change(key, spec, difference, new)
        is_revised = old is not None and (old.job.revision or 1) != (new.job.revision or 1)
        has_new_files = row is not None and old is not None and old.files != new.files
        return Edit(new.job, difference, change if is_recorded else None, is_revised, has_new_files)

    async def _last_run_version(self, key: JobKey) -> Version | None:
        """Return a job's last code, if one of its runs still shows it. A family's runs belong to its members."""
        for job in former_members(self._table, key)[:_MEMBERS_SEARCHED] or [key]:
            present = Codes.unpacked(record_of(self._table, job).codes).present
            if bundle := await bundle_of_code(self._context, job, present):
                return Version.of_bundle(bundle)
        return None

    async def _change(self, key: JobKey, spec: str, difference: Difference, new: Version) -> CodeChange:
        """Return a difference for the run table. A revert restores a code's number, whichever release hashed it."""
        known = {code.digest for code in Codes.unpacked(record_of(self._table, key).codes).known if code.digest}
        legacy = known.intersection(await self._comparison.legacy_digests(new)) if known else ()
        return CodeChange(spec, difference.before, min(legacy, default=difference.after))

    async def of_applied(
        self, row: Job | None, old: JobBlob | None, new: JobBlob, variables: Mapping[str, str], *, is_plan: bool = False
    ) -> Edit:
        """Return `edit` for an apply after which the job has these variables. old: the content of `row`, if known."""
        before = None if row is None or old is None else self.version(old, self.variables(row.namespace))
        after = self.version(new, variables)
        has_dbt_project = not is_plan and any(task.name == DBT for task in tasks_of(new.job).values())
        if has_dbt_project and not self._is_recorded((self._project, new.job.name), before, after):
            return Edit(new.job, None, None)  # its ledger follows its code, so spare reading thousands of models
        return await self.edit(row, before, after)

    async def reads_changed(self, row: Job, blob: JobBlob, variables: Mapping[str, str]) -> bool:
        """Return whether an applied job reads a variable that differs in `variables`."""
        old = self.version(blob, self.variables(row.namespace))
        if not _differ(old.variables, variables):
            return False
        return await self._difference(old, replace(old, variables=variables)) is not None

    async def by_variables(
        self,
        settings: Project,
        blobs_of: Callable[[Sequence[Job]], Awaitable[Mapping[str, JobBlob]]],
        left_out: Container[str],
    ) -> dict[str, Edit]:
        """Return by name the jobs with a record whose code changes if the project gets these settings."""
        new_variables = cache(partial(variables_in, settings))
        jobs = families.definitions(self._table.rows, self._project)
        namespaces = {job.namespace for job in jobs.values()}
        affected = {name for name in namespaces if _differ(self.variables(name), new_variables(name))}
        rows = {name: job for name, job in jobs.items() if job.namespace in affected and name not in left_out}
        rows = {name: job for name, job in rows.items() if has_record(self._table, (self._project, name))}
        blobs = await blobs_of(list(rows.values())) if rows else {}
        edits = {}
        for name, row in rows.items():
            if row.spec not in blobs:  # it cannot run until it is applied again, and that compares it with its last run
                continue
            old = self.version(blobs[row.spec], self.variables(row.namespace))
            if self._is_recorded((self._project, name), old, old):
                edit = await self.edit(row, old, replace(old, variables=new_variables(row.namespace)))
                if edit.difference is not None:
                    edits[name] = edit
        return edits

    async def _difference(self, old: Version | None, new: Version) -> Difference | None:
        """Return how two versions differ. If one cannot be read, only the hash of the other can show a match."""
        try:
            if old is not None:
                return await self._comparison.difference(old, new)
        except BlobError as error:
            log.warning("the code of a job cannot be compared", extra={"job": new.job.name, "error": str(error)})
        try:
            code = await self._comparison.fingerprint(new)
            legacy = await self._comparison.legacy_digests(new)
        except BlobError:  # only variables change, and the job cannot run until it is applied again
            return None
        present = Codes.unpacked(record_of(self._table, (self._project, new.job.name)).codes).known[-1]
        if present.digest in (code.digest, *legacy):
            return None
        return Difference(b"", code.digest, [])

    def _is_recorded(self, key: JobKey, old: Version | None, new: Version) -> bool:
        """Return whether the codes of a job get numbers. That goes on once it has had days of its own."""
        if not has_record(self._table, key):
            return False
        if record_of(self._table, key).codes:
            return True
        return any(has_own_days(version.job, self._settings.presets) for version in (old, new) if version is not None)

    def _has_written(self, key: JobKey) -> bool:
        record = record_of(self._table, key)
        return bool(record.codes or former_members(self._table, key)) or not record.states.is_empty

    # -- reporting -----------------------------------------------------------------------------------------------------

    async def view(self, edit: Edit, reach: Reach) -> CodeChangeView:
        """Return what an edit that is not stored yet means for the ticks of a job."""
        job = edit.job
        key = self._project, families.sample(self._table.rows, self._project, job.name)
        if applied_job(self._table, key) is None:  # a deleted family is represented by a former member
            key = next(iter(former_members(self._table, key)), key)
        parts = [printable(part.label) for part in edit.difference.parts] if edit.difference else []
        words = [part.replace(f"config {CALL}", "the function's name or arguments") for part in parts]
        what = f": {listed(words, _PARTS_IN_LINE)}" if parts else ""
        if edit.change is None or not has_own_days(job, self._settings.presets):
            return CodeChangeView(None, None, parts[:PARTS_MAX], None, [], "", [f"new code{what}"])
        record = record_of(self._table, key)
        before = after = Codes.unpacked(record.codes)
        if edit.change.before != edit.change.after:
            after = code_rules.changed(record, before, edit.change, self._context.now_ms())
        lines = [f"code version {before.present} -> {after.present}{what}"]
        windows = await self._windows_of(*key)  # None if it was deleted
        try:
            timeline = timeline_of(self._table, *key)
            ranges = old_ticks(record, after, timeline)
        except ValueError:  # the old schedule has a time zone that this host lacks, and the apply may correct that
            ranges = []
        if not ranges:
            return CodeChangeView(before.present, after.present, parts[:PARTS_MAX], None, [], "", lines)
        old = days_of(ranges, timeline, windows)
        readers = self._readers(key, reach)
        command = repair_command(self._table, (self._project, job.name), kind_of(job, self._settings.presets), ranges)
        if not edit.is_revised:
            lines += [self._old_line(old, readers), _line_on_repair(job, old, command)]
        return CodeChangeView(before.present, after.present, parts[:PARTS_MAX], old, readers, command, lines)

    async def notes(self, edits: Mapping[str, Edit], reach: Reach) -> tuple[str, ...]:
        """Return the notes of an apply that is about to be proposed."""
        numbered = {name: edit for name, edit in edits.items() if edit.difference and edit.change}
        notes = []
        for name, edit in islice(numbered.items(), NOTED_JOBS_MAX):
            view = await self.view(edit, reach)
            notes += [f"{name}: {line}" for line in view.lines]
        if len(numbered) > NOTED_JOBS_MAX:
            others = len(numbered) - NOTED_JOBS_MAX
            notes.append(f"more jobs with code changes: {others}; `prime job code` lists the jobs with old code")
        keeping = sum(edit.has_new_files and edit.difference is None for edit in edits.values())
        if keeping:
            notes.append(keeping_their_code(keeping))
        return tuple(notes)

    async def grouped_notes(self, edits: Mapping[str, Edit], reach: Reach) -> tuple[str, ...] | None:
        """Return shorter `notes` if several jobs are revised, else None. The note about revisions covers these jobs."""
        others = {name: edit for name, edit in edits.items() if not edit.is_revised}
        if len(edits) - len(others) <= 1:
            return None
        changed = [name for name, edit in others.items() if edit.difference and edit.change]
        if len(changed) <= 1:
            return await self.notes(others, reach)
        return (f"the code of {listed(changed)} changed without a new revision; see `prime job code` for old days",)

    def _readers(self, key: JobKey, reach: Reach) -> list[str]:
        table = self._table
        _itself, *below = reached(reach.edges(table, partial(job_links.downstreams, table)), key, sys.maxsize)
        return sorted({path_of(partitions.family_key(table, job)) for job in below if reach.has_job(table, job)})

    def _old_line(self, old: WrittenDays, readers: Sequence[str]) -> str:
        days = f"1 {old.unit} was" if old.ticks == 1 else f"{old.ticks} {old.unit}s were"
        line = f"{days} written by old code"
        if old.label:
            line += f" ({old.label})"
        names = [path.removeprefix(f"{self._project}/") for path in readers]
        return f"{line}; downstream: {listed(names, _READERS_IN_LINE)}" if names else line


def _line_on_repair(job: JobSpec, old: WrittenDays, command: str) -> str:
    """Return the advice on old code. The repair of a mail would send all old mails again, so it gets a warning."""
    if job.behavior.when_stale is OnStale.IGNORE:
        return f"the job sets `on_stale: ignore`, so restate only if it is safe to rerun: {command}"
    return f"to restate {'it' if old.ticks == 1 else 'them'}: {command}"


def repair_command(table: Table, key: JobKey, kind: PastKind, old: Sequence[Stretch]) -> str:
    """Return the command that runs some ranges of a job's old code again; "" if there are none."""
    if not old:
        return ""
    project, name = key
    first = Tick(project, families.sample(table.rows, project, name), old[0].first_ms)
    option = " --older" if needs_older(table, kind, first) else ""
    return f"prime repair {name} --old-code{option}"


def variables_in(settings: Project, namespace: str) -> dict[str, str]:
    """Return the variables that the jobs of a namespace have with some settings."""
    own = settings.namespaces.get(namespace, Namespace())
    return variables_of(settings.config, own.config, settings.variables, own.variables)


def _differ(old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    """Return whether variables differ in more than the image, which is new in each deploy."""
    return any(name != TASK_IMAGE for name, _value in old.items() ^ new.items())
