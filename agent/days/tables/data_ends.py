"""Where the data of a tick ends. The tick of 6 March at 02:00 with a daily window has data until 6 March at 00:00."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import replace
from datetime import date, time
from operator import attrgetter
from typing import NamedTuple

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.jobspec.data_windows import DataDays, DataWindows, data_of
from agent.lineage.job_keys import job_of
from agent.service.jobs.catalog import Catalog
from agent.util.timestamps import moment


class DataEnd(NamedTuple):
    """Where the data of a tick ends.

    Attributes:
        until_ms: the end of its window, or the tick itself if its job has no window.
        day: the last day of the window, if that ends at midnight in its time zone.
        data: the days of the window, as users read them.
    """

    until_ms: int
    day: date | None = None
    data: DataDays | None = None


class _Known(NamedTuple):
    """A result, and all that it depends on."""

    version: object
    end: DataEnd


class DataEnds:
    """The finder of ends. A window is in the job's spec, which is slow to read, so each job's last result is kept."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._known: dict[str, _Known] = {}  # by the path of a job

    def keep_only(self, paths: Container[str]) -> None:
        """Forget the jobs that are not among these."""
        self._known = {path: known for path, known in self._known.items() if path in paths}

    async def earliest(self, finder: OpenTickFinder, tick_by_job: Mapping[str, int]) -> DataEnd | None:
        """Return the earliest end of the data of some ticks. None if there is no tick, or a window is unknown."""
        ends = []
        for path, tick_ms in tick_by_job.items():
            end = await self._of_tick(finder, path, tick_ms)
            if end is None:
                return None
            ends.append(end)
        return min(ends, key=attrgetter("until_ms"), default=None)

    async def _of_tick(self, finder: OpenTickFinder, path: str, tick_ms: int) -> DataEnd | None:
        """Return the end of the data of one tick, or None if its window is unknown."""
        version = self._version(finder, path, tick_ms)
        known = self._known.get(path)
        if known is not None and known.version == version:
            return known.end
        windows = await self.windows(finder, path)
        end = None if windows is None else end_of(windows, tick_ms)
        if end is not None:
            self._known[path] = _Known(version, end)
        return end

    def _version(self, finder: OpenTickFinder, path: str, tick_ms: int) -> object:
        """Return a value that changes with the tick, the job's spec and the project's presets of windows."""
        project, name = job_of(path)
        job = self._catalog.applied(project, name)
        if job is None:
            return None
        presets = dict(finder.table.rows.projects[project].presets)
        return job.spec, tick_ms, presets

    async def windows(self, finder: OpenTickFinder, path: str) -> DataWindows | None:
        """Return the windows of a job, or None if they are unknown now. One such job must not hide the others."""
        windows = await self._catalog.windows(*job_of(path))
        if windows is None:
            return None
        return replace(windows, timeline=finder.timelines.of(path))


def end_of(windows: DataWindows, tick_ms: int) -> DataEnd | None:
    """Return the end of a tick's window, or the tick for a job without one. None if the window cannot be computed."""
    if not windows.has_length:
        return DataEnd(tick_ms)
    try:
        _start_ms, until_ms = windows.at(tick_ms)
    except ValueError:
        return None
    data = data_of(windows, tick_ms)
    ends_at_midnight = moment(until_ms).astimezone(windows.zone).time() == time()
    if not ends_at_midnight:
        return DataEnd(until_ms, day=None, data=data)
    _first_day, last_day = windows.days(tick_ms)
    return DataEnd(until_ms, last_day, data)
