"""The sources of the `stale` event. Each kind of cause has its own idea of a day, and of work in progress."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain

from agent.days.alerts import day_sets, stale_messages
from agent.days.alerts.alert_causes import reach_of_alerts
from agent.days.alerts.announcements import announcement_key
from agent.days.alerts.missing_inputs import lacks_input
from agent.days.alerts.open_alerts import told_of
from agent.days.alerts.pending_work import PendingWork
from agent.days.alerts.source import NAMED_MAX, TEXT_MAX, Draft, Source, named_jobs
from agent.days.alerts.stale_causes import Cause, cause_name
from agent.days.alerts.stale_messages import Message
from agent.days.findings import Sources
from agent.days.problems.report.lost_inputs import dismissed_inputs
from agent.days.problems.report.repair_options import stale_options
from agent.days.problems.survey.wait_graph import WaitGraph
from agent.days.problems.tick_ranges import Ticks, one_tick
from agent.lineage.changes import finished_run
from agent.lineage.job_keys import job_of, record_of
from agent.runtable.rows.model import RunState
from agent.runtable.rows.notification_rows import Announcement, ProblemFacts, Told
from agent.runtable.rows.tick_rows import ROOTS_MAX, TickState
from agent.runtable.ticks import job_names
from agent.runtable.ticks.stale_ticks import by_root
from agent.service.data_days import JobWindows
from agent.service.job_groups import job_groups
from agent.util.pacing import in_slices, paced
from agent.util.time_sets import Periods, union, without


class StaleSource(Source[Cause]):
    """The causes of one kind in a namespace. This class serves the kinds without days, such as dbt models."""

    def __init__(self, sources: Sources, work: PendingWork, causes: Sequence[Cause]) -> None:
        self._sources = sources
        self._work = work
        self._finder = work.finder
        self.findings = causes

    def adopt(self, row: Announcement) -> Iterator[Told]:
        """Yield the days of the alert's cause. If none are listed, a repair of its root may be running."""
        name = cause_name(row.facts.kind, row.problem)
        root = job_names.meant(self._finder.table, row.root)
        listed = told_of(cause for cause in self.findings if (cause.cause, cause.root) == (name, root))
        yield from listed or [Told(name, root, root, self.in_progress(root, day_sets.ALL_DAYS))]

    def in_progress(self, job: str, days: Periods) -> Periods:
        """Return all days while the job is being repaired."""
        return days if job and self._work.is_in_repair(job) else ()

    def repaired_ms(self, job: str, days: Periods) -> int:
        """Return when an operator's last successful repair of any of these days began, or 0."""
        return self._work.repaired_ms(job, days)

    async def needs(self, findings: Sequence[Cause]) -> set[str]:
        """Return the needs that the search has noted."""
        return {need for cause in findings for need in cause.needs}

    async def _message(self, causes: Sequence[Cause]) -> Message:
        message = causes[0].message
        return await message() if callable(message) else message

    async def draft(self, endpoint: str, findings: Sequence[Cause]) -> Draft:
        """Describe some causes, with their roots and the jobs that they affect."""
        first = findings[0]
        message = await self._message(findings)
        now_ms = self._sources.context.now_ms()
        roots = sorted(cause.root for cause in findings) if first.root else sorted(first.jobs)
        affected = sorted({job for cause in findings for job in cause.jobs}.difference(roots))
        facts = ProblemFacts(
            key=announcement_key(endpoint, first.cause, first.root, 0),
            kind=first.kind,
            why=message.why[:TEXT_MAX],
            why_text=message.why_text[:TEXT_MAX],
            error=message.error,
            exception=message.exception,
            since_ms=min(cause.oldest_ms for cause in findings) or now_ms,
            ticks=message.ticks,
            jobs=tuple(roots[:NAMED_MAX]),
            job_count=len(roots),
            blocked=tuple(affected[:NAMED_MAX]),
            blocked_count=len(affected),
            grouped_jobs=named_jobs(job_groups(self._finder.table, roots)),
            grouped_blocked=named_jobs(job_groups(self._finder.table, affected)),
            command=message.command,
            advice=tuple(message.advice),
        )
        return Draft(facts, first.detail, first.root, now_ms)


class _StaleTicks(StaleSource):
    """Stale ticks. Each run of a full rebuild counts for all days."""

    def in_progress(self, job: str, days: Periods) -> Periods:
        return self._work.days_of(job, self._work.ticks_in_progress(job, days))

    def unfixed(self, job: str, _days: Periods) -> Periods:
        """Ignore the roots, which a tick record merges when it has too many, and can drop after a failed rerun."""
        if self._work.is_rebuild(job):  # other roots may outdate each of its runs
            return ()
        finder = self._finder
        return self._work.days_of(job, [*finder.stale_ticks(job), *finder.ended(job), *finder.unfinished_ticks(job)])

    def rerun_since(self, job: str, days: Periods, since_ms: int) -> Periods:
        """A lookback can make a day stale again while its repair runs. That day then belongs to the load's alert."""
        table = self._finder.table
        key = job_of(job)
        if not days or len(by_root(record_of(table, key))) >= ROOTS_MAX:  # the alert's root may have been merged
            return ()
        rerun = []
        for after_ms, through_ms in days:
            for tick_ms in table.past.within(key, after_ms, through_ms):
                row = finished_run(table, key, tick_ms)
                if row is not None and row.state is RunState.SUCCESS and row.finished_at_ms > since_ms:
                    rerun.append(one_tick(job, tick_ms, TickState.SUCCESS))
        return without(self._work.days_of(job, rerun), self.in_progress(job, days))

    def is_blocked(self, job: str, days: Periods, _in_command: Mapping[str, Periods]) -> bool:
        """Ignore stale rebuilds, because their own commands also run the stale days that they hold up."""
        return lacks_input(self._finder, job, days)

    async def needs(self, findings: Sequence[Cause]) -> set[str]:
        """Return the options of the repair, and the jobs whose dismissed ticks it must name."""
        stale = list(chain.from_iterable(cause.stale_ticks for cause in findings))
        graph = WaitGraph(self._finder, self._sources.problems.endings, reach_of_alerts(*findings[0].place), 0)
        dismissed = {tick.path async for ticks in in_slices(stale) for tick in dismissed_inputs(graph, ticks)}
        return dismissed.union(await paced(stale_options(self._finder, stale)))

    async def _message(self, causes: Sequence[Cause]) -> Message:
        return await stale_messages.of_stale_ticks(self._sources, [cause.root for cause in causes], causes[0].place)


class _Gaps(StaleSource):
    """Gaps. Their days are periods of data, which the job's window maps to ticks."""

    repeats_commands = False

    def __init__(self, sources: Sources, work: PendingWork, causes: Sequence[Cause], windows: JobWindows) -> None:
        super().__init__(sources, work, causes)
        self._windows = windows

    def in_progress(self, job: str, _days: Periods) -> Periods:
        return self._data_of(job, self._work.ticks_in_progress(job, day_sets.ALL_DAYS))

    def unfixed(self, job: str, days: Periods) -> Periods:
        """A gap is no longer listed once a backfill has planned its ticks, but these must also succeed."""
        if days == day_sets.ALL_DAYS:  # no backfill can load it
            return ()
        return union(self.in_progress(job, days), self._data_of(job, self._finder.ended(job)))

    def repaired_ms(self, _job: str, _days: Periods) -> int:
        return 0  # a loaded day cannot remain a gap

    async def _message(self, causes: Sequence[Cause]) -> Message:
        return stale_messages.of_gaps(self._finder.table, [cause.gaps for cause in causes if cause.gaps])

    def _data_of(self, job: str, ranges: Sequence[Ticks]) -> Periods:
        windows = self._windows.known.get(job)
        if windows is not None and windows.has_length:
            with suppress(ValueError):  # this host does not know the time zone, so the ticks' own times must do
                return union(*(windows.periods_of((ticks.first_ms, ticks.last_ms)) for ticks in ranges))
        return day_sets.of_ticks(self._finder.timelines, ranges)


class _FailedEvents(StaleSource):
    """Failed events. Their days are the moments at which they were received."""

    def in_progress(self, job: str, _days: Periods) -> Periods:
        return day_sets.at_times(self._work.retried_events.get(job, ()))

    def repaired_ms(self, _job: str, _days: Periods) -> int:
        return 0  # repairs do not run events


async def source_for(
    kind: str, sources: Sources, work: PendingWork, causes: Sequence[Cause], rows: Sequence[Announcement]
) -> StaleSource:
    """Return the source for the causes and open alerts of one kind in a namespace."""
    if kind == "uncovered":
        roots = {part.root for row in rows for part in row.told} | {row.root for row in rows}
        windows = await sources.problems.data_days.of_jobs(job_names.meant(work.finder.table, root) for root in roots)
        return _Gaps(sources, work, causes, windows)
    if kind == "stale":
        return _StaleTicks(sources, work, causes)
    if kind == "failed_events":
        return _FailedEvents(sources, work, causes)
    return StaleSource(sources, work, causes)
