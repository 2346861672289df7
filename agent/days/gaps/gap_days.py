"""The gaps of one job within the days of a backfill. Unlike the list of gaps, it also serves jobs without a success."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import date

from agent.days.gaps.recorded_cover import coverage_of, idle_ticks, judged_after_ms
from agent.jobspec.coverage.advice import cure_of
from agent.jobspec.coverage.gaps import Coverage, GapCause, has_window, is_judged, period_words
from agent.jobspec.coverage.missing_ticks import missing_ticks
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import rule_of
from agent.jobspec.timeline import AddedTick, Timeline
from agent.leader.schedules.timelines import timeline_of
from agent.runtable.rows.model import NEVER
from agent.runtable.table import Table
from agent.util.time_sets import Period, Periods, common, union, without


@dataclass(frozen=True, slots=True)
class GapDays:
    """The time without a tick in some days. Its methods can take long, read no row, and raise ValueError.

    Attributes:
        known: the time from the job's first window that is known to its next one, or to the end of its schedule.
        days: the period of the days.
        skipped: the time before its first window that a correction has left out.
    """

    coverage: Coverage
    known: Period
    days: Period
    skipped: Periods

    @staticmethod
    def of(table: Table, windows: DataWindows, first: date, last: date, now_ms: int) -> GapDays | None:
        """Return the gaps of a scheduled job, or None if it has no window or no tick. Raises ValueError."""
        bundle = windows.bundle
        path = f"{bundle.project}/{bundle.job.name}"
        timeline = timeline_of(table, bundle.project, bundle.job.name)
        if not timeline.parts or windows.latest or not has_window(bundle):
            return None
        rule = rule_of(bundle)
        idle = idle_ticks(table, path, NEVER, now_ms, is_incremental=rule.is_incremental)
        coverage = coverage_of(table, path, timeline, rule, idle, finds_gaps=is_judged(bundle))
        first_ms = judged_after_ms(table, path) + 1
        ticks = first_ms, timeline.next_ms(now_ms) or now_ms
        start_ms, end_ms = coverage.between(*ticks)
        known = start_ms, max(end_ms, coverage.loadable_until_ms(now_ms))
        if not start_ms:  # none of its ticks has a known window
            return None
        first_window_ms, _newest_ms = replace(coverage, replaced=()).between(*ticks)
        return GapDays(coverage, known, windows.period(first, last), coverage.skipped_before(first_ms, first_window_ms))

    def after_reload(self, reloaded: Timeline) -> GapDays:
        """Return the gaps that these days have once the ticks get the windows of another timeline."""
        timeline = replace(self.coverage.timeline, windows=reloaded.windows)
        return replace(self, coverage=replace(self.coverage, timeline=timeline, for_new_runs=timeline))

    def periods(self, *causes: GapCause, within: Period | None = None) -> Periods:
        """Return the gaps with some causes, within the days or within another period."""
        asked = (within or self.days,)
        found = [common(self.skipped, asked)] if GapCause.CHANGED in causes else []
        for period in common(union((self.known,)), asked):
            found += [part.periods for part in self.coverage.uncovered(period, NEVER) if part.cause in causes]
        return union(*found)

    def missing_ticks(self, gaps: Periods, now_ms: int) -> Iterator[AddedTick]:
        """Yield the ticks that the present schedule would have had for some of its gaps, newest first."""
        return missing_ticks(self.coverage, gaps, now_ms)

    def loaded_within(self, period: Period) -> Periods:
        """Return the part of a period that ticks with a run have covered."""
        return without(common(union((self.known,)), (period,)), self.periods(*GapCause, within=period))

    def words(self, gaps: Periods) -> str:
        """Return some of its gaps for a sentence."""
        newest = period_words(gaps[-1], self.coverage.zone_of(self.coverage.present))
        if len(gaps) == 1:
            return newest
        return f"{newest}, and {len(gaps) - 1} earlier {'period' if len(gaps) == 2 else 'periods'}"

    def cure(self, gaps: Periods) -> str:
        """Return the change of the job after which its schedule covers the newest of some gaps."""
        return cure_of(self.coverage.schedule, self.coverage.present, gaps[-1])
