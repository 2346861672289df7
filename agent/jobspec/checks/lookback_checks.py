"""Whether the `lookback` of a job fits its window and its schedule. No result depends on today's date."""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from itertools import pairwise
from typing import Final

from agent.jobspec import lookback
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Timeline

KEY: Final = "behavior.lookback"
_COUNTED_TICKS: Final = 200  # the first ticks of a schedule, which stand for all
_COMPARED_WINDOWS: Final = 8


def lookback_problems(bundle: Bundle, file: str) -> list[Problem]:
    """Return the errors and warnings about a job's lookback. Without an interval, only its window is checked."""
    text = bundle.job.behavior.lookback
    if not text:
        return []
    try:
        endless = Timeline.of(replace(bundle.job.schedule, end_date=""))
        found = _misfit(DataWindows.of(bundle, endless), text)
    except ValueError, OverflowError:  # other checks report an invalid window or schedule
        return []
    problems = [] if found is None else [Problem(file, 1, 1, KEY, *found)]
    if bundle.job.schedule.end_date:
        cure = "reload those days with `prime backfill --again` once their late rows arrive"
        message = (
            "reloads are triggered by later runs, "
            f"so the last {text} before schedule.end_date will miss some reloads; {cure}"
        )
        problems.append(Problem(file, 1, 1, KEY, message, Severity.WARNING))
    return problems


def _overlaps_partly(windows: DataWindows) -> bool:
    """Return whether most windows overlap the next different one. Of "today, every six hours", none loads yesterday."""
    periods = dict.fromkeys(map(windows.at, windows.timeline.listed(BEGINNING_MS, END_MS, _COMPARED_WINDOWS)))
    overlaps = [start_ms < end_ms for (_, end_ms), (start_ms, _) in pairwise(periods)]
    return 2 * sum(overlaps) > len(overlaps)


@lru_cache(maxsize=1024)
def _misfit(windows: DataWindows, text: str) -> tuple[str, Severity] | None:
    """Return why a lookback does not fit a job with these windows, or None if it fits."""
    if not windows.has_length:
        return 'needs a window, because it reloads earlier windows; add a window, such as "1d"', Severity.ERROR
    if _overlaps_partly(windows):
        cure = 'match the window size to the schedule interval, such as "1d" for a daily job'
        return (
            f"consecutive windows overlap, so each run already reloads earlier data; {cure}",
            Severity.ERROR,
        )

    length_ms = lookback.length_ms(text)
    ticks = windows.timeline.listed(BEGINNING_MS, END_MS, _COUNTED_TICKS)
    too_far_apart = zip(ticks, ticks[lookback.TICKS_MAX :], strict=False)
    if any(later_ms - earlier_ms < length_ms for earlier_ms, later_ms in too_far_apart):
        cure = "use a shorter lookback, or run the job less often"
        return f"each run can reload at most {lookback.TICKS_MAX} ticks, but {text} covers more; {cure}", Severity.ERROR

    gaps_ms = [later_ms - earlier_ms for earlier_ms, later_ms in pairwise(ticks)]
    if max(gaps_ms, default=0) >= lookback.AGE_MAX_MS:
        cure = "reload the older ticks with `prime repair --stale`"
        return (
            f"only ticks from the last 31 days are rerun automatically, and this job runs too infrequently; {cure}",
            Severity.WARNING,
        )
    return None
