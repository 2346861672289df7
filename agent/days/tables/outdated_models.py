"""The use cases for out-of-date dbt models: their list among the problems, and their dismissal.

An incremental model is *out of date* if it may differ from a full build, as after a late load of an old day. The
*standing* of a dbt job has these models, by the identities of their tables.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC
from functools import partial
from typing import Final, NamedTuple, TypeVar

from msgspec.structs import replace

from agent.days.problems.dismissing import DismissalView, DismissRequest
from agent.days.problems.problem_views import (
    JobTicksView,
    OutdatedModelView,
    OutlookView,
    ProblemGroupView,
    ProblemReport,
    RootCauseView,
    StaleGroupView,
)
from agent.days.problems.problems import Problems
from agent.days.problems.scopes import ALL_JOBS, Scope
from agent.days.tables.ledgers import Ledgers, Reading
from agent.errors import Refusal
from agent.jobspec.tables.dbt_models import MICROBATCH, Incremental
from agent.lineage import job_links, ledger_rows
from agent.lineage.corrections import spans_of_days
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.ledger_sources import is_known_clean
from agent.lineage.standing import Outdated, Standing
from agent.runtable import commands as c
from agent.runtable.handlers.ledgers import version_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach, namespace_of
from agent.service.context import Context, one_line
from agent.service.data_days import DaySpan
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.models.applied import readers_need_older
from agent.service.submit.selections import chosen_tables
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, flags, positional
from agent.util.table_names import whole_name
from agent.util.text import listed
from agent.util.timestamps import milliseconds, moment

MODELS_MAX: Final = 50  # P12: of one job in the list
READERS_MAX: Final = 100  # P12: of one model
_NAMED_MAX: Final = 20  # models in a message

Group = TypeVar("Group", ProblemGroupView, StaleGroupView, RootCauseView)
_Readers = Mapping[JobKey, list[str]]  # by direct reader of a model: the paths of the jobs that get its data that way


class OutdatedList(NamedTuple):
    """The first of `total` out-of-date models. notes: about the jobs whose models could not be judged."""

    models: list[OutdatedModelView]
    total: int
    notes: list[str]


class OutdatedModels:
    """The use cases."""

    def __init__(self, context: Context, catalog: Catalog, problems: Problems, ledgers: Ledgers) -> None:
        self._context = context
        self._catalog = catalog
        self._problems = problems
        self._ledgers = ledgers

    # -- the list ----------------------------------------------------------------------------------------------------

    async def of(self, scope: Scope, limit: int, reach: Reach) -> OutdatedList:
        """Return the out-of-date models that the jobs of a scope build or read. limit: of the jobs that are shown."""
        shown: list[OutdatedModelView] = []
        shown_jobs = 0
        total = 0
        notes = []
        for key in self.jobs_to_check(reach):
            try:
                standing = await self._ledgers.of_job(key)
            except (BlobError, Refusal, ValueError) as error:
                notes.append(f"cannot check the incremental models of {path_of(key)} right now: {error}")
                continue
            if standing is None or not standing.outdated:
                continue
            readers = self._readers(standing, reach)
            tables = self._in_scope(standing, readers, scope)
            total += len(tables)
            if tables and shown_jobs < limit:
                shown += await self._views(standing, tables[:MODELS_MAX], readers)
                shown_jobs += 1
        return OutdatedList(shown, total, notes)

    async def of_job(self, key: JobKey, reach: Reach) -> tuple[list[OutdatedModelView], Standing | None]:
        """Return a job's out-of-date models, and its standing if there are any. Raises as `Ledgers` does."""
        standing = await self._ledgers.of_job(key)
        if standing is None or not standing.outdated:
            return [], None
        readers = self._readers(standing, reach)
        views = await self._views(standing, self._in_scope(standing, readers, ALL_JOBS)[:MODELS_MAX], readers)
        return views, standing

    def jobs_to_check(self, reach: Reach) -> list[JobKey]:
        """Return the caller's jobs that can have out-of-date models. Upstream ones come first."""
        table = self._catalog.table
        with_ledger = [job_of(path) for path, record in table.rows.records.items() if record.ledger]
        jobs = [key for key in with_ledger if reach.has_job(table, key) and not is_known_clean(table, key)]

        def source_count(key: JobKey) -> int:  # a job has more sources than any dbt job above it
            return len(job_links.across_builds(table, key, job_links.upstreams))

        return sorted(jobs, key=lambda key: (source_count(key), key))

    def _readers(self, standing: Standing, reach: Reach) -> _Readers:
        """Return the caller's jobs that get the data of out-of-date models, by the direct reader that passes it on.

        A direct reader stands for itself. If it replaces all its data in each run, it also stands for its readers.
        """
        table = self._catalog.table
        readers = {}
        for direct_reader in standing.readers(standing.outdated):
            jobs = [direct_reader]
            if job_links.may_be_build(table, direct_reader):
                jobs += job_links.across_builds(table, direct_reader, job_links.downstreams)
            readers[direct_reader] = [path_of(key) for key in jobs if reach.has_job(table, key)]
        return readers

    def _in_scope(self, standing: Standing, readers: _Readers, scope: Scope) -> list[str]:
        """Return the out-of-date tables that the jobs of a scope build or read. Those above others come first."""
        tables = [table for table, outdated in standing.outdated.items() if _has_days(standing, outdated, scope.days)]
        has_dbt_job = scope.has(self._catalog.table, path_of(standing.job.key))
        if not has_dbt_job:
            is_in_scope = partial(scope.has, self._catalog.table)
            read = standing.read_by(reader for reader, paths in readers.items() if any(map(is_in_scope, paths)))
            tables = [table for table in tables if table in read]
        below_others = standing.job.listing.flow.strictly_below(tables)
        return sorted(tables, key=lambda table: table in below_others)

    async def _views(self, standing: Standing, tables: Sequence[str], readers: _Readers) -> list[OutdatedModelView]:
        """Return the entries of some out-of-date tables of a job, each with the command that mends it."""
        project, job = standing.job.key
        selection = positional(f"{project}/{job}")
        repair = SuggestedCommand(Verb.REPAIR, selection, flags("full-refresh", "stale"))
        if await readers_need_older(self._catalog, readers):
            repair = repair.with_options(flags("older"))
        native = standing.native_refresh
        views = []
        async for table in in_slices(tables):
            outdated = standing.outdated[table]
            command = repair
            if not outdated.refreshable:
                name = standing.model(outdated.protected).name  # it, or the one above it that must not be refreshed
                command = SuggestedCommand(
                    Verb.DISMISS, selection, (Argument("model", name), Argument("reason", "TEXT"))
                )
            days = _days(standing, outdated)
            own_readers = set()
            for direct_reader in standing.readers([table]):
                own_readers.update(readers[direct_reader])
            view = OutdatedModelView(
                project=project,
                namespace=namespace_of(self._catalog.table, standing.job.key) or "",
                job=job,
                id=outdated.model.id,
                table=whole_name(outdated.model.table, project),
                cause=outdated.cause,
                first=days[0].first if days else None,
                last=days[-1].last if days else None,
                refreshable=outdated.refreshable,
                readers=sorted(own_readers)[:READERS_MAX],
                command=str(command),
                remedy=command,
                refresh_command=native.command if table in native.tables else "",
            )
            views.append(view)
        return views

    # -- the repairs that they hold up -------------------------------------------------------------------------------

    async def with_first_commands(self, report: ProblemReport, reach: Reach) -> ProblemReport:
        """Return a report whose groups name the command for the out-of-date models that hold up their repair."""
        problems = await self._all_advised(report.problems, lambda group: group.roots, reach)
        stale = await self._all_advised(report.stale, lambda group: group.ticks, reach)
        grouped = await self._all_advised(report.grouped_stale, lambda group: group.ticks, reach)
        return replace(report, problems=problems, stale=stale, grouped_stale=grouped)

    async def outlook_with_first_commands(self, outlook: OutlookView, reach: Reach) -> OutlookView:
        """Do as `with_first_commands` for the root causes of a run."""
        roots = await self._all_advised(outlook.roots, lambda root: [root.ticks], reach)
        return replace(outlook, roots=roots)

    async def _all_advised(
        self, groups: list[Group], entries_of: Callable[[Group], Sequence[JobTicksView]], reach: Reach
    ) -> list[Group]:
        """Return groups, each with a `first_command` if its jobs read an out-of-date model.

        `entries_of` returns the ticks of a group that its repair begins with.
        """
        if not any(group.command for group in groups):
            return groups
        for key in self.jobs_to_check(reach):
            try:
                standing = await self._ledgers.of_job(key)
                if standing is None or not standing.binding:
                    continue
                readers = self._readers(standing, reach)
                groups = [await self._with_refresh_of_failed_model(group, standing, readers) for group in groups]
                if standing.mode is Incremental.SHOW:  # a repair runs the readers anyway
                    continue
                groups = [await self._advised(group, entries_of(group), standing, readers) for group in groups]
            except BlobError, Refusal, ValueError:
                continue  # the list of models notes that this job cannot be checked
        return groups

    async def _with_refresh_of_failed_model(self, group: Group, standing: Standing, readers: _Readers) -> Group:
        """Return a problem with a `first_command`, if a model has failed whose new SQL needs a refresh anyway.

        After a new column, dbt refuses to add rows to the old table, so a repair without the refresh would fail again.
        """
        if not group.command or group.first_command:
            return group
        if not isinstance(group, ProblemGroupView):
            return group
        if not any((root.project, root.job) == standing.job.key for root in group.roots):
            return group
        failed = {model.id for model in group.models if model.result == "failed"}
        for table, outdated in standing.binding.items():
            is_changed = outdated.cause is ledger_rows.OutdatedCause.CHANGED
            has_refresh = outdated.refreshable or table in standing.native_refresh.tables
            if outdated.model.id in failed and is_changed and has_refresh:
                (model,) = await self._views(standing, [table], readers)
                note = f"the SQL of {outdated.model.name} has changed, so refresh it first"
                return replace(
                    group, first_command=model.refresh_command or model.command, advice=[note, *group.advice]
                )
        return group

    async def _advised(
        self, group: Group, entries: Sequence[JobTicksView], standing: Standing, readers: _Readers
    ) -> Group:
        """Return a group with its `first_command`, if some of its entries read an out-of-date model of a job."""
        if not group.command or group.first_command:
            return group
        sources = set(job_links.across_builds(self._catalog.table, standing.job.key, job_links.upstreams))
        if any((entry.project, entry.job) in sources for entry in entries):
            return group  # its repair comes first, because a load after the refresh would outdate the models again
        async for entry in in_slices(entries):
            table = await self._wrong_input(entry, standing, readers)
            if table is None:
                continue
            (model,) = await self._views(standing, [table], readers)
            note = f"{entry.job} reads out-of-date models, so refresh them first, which also reruns downstream jobs"
            if not model.refreshable:
                note = f"{entry.job} reads out-of-date models; fix and dismiss them first, then repair the job"
            return replace(group, first_command=model.command, advice=[note, *group.advice])
        return group

    async def _wrong_input(self, entry: JobTicksView, standing: Standing, readers: _Readers) -> str | None:
        """Return a table that a job reads, and that is out of date between the first and the last tick of an entry."""
        key = (entry.project, entry.job)
        direct_readers = [reader for reader, paths in readers.items() if path_of(key) in paths]
        is_build = job_links.is_written_build(self._catalog.table, key)
        if not direct_readers or is_build:  # a repair never leaves out a build
            return None
        windows = await self._catalog.windows(entry.project, entry.job)
        if windows is None:
            return None
        read = standing.read_by(direct_readers)
        table_by_days = {}  # one table is enough for each set of days
        for table, outdated in standing.binding.items():
            if table in read:
                table_by_days[outdated.days] = table
        first_ms = milliseconds(entry.first)
        last_ms = milliseconds(entry.last)
        for days, table in table_by_days.items():
            for after_ms, through_ms in spans_of_days(windows, days, last_ms):  # the ticks that read these days
                if after_ms < last_ms and first_ms <= through_ms:
                    return table
        return None

    # -- the dismissal -----------------------------------------------------------------------------------------------

    async def dismiss(self, request: DismissRequest, models: Sequence[str], caller: Caller) -> DismissalView:
        """Let some models of a job count as right, which are out of date or have old code.

        Their readers stay as they are. A model is given by its name. `+NAME` includes those above it, and `NAME+` those
        below. Raises Refusal, BlobError.
        """
        key = self._job_of(request, caller)
        reading = await self._ledgers.read(key)
        if reading is None:
            needs = 'MODELS: "true", `needs_ticks: latest` and an incremental model'
            raise Refusal("no_models", f"{key[1]} does not track out-of-date models; that requires {needs}", 422)
        if request.seen is not None and self._last_change(reading) > request.seen:
            raise Refusal("new_result", f"{key[1]}'s data changed in the meantime; check its problems again", 409)
        tables, ledger = await asyncio.to_thread(_dismissed, reading, models)
        await self._refuse_returning(reading, ledger, tables)

        ids = [reading.job.listing.of[table][0].id for table in tables]
        index = reading.news.index
        if ids and not request.dry_run:
            context = self._context
            job = path_of(key)
            what = f"dismiss {listed(ids, _NAMED_MAX)} of {job}: {one_line(caller.why)}"
            by = caller.by(context.agent)
            command = c.PutLedger(context.now_ms(), job, version_of(reading.data), ledger, by=by, what=what)
            index = (await context.propose(command)).index
        return replace(DismissalView.without_ticks(0, index), models=ids)

    def _job_of(self, request: DismissRequest, caller: Caller) -> JobKey:
        """Return the job of a request for models. Raises Refusal unless the request is complete and allowed."""
        plain = DismissRequest(project=request.project, jobs=request.jobs, seen=request.seen, dry_run=request.dry_run)
        has_other_selection = request != plain
        if request.project is None or len(request.jobs) != 1 or has_other_selection:
            raise Refusal("invalid", "models: expected one job with its project, and no other selection", 422)
        if not (request.dry_run or one_line(caller.why)):
            raise Refusal("invalid", "reason: explain why these models need no refresh", 422)
        key = (request.project, request.jobs[0])
        self._problems.check(Scope(request.project, job=key[1]), Reach.of(caller.rights))
        namespace = self._catalog.job(*key).namespace
        if not caller.rights.allows(Role.OPERATOR, request.project, namespace):
            raise caller.rights.refusal(f"the grant {Grant(Role.OPERATOR, request.project, namespace)}")
        return key

    def _last_change(self, reading: Reading) -> int:
        """Return the log index at which a job's ledger, or the data of a job above it, last changed."""
        changed = self._catalog.table.changed
        of_sources = [changed.get(source, 0) for source in reading.job.written]
        return max([reading.stored.index, *of_sources])

    async def _refuse_returning(self, reading: Reading, ledger: bytes, tables: Sequence[str]) -> None:
        """Raise Refusal if dismissed tables would be out of date again at once, once the new `ledger` is stored."""
        after = await self._ledgers.with_news(reading.job, ledger)
        standing = await asyncio.to_thread(lambda: after.standing(after.draft()))
        returning = standing.outdated.keys() & tables
        if not returning:
            return
        all_above = standing.job.listing.flow.above(returning) - returning
        above = all_above & standing.outdated.keys()
        why = "a running build or an upstream dbt job has not read the late data yet; try again when it finishes"
        if above:
            why = f"of upstream {_names(standing, above)}; refresh that first, or dismiss it too"
        raise Refusal("still_outdated", f"{_names(standing, returning)} would stay out of date, because {why}", 409)


def _dismissed(reading: Reading, models: Sequence[str]) -> tuple[list[str], bytes]:
    """Return which of some `[+]NAME[+]` are out of date or have old code, and a ledger in which they are right."""
    chosen = chosen_tables(reading.job.listing, models)
    standing = reading.standing(reading.draft())
    tables = [table for table in dict.fromkeys((*standing.outdated, *standing.old_code)) if table in chosen]
    draft = reading.draft()  # a new one, because `standing` has changed the first
    draft.dismiss(tables)
    return tables, ledger_rows.encode(reading.news.ledger(reading.job, draft))


def _names(standing: Standing, tables: set[str]) -> str:
    """Return the names of the models of some tables, for a message."""
    names = sorted(standing.model(table).name for table in tables)
    return listed(names, _NAMED_MAX)


def _days(standing: Standing, outdated: Outdated) -> list[DaySpan]:
    """Return the first and the last day of each period that a model lacks. The list is empty if it may lack any day."""
    zone = UTC if outdated.model.kind == MICROBATCH else standing.job.zone  # dbt's batches are in UTC
    spans = []
    for start_ms, end_ms in outdated.days:
        first = moment(start_ms).astimezone(zone).date()
        last = moment(end_ms - 1).astimezone(zone).date()  # the end is not included
        spans.append(DaySpan(first, last))
    return spans


def _has_days(standing: Standing, outdated: Outdated, wanted: DaySpan | None) -> bool:
    """Return whether an out-of-date model may lack one of the wanted days. None = any day."""
    if wanted is None or not outdated.days:
        return True
    return any(span.first <= wanted.last and wanted.first <= span.last for span in _days(standing, outdated))
