"""What one request sees of the tables: their states, and the dbt models of their writers.

The state of a table is that of the jobs that write it. A *build* adds more. It replaces all its data in each run, and
waits only for the newest day of its inputs. If the load of 5 March has failed, the build of 7 March succeeds, and its
tables still lack that day. So the jobs above a build, its *sources*, count for its tables too.

Jobs are given by their paths, such as `shop/orders`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final, NamedTuple

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.tables.data_ends import DataEnd
from agent.days.tables.failed_models import Damage, ticks_that_spare
from agent.days.tables.index import Entry, TableIndex
from agent.days.tables.model_history import RUNS, History
from agent.days.tables.progress import (
    LACKING,
    Progress,
    TableState,
    complete_ticks,
    progress_of,
    state_of,
    still_lacking,
    worst,
)
from agent.days.tables.shared import Shared
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.ledger_rows import OutdatedCause
from agent.lineage.listing import NO_MODELS, Listing
from agent.lineage.partitions import removed_key
from agent.lineage.standing import Standing
from agent.runtable.indexes import families
from agent.service.auth.reach import Reach, namespace_of
from agent.store.history.listing import RunFilter
from agent.util.pacing import in_slices

# A listing gives each input table of a dbt job one bit, and each model a mask of the inputs from which it is made.
_ALL_INPUTS: Final = -1  # the mask for a table or an input that no listing explains

_Origins = frozenset[tuple[str, Progress]]  # the jobs from which some data is made, each with its progress


class Builder(NamedTuple):
    """The dbt job that builds a table, and its last runs."""

    path: str
    history: History


class Look:
    """The view of one request. It remembers what it has read, so each job is judged once."""

    def __init__(
        self, shared: Shared, index: TableIndex, finder: OpenTickFinder, reach: Reach, *, with_ledgers: bool = False
    ) -> None:
        """Create the view of a caller who may read the jobs within `reach`.

        With `with_ledgers`, an out-of-date dbt model makes its table stale. Metrics and the problems of ticks do
        without.
        """
        self.shared = shared
        self.index = index
        self.finder = finder
        self.reach = reach
        self._with_ledgers = with_ledgers
        # By job:
        self._listings: dict[str, Listing] = {}
        self._histories: dict[str, History] = {}
        self._damage: dict[str, dict[int, Damage]] = {}  # of each failed tick. Each prepared job has an entry
        self._standings: dict[str, Standing] = {}  # only of jobs with out-of-date models
        self._inputs: dict[str, dict[_Origins, int]] = {}  # of a build: the origins of its inputs, with their masks
        # The results of methods, by their arguments:
        self._progress: dict[tuple[str, tuple[int, ...]], Progress] = {}
        self._has_failed: dict[tuple[str, tuple[int, ...]], bool] = {}
        self._read_by_builds: dict[tuple[_Origins, int], _Origins] = {}
        self._ends: dict[tuple[tuple[str, int], ...], DataEnd | None] = {}

    # -- reading -----------------------------------------------------------------------------------------------------

    async def listings(self, paths: Collection[str]) -> dict[str, Listing]:
        """Return the dbt models of each of some jobs. Most jobs have none, and get an empty listing."""
        unread = [path for path in paths if path not in self._listings]
        if unread:
            of_dbt_jobs = await self.shared.listings.of_jobs(unread)
            for path in unread:
                self._listings[path] = of_dbt_jobs.get(path, NO_MODELS)
        return {path: self._listings[path] for path in paths}

    async def listing(self, path: str) -> Listing:
        """Return the dbt models of one job."""
        listings = await self.listings([path])
        return listings[path]

    async def prepare(self, entries: Iterable[Entry]) -> None:
        """Read what the states of some tables need. Call it before `progress`, `state`, `spared` and `outdated`."""
        sources_by_job = await self._unprepared_jobs(entries)
        listings = await self.listings(sources_by_job)
        async for path in in_slices(_sources_first(sources_by_job)):
            listing = listings[path]
            self._damage[path] = await self._read_damage(path, listing)
            if self._with_ledgers and listing.needs_ledger:
                await self._read_standing(path)
            sources = sources_by_job[path]
            if sources:
                self._inputs[path] = await self._inputs_of_build(path, listing, set(sources))

    async def _unprepared_jobs(self, entries: Iterable[Entry]) -> dict[str, list[str]]:
        """Return the jobs that count for some tables and are not prepared yet, each with its direct sources."""
        writers: set[str] = set()
        async for entry in in_slices(entries):
            writers.update(entry.writers)
        queue = list(writers)
        sources_by_job: dict[str, list[str]] = {}
        async for path in in_slices(queue):  # grows in the loop
            is_prepared = path in self._damage
            if not is_prepared and path not in sources_by_job:
                sources_by_job[path] = self._sources(path)
                queue += sources_by_job[path]
        return sources_by_job

    def _sources(self, path: str) -> list[str]:
        """Return the jobs directly above a build. Another job has no sources, because it waits for each input."""
        table = self.finder.table
        key = job_of(path)
        if not job_links.may_be_build(table, key):
            return []
        return [path_of(upstream) for upstream in job_links.upstreams(table, key)]

    async def _read_damage(self, path: str, listing: Listing) -> dict[int, Damage]:
        """Return by tick which models the failed runs of a dbt job have built. It is empty for other jobs."""
        missing = self.finder.open_ticks(path) if listing.of else ()
        if not missing:
            return {}
        return await self.shared.failed.of_ticks(self.finder, missing)

    async def _read_standing(self, path: str) -> None:
        """Remember which incremental models of a dbt job are out of date, if any are."""
        standing = await self.shared.ledgers.of_job(job_of(path))
        if standing is not None and standing.outdated:
            self._standings[path] = standing

    async def _inputs_of_build(self, path: str, listing: Listing, sources: set[str]) -> dict[_Origins, int]:
        """Return the origins of what a build reads. Each has the mask of the input tables that it accounts for.

        If the build depends on a source without reading one of its tables, that source counts for all inputs.
        """
        tables_read = []
        for entry in self.index.read.get(path, ()):
            tables_read += [(writer, entry) for writer in entry.writers if writer in sources]
        sources_with_table = {writer for writer, _entry in tables_read}

        masks: dict[_Origins, int] = {}
        for source in sources - sources_with_table:
            masks[self._origins(source, None)] = _ALL_INPUTS
        async for source, entry in in_slices(tables_read):
            origins = self._origins(source, entry)
            bit = listing.bits.get(entry.identity, _ALL_INPUTS)
            masks[origins] = masks.get(origins, 0) | bit
        return masks

    # -- states ------------------------------------------------------------------------------------------------------

    def state(self, entry: Entry) -> TableState:
        """Return the state of a table: that of its writers, unless a source of a build lacks data or is stale."""
        counting = []
        for path, progress in self.progress(entry).items():
            if path in entry.writers or progress.state in LACKING:
                counting.append(progress)
        return state_of(counting)

    def is_blocked(self, entry: Entry) -> bool:
        """Return whether a table lacks data only because an upstream job or dbt model does."""
        if self.state(entry) is not TableState.OPEN:
            return False
        return not any(self._has_own_failure(path, entry) for path in entry.writers)

    def _has_own_failure(self, path: str, entry: Entry) -> bool:
        """Return whether a job has a missing tick that is not blocked, and whose run did not spare or skip a table."""
        excused = (*self.spared(path, entry), *self.skipped(path, entry))
        if (path, excused) not in self._has_failed:
            failed = [ticks for ticks in self.finder.open_ticks(path) if not ticks.is_blocked]
            self._has_failed[path, excused] = bool(still_lacking(self.finder, failed, excused))
        return self._has_failed[path, excused]

    def progress(self, entry: Entry) -> dict[str, Progress]:
        """Return the progress of each job that counts for a table: its writers, and the sources of builds."""
        by_job: dict[str, Progress] = {}
        for writer in entry.writers:
            for path, progress in self._origins(writer, entry):
                # A source appears several times if the table is made from several of its tables.
                by_job[path] = worst(progress, by_job[path]) if path in by_job else progress
        return by_job

    def complete_ticks(self, entry: Entry) -> dict[str, int]:
        """Return the tick through which each job of a table is complete. Idle keys count only if no other job does."""
        by_job = self.progress(entry)
        return complete_ticks({path: one for path, one in by_job.items() if not self.is_idle_key(path)} or by_job)

    def is_idle_key(self, path: str) -> bool:
        """Return whether a job is a member that owes no data, because its key was removed or has yet to start."""
        if not families.partition_of(self.finder.table.rows, *job_of(path)):
            return False
        state = self.progress_of(path).state
        if state is not TableState.EMPTY and not removed_key(self.finder.table, job_of(path)):
            return False
        return not (state in LACKING or self.finder.unfinished_ticks(path) or self.finder.queued_ticks(path))

    def progress_of(self, path: str, entry: Entry | None = None) -> Progress:
        """Return the progress of one job, without its sources. With `entry`, only what counts for that table."""
        spared = () if entry is None else self.spared(path, entry)
        if (path, spared) not in self._progress:
            self._progress[path, spared] = progress_of(self.finder, path, spared)
        progress = self._progress[path, spared]
        if self._has_outdated_model(path, entry):
            return worst(progress, Progress(TableState.STALE))
        return progress

    def _has_outdated_model(self, path: str, entry: Entry | None) -> bool:
        """Return whether a table of a job is an out-of-date model, or is made from one. None = any of its tables."""
        standing = self._standings.get(path)
        if standing is None:
            return False
        return entry is None or entry.identity in standing.affected

    def _origins(self, path: str, entry: Entry | None) -> _Origins:
        """Return the progress of a job, and for a build also that of its sources at any distance.

        With `entry`, only the sources from which that table is made count.
        """
        progress = self.progress_of(path, entry)
        origins = frozenset({(path, progress)})
        if path not in self._inputs:
            return origins
        made_from = _ALL_INPUTS
        if entry is not None:
            made_from = self._listings[path].sources.get(entry.identity, _ALL_INPUTS)
        of_inputs = []
        for input_origins, mask in self._inputs[path].items():
            if mask == _ALL_INPUTS or mask & made_from:
                of_inputs.append(self._as_read_by_build(input_origins, progress.through_ms))
        return origins.union(*of_inputs)

    def _as_read_by_build(self, origins: _Origins, built_ms: int | None) -> _Origins:
        """Return the progress of some sources, without their ticks after the build's newest complete tick `built_ms`.

        If a load is complete through 7 March and the build last ran on 6 March, it has only the load of 6 March.
        """
        if built_ms is None:
            return origins
        if (origins, built_ms) not in self._read_by_builds:
            capped = set()
            for path, progress in origins:
                last_read_ms = self.finder.timelines.span_start_ms(path, built_ms + 1)  # its last tick up to `built_ms`
                capped.add((path, progress.at_most_through(last_read_ms)))
            self._read_by_builds[origins, built_ms] = frozenset(capped)
        return self._read_by_builds[origins, built_ms]

    def spared(self, path: str, entry: Entry) -> tuple[int, ...]:
        """Return the failed ticks of a dbt job that do not count for a table, because their runs have built it."""
        return ticks_that_spare(entry.identity, self._damage.get(path, {}))

    def skipped(self, path: str, entry: Entry) -> list[int]:
        """Return the failed ticks of a dbt job whose runs skipped a table because of an upstream failure."""
        return [tick_ms for tick_ms, damage in self._damage.get(path, {}).items() if entry.identity in damage.skipped]

    def outdated(self, entry: Entry) -> OutdatedCause | None:
        """Return why the dbt model of a table is out of date, or None if it is not."""
        for path in entry.writers:
            standing = self._standings.get(path)
            if standing is not None and entry.identity in standing.outdated:
                return standing.outdated[entry.identity].cause
        return None

    async def end(self, tick_by_job: Mapping[str, int]) -> DataEnd | None:
        """Return the earliest end of the windows of some ticks. It is remembered, as many models have the same."""
        ticks = tuple(tick_by_job.items())
        if ticks not in self._ends:
            self._ends[ticks] = await self.shared.ends.earliest(self.finder, tick_by_job)
        return self._ends[ticks]

    # -- what the caller may read (P8) -------------------------------------------------------------------------------

    def sees(self, entry: Entry) -> bool:
        """Return whether the caller may know a table."""
        return entry.is_visible(self.finder.table, self.reach)

    def readable(self, paths: Iterable[str]) -> list[str]:
        """Return those of some jobs that the caller may read."""
        return [path for path in paths if self.reach.has_job(self.finder.table, path)]

    def readers(self, entry: Entry) -> list[str]:
        """Return the readers of a table that the caller may know. A team that writes the table may know all."""
        if self.readable(entry.writers):
            return list(entry.readers)
        return self.readable(entry.readers)

    def runs_of(self, path: str, state: str | None = None) -> RunFilter:
        """Return the filter for the runs of a job. It leaves out those from before a move to another namespace."""
        project, name = job_of(path)
        namespace = namespace_of(self.finder.table, (project, name))
        return RunFilter(project=project, namespace=namespace, job=name, state=state)

    # -- writers -----------------------------------------------------------------------------------------------------

    def has_one_table(self, path: str) -> bool:
        """Return whether a job writes exactly one table. Its plain output `rows` then counts the rows of that table."""
        return len(self.index.written[path]) == 1

    async def builder(self, entry: Entry) -> Builder | None:
        """Return the first of the caller's jobs that builds a table as a dbt model, or None."""
        listings = await self.listings(self.readable(entry.writers))
        for path, listing in listings.items():
            if entry.identity in listing.of:
                return Builder(path, await self._history(path, listing))
        return None

    async def _history(self, path: str, listing: Listing) -> History:
        """Return the last runs of a dbt job."""
        if path not in self._histories:
            page = await self.shared.queries.page(self.runs_of(path), RUNS)
            self._histories[path] = History(listing, page.runs, self.shared.outcomes, self.shared.reports)
        return self._histories[path]


def _sources_first(sources_by_job: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the jobs of a mapping in an order in which each comes after its sources."""
    try:
        ordered = list(TopologicalSorter(sources_by_job).static_order())
    except CycleError:  # jobs were applied while the mapping was made. Sources were added after their readers
        return list(sources_by_job)[::-1]
    return [path for path in ordered if path in sources_by_job]
