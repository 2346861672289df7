"""What a person who starts a run by hand is told about its data window."""

from __future__ import annotations

from datetime import datetime

from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import interval_of, zone_of
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import milliseconds, moment, timestamp


def window_notes(bundle: Bundle, at: datetime, now: datetime) -> list[str]:
    """Return a note with the window of a manual run, followed by any `open_window_warning`."""
    window = _window(bundle, at)
    if window is None:
        return []
    bounds = f"{window.start:%F %T} up to {window.end:%F %T} {zone_of(bundle).key}"
    return [f"the window of {bundle.job.name} is {bounds}", *filter(None, [open_window_warning(bundle, at, now)])]


def open_window_warning(bundle: Bundle, at: datetime, now: datetime) -> str:
    """Return a warning if a manual run's window has not ended although the latest tick's has, or else "".

    Five minutes after a daily tick, an incremental window is the coming day, so the run would load almost nothing.
    A job that always looks ahead, such as a forecast, gets no warning.
    """
    window = _window(bundle, at)
    if window is None or not at <= now < window.end:
        return ""
    tick_ms = bundle.timeline.regular.latest_ms(milliseconds(at))
    if tick_ms is None or interval_of(bundle, moment(tick_ms)).end > now:
        return ""
    return (
        f"warning: the window of {bundle.job.name} ends in the future, so its data is incomplete; "
        f"to load the latest complete period, use --at {timestamp(tick_ms)}"
    )


def _window(bundle: Bundle, at: datetime) -> Interval | None:
    """Return the window that prime has chosen for a run, in the job's time zone, or None if there is none."""
    if bundle.interval is not None or is_dag(bundle.job):  # the request names the window, or Airflow computes it
        return None
    try:
        window = interval_of(bundle, at)
    except ValueError:  # the run fails with the reason
        return None
    return None if window.start == window.end else window
