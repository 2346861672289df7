"""Which past ticks get the job's present window in a new run, so that a user can correct a wrong window."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from typing import Final

from agent.jobspec import window_lengths
from agent.jobspec.bundle import Bundle
from agent.jobspec.coverage.seams import DAY_MS, WEEK_MS, pattern_of, window_of
from agent.jobspec.jobspec import ScheduleSpec
from agent.jobspec.timeline import BEGINNING_MS, END_MS, FormerWindow, Part, Timeline, WindowRule
from agent.jobspec.timing import cron
from agent.util.time_sets import Period, Periods, common, union, without
from agent.util.timestamps import moment

ALL_TICKS: Periods = ((BEGINNING_MS, END_MS),)
_SAMPLE_START: Final = datetime(2001, 1, 5, tzinfo=UTC)  # a Friday, so an hourly sample includes a weekend
_SAMPLE_TICKS: Final = 64
_SEAM_SAMPLE_MS: Final = 5 * WEEK_MS  # includes a tick of a monthly schedule


def with_past(bundle: Bundle, timeline: Timeline) -> Bundle:
    """Return a bundle with all ticks of its job. A job that no longer has a window keeps no former one."""
    if timeline.windows and not window_lengths.has_length(bundle.job, bundle.preset or bundle.job.task.window):
        timeline = replace(timeline, windows=())
    return bundle.with_ticks(timeline)


def corrected_spans(
    timeline: Timeline, present: WindowRule, in_other_zones: Periods, at_other_times: Periods = ()
) -> Periods:
    """Return the spans (after, through) of the ticks that a new run moves from a former window to the present one.

    Ticks of the present interval and time zone always move. Ticks of another frequency never do, because the present
    window would not fit them.

    Args:
        in_other_zones: the ticks that may move if only the schedule's time zone has changed.
        at_other_times: the ticks that may move if the schedule has shifted to another hour or weekday.
    """
    if not timeline.windows or timeline.through_ms < END_MS:  # without a schedule, no interval is the present one
        return ()
    schedule = timeline.parts[-1].spec
    spans: list[Period] = []
    for era in timeline.eras(present):
        if era.rule == present:
            continue
        for part in timeline.cut(era.after_ms, era.through_ms):
            whole = ((part.after_ms, part.through_ms),)
            if part.spec.interval == schedule.interval:
                spans += whole if part.spec.location == schedule.location else common(whole, in_other_zones)
            elif (wanted := common(whole, at_other_times)) and _fits(timeline, part, era.rule, present):
                spans += wanted
    return union(spans)


def irreplaceable_spans(timeline: Timeline, present: WindowRule, loaded: Periods) -> Periods:
    """Return the spans of the `loaded` ticks of a shifted schedule whose windows are needed to reload a day."""
    spans: list[Period] = []
    for era in timeline.eras(present):
        if era.rule == present:
            continue
        for part in timeline.cut(era.after_ms, era.through_ms):
            is_shifted = part.spec.interval != timeline.parts[-1].spec.interval
            own = [span for span in common(((part.after_ms, part.through_ms),), loaded) if part.bounds(*span)]
            if is_shifted and own and _fits(timeline, part, era.rule, present):
                spans += _irreplaceable(timeline, part, era.rule, present, own)
    return union(spans)


def _irreplaceable(
    timeline: Timeline, part: Part, former: WindowRule, present: WindowRule, loaded: list[Period]
) -> list[Period]:
    """Return none of the `loaded` ticks of one former schedule, the oldest, or all.

    When `3d` becomes `1d`, only the oldest tick's former window reaches back three days before `start_date`. If the job
    runs on weekdays, only the former windows include Saturdays, so all of them are kept.
    """
    if _skips_days(timeline, part, former, present):
        return loaded
    after_ms, through_ms = loaded[0]
    oldest_ms = part.first_ms(after_ms) or through_ms
    first_day, last_day = _days(timeline, former, oldest_ms, part.spec)
    if first_day >= _earliest_day(timeline, present):
        return []
    new_first_day, _new_last_day = _days(timeline, present, oldest_ms, timeline.parts[-1].spec)
    # In a new time zone, every tick may move to the next date. Keeping only the oldest would then lose the second day.
    return loaded if new_first_day > last_day else [(after_ms, oldest_ms)]


def _skips_days(timeline: Timeline, part: Part, former: WindowRule, present: WindowRule) -> bool:
    """Return whether the present schedule and window regularly leave out a day that the former ones loaded."""
    sample = part.through_ms - _SEAM_SAMPLE_MS, part.through_ms
    seams = pattern_of(timeline.parts[-1].spec, present).seams(*sample)
    new_seams = without(seams, pattern_of(part.spec, former).seams(*sample))
    return any(end_ms - start_ms >= DAY_MS for start_ms, end_ms in new_seams)


def _earliest_day(timeline: Timeline, present: WindowRule) -> date:
    """Return the earliest day that the present window can load, with a past tick or one that a backfill adds."""
    schedule = timeline.parts[-1].spec
    days: list[date] = []
    for ticks in (timeline.regular, Timeline.of(schedule)):
        days += (_days(ticks, present, at_ms, schedule)[0] for at_ms in islice(ticks.within(BEGINNING_MS, END_MS), 1))
    return min(days)


def _days(timeline: Timeline, rule: WindowRule, tick_ms: int, schedule: ScheduleSpec) -> tuple[date, date]:
    """Return the first and last date of a tick's window, in the time zone that `--day` uses for that window."""
    zone = cron.load_location(schedule.location if rule.is_incremental else rule.spec.location)
    start_ms, end_ms = window_of(timeline, rule, tick_ms)
    return moment(start_ms).astimezone(zone).date(), moment(end_ms - 1).astimezone(zone).date()


def _fits(timeline: Timeline, part: Part, former: WindowRule, present: WindowRule) -> bool:
    """Return whether the present window suits the ticks of a former schedule: same frequency, and overlapping data.

    A job that moves from "today at 23:59" to "yesterday at 02:00" loads the same days as before. The new window would
    make its tick of 24 March load 23 March instead, so it does not fit.
    """
    tick_ms = part.last_ms(part.through_ms)
    if tick_ms is None or _frequency(part.spec.interval) != _frequency(timeline.parts[-1].spec.interval):
        return False
    return bool(common((window_of(timeline, former, tick_ms),), (window_of(timeline, present, tick_ms),)))


@lru_cache(maxsize=1024)
def _frequency(interval: str) -> frozenset[timedelta] | str:
    """Return the distances between consecutive ticks, such as one day for both `0 2 * * *` and `0 3 * * *`.

    A schedule that ends, such as `@once`, has no frequency, so the result is its text.
    """
    try:
        ticks = list(islice(cron.parse(interval).iter(_SAMPLE_START), _SAMPLE_TICKS))
    except ValueError:
        return interval
    return frozenset(later - earlier for earlier, later in pairwise(ticks))


def for_new_runs(timeline: Timeline, present: WindowRule, corrected: Periods) -> Timeline:
    """Return a timeline in which the ticks of some spans have the present window."""
    windows: list[FormerWindow] = []
    for era in timeline.eras(present):
        kept = () if era.rule == present else without(((era.after_ms, era.through_ms),), corrected)
        for after_ms, through_ms in kept:
            if after_ms > (windows[-1].through_ms if windows else BEGINNING_MS):
                windows.append(FormerWindow(after_ms, None))
            windows.append(FormerWindow(through_ms, era.rule))
    return replace(timeline, windows=tuple(windows))
