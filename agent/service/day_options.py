"""The options and words by which hints name ticks. They use the days of the data wherever those select the same."""

from __future__ import annotations

from datetime import date

from agent.jobspec.data_windows import DataWindows, data_of
from agent.util.suggested_commands import Argument
from agent.util.timestamps import moment, timestamp


def day_words(windows: DataWindows | None, tick_ms: int) -> str:
    """Return the days or the hour of a tick's data. A job without a window has only the tick's time."""
    data = data_of(windows, tick_ms)
    return f"{moment(tick_ms):%Y-%m-%d %H:%M} UTC" if data is None else data.label


def run_words(windows: DataWindows | None, tick_ms: int) -> str:
    """Return when a scheduled run starts, with its data: `2026-03-03T02:00:00Z (data for 2026-03-02)`."""
    data = data_of(windows, tick_ms)
    return timestamp(tick_ms) if data is None else f"{timestamp(tick_ms)} (data for {data.label})"


def days_option(windows: DataWindows | None, first_ms: int, last_ms: int) -> str | None:
    """Return `--day`, or `--from` and `--to`, for exactly the ticks from one to another. None: no days select these."""
    days = exact_days(windows, first_ms, last_ms)
    return None if days is None else period_option(*days)


def period_option(first: date, last: date) -> str:
    """Render `period_arguments`."""
    return " ".join(map(str, period_arguments(first, last)))


def period_arguments(first: date, last: date) -> tuple[Argument, ...]:
    """Return the options of `backfill` and `repair` for the days from one to another."""
    if first == last:
        return (Argument("day", str(first)),)
    return Argument("from", str(first)), Argument("to", str(last))


def tick_option(job: str, windows: DataWindows | None, tick_ms: int) -> str:
    """Render `tick_argument`."""
    return str(tick_argument(job, windows, tick_ms))


def tick_argument(job: str, windows: DataWindows | None, tick_ms: int) -> Argument:
    """Return the option of `prime repair` that names one tick: by its day, unless other ticks have that day too."""
    days = exact_days(windows, tick_ms, tick_ms)
    if days is None:
        return Argument("tick", f"{job}@{timestamp(tick_ms)}")
    first_day, _last_day = days
    return Argument("include", f"{job}@{first_day}")


def exact_days(windows: DataWindows | None, first_ms: int, last_ms: int) -> tuple[date, date] | None:
    """Return the first and the last day of some successive ticks, if no other tick has data of these days.

    That holds for the daily load of March 3, but not for an hourly one at 05:00, nor for a rolling window of a week.
    """
    data = data_of(windows, first_ms, last_ms)
    if windows is None or data is None:
        return None
    before_ms = windows.timeline.latest_ms(first_ms - 1)
    before = None if before_ms is None else data_of(windows, before_ms)
    if before is not None and before.last >= data.first:
        return None
    after_ms = windows.timeline.next_ms(last_ms)
    after = None if after_ms is None else data_of(windows, after_ms)
    if after is not None and after.first <= data.last:
        return None
    return data.first, data.last
