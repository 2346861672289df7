"""The findings of the `doubtful` event. Each doubtful tick is a separate cause, because each needs a decision."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from agent.days.alerts import day_sets
from agent.days.alerts.announcements import announcement_key
from agent.days.alerts.source import NAMED_MAX, Draft, Finding, Source, named_jobs
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.family_groups import family_group
from agent.days.problems.report.doubt_entries import doubt_entry
from agent.days.tables.doubts import Doubts
from agent.runtable.rows.notification_rows import Announcement, EventKind, ProblemFacts, Told
from agent.runtable.rows.tick_rows import Doubt
from agent.service.data_days import DataDayFinder
from agent.service.job_groups import job_groups
from agent.util.time_sets import Periods, union


@dataclass(slots=True, kw_only=True, eq=False)
class _Doubtful(Finding):
    doubt: Doubt


class DoubtSource(Source[_Doubtful]):
    """The doubts about some jobs."""

    is_exact = True

    def __init__(self, finder: OpenTickFinder, judge: Doubts, data_days: DataDayFinder, jobs: Iterable[str]) -> None:
        self._finder = finder
        self._judge = judge
        self._data_days = data_days
        self.findings = [self._finding(job, doubt) for job in jobs for doubt in finder.records.doubts(job)]

    def _finding(self, job: str, doubt: Doubt) -> _Doubtful:
        days = {job: day_sets.at_times([doubt.tick_ms])}
        cause = str(doubt.tick_ms)
        group = family_group(self._finder.table, job, cause)
        return _Doubtful(cause=cause, group=group, root=job, jobs=[job], wrong=days, idle=days, doubt=doubt)

    def adopt(self, row: Announcement) -> Iterator[Told]:
        """Yield the alert's only tick."""
        yield Told(str(row.root_ms), row.root, row.root, day_sets.at_times([row.root_ms]))

    def in_progress(self, job: str, days: Periods) -> Periods:
        """Return the ticks that are running again, or whose new row count has not been checked yet."""
        return day_sets.at_times(tick_ms for _after_ms, tick_ms in days if self._judge.is_undecided(job, tick_ms))

    def unfixed(self, job: str, days: Periods) -> Periods:
        """Return the ticks that are doubtful or in progress, or whose reload failed."""
        finder = self._finder
        doubtful = day_sets.at_times(doubt.tick_ms for doubt in finder.records.doubts(job))
        return union(doubtful, self.in_progress(job, days), day_sets.of_ticks(finder.timelines, finder.ended(job)))

    async def draft(self, endpoint: str, findings: Sequence[_Doubtful]) -> Draft:
        """Describe a doubtful day of a job or family, with the commands that reload and accept it."""
        job, doubt = findings[0].root, findings[0].doubt
        jobs = [finding.root for finding in findings]
        view = await doubt_entry(self._finder, job, doubt, self._data_days, jobs)
        advice = [*view.advice, f"if the row count is correct: `{view.dismiss_command}`"]
        facts = ProblemFacts(
            key=announcement_key(endpoint, EventKind.DOUBTFUL, job, doubt.tick_ms),
            kind=EventKind.DOUBTFUL,
            why=view.why if len(jobs) == 1 else f"for {job}, {view.why}",
            error="",
            since_ms=doubt.tick_ms,
            ticks=len(jobs),
            jobs=tuple(jobs[:NAMED_MAX]),
            job_count=len(jobs),
            grouped_jobs=named_jobs(job_groups(self._finder.table, jobs)),
            blocked=(),
            blocked_count=0,
            command=view.command,
            advice=tuple(advice),
        )
        return Draft(facts, EventKind.DOUBTFUL, job, doubt.tick_ms)
