"""The upstream ticks that bring data of a period after its reader was due."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from itertools import islice
from typing import Final

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.timeline import END_MS, Bounds
from agent.util.time_sets import Period, Periods, overlaps, union, without

AHEAD_MS: Final = 800 * 86_400_000  # a tick is due at most so long after its data, even with a yearly window


@lru_cache(maxsize=4096)
def late_ticks(upstream: DataWindows, idle: Periods, window: Period, until_ms: int, at_most: int) -> tuple[int, ...]:
    """Return the ticks after a time that cover a part of a window which no earlier tick covers. Raises ValueError.

    For the window of Tuesday 3 March and a weekly load, that is the tick of Monday 9 March. A daily load of the last
    three days has none, unless its tick of 4 March is idle. The result is then the tick of 5 March.

    Args:
        upstream: the job of the ticks.
        idle: the spans (after, through) of its ticks that have no data.
        window: the period of the reader's tick.
        until_ms: the reader has the ticks up to this time.
        at_most: the limit of the result.
    """
    timeline = upstream.timeline
    # An added tick is there because of a gap, which can lie between the windows of two regular ticks.
    added = timeline.added_within(until_ms, END_MS)
    found = {tick.tick_ms for tick in added if overlaps((window,), tick.start_ms, tick.end_ms)}

    earlier = _with_data(upstream, idle, upstream.spans_overlapping(*window, until_ms))
    lacking = without((window,), union(*(_loaded(upstream, ticks) for ticks in earlier)))
    for tick_ms in _ticks_after(upstream, idle, lacking, until_ms):
        rest = without(lacking, _loaded(upstream, (tick_ms, tick_ms)))
        if rest != lacking:
            found.add(tick_ms)
        lacking = rest
        if not lacking or len(found) >= at_most:
            break
    return tuple(sorted(found))[:at_most]


def reloading_ticks(upstream: DataWindows, window: Period, until_ms: int, at_most: int) -> tuple[int, ...]:
    """Return all ticks after a time that cover a part of a window. The arguments are those of `late_ticks`.

    For the window of 2 March, read on 3 March, a daily load of the last three days has the ticks of 4 and 5 March.
    """
    return tuple(islice(_ticks_after(upstream, (), (window,), until_ms), at_most))


def new_periods(upstream: DataWindows, idle: Periods, ticks: Bounds) -> Periods:
    """Return the time for which a series of ticks can be late. That is not the time which the tick before has loaded.

    For a nightly load of the last 30 days, the result is one day. Raises ValueError.
    """
    first_ms, last_ms = ticks
    periods = upstream.periods_of(ticks)
    before_ms = upstream.timeline.latest_ms(first_ms - 1)
    if before_ms is None or overlaps(idle, before_ms - 1, before_ms):
        return periods
    if upstream.timeline.added_within(first_ms - 1, last_ms):  # such a tick is late for all of its window
        return periods
    return without(periods, _loaded(upstream, (before_ms, before_ms)))


def _ticks_after(upstream: DataWindows, idle: Periods, periods: Periods, after_ms: int) -> Iterator[int]:
    """Yield the ticks after a time that are not idle, and whose windows overlap the time from some periods' start."""
    if not periods:
        return
    spans = upstream.spans_overlapping(periods[0][0], periods[-1][1], min(after_ms + AHEAD_MS, END_MS))
    for first_ms, last_ms in _with_data(upstream, idle, spans):
        yield from upstream.timeline.within(max(first_ms - 1, after_ms), last_ms)


def _with_data(upstream: DataWindows, idle: Periods, spans: tuple[Bounds, ...]) -> Iterator[Bounds]:
    """Yield some series of ticks without the idle ones."""
    for after_ms, through_ms in without(union((first_ms - 1, last_ms) for first_ms, last_ms in spans), idle):
        if bounds := upstream.timeline.bounds(after_ms, through_ms):
            yield bounds


def _loaded(upstream: DataWindows, ticks: Bounds) -> Periods:
    """Return the time that a series of ticks has loaded when it is due. No tick loads rows from after its time."""
    _first_ms, last_ms = ticks
    if upstream.timeline.added_at(last_ms):  # it has run after the end of its window
        return upstream.periods_of(ticks)
    return without(upstream.periods_of(ticks), ((last_ms, END_MS),))
