"""The *gaps* of a job: the time that none of its ticks covers, by cause. All functions can raise ValueError."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from enum import StrEnum
from functools import lru_cache
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from agent.jobspec import window_lengths
from agent.jobspec.bundle import Bundle
from agent.jobspec.coverage.seams import cover_of, pattern_of, window_of
from agent.jobspec.data_windows import DataDays
from agent.jobspec.jobspec import JobSpec, NeedsTicks, OnStale, ScheduleSpec
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Era, Part, Timeline, WindowRule
from agent.jobspec.timing.cron import load_location
from agent.util.time_sets import Period, Periods, common, union, without
from agent.util.timestamps import moment

_AHEAD_MS: Final = 800 * 86_400_000  # a tick is due at most so long after its data, even with a yearly window


class GapCause(StrEnum):
    """Why no run has covered some time. The first that applies counts."""

    DISABLED = "disabled"  # its tick was due while the schedule was disabled
    OVERLAP = "overlap"  # `overlap: skip` has skipped its tick, or all input of that tick
    EARLIER = "earlier"  # its tick is from before the schedule began, and has never run
    CHANGED = "changed"  # it has no tick, and the present schedule and window would cover it
    SCHEDULE = "schedule"  # the present schedule and window leave it out too


_WHY: Final = {
    GapCause.DISABLED: "it was disabled",
    GapCause.OVERLAP: "`overlap: skip` has skipped its runs or their input",
    GapCause.EARLIER: "these days predate the job's deployment and were never backfilled",
    GapCause.CHANGED: "its schedule or window has changed",
    GapCause.SCHEDULE: "its schedule leaves them out",
}


@dataclass(frozen=True, eq=False)
class Gaps:
    """The gaps of a job that have one cause. Jobs with equal gaps usually share one object.

    Attributes:
        periods: oldest first, and at least one.
        data: their days, as a backfill takes them.
        zone: on whose clock the days of the newest one begin.
        note: how to correct the schedule; "" unless the cause is `schedule`.
        by_tick: the job has no window, so the periods are the spans of its ticks, and the days are those of the ticks.
        is_vacated: reruns with a new window have moved the job's oldest ticks away from this time.
    """

    cause: GapCause
    periods: Periods
    data: DataDays
    zone: ZoneInfo
    note: str = ""
    by_tick: bool = False
    is_vacated: bool = False

    @property
    def why(self) -> str:
        """The cause in words."""
        if self.is_vacated:
            return "reruns with the new window skipped this period, which may still contain old rows"
        if self.cause is GapCause.SCHEDULE and len(self.periods) == 1:
            return "its schedule does not cover this period"
        return _WHY[self.cause]


class Uncovered(NamedTuple):
    """Some gaps with one cause. zone: that of the windows which would load them."""

    cause: GapCause
    zone: ZoneInfo
    periods: Periods


def says_all_ticks(job: JobSpec) -> bool:
    """Return whether the author of a job has declared that each of its ticks is needed. Writing a window does so."""
    behavior = job.behavior
    if job.state or is_dag(job):
        return False
    if behavior.needs_ticks:
        return behavior.needs_ticks is NeedsTicks.ALL
    has_own_window = job.task.window is not None and bool(job.task.window.size or job.task.window.preset)
    return has_own_window or behavior.when_stale is OnStale.RUN or bool(behavior.batch_size)


def has_window(bundle: Bundle) -> bool:
    """Return whether the ticks of a job have periods that can leave gaps. A DAG's timetable decides about its own."""
    job = bundle.job
    return not is_dag(job) and window_lengths.has_length(job, bundle.preset or job.task.window)


def is_judged(bundle: Bundle) -> bool:
    """Return whether the windows of a job must cover all time."""
    return says_all_ticks(bundle.job) and has_window(bundle)


@dataclass(frozen=True, slots=True)
class Coverage:
    """All that decides about the gaps of a job with a window.

    Attributes:
        timeline: its ticks with their own windows. It has a timetable.
        for_new_runs: the same ticks with the windows that a backfill would give them.
        present: its window now.
        idle: by cause, the spans (after, through) of the ticks that cover nothing.
        replaced: the windows with which ticks had succeeded before a correction.
        is_revised: a revision has outdated past rows, so those that replaced windows loaded cannot be trusted.
    """

    timeline: Timeline
    for_new_runs: Timeline
    present: WindowRule
    idle: tuple[tuple[GapCause, Periods], ...] = ()
    replaced: tuple[Era, ...] = ()
    is_revised: bool = False

    @property
    def schedule(self) -> ScheduleSpec | None:
        """The present timetable, or None if the job no longer has one."""
        last = self.timeline.parts[-1]
        return last.spec if last.through_ms == END_MS else None

    def zone_of(self, rule: WindowRule) -> ZoneInfo:
        """Return the time zone on whose clock the days of a window begin."""
        by_schedule = rule.is_incremental and not rule.spec.location
        return load_location(self.timeline.location if by_schedule else rule.spec.location)

    def between(self, first_ms: int, newest_ms: int) -> Period:
        """Return the time from the first window to the start of the newest, among the ticks between two times.

        Replaced windows count too, because time that was once loaded must stay covered.
        It ends no later than the second time, even if the windows lie ahead of their ticks.
        """
        regular = self.timeline.regular
        starts = [tick.start_ms for tick in self.timeline.added_within(first_ms - 1, newest_ms)]
        for era in regular.eras(self.present):
            bounds = regular.bounds(max(first_ms - 1, era.after_ms), min(newest_ms, era.through_ms))
            starts += (window_of(regular, era.rule, tick_ms)[0] for tick_ms in bounds or ())
        start_ms = min((*starts, *self._replaced_starts(first_ms)), default=0)
        end_ms = max((*starts, *self._replaced_ends(newest_ms)), default=0)
        return start_ms, min(end_ms, newest_ms)

    def loadable_until_ms(self, now_ms: int) -> int:
        """Return the end of the newest window that the present schedule would have had by now, or 0."""
        timeline = Timeline() if self.schedule is None else Timeline.of(self.schedule)
        tick_ms = timeline.latest_ms(now_ms)
        return 0 if tick_ms is None else cover_of(timeline, self.present, tick_ms)[1]

    def uncovered(self, period: Period, seams_from_ms: int) -> tuple[Uncovered, ...]:
        """Return the gaps within a period, in the order of their causes. Seams count only from a time on."""
        return _uncovered(self, period, max(period[0], seams_from_ms))

    def skipped_before(self, first_ms: int, start_ms: int) -> Periods:
        """Return the time that a correction has left out between the first loaded data and the first window.

        A job's only tick has loaded 21 March, and loads 23 March after a correction. The result is then the 22nd,
        unless the present schedule and window begin later.

        Args:
            first_ms: the time from which ticks are judged.
            start_ms: where the first of their windows begins.
        """
        if not self.replaced or self.schedule is None:
            return ()
        has_unjudged_ticks = self.timeline.bounds(self.replaced[0].after_ms, first_ms - 1) is not None
        if has_unjudged_ticks:  # these may have loaded the time
            return ()
        loaded = union(*(_cover_in(self.timeline.parts, era, (BEGINNING_MS, start_ms)) for era in self.replaced))
        if not loaded or loaded[0][0] >= start_ms:
            return ()
        before = loaded[0][0], start_ms
        all_ticks = Era(BEGINNING_MS, start_ms + _AHEAD_MS, self.present)
        loadable = _cover_in(Timeline.of(self.schedule).parts, all_ticks, before)
        return common(without((before,), loaded), loadable)

    def _replaced_starts(self, first_ms: int) -> Iterator[int]:
        """Yield where the replaced windows of the ticks from a time on began. Their rows are still in the table."""
        for era in self.replaced:
            bounds = self.timeline.regular.bounds(era.after_ms, era.through_ms)
            if bounds is not None and bounds[0] >= first_ms:
                yield window_of(self.timeline, era.rule, bounds[0])[0]

    def _replaced_ends(self, newest_ms: int) -> Iterator[int]:
        """Yield where the replaced windows ended, without the time that the next tick is going to load."""
        regular = self.timeline.regular
        for era in self.replaced:
            bounds = regular.bounds(era.after_ms, era.through_ms)
            if bounds is not None:
                next_ms = regular.next_ms(newest_ms)
                next_start_ms = END_MS if next_ms is None else window_of(regular, self.present, next_ms)[0]
                yield min(window_of(regular, era.rule, bounds[1])[1], next_start_ms)


@lru_cache(maxsize=4096)
def _uncovered(coverage: Coverage, period: Period, seams_from_ms: int) -> tuple[Uncovered, ...]:
    timeline = coverage.timeline
    search = _Search(coverage, (seams_from_ms, period[1]))
    all_ticks = ((BEGINNING_MS, min(period[1] + _AHEAD_MS, END_MS)),)
    covering = without(all_ticks, union(*(spans for _cause, spans in coverage.idle)))
    covered = [periods for _rule, periods in search.covers(timeline, covering)]
    rest = without(union((period,)), union(_of_added(timeline, covering), *covered))
    if not rest:
        return ()

    zone = coverage.zone_of(coverage.present)
    claims: list[Uncovered] = []
    for cause, spans in coverage.idle:
        for rule, periods in search.covers(coverage.for_new_runs, spans):
            claims.append(Uncovered(cause, coverage.zone_of(rule), periods))
        claims.append(Uncovered(cause, zone, _of_added(timeline, spans)))
    if coverage.schedule is not None:
        by_present = search.covers(Timeline.of(coverage.schedule), all_ticks)
        claims += (Uncovered(GapCause.CHANGED, zone, periods) for _rule, periods in by_present)
    claims.append(Uncovered(GapCause.SCHEDULE, zone, rest))

    found = []
    for claim in claims:
        if own := common(claim.periods, rest):
            found.append(claim._replace(periods=own))
            rest = without(rest, own)
    return tuple(found)


def _cover_in(parts: tuple[Part, ...], era: Era, seams_within: Period) -> Periods:
    """Return what the ticks of some timetables cover in one era."""
    timeline = Timeline(parts)
    search = _Search(Coverage(timeline, timeline, era.rule), seams_within)
    return union(*(periods for _rule, periods in search.covers(timeline, ((era.after_ms, era.through_ms),))))


def _of_added(timeline: Timeline, spans: Periods) -> Periods:
    """Return what the added ticks in some spans cover. Each has run after the end of its window."""
    return union((tick.start_ms, tick.end_ms) for span in spans for tick in timeline.added_within(*span))


@dataclass(frozen=True, slots=True)
class _Search:
    """The search for the time that ticks cover. seams_within: outside of it, successive windows are taken to meet."""

    coverage: Coverage
    seams_within: Period

    def covers(self, timeline: Timeline, spans: Periods) -> Iterator[tuple[WindowRule, Periods]]:
        """Yield what the regular ticks in some spans cover, for each series with one timetable and one window."""
        eras = timeline.eras(self.coverage.present)
        reloads_until_ms = max((era.through_ms for era in eras if era.rule.lookback_ms), default=END_MS)
        for era in eras:
            for part in timeline.cut(era.after_ms, era.through_ms):
                for span in common(((part.after_ms, part.through_ms),), spans):
                    bounds = part.bounds(*span)
                    if bounds is None:
                        continue
                    start_ms, _ = window_of(timeline, era.rule, bounds[0])
                    _, end_ms = cover_of(timeline, era.rule, bounds[1], reloads_until_ms)
                    searched = max(start_ms, self.seams_within[0]), min(end_ms, self.seams_within[1])
                    seams = pattern_of(part.spec, era.rule).seams(*searched)
                    yield era.rule, without(((start_ms, end_ms),), seams)


def days_of(period: Period, zone: ZoneInfo) -> tuple[date, date]:
    """Return the first and the last day of a period."""
    start_ms, end_ms = period
    return moment(start_ms).astimezone(zone).date(), moment(end_ms - 1).astimezone(zone).date()


def data_days(first: date, last: date) -> DataDays:
    """Return some days with their label."""
    return DataDays(str(first) if first == last else f"{first}..{last}", first, last)


def period_words(period: Period, zone: ZoneInfo) -> str:
    """Return a gap for a sentence: `Friday 2026-09-25 00:00 to Sunday 2026-09-27 00:00`."""
    return " to ".join(f"{moment(at_ms).astimezone(zone):%A %Y-%m-%d %H:%M}" for at_ms in period)
