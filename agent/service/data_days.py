"""The days of data of ticks and runs, for responses and sentences. `DataWindows.data` has the rule."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import Bounds, DataDays, DataWindows, data_of, tick_words, times_around
from agent.jobspec.plain_wording import hides_ticks
from agent.migrations.blobs import load_bundle
from agent.runtable.rows.model import Run
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.timestamps import moment, timestamp

log: Final = logging.getLogger(__name__)

KEPT_MAX: Final = 2000  # windows of bundles in memory (P12)
FIRST_DAY: Final = date(1971, 1, 1)
LAST_DAY: Final = date(8999, 12, 31)


class DaySpan(NamedTuple):
    """The days of data that a request selects, both included."""

    first: date
    last: date

    @staticmethod
    def of(first: date | None, last: date | None) -> DaySpan | None:
        """Return the days of `from` and `to`, None without both. Raises Refusal("invalid")."""
        span = DaySpan(first or FIRST_DAY, last or LAST_DAY)
        if not all(FIRST_DAY <= day <= LAST_DAY for day in span):
            raise Refusal("invalid", f"expected days in the years {FIRST_DAY.year} to {LAST_DAY.year}", 422)
        if span.first > span.last:
            raise Refusal("invalid", f"the first day {first} is after the last day {last}", 422)
        return span if first or last else None


@dataclass(frozen=True, slots=True)
class JobWindows:
    """The windows of some jobs, by `project/job`. A job that is not applied, or cannot be read now, has none."""

    known: dict[str, DataWindows] = field(default_factory=dict)

    def of(self, key: str, first_ms: int, last_ms: int | None = None) -> DataDays | None:
        """Return the data of a tick, or of the ticks from one to another."""
        return data_of(self.known.get(key), first_ms, last_ms)

    def of_period(self, key: str, first_ms: int, last_ms: int) -> DataDays | None:
        """Return the data of the ticks from one time to another. These need not be ticks."""
        ticks = self.known[key].timeline.bounds(first_ms - 1, last_ms) if key in self.known else None
        return None if ticks is None else self.of(key, *ticks)

    def words(self, key: str, tick_ms: int) -> str:
        """Return how a sentence names a tick."""
        return tick_words(self.known.get(key), tick_ms)

    def has(self, key: str, first_ms: int, last_ms: int, days: DaySpan) -> bool:
        """Return whether one of the ticks from one to another has data of some days. False if that is unknown."""
        return key in self.known and _has_data(self.known[key], first_ms, last_ms, days)

    def span(self, keys: Collection[str], first_ms: int, last_ms: int) -> DaySpan | None:
        """Return the days that select exactly the ticks of some jobs from one time to another, or None."""
        found = [self.of_period(key, first_ms, last_ms) for key in keys]
        if not found or None in found:
            return None
        days = DaySpan(min(data.first for data in found if data), max(data.last for data in found if data))
        for key in keys:
            timeline = self.known[key].timeline
            neighbours = filter(None, (timeline.latest_ms(first_ms - 1), timeline.next_ms(last_ms)))
            if any(self.has(key, tick_ms, tick_ms, days) for tick_ms in neighbours):
                return None
        return days

    def spans(self, key: str, days: DaySpan, until_ms: int) -> tuple[Bounds, ...]:
        """Return exactly the ticks up to a time with data of some days. Raises Refusal("invalid")."""
        with self._selecting(key) as windows:
            return windows.spans_of_days(*days, until_ms)

    def ticks_of_day(self, key: str, day: date) -> tuple[int, ...]:
        """Return `DataWindows.ticks_of_day`. Raises Refusal("invalid")."""
        DaySpan.of(day, day)
        with self._selecting(key) as windows:
            return windows.ticks_of_day(day)

    def on_demand_time(self, key: str, day: date) -> datetime | None:
        """Return `DataWindows.on_demand_time`. Raises Refusal("invalid")."""
        with self._selecting(key) as windows:
            at_ms = windows.on_demand_time(day)
        return None if at_ms is None else moment(at_ms)

    @contextmanager
    def _selecting(self, key: str) -> Iterator[DataWindows]:
        if key not in self.known:
            raise Refusal("invalid", f"cannot read the window of {key} right now; select its ticks by time", 422)
        try:
            yield self.known[key]
        except ValueError as error:
            raise Refusal("invalid", f"the window of {key}: {error}; select its ticks by time", 422) from error

    def day(self, key: str, tick_ms: int) -> str | None:
        """Return the day or the hour of a tick's data. It serves as a `TickName`.

        Without a window it is None, or the bare time for a job that hides ticks.
        """
        if data := self.of(key, tick_ms):
            return data.label
        return timestamp(tick_ms) if key in self.known and hides_ticks(self.known[key].bundle.job) else None

    def day_and_tick(self, key: str, tick_ms: int) -> str | None:
        """Return `words` for a tick that has days of data, else the same as `day`. It serves as a `TickName`."""
        return self.words(key, tick_ms) if self.of(key, tick_ms) else self.day(key, tick_ms)


class DataDayFinder:
    """Reads the windows of applied jobs and of runs, and remembers them."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._of_bundles = Recent[str, DataWindows](KEPT_MAX)

    async def of_jobs(self, keys: Iterable[str]) -> JobWindows:
        """Return the windows of some jobs (`project/job`), as they are applied now."""
        found = [(key, await self._of_job(key)) async for key in in_slices(dict.fromkeys(keys))]
        return JobWindows({key: windows for key, windows in found if windows is not None})

    async def _of_job(self, key: str) -> DataWindows | None:
        project, _, name = key.partition("/")
        return await self._catalog.windows(project, name)

    async def around(self, run: Run) -> JobWindows:
        """Return the windows of the job of a run, and of the jobs that the run depends on."""
        upstreams = [f"{gate.plan.project}/{gate.plan.job}" for gate in run.gates if gate.plan.job]
        return await self.of_jobs([f"{run.project}/{run.job}", *upstreams])

    async def of_runs(self, runs: Sequence[Run]) -> dict[str, DataDays | None]:
        """Return the data of runs, by their ids."""
        windows = await self._windows(runs)
        return {run.id: data_of(windows[run.id], run.scheduled_at_ms) async for run in in_slices(runs)}

    async def windows_of(self, run: Run) -> DataWindows | None:
        """Return the windows that a run was accepted with, or None if they are unknown."""
        return (await self._windows([run]))[run.id]

    async def within(self, runs: Sequence[Run], days: DaySpan) -> list[Run]:
        """Return the runs that have data of some days. Without a window, the day of their time counts."""
        windows = await self._windows(runs)
        times = ((run, run.scheduled_at_ms) async for run in in_slices(runs))
        return [run async for run, at_ms in times if _has_data(windows[run.id], at_ms, at_ms, days)]

    async def times(self, keys: Iterable[str], days: DaySpan) -> range:
        """Return a period that has the scheduled times of all runs of some jobs with data of these days."""
        rules = {None, *(await self.of_jobs(keys)).known.values()}
        bounds = [times_around(windows, *days) async for windows in in_slices(rules)]
        return range(min(first_ms for first_ms, _ in bounds), max(last_ms for _, last_ms in bounds) + 1)

    async def _windows(self, runs: Sequence[Run]) -> dict[str, DataWindows | None]:
        """Return the windows that runs were accepted with. For a run without its bundle, those of its job."""
        digests = {run.bundle for run in runs if run.bundle}
        found = {digest: known for digest in digests if (known := self._of_bundles.get(digest)) is not None}
        if missing := digests - found.keys():
            read = await asyncio.to_thread(self._read, missing)
            for digest, windows in read.items():
                found[digest] = self._of_bundles.put(digest, windows)
        return {run.id: found.get(run.bundle) or await self._of_job(f"{run.project}/{run.job}") for run in runs}

    def _read(self, digests: Collection[str]) -> dict[str, DataWindows]:
        """Return the windows of the bundles on this agent's disk. It blocks."""
        found = {}
        for digest in digests:
            try:
                found[digest] = DataWindows.of(_timing(load_bundle(self._context.blobs.get(digest))))
            except (BlobError, ValueError) as error:
                log.debug("the window of a run is unknown", extra={"blob": digest, "error": str(error)})
        return found


def _timing(whole: Bundle) -> Bundle:
    """Return a bundle with only what decides about its window."""
    return replace(whole, plugins={}, variables={}, assets={}, params={}, given={})


def _has_data(windows: DataWindows | None, first_ms: int, last_ms: int, days: DaySpan) -> bool:
    data = data_of(windows, first_ms, last_ms)
    zone = windows.zone if windows else UTC
    first, last = (
        (data.first, data.last) if data else (moment(at).astimezone(zone).date() for at in (first_ms, last_ms))
    )
    return first <= days.last and days.first <= last
