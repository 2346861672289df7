"""The use case: the list of tables, one table with its lineage, and the age of their data (docs/tables.md)."""

from __future__ import annotations

import asyncio
import heapq
import math
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final
from weakref import ref

from msgspec.structs import asdict

from agent.errors import Refusal
from agent.runtable.rows.model import NEVER
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach, namespace_of
from agent.service.context import Context, not_found
from agent.service.jobs.catalog import Catalog
from agent.service.problems.open_ticks import OpenTickFinder
from agent.service.problems.problems import Problems
from agent.service.problems.survey import Census
from agent.service.problems.tick_ranges import job_of
from agent.service.tables import views as v
from agent.service.tables.index import Entry, TableIndex, build_index, place_of
from agent.service.tables.last_ticks import LastTicks
from agent.service.tables.lineage import Lineage
from agent.service.tables.progress import DataEnds, Progress, TableState, complete_ticks, progress_of, state_of
from agent.service.tables.row_counts import TickRuns
from agent.util.pacing import in_slices, paced
from agent.util.table_names import SQL, whole_name
from agent.util.text import listed
from agent.util.timestamps import moment

LINKS_MAX: Final = 200  # P12: neighbours of a table that have their state
WRITERS_MAX: Final = 10  # P12: of one table, whose ticks are shown
SERIES_MAX: Final = 1000  # P12: tables in the metrics
_TROUBLED: Final = frozenset({TableState.OPEN, TableState.STALE})
_URGENCY: Final = {state: place for place, state in enumerate(TableState)}


@dataclass(frozen=True, slots=True, kw_only=True)
class TableFilter:
    """Which tables to list: those that a job of the project and namespace writes or reads. None = all.

    search: words that are all in the name. only_problems: only open and stale ones.
    """

    project: str | None = None
    namespace: str | None = None
    search: str = ""
    only_problems: bool = False
    reach: Reach = UNLIMITED


@dataclass(slots=True)
class _Look:
    """What one request sees."""

    index: TableIndex
    finder: OpenTickFinder
    reach: Reach
    known: dict[str, Progress]

    def progress(self, keys: Iterable[str]) -> dict[str, Progress]:
        """Return the progress of some jobs."""
        self.known |= {key: progress_of(self.finder, key) for key in keys if key not in self.known}
        return {key: self.known[key] for key in keys}

    def state(self, entry: Entry) -> TableState:
        """Return the state of a table."""
        return state_of(list(self.progress(entry.writers).values()))

    def own(self, keys: Iterable[str]) -> list[str]:
        """Return those of some jobs that the caller may read."""
        return [key for key in keys if self.reach.has_job(self.finder.table, key)]

    def readers(self, entry: Entry) -> list[str]:
        """Return the readers that the caller may know: as in the graph, its own and the neighbours of its jobs."""
        return list(entry.readers) if self.own(entry.writers) else self.own(entry.readers)

    def has_rows(self, key: str) -> bool:
        """Return whether the output `rows` of a job is that of a table, and the caller may read it."""
        return len(self.index.written[key]) == 1 and bool(self.own([key]))


class Tables:
    """The use case. Its methods raise Refusal unless the cluster keeps tick records."""

    def __init__(self, context: Context, catalog: Catalog, problems: Problems) -> None:
        self._context, self._catalog, self._problems = context, catalog, problems
        self._ends, self._runs, self._lineage = DataEnds(catalog), TickRuns(context, catalog), Lineage(context, catalog)
        self._ticks = LastTicks(self._runs, self._ends, problems.endings)
        self._index = TableIndex()
        self._made_of: tuple[ref[Table], int] | None = None  # the run table, and its `job_changes`
        self._making = asyncio.Lock()
        self._measured: tuple[Census, dict[str, float], int] | None = None

    async def page(self, wanted: TableFilter, limit: int, cursor: str = "") -> tuple[list[v.TableView], str | None]:
        """Return tables by name, and the cursor of the next ones. Raises Refusal for an unknown name."""
        wanted.reach.require_namespace(self._context.replica.table, wanted.project, wanted.namespace)
        look, words, found = await self._look(wanted.reach), wanted.search.lower().split(), []
        entries = look.index.entries
        start = bisect_right(entries, place_of(cursor), key=lambda entry: place_of(entry.name)) if cursor else 0
        async for entry in in_slices(islice(entries, start, None)):
            if all(word in entry.name.lower() for word in words) and _is_wanted(look, entry, wanted):
                found.append(entry)
                if len(found) > limit:
                    return await self._views(look, found[:limit]), found[limit - 1].name
        return await self._views(look, found), None

    async def one(self, name: str, project: str | None, reach: Reach = UNLIMITED) -> v.TableDetails:
        """Return a table by its whole or its short name. Raises Refusal("unknown_table", "ambiguous_table")."""
        reach.require_project(self._context.replica.table, project)
        look = await self._look(reach)
        entry = await _find(look, name, project)
        (view,), writers = await self._views(look, [entry]), look.own(entry.writers)
        above = [
            (key, one)
            for key in writers
            for one in await self._lineage.inputs(look.index, key, entry)
            if one.is_visible(look.finder.table, reach)
        ]
        below = [
            (key, one)
            async for key in in_slices(dict.fromkeys((*writers, *view.readers)))
            for one in await self._lineage.outputs(look.index, key, entry)
            if one.is_visible(look.finder.table, reach)
        ]
        ticks = [
            tick
            for key in writers[:WRITERS_MAX]
            for tick in await self._ticks.of(look.finder, key, reach, with_rows=look.has_rows(key))
        ]
        links_below = await _links(look, below)
        jobs = dict.fromkeys((*entry.writers, *view.readers[:LINKS_MAX], *(link.job for link in links_below)))
        return v.TableDetails(
            **asdict(view),
            upstream=sorted({one.name for _key, one in above}, key=place_of),
            downstream=sorted({one.name for _key, one in below}, key=place_of),
            above=await _links(look, above),
            below=links_below,
            jobs=[self._job(look, key) async for key in in_slices(jobs)],
            ticks=sorted(ticks, key=lambda tick: tick.scheduled_at, reverse=True),
            model=await self._lineage.model(writers, entry),
        )

    async def ages(self, census: Census) -> tuple[dict[str, float], int]:
        """Return the seconds since the end of each table's complete data, and how many tables the limit leaves out.

        The age is infinite for an open or stale table without complete data. These tables come first, then the oldest.
        """
        if self._measured is None or self._measured[0] is not census:
            look, found = _Look(await self._indexed(), census.finder, UNLIMITED, {}), []
            async for entry in in_slices(look.index.entries):
                ticks, is_well = complete_ticks(look.progress(entry.writers)), look.state(entry) not in _TROUBLED
                if ticks or not is_well:
                    found.append((is_well, min(ticks.values(), default=NEVER), entry.name, ticks))
            ends_ms: dict[str, float] = {}
            async for _is_well, tick_ms, name, ticks in in_slices(heapq.nsmallest(SERIES_MAX, found)):
                end = await self._ends.earliest(look.finder, ticks)
                ends_ms[name] = end.until_ms if end else tick_ms if ticks else -math.inf
            self._measured = census, ends_ms, len(found) - len(ends_ms)
        now_ms, (_census, ends_ms, left_out) = self._context.now_ms(), self._measured
        return {name: max(0, now_ms - end_ms) / 1000 for name, end_ms in ends_ms.items()}, left_out

    async def _look(self, reach: Reach) -> _Look:
        return _Look(await self._indexed(), await self._problems.finder(all_needs=False), reach, {})

    async def _indexed(self) -> TableIndex:
        """Return the index. It is made again only after a job has changed."""
        async with self._making:
            table = self._context.replica.table
            if (made_of := (ref(table), table.job_changes)) != self._made_of:
                self._index, self._made_of = await paced(build_index(table)), made_of
                self._ends.keep_only(self._index.written)
            return self._index

    async def _views(self, look: _Look, entries: Sequence[Entry]) -> list[v.TableView]:
        keys = {key for entry in entries for key in entry.writers}
        newest = {key: look.finder.succeeded_ms(key) async for key in in_slices(keys) if look.has_rows(key)}
        runs = await self._runs.runs([tick for tick in newest.items() if tick[1] != NEVER], look.reach)
        rows = {key: count for (key, _tick_ms), count in (await self._runs.rows(runs)).items()}
        views = []
        async for entry in in_slices(entries):
            writers = look.progress(entry.writers)
            ticks = complete_ticks(writers)
            end = await self._ends.earliest(look.finder, ticks)
            counts = [rows.get(key) for key, one in writers.items() if one.state is not TableState.UNSCHEDULED]
            view = v.TableView(
                name=entry.name,
                writers=list(entry.writers),
                readers=look.readers(entry),
                state=look.state(entry),
                complete_through=moment(min(ticks.values())) if ticks else None,
                complete_until=moment(end.until_ms) if end else None,
                complete_day=end.day if end else None,
                complete_data=end.data if end else None,
                rows=sum(filter(None, counts)) if counts and None not in counts else None,
            )
            views.append(view)
        return views

    def _job(self, look: _Look, key: str) -> v.TableJobView:
        job, state = self._catalog.applied(*job_of(key)), look.progress([key])[key].state
        return v.TableJobView(
            job=key, namespace=job.namespace if job else "", owner=job.owner if job else "", state=state
        )


def _is_wanted(look: _Look, entry: Entry, wanted: TableFilter) -> bool:
    jobs = map(job_of, look.own((*entry.writers, *entry.readers)))
    of_project = (job for job in jobs if wanted.project in {None, job[0]})
    if not any(wanted.namespace in {None, namespace_of(look.finder.table, job)} for job in of_project):
        return False
    is_visible = entry.is_visible(look.finder.table, look.reach)
    return is_visible and (not wanted.only_problems or look.state(entry) in _TROUBLED)


async def _find(look: _Look, name: str, project: str | None) -> Entry:
    """Return a table. A short name that the project lacks can be that of another database, if only one has it."""
    table = look.finder.table
    entry = look.index.named(whole_name(name, project or ""))
    if entry is not None and entry.is_visible(table, look.reach):
        return entry
    visible = [entry async for entry in in_slices(look.index.entries) if entry.is_visible(table, look.reach)]
    short = {entry: entry.name.removeprefix(SQL).partition("/")[2] for entry in visible if entry.name.startswith(SQL)}
    found = [entry for entry, own in short.items() if own.lower() == name.lower()]
    if len(found) > 1:
        text = f"several tables are called {name!r}: {listed([entry.name for entry in found], 5)}; use a whole name"
        raise Refusal("ambiguous_table", text, 409)
    if not found:
        names = (entry.name for entry in visible) if "://" in name else short.values()
        raise not_found("unknown_table", "table", name, names)
    return found[0]


async def _links(look: _Look, links: Sequence[tuple[str, Entry]]) -> list[v.TableLinkView]:
    found = [v.TableLinkView(table=one.name, state=look.state(one), job=key) async for key, one in in_slices(links)]
    return heapq.nsmallest(LINKS_MAX, found, key=lambda link: (_URGENCY[link.state], place_of(link.table)))
