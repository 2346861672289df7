"""The grid of jobs by days: where data is complete, missing or stale."""

from __future__ import annotations

import asyncio
import re
from bisect import bisect_left
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date, datetime, time, timedelta
from functools import lru_cache, partial
from itertools import chain, pairwise
from operator import itemgetter
from typing import Final

import msgspec

from agent.days.board.build_days import BuildDays, DayData, TickDay
from agent.days.board.code_marks import code_marks
from agent.days.board.day_views import SOURCES_MAX, Day, DayCell, JobDays
from agent.days.board.family_days import family_row, worst_first
from agent.days.gaps.readers import shared_gaps
from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.census.queued_ticks import Backfills
from agent.days.problems.problems import Problems
from agent.days.problems.report.gap_entries import within_days
from agent.days.problems.tick_ranges import UNFINISHED, Ticks, one_tick
from agent.days.tables.ledgers import Ledgers
from agent.errors import Refusal
from agent.jobspec.data_windows import Bounds, DataWindows
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing.cron import load_location
from agent.lineage import job_links
from agent.lineage.job_keys import has_record, job_of, path_of, record_of
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.ticks import job_names
from agent.runtable.views.run_progress import asking_ticks
from agent.service.auth.reach import UNLIMITED, Reach
from agent.service.context import Context
from agent.service.data_days import DaySpan
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.graph import Graphs
from agent.service.jobs.schedules import LOOKED_AT_MAX, SLICE
from agent.service.schedules.recorded_ticks import TickRange, ranges_within
from agent.service.schedules.undecided_ticks import EARLIER
from agent.store.errors import BlobError
from agent.util.pacing import in_slices, paced
from agent.util.timestamps import milliseconds, moment

SHARED_RANGES_MAX: Final = 100  # a row with more ranges is not cached
_COMING: Final = UNFINISHED | {TickState.NONE}

# The ticks of each day, as unbroken series from a first to a last tick. A day usually has one series, or none. It has
# more after a daily job became weekly: its own daily tick, and the first weekly tick, with other days' ticks between.
_Spans = tuple[tuple[Bounds, ...], ...]
_Ranges = tuple[tuple[int, int, int], ...]  # the first tick, the last tick and the number of ticks


@dataclass(frozen=True, slots=True, kw_only=True)
class JobFilter:
    """Which jobs the grid has. search: words that are all in the name. only_problems: with an open or stale tick.

    by_data: a tick is on the days of its data, and else on that of its time. names: exact names.
    grouped: a matching family replaces its members. family: only its members, whose keys the search applies to.
    """

    project: str | None = None
    namespace: str | None = None
    search: str = ""
    names: frozenset[str] | None = None
    only_problems: bool = False
    by_data: bool = False
    reach: Reach = UNLIMITED
    grouped: bool = False
    family: str | None = None
    partitions: frozenset[str] = frozenset()

    def matches(self, name: str) -> bool:
        """Return whether a name passes `names` and `search`."""
        is_named = self.names is None or name in self.names
        return is_named and all(word in name.lower() for word in self.search.lower().split())

    def keeps(self, row: JobDays) -> bool:
        """Return whether a row passes `only_problems`."""
        return not self.only_problems or any(map(_is_troubled, row.cells))


class DayGrids:
    """The use case."""

    def __init__(
        self, context: Context, catalog: Catalog, graphs: Graphs, problems: Problems, ledgers: Ledgers
    ) -> None:
        self._ledgers = ledgers
        self._context = context
        self._catalog = catalog
        self._graphs = graphs
        self._problems = problems

    def days(self, last: date | None, count: int, zone: str) -> list[Day]:
        """Return some days up to one, by default today. Raises Refusal("invalid")."""
        try:
            clock = load_location(zone)
        except ValueError as error:
            raise Refusal("invalid", f"zone: {error}", 422) from error
        last = last or moment(self._context.now_ms()).astimezone(clock).date()
        if not 1971 <= last.year < 9998:
            raise Refusal("invalid", f"until: expected a year from 1971 to 9997, got {last.year}", 422)

        def midnight(day: date) -> datetime:
            return moment(milliseconds(datetime.combine(day, time(), clock)))

        dates = (last - timedelta(days=back) for back in reversed(range(count)))
        return [Day(day, midnight(day), midnight(day + timedelta(days=1))) for day in dates]

    async def page(
        self, days: Sequence[Day], wanted: JobFilter, limit: int, cursor: str = ""
    ) -> tuple[list[JobDays], str | None]:
        """Return rows by project, each job after its upstream jobs, and the cursor of the next ones. Raises Refusal.

        A page can be short, because a request looks at LOOKED_AT_MAX jobs only.
        """
        wanted.reach.require_project(self._context.replica.table, wanted.project)
        finder = await self._problems.finder()
        dates = tuple(day.day for day in days)
        builds = BuildDays(finder, self._ledgers, dates, partial(self._tick_days, finder, dates))

        async def rows_of(jobs: Sequence[JobKey]) -> list[JobDays]:
            if len(jobs) > 1:
                await self._problems.gaps.find(list(map(path_of, jobs)))  # much faster than one job at a time
            return [row async for key in in_slices(jobs) if (row := await self._row(finder, builds, days, wanted, key))]

        if wanted.family is not None:
            return await self._members(rows_of, wanted, limit, cursor)
        found = list[JobDays]()
        number = 0
        async for project, title, names in self._jobs_after(cursor, wanted):
            if len(found) == limit or number >= LOOKED_AT_MAX:
                return found, cursor
            number += len(names)
            cursor = f"{project}/{title}"
            rows = await rows_of([(project, name) for name in names])
            if rows and names != [title]:
                rows = [await paced(family_row(title, rows))]
            found += filter(wanted.keeps, rows)
            if rows or number % SLICE == 0:
                await asyncio.sleep(0)
        return found, None

    async def _members(
        self, rows_of: Callable[[list[JobKey]], Awaitable[list[JobDays]]], wanted: JobFilter, limit: int, cursor: str
    ) -> tuple[list[JobDays], str | None]:
        """Return a page of one family's members, worst first. The cursor is the number of rows to skip."""
        if not re.fullmatch("[0-9]{0,9}", cursor):
            raise Refusal("invalid", "query: cursor: expected the next_cursor of the previous page", 422)
        table = self._catalog.table
        members = []
        for path, family in table.rows.families.items():
            project, name = job_of(path)
            if name == wanted.family and wanted.project in (None, project) and wanted.reach.has_job(table, path):
                members += [(project, f"{name}.{key}") for key in family.keys if wanted.matches(key)]
        rows = list(filter(wanted.keeps, await rows_of(members)))
        rows = await paced(worst_first(rows))
        end = int(cursor or 0) + limit
        return rows[end - limit : end], str(end) if end < len(rows) else None

    async def _jobs_after(self, cursor: str, wanted: JobFilter) -> AsyncIterator[tuple[str, str, list[str]]]:
        """Yield the project, name and jobs of each row. If the cursor's job is gone, its project begins again."""
        table = self._context.replica.table
        first, _, last = cursor.partition("/")
        projects = sorted(table.rows.jobs) if wanted.project is None else [wanted.project]
        for project in projects:
            own = wanted.reach.jobs_of(table, project) if project >= first and project in table.rows.projects else ()
            if not own:
                continue
            graph = await self._graphs.of(project, None, upstream=True, downstream=False, reach=wanted.reach)
            start = f"{project}/"
            drawn = dict.fromkeys(node.id.removeprefix(start) for node in graph.nodes if node.id.startswith(start))
            rows: dict[str, list[str]] = {}
            async for name in in_slices([*drawn, *(sorted({*own} - drawn.keys()) if graph.truncated else ())]):
                family = families.owner(table.rows.families, project, name) if wanted.grouped else ""
                rows.setdefault(family if family and wanted.matches(family) else name, []).append(name)
            skipped = list(rows).index(last) + 1 if project == first and last in rows else 0
            async for title, names in in_slices(list(rows.items())[skipped:]):
                if names[0] in own and wanted.matches(title):
                    yield project, title, names

    async def _row(
        self, finder: OpenTickFinder, builds: BuildDays, days: Sequence[Day], wanted: JobFilter, key: JobKey
    ) -> JobDays | None:
        """Return a job's row with its cells, or None if it is not wanted."""
        job = self._catalog.applied(*key)
        if job is None or wanted.namespace not in {None, job.namespace} or not has_record(finder.table, key):
            return None
        if wanted.partitions and job.partition not in wanted.partitions:
            return None
        is_summed = wanted.grouped and job.family  # a family's row also counts its healthy keys
        shows_data = wanted.by_data and job_links.is_written_build(finder.table, key)
        if wanted.only_problems and not (shows_data or is_summed):  # data days can have problems that its ticks lack
            path = path_of(key)
            has_problems = finder.open_ticks(path) or finder.stale_ticks(path)
            if not has_problems:
                return None
        timeline = finder.timelines.of("/".join(key))
        spans = None
        needs_all = True
        note = ""
        latest_ms = timeline.latest_ms(finder.now_ms) or 0
        try:
            windows = DataWindows.of(await self._catalog.timing(*key), timeline)
            needs_all = not windows.latest
            spans = _data_spans(windows, tuple(day.day for day in days), latest_ms) if wanted.by_data else None
        except (ValueError, BlobError, Refusal) as error:  # one job must not hide the others
            note = str(error)
        earlier = wanted.by_data or timeline.next_ms(finder.now_ms) is not None
        spans = spans or _tick_spans(timeline, tuple(days), latest_ms)
        cells = _cells(finder, "/".join(key), spans, needs_all=needs_all, earlier=earlier)
        record = record_of(finder.table, key)
        if record.codes and needs_all:
            marks = code_marks(record, timeline, [_first_and_last(of_day) for of_day in spans])
            cells = [msgspec.structs.replace(cell, **mark._asdict()) for cell, mark in zip(cells, marks, strict=True)]
        cells = await self._with_gaps(path_of(key), days, cells)
        row = JobDays(
            key[0], job.namespace, key[1], cells, note, family=job.family or None, partition=job.partition or None
        )
        if shows_data and not note:
            row = await self._with_data(builds, row, wanted.reach)
        cells = [msgspec.structs.replace(cell, shown_as=_shown_as(cell)) for cell in row.cells]
        return msgspec.structs.replace(row, cells=cells)

    async def _with_gaps(self, path: str, days: Sequence[Day], cells: list[DayCell]) -> list[DayCell]:
        """Return the cells of a job, in which the days that no run has covered are marked."""
        table = self._catalog.table
        dates = [day.day for day in days]
        uncovered: set[date] = set()
        for owner, of_job in (await self._problems.gaps.find([path, *job_names.followed_jobs(table, path)])).items():
            for gaps in of_job:
                own = gaps if owner == path else replace(gaps, periods=shared_gaps(table, path, gaps))
                uncovered.update(day for day in dates if within_days([own], DaySpan(day, day)))
        if not uncovered:
            return cells
        pairs = zip(dates, cells, strict=True)
        return [msgspec.structs.replace(cell, uncovered=day in uncovered) for day, cell in pairs]

    async def _with_data(self, builds: BuildDays, row: JobDays, reach: Reach) -> JobDays:
        """Return the row of a build with the state of each day's data."""
        key = row.project, row.job
        try:
            held = await builds.of(key)
        except ValueError, BlobError, Refusal:  # the cause can be a text of another team's job (P8)
            return msgspec.structs.replace(row, note="cannot determine the days of its sources or models")
        if not held:  # it has just been changed or deleted
            return row
        cells = [
            msgspec.structs.replace(
                cell, data=day.state, outdated=day.is_outdated, awaits_load=day.awaits_load, blocked=day.is_blocked
            )
            for cell, day in zip(row.cells, held, strict=True)
        ]
        table = self._catalog.table
        above = map("/".join, job_links.across_builds(table, key, job_links.upstreams))
        sources = [source for source in above if reach.has_job(table, source)]
        return msgspec.structs.replace(row, cells=cells, sources=sources[:SOURCES_MAX])

    async def _tick_days(
        self, finder: OpenTickFinder, dates: tuple[date, ...], job: JobKey
    ) -> tuple[DataWindows, list[TickDay]]:
        """Return the windows of a job, and its days by its own ticks."""
        key = "/".join(job)
        timeline = finder.timelines.of(key)
        windows = DataWindows.of(await self._catalog.timing(*job), timeline)
        spans = _data_spans(windows, dates, timeline.latest_ms(finder.now_ms) or 0)
        cells = _cells(finder, key, spans, needs_all=not windows.latest, earlier=True)
        days = zip(cells, spans, strict=True)
        return windows, [TickDay(_data_of(cell), _first_and_last(of_day), cell.blocked) for cell, of_day in days]


def _data_of(cell: DayCell) -> DayData:
    return DayData.UNLOADED if cell.state == "gap" and cell.unloaded else DayData(cell.state)


def _shown_as(cell: DayCell) -> str:
    """Return the one word that describes a day best."""
    if cell.state == "running" and cell.asking:
        return "approval"
    if cell.uncovered and cell.state not in ("missing", "stale", "running"):
        return "uncovered"
    if cell.doubtful and cell.state not in ("missing", "stale"):
        return "doubtful"
    if cell.blocked:
        return "blocked"
    return "none" if cell.awaits_load else cell.data or _data_of(cell)


def _is_troubled(cell: DayCell) -> bool:
    return bool(cell.open or cell.stale) or cell.data in (DayData.MISSING, DayData.STALE)


@lru_cache(maxsize=1000)
def _tick_spans(timeline: Timeline, days: tuple[Day, ...], latest_ms: int) -> _Spans:
    ends = ((milliseconds(day.since) - 1, min(milliseconds(day.until) - 1, latest_ms)) for day in days)
    found = (timeline.bounds(*each) for each in ends)
    return tuple((bounds,) if bounds else () for bounds in found)


@lru_cache(maxsize=1000)
def _data_spans(windows: DataWindows, days: tuple[date, ...], latest_ms: int) -> _Spans:
    """Return the ticks up to a time that have data of each day."""
    windows_advance_with_ticks = not windows.bundle.former_windows and not windows.timeline.added
    found = []
    for day in reversed(days):
        of_day = windows.spans_of_days(day, day, latest_ms)
        found.append(of_day)
        if of_day and windows_advance_with_ticks:  # the search for the day before can then begin at these ticks
            _first_ms, latest_ms = of_day[-1]
    return tuple(reversed(found))


def _first_and_last(of_day: Sequence[Bounds]) -> Bounds | None:
    """Return the first and the last tick of a day, or None if it has none."""
    if not of_day:
        return None
    first_ms, _ = of_day[0]
    _, last_ms = of_day[-1]
    return first_ms, last_ms


def _cells(finder: OpenTickFinder, key: str, days: _Spans, *, needs_all: bool, earlier: bool) -> list[DayCell]:
    """Return the cells of a job (`project/job`).

    needs_all: its older ticks matter, and not only its latest one. earlier: ticks from before it began here count.
    """
    project, job = key.split("/", 1)
    timeline = finder.timelines.of(key)
    spans = [span for of_day in days for span in of_day]
    after_ms = min((first_ms - 1 for first_ms, _last_ms in spans), default=0)
    through_ms = max((last_ms for _first_ms, last_ms in spans), default=0)
    ranges = ranges_within(finder.table, key, timeline, after_ms, through_ms)
    ticks = [each for each in ranges if earlier or each.state != EARLIER]
    missing = finder.open_ticks(key)
    kinds: tuple[Iterable[TickRange | Ticks], ...] = (
        ticks,
        missing,
        (each for each in missing if each.is_blocked),
        finder.stale_ticks(key),
        chain((each for each in ticks if each.state in _COMING), _queued(finder, key, ticks)),
        (each for each in ticks if each.state == TickState.SUCCESS),
        (each for each in ticks if each.state == EARLIER and needs_all),
        (one_tick(key, tick_ms, TickState.RUNNING) for tick_ms in asking_ticks(finder.table, project, job)),
        (one_tick(key, doubt.tick_ms, TickState.SUCCESS) for doubt in finder.records.doubts(key)),
    )
    plain = tuple(tuple((each.first_ms, each.last_ms, each.count) for each in some) for some in kinds)
    count_cells = _shared_cells if sum(map(len, plain)) <= SHARED_RANGES_MAX else _counted_cells
    return list(count_cells(timeline, days, plain))


def _counted_cells(timeline: Timeline, days: _Spans, kinds: tuple[_Ranges, ...]) -> list[DayCell]:
    """Return the cells for the ranges of each kind of tick."""
    spans = [span for of_day in days for span in of_day]
    count_by_span = _by_ordered_span if _is_ordered(spans) else _by_any_span
    counts = zip(*(count_by_span(timeline, spans, some) for some in kinds), strict=True)  # of each span, by kind
    cells = []
    for of_day in days:
        ends = _first_and_last(of_day)
        if ends is None:
            cells.append(DayCell("none", 0, 0, 0, 0, None, None))
            continue
        of_spans = [next(counts) for _span in of_day]
        totals = tuple(sum(of_kind) for of_kind in zip(*of_spans, strict=True))
        cells.append(_cell(ends, totals))
    return cells


_shared_cells: Final = lru_cache(maxsize=200)(_counted_cells)  # a family's healthy keys have the same ranges


def _queued(finder: OpenTickFinder, key: str, ranges: list[TickRange]) -> Iterator[Ticks]:
    """Yield the ticks that wait for their turn in a backfill: those that would be open, and those never loaded."""
    yield from finder.queued_ticks(key)
    if finder.table.replaying.of_jobs.get(job_of(key)):
        backfills = Backfills(finder.table, finder.timelines, key)
        for each in ranges:
            if each.state == EARLIER:
                parts = backfills.split(Ticks(key, each.first_ms, each.last_ms, each.count, TickState.NONE))
                yield from (part for part, is_queued in parts if is_queued)


def _cell(span: Bounds, counts: tuple[int, ...]) -> DayCell:
    ticks, open_ticks, blocked, stale, coming, done, unloaded, asking, doubtful = counts
    states = {"missing": open_ticks, "stale": stale, "running": coming, "gap": ticks - done, "complete": done}
    state = next((state for state, count in states.items() if count), "none")
    first, last = map(moment, span)
    is_blocked = 0 < blocked == open_ticks
    return DayCell(state, ticks, open_ticks, stale, unloaded, first, last, asking, doubtful, blocked=is_blocked)


def _is_ordered(spans: Sequence[Bounds]) -> bool:
    """Return whether no span begins or ends before the one in front of it."""
    return all(one[0] <= later[0] and one[1] <= later[1] for one, later in pairwise(spans))


def _by_any_span(timeline: Timeline, spans: list[Bounds], ranges: _Ranges) -> list[int]:
    """Return how many ticks of some ranges each span has. The spans can be in any order."""
    return [sum(_by_ordered_span(timeline, [span], ranges)) for span in spans]


def _by_ordered_span(timeline: Timeline, spans: list[Bounds], ranges: _Ranges) -> list[int]:
    """Return how many ticks of some ranges each span has. The spans are in order, and can overlap."""
    counts = [0] * len(spans)
    for from_ms, to_ms, count in ranges:
        for day in range(bisect_left(spans, from_ms, key=itemgetter(1)), len(spans)):
            first_ms = max(spans[day][0], from_ms)
            last_ms = min(spans[day][1], to_ms)
            if first_ms > last_ms:
                break
            is_whole = (first_ms, last_ms) == (from_ms, to_ms)
            counts[day] += count if is_whole else _count(timeline, first_ms - 1, last_ms)
    return counts


@lru_cache(maxsize=10_000)
def _count(timeline: Timeline, after_ms: int, through_ms: int) -> int:
    """Count ticks. Many jobs have the same timeline, and a page is read again every few seconds."""
    return timeline.count(after_ms, through_ms)
