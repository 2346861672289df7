"""The one list of the kinds of problems, and the use case that looks for all of them.

`prime problems` is empty if no kind in `KINDS` finds anything. The response has the words for each finding, so the
headlines of the command line and the console, `--check` and `--strict` need no list of their own.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from agent.days.problems.deadlocks import deadlocks
from agent.days.problems.failed_callbacks import FailedCallbacks
from agent.days.problems.failed_events import FailedEvent, FailedEvents
from agent.days.problems.failing_jobs import failing_paths, failing_views
from agent.days.problems.held_jobs import Hold
from agent.days.problems.problem_views import FindingView, ProblemReport
from agent.days.problems.problems import Problems
from agent.days.problems.scopes import ALL_JOBS, Scope
from agent.days.problems.undelivered_alerts import undelivered_alerts
from agent.days.problems.wait_notes import absence_notes, needs_agents, upstream_notes
from agent.days.tables.doubts import Doubts
from agent.days.tables.outdated_models import OutdatedModels
from agent.jobspec.coverage.gaps import GapCause
from agent.lineage.job_keys import job_of
from agent.runtable.table import Table
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.isolation import exposed_agents, exposure_text
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.schedules.ending_lists import ending_lists
from agent.util.pacing import paced
from agent.util.suggested_commands import Verb
from agent.util.timestamps import moment
from agent.util.wording import worded


@dataclass(frozen=True, slots=True)
class Question:
    """What a caller asks for.

    Attributes:
        scope: the jobs and days.
        problem: the id of the one group to show, or None for everything.
        limit: how many entries of each kind are shown.
        min_index: a log index that the response must include; 0 = none.
        silent_agents: asks the leader for the agents that do not respond. Without it, only lost agents get a note.
    """

    scope: Scope
    caller: Caller
    problem: str | None = None
    limit: int = 20
    min_index: int = 0
    silent_agents: Callable[[], Awaitable[Collection[str]]] | None = None

    @property
    def reach(self) -> Reach:
        """The namespaces that the caller may read."""
        return Reach.of(self.caller.rights)


class Sources(NamedTuple):
    """The use cases that the finders ask."""

    context: Context
    problems: Problems
    failed_events: FailedEvents
    failed_callbacks: FailedCallbacks
    outdated_models: OutdatedModels
    doubts: Doubts

    @property
    def table(self) -> Table:
        """The present run table."""
        return self.context.replica.table


@dataclass(frozen=True, slots=True)
class Found:
    """The result of the finder of one kind.

    Attributes:
        report: the report that the finder was given, with the entries of this kind added.
        count: the kind's number in `counts`, such as 30 missing ticks.
        entries: how many entries it has without a limit, such as 2 causes of these ticks.
        shown: how many of the entries are in the report.
        jobs: how many jobs the entries are about, if the kind's words name that.
        is_only_notice: all entries are about the future, as a schedule that ends next month is. They pass `--check`.
    """

    report: ProblemReport
    count: int
    entries: int
    shown: int
    jobs: int = 0
    is_only_notice: bool = False


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of problem. Each kind fails `--strict`.

    Attributes:
        name: its key in `counts`.
        find: adds its entries to a report.
        words: returns its part of the command's headline, such as `2 failed events`.
        verdict: the console's headline, if this is the most urgent kind that was found.
        fails_check: it also fails `--check`.
        has_ids: its entries are groups, which `--problem` can select. With that option, other kinds are not searched.
        is_counted: it has a key in `counts`.
    """

    name: str
    find: Callable[[Sources, Question, ProblemReport], Awaitable[Found]]
    words: Callable[[Found], str]
    verdict: str
    fails_check: bool = False
    has_ids: bool = False
    is_counted: bool = True


def counted(one: str, several: str) -> Callable[[Found], str]:
    """Return the `words` of a kind that only names its count: `1 failed event`, `2 failed events`."""
    return lambda found: f"{found.count} {one if found.count == 1 else several}"


# The finders. Missing, stale and doubtful ticks come from one census, so the report has them from the start.


async def _missing(_sources: Sources, _question: Question, report: ProblemReport) -> Found:
    return Found(report, count=report.open_ticks, entries=report.problem_count, shown=len(report.problems))


async def _stale(_sources: Sources, _question: Question, report: ProblemReport) -> Found:
    return Found(report, count=report.stale_ticks, entries=report.stale_count, shown=len(report.stale))


async def _doubtful(_sources: Sources, _question: Question, report: ProblemReport) -> Found:
    count = report.doubtful_tick_count
    return Found(report, count=count, entries=count, shown=len(report.doubtful_ticks))


async def _notes(_sources: Sources, _question: Question, report: ProblemReport) -> Found:
    count = len(report.notes)
    return Found(report, count=count, entries=count, shown=count)


async def _failed_events(sources: Sources, question: Question, report: ProblemReport) -> Found:
    of_jobs, index = await sources.failed_events.of([question.scope], question.caller, question.min_index)
    events = [event for event in of_jobs if _is_of_days(event, question.scope)]
    views = await sources.failed_events.views(events[: question.limit])
    report = replace(report, index=min(index, report.index), failed_events=views, failed_event_count=len(events))
    report = replace(report, failed_event_jobs=sorted({f"{event.project}/{event.job}" for event in events}))
    return Found(report, count=len(events), entries=len(events), shown=len(views))


def _is_of_days(event: FailedEvent, scope: Scope) -> bool:
    """Return whether an event was received on one of the days of a scope, in UTC."""
    if scope.days is None:
        return True
    return scope.days.first <= moment(event.received_ms).date() <= scope.days.last


async def _failing_jobs(sources: Sources, question: Question, report: ProblemReport) -> Found:
    table = sources.table
    now_ms = sources.context.now_ms()

    def is_selected(path: str) -> bool:
        project, name = job_of(path)
        row = table.rows.triggered.get(path)
        names = (name, (row and row.starts.target) or name)  # a job's problems include its watcher's
        return any(question.scope.has(table, f"{project}/{one}") for one in names)

    paths = [path for path in failing_paths(table, now_ms) if question.reach.has_job(table, path) and is_selected(path)]
    views = await failing_views(table, sources.problems.endings, paths[: question.limit], now_ms)
    holds = await _unlisted_holds(sources, question, report, paths)
    views += [hold.view() for hold in holds[: question.limit - len(views)]]
    count = len(paths) + len(holds)
    report = replace(report, failing_jobs=views, failing_job_count=count)
    return Found(report, count=count, entries=count, shown=len(views))


async def _unlisted_holds(
    sources: Sources, question: Question, report: ProblemReport, failing: Collection[str]
) -> list[Hold]:
    """Return the held jobs that no other entry shows: a failing job, a missing tick or a failed event."""
    table, scope = sources.table, question.scope
    held = sorted(table.rows.held_files.keys() - failing)
    paths = [path for path in held if question.reach.has_job(table, path) and scope.has(table, path)]
    holds = [hold for path in paths if (hold := await sources.problems.held_jobs.hold_of(path))]
    if not holds:
        return []
    survey = await sources.problems.survey(question.min_index, reach=question.reach)
    roots = {(root.project, root.namespace, root.job) for group in report.problems for root in group.roots}
    events, _index = await sources.failed_events.of([scope], question.caller, question.min_index)

    def is_listed(hold: Hold) -> bool:
        if hold.explains_missing_tick(survey) and (scope.days is None or hold.place in roots):
            return True
        own = (event for event in events if event.place == hold.place and _is_of_days(event, scope))
        return any(hold.explains(event.run_id, event.ended_ms) for event in own)

    return [hold for hold in holds if not is_listed(hold)]


async def _failed_callbacks(sources: Sources, question: Question, report: ProblemReport) -> Found:
    callbacks = await sources.failed_callbacks.of([question.scope], question.caller)
    views = await sources.failed_callbacks.views(callbacks[: question.limit])
    report = replace(report, failed_callbacks=views, failed_callback_count=len(callbacks))
    return Found(report, count=len(callbacks), entries=len(callbacks), shown=len(views))


async def _undelivered_alerts(sources: Sources, question: Question, report: ProblemReport) -> Found:
    found = await undelivered_alerts(sources.context, question.scope, question.reach)
    views = found[: question.limit]
    report = replace(report, undelivered_alerts=views, undelivered_alert_count=len(found))
    return Found(report, count=len(found), entries=len(found), shown=len(views))


async def _deadlocks(sources: Sources, question: Question, report: ProblemReport) -> Found:
    visible = (one for one in deadlocks(sources.table) if question.reach.has(one.project, one.namespace))
    found = [one for one in visible if any(question.scope.has(sources.table, job) for job in one.jobs)]
    views = found[: question.limit]
    return Found(replace(report, deadlocks=views), count=len(found), entries=len(found), shown=len(views))


async def _outdated_models(sources: Sources, question: Question, report: ProblemReport) -> Found:
    outdated = await sources.outdated_models.of(question.scope, question.limit, question.reach)
    notes = report.notes + outdated.notes
    report = replace(report, outdated_models=outdated.models, outdated_model_count=outdated.total, notes=notes)
    return Found(report, count=outdated.total, entries=outdated.total, shown=len(outdated.models))


async def _uncovered(sources: Sources, question: Question, report: ProblemReport) -> Found:
    gaps = await sources.problems.gap_entries.of(question.scope, question.limit, question.reach)
    report = replace(report, uncovered=gaps.shown, uncovered_count=gaps.total, grouped_uncovered=gaps.grouped)
    return Found(report, count=gaps.total, entries=gaps.total, shown=len(gaps.shown), jobs=gaps.jobs)


def _jobs_with_gaps(found: Found) -> str:
    return "1 job with gaps" if found.jobs == 1 else f"{found.jobs} jobs with gaps"


async def _ending_schedules(sources: Sources, question: Question, report: ProblemReport) -> Found:
    table = sources.table
    reach = question.reach
    by_job = await paced(ending_lists(table, sources.context.now_ms()))
    ending = [view for job, view in by_job.items() if question.scope.has(table, job) and reach.has_job(table, job)]
    views = ending[: question.limit]
    report = replace(report, ending_schedules=views, ending_schedule_count=len(ending))
    has_ended = any(view.ended for view in ending)
    return Found(report, count=len(ending), entries=len(ending), shown=len(views), is_only_notice=not has_ended)


async def _exposed_keys(sources: Sources, question: Question, report: ProblemReport) -> Found:
    scope = question.scope
    is_about_data = scope.job is not None or scope.keys is not None or scope.days is not None
    agents = [] if is_about_data else exposed_agents(sources.table)
    if not agents:
        return Found(report, count=0, entries=0, shown=0)
    return Found(replace(report, exposed_keys=exposure_text(agents)), count=len(agents), entries=1, shown=1)


_EMPTY: Final = ProblemReport(
    open_ticks=0, open_jobs=0, stale_ticks=0, problems=[], problem_count=0, stale=[], stale_count=0, unread=0, index=0
)
_SOME_STALE: Final = "Nothing has failed, but some data is stale"

KINDS: Final = (  # the most urgent first
    Kind(
        name="missing",
        find=_missing,
        words=counted("missing tick", "missing ticks"),
        verdict="Some data is missing",
        fails_check=True,
        has_ids=True,
    ),
    Kind(
        name="failing_jobs",
        find=_failing_jobs,
        words=counted("failing job", "failing jobs"),
        verdict="Some jobs or watchers are not working",
        fails_check=True,
    ),
    Kind(
        name="failed_events",
        find=_failed_events,
        words=counted("failed event", "failed events"),
        verdict="Some events have failed",
        fails_check=True,
    ),
    Kind(
        name="exposed_keys",
        find=_exposed_keys,
        words=counted("agent with exposed keys", "agents with exposed keys"),
        verdict="Tasks can read their agent's keys",
        fails_check=True,
    ),
    Kind(
        name="deadlocks",
        find=_deadlocks,
        words=counted("deadlock", "deadlocks"),
        verdict="Some tasks are deadlocked",
    ),
    Kind(
        name="failed_callbacks",
        find=_failed_callbacks,
        words=counted("failed callback", "failed callbacks"),
        verdict="Some callbacks have failed",
    ),
    Kind(
        name="undelivered_alerts",
        find=_undelivered_alerts,
        words=counted("undelivered alert", "undelivered alerts"),
        verdict="Some alerts could not be delivered",
    ),
    Kind(
        name="stale",
        find=_stale,
        words=counted("stale tick", "stale ticks"),
        verdict=_SOME_STALE,
        has_ids=True,
    ),
    Kind(
        name="outdated_models",
        find=_outdated_models,
        words=counted("model out of date", "models out of date"),
        verdict=_SOME_STALE,
    ),
    Kind(
        name="uncovered",
        find=_uncovered,
        words=_jobs_with_gaps,
        verdict="Nothing has failed, but some data was never loaded",
    ),
    Kind(
        name="doubtful",
        find=_doubtful,
        words=counted("doubtful", "doubtful"),
        verdict="Nothing has failed, but some days have low row counts",
    ),
    Kind(
        name="notes",  # it comes after `outdated_models`, whose finder adds a note if it cannot judge a job
        find=_notes,
        words=counted("note", "notes"),
        verdict="Some jobs are waiting for a lost agent or a deleted job",
        is_counted=False,
    ),
    Kind(
        name="ending_schedules",
        find=_ending_schedules,
        words=counted("ending schedule", "ending schedules"),
        verdict="Some schedules are running out of listed times",
        fails_check=True,
    ),
)


class Findings:
    """The use case: everything that is wrong."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self.kinds = list(KINDS)

    async def report(self, question: Question) -> ProblemReport:
        """Return the entries and counts of all kinds. Raises Refusal as `Problems.report` does."""
        report = await self._report_of_ticks(question)
        counts = {kind.name: 0 for kind in self.kinds if kind.is_counted}
        findings = []
        entry_count = 0
        for kind in self.kinds:
            if question.problem and not kind.has_ids:
                continue
            found = await kind.find(self._sources, question, report)
            report = found.report
            if kind.is_counted:
                counts[kind.name] = found.count
                entry_count += found.entries
            if found.count or found.entries:
                findings.append(_view(kind, found))
        has_several = entry_count - _same_refresh_count(report) > 1
        offers_repair_all = has_several and _has_repair(report)
        return replace(report, counts=counts, findings=findings, offers_repair_all=offers_repair_all)

    async def counts_beyond_census(self, index: int) -> dict[str, int]:
        """Count the cluster's problems at a log index by kind, except for missing, stale and doubtful ticks."""
        question = Question(ALL_JOBS, ANONYMOUS, limit=0, min_index=index)
        report = replace(_EMPTY, notes=await self._notes_on_waits(question))
        counts = {}
        for kind in self.kinds:
            if kind.find not in (_missing, _stale, _doubtful):
                found = await kind.find(self._sources, question, report)
                report = found.report
                counts[kind.name] = found.count
        return counts

    async def _report_of_ticks(self, question: Question) -> ProblemReport:
        """Return the missing, stale and doubtful ticks, and what else runs wait for: agents, jobs and approvals."""
        sources = self._sources
        scope = question.scope
        reach = question.reach
        if question.min_index:  # the caller must also see whether the days that it has just repaired are doubtful
            await sources.doubts.catch_up()
        report = await sources.problems.report(scope, question.problem, question.limit, question.min_index, reach)
        report = await sources.outdated_models.with_first_commands(report, reach)
        notes = await self._notes_on_waits(question)
        return replace(report, notes=notes, asking_runs=_asking_runs(sources.table, scope, reach))

    async def _notes_on_waits(self, question: Question) -> list[str]:
        """Return the notes about deleted jobs and absent agents that the selected jobs wait for."""
        sources = self._sources
        scope = question.scope
        reach = question.reach
        notes = await paced(upstream_notes(sources.table, scope, reach))
        if needs_agents(sources.table):
            silent = await question.silent_agents() if question.silent_agents else ()
            notes += await paced(absence_notes(sources.table, silent, scope, reach))
        return notes


def _view(kind: Kind, found: Found) -> FindingView:
    return FindingView(
        kind=kind.name,
        count=found.count,
        words=worded(kind.words(found)) if found.count else "",
        verdict=kind.verdict,
        fails_check=kind.fails_check and found.count > 0 and not found.is_only_notice,
        left_out=found.entries - found.shown,
    )


def _same_refresh_count(report: ProblemReport) -> int:
    """Return how many entries the refresh of another entry mends, such as the stale readers of a dbt model."""
    refreshes = [model.command for model in report.outdated_models]
    refreshes += [group.first_command for group in report.stale if group.first_command]
    refreshes += [group.first_command for group in report.problems if group.first_command]
    return len(refreshes) - len(set(refreshes))


def _has_repair(report: ProblemReport) -> bool:
    """Return whether the command of some entry runs ticks. Others only need time, a retry or a dismissal."""
    commands = [group.remedy for group in report.problems]
    commands += [group.remedy for group in report.stale]
    commands += [doubt.remedy for doubt in report.doubtful_ticks]
    commands += [model.remedy for model in report.outdated_models]
    commands += [gaps.remedy for gaps in report.uncovered if gaps.cause != GapCause.EARLIER]
    return any(command.verb in (Verb.REPAIR, Verb.BACKFILL) for command in commands if command)


def _asking_runs(table: Table, scope: Scope, reach: Reach) -> int:
    """Return how many runs of the selected jobs wait for an approval. That is no problem."""
    count = 0
    for run_id in table.asking:
        run = table.rows.runs[run_id]
        if reach.has(run.project, run.namespace) and scope.has(table, f"{run.project}/{run.job}"):
            count += 1
    return count
