"""Whether an earlier upstream tick can hold up a tick that has no run record to name its inputs."""

from __future__ import annotations

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.tick_ranges import Ticks
from agent.jobspec.window_lengths import fixed_window
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, record_of
from agent.util.time_sets import Period


def may_hold_up(finder: OpenTickFinder, earlier: Ticks, readers: Ticks) -> bool:
    """Return whether some ticks may be waiting for open upstream ticks from before their previous tick.

    The load of 3 March has failed, and those of 4 and 5 March have succeeded. It holds up the report of 5 March if the
    report has a three-day window, but not if it has a one-day window. In doubt, the result is True.
    """
    if earlier.key not in job_links.upstreams(finder.table, readers.key):  # the job's own past, or a rebuild's source
        return True
    previous_ms = finder.timelines.span_start_ms(readers.path, readers.first_ms)
    if finder.records.unsuccessful(earlier.path, previous_ms + 1, readers.last_ms):  # they still cannot run
        return True

    reader_window = _window_of(finder, readers.path, readers.first_ms)
    input_window = _window_of(finder, earlier.path, earlier.last_ms)
    if reader_window is None or input_window is None:
        return True
    start_ms, end_ms = reader_window
    _input_start_ms, input_end_ms = input_window
    if input_end_ms > start_ms:
        return True

    # A run also awaits the newest upstream tick, and those within one window length of it (`jobspec/awaited.py`).
    leaves_window_ms = earlier.last_ms + max(1, end_ms - start_ms)
    return finder.timelines.next_ms(earlier.path, leaves_window_ms - 1) > readers.first_ms


def _window_of(finder: OpenTickFinder, path: str, tick_ms: int) -> Period | None:
    """Return the period of a tick's data, or None if it is unknown or the job replaces all its data in each run."""
    needs = finder.needs(path)
    record = record_of(finder.table, job_of(path))
    if needs.window is None or needs.kind.closes_earlier or record.windows or record.added:
        return None
    if needs.incremental:
        return finder.timelines.span_start_ms(path, tick_ms), tick_ms
    try:
        return fixed_window(needs.window, tick_ms)
    except ValueError:  # the window leaves the calendar, or this host does not know its time zone
        return None
