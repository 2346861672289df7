"""What has changed above a dbt job since its ledger was stored, and which loads are late (docs/design/reads.md)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property
from itertools import chain, pairwise
from typing import Final
from zoneinfo import ZoneInfo

from msgspec.structs import replace

from agent.jobspec.coverage.rolling import reloaded_periods
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.reads import Reader
from agent.lineage import job_links
from agent.lineage.builds import newest_tick, read_indexes, readings_of_builds
from agent.lineage.changes import ticks_ended_since
from agent.lineage.corrections import corrected_at, corrections_of
from agent.lineage.job_keys import applied_job, has_record, path_of, present_key, record_of, schedule_of
from agent.lineage.ledger import Change, Draft
from agent.lineage.ledger_rows import (
    AttemptKey,
    Backfill,
    Correction,
    Gap,
    Ledger,
    OutdatedCause,
    Seen,
    head_of,
    origins_of,
)
from agent.lineage.listing import Listing, identity
from agent.lineage.origins import not_as_applied
from agent.lineage.readers import Readers
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.runtable.table import Table
from agent.runtable.ticks import rewrites
from agent.runtable.ticks.tick_data import Reading, changed_at
from agent.util.pacing import Steps
from agent.util.time_sets import Periods, union
from agent.util.timestamps import moment

_TICKS_SAMPLED: Final = 32  # to find the longest pause of a schedule

ListingOf = Callable[[JobKey], Awaitable[Listing | None]]
"""Returns the models of an applied job, or None if it has none."""


def can_have_ledger(table: Table, key: JobKey) -> bool:
    """Return whether a job keeps a ledger if it has incremental models. This quick check reads no spec.

    The job needs a tick record and a written `needs_ticks: latest`.
    """
    return has_record(table, key) and job_links.is_written_build(table, key)


def is_known_clean(table: Table, key: JobKey) -> bool:
    """Return whether a job's ledger has no out-of-date model, and nothing has happened since. It reads no spec."""
    head = head_of(record_of(table, key).ledger)
    # `clean_for` is "" if a model was out of date, and else the hash of the job as it was applied then.
    if not head.clean_for or head.clean_for != _spec_of(table, key):
        return False
    for above in job_links.across_builds(table, key, job_links.upstreams):
        seen = head.seen.get(path_of(above))
        is_build = job_links.is_written_build(table, above)
        # Of an upstream build, only a correction of its models counts, and not each run.
        changed_index = corrected_at(table, above) if is_build else table.changed.get(above, 0)
        entered_index = head.index if seen is None else seen.index
        if changed_index > entered_index:
            return False
    return True


def _spec_of(table: Table, key: JobKey) -> str:
    """Return the hash of a job's applied spec, or "" if the job is not applied."""
    row = applied_job(table, key)
    return "" if row is None else row.spec


@dataclass(frozen=True)
class DbtJob:
    """An applied job with incremental models.

    Attributes:
        spec: its hash.
        listings: its own, and those of the dbt jobs among the builds above it.
        written: the tables of each job above it.
        ledgers_above: the stored ledgers of the dbt jobs above it.
    """

    key: JobKey
    spec: str
    reader: Reader
    listings: Mapping[JobKey, Listing]
    written: Mapping[JobKey, Sequence[str]]
    ledgers_above: Mapping[JobKey, bytes]
    _identities: dict[JobKey, set[str]] = field(default_factory=dict)

    @staticmethod
    async def read(table: Table, key: JobKey, readers: Readers, listing_of: ListingOf) -> DbtJob | None:
        """Return a dbt job with its models and the jobs above it, or None if it keeps no ledger.

        `Listing.needs_ledger` says which jobs keep one. Raises what `readers` and `listing_of` raise.
        """
        spec = _spec_of(table, key)
        listing = await listing_of(key) if can_have_ledger(table, key) else None
        if listing is None or not listing.needs_ledger:
            return None
        reader = await readers.of_job(key)
        if reader is None:  # the job is not applied
            return None
        listings = {key: listing}
        for build in reader.builds:
            if (of_build := await listing_of(build)) is not None:  # that build is a dbt job too
                listings[build] = of_build
        written = {above: job_links.written_by(table, above) for above in (*reader.links, *reader.behind_builds)}
        ledgers_above = {build: record_of(table, build).ledger for build in listings if build != key}
        return DbtJob(key, spec, reader, listings, written, ledgers_above)

    @property
    def listing(self) -> Listing:
        """Its own models."""
        return self.listings[self.key]

    @property
    def zone(self) -> ZoneInfo:
        """The time zone in which the days of its data begin: that of its first source, or else its own."""
        return next((windows.zone for _key, windows in _sources(self.reader)), self.reader.own.zone)

    @cached_property
    def old_inputs(self) -> dict[JobKey, set[str]]:
        """Its inputs that are made of other code than the applied one, by the dbt job that has yet to rebuild them."""
        found = {}
        for build, ledger in self.ledgers_above.items():
            old = not_as_applied(origins_of(ledger).ancestry, self.listings[build].flow)
            if old and (inputs := self.entrances(build, old)):
                found[build] = inputs
        return found

    def draft(self, ledger: Ledger) -> Draft:
        """Return an editable copy of a ledger of this job.

        The copy needs the longest pause of the job's schedule to find the batches that a late load affects. With daily
        batches and `lookback: 3`, the load of 5 March affects 3 to 5 March if the job runs daily. A weekly job needs
        that lookback for its own pause, so only 5 March counts.

        The pause is estimated from the ticks that follow the ledger's time.
        """
        timeline = self.reader.own.timeline
        last_ms = timeline.latest_ms(ledger.at_ms) or ledger.at_ms
        ticks = [last_ms]
        while len(ticks) < _TICKS_SAMPLED and (next_ms := timeline.next_ms(ticks[-1])) is not None:
            ticks.append(next_ms)
        pause_ms = max((later - earlier for earlier, later in pairwise(ticks)), default=0)
        model_graph = self.listing.flow
        read_ms = {
            key: ledger.seen[path_of(key)].tick_ms for key, _ in _sources(self.reader) if path_of(key) in ledger.seen
        }
        return Draft(ledger, model_graph, pause_ms, self.newest_day(read_ms))

    def newest_day(self, ticks: Mapping[JobKey, int]) -> datetime | None:
        """Return the start of the newest day in some ticks of its sources, or None if there is no tick.

        For a window below a day, that is the start of the window.
        """
        found = []
        for source, windows in _sources(self.reader):
            tick_ms = ticks.get(source, NEVER)
            if tick_ms != NEVER:
                start, end = (moment(at_ms).astimezone(windows.zone) for at_ms in windows.at(tick_ms))
                found.append(max(start, end - timedelta(days=1)))
        return max(found, default=None)

    def entrances(self, source: JobKey, tables: Collection[str] | None = None) -> set[str]:
        """Return the inputs of this job that have the data of a job above it, also through builds.

        tables: only the data of these models of that job.
        """
        changed: dict[JobKey, set[str] | None] = {source: None}  # None = all tables of the job
        if tables is not None and source in self.listings:
            changed[source] = self.listings[source].flow.below(tables)
        for key, build in reversed(self.reader.builds_nearest_first):  # from the top down
            if changed.keys().isdisjoint(build.links):  # the data does not reach this build
                continue
            if key not in self.listings:  # it is no dbt job, so any of its tables can have the data
                changed[key] = None
            elif inputs := self._inputs(key, build, changed):
                changed[key] = self.listings[key].flow.below(inputs)
        return self._inputs(self.key, self.reader, changed)

    def backfilled(self, draft: Draft, backfill: Backfill) -> dict[str, Periods]:
        """Return the batches that a backfill adds: those of the microbatch models below sources without a job.

        A model with `full_refresh: false` gets them only with `--again`.
        """
        flow = self.listing.flow
        # The input tables that no upstream job writes.
        unwritten = flow.entrances.difference(*map(self._tables_of, self.reader.links))
        found = {}
        for table in sorted(flow.below(unwritten) & flow.microbatch.keys()):
            is_protected = flow.microbatch[table].full_refresh is False and not backfill.again
            if not is_protected and (batches := draft.batches_of(table, union(backfill.days))):
                found[table] = batches
        return found

    def _inputs(self, key: JobKey, job: Reader, changed: Mapping[JobKey, set[str] | None]) -> set[str]:
        """Return the inputs of a dbt job that have changed. A dependency without a known table can write any.

        `changed` has the changed tables of each upstream job, or None for all its tables.
        """
        listing = self.listings[key]
        found: set[str] = set()
        for above in changed.keys() & job.links.keys():
            shared = self._tables_of(above) & listing.input_tables
            changed_tables = changed[above]
            if not shared:
                found |= listing.flow.entrances  # all inputs
            elif changed_tables is None:
                found |= shared
            else:
                found |= shared & changed_tables
        return found

    def _tables_of(self, key: JobKey) -> set[str]:
        """Return the tables that an upstream job writes, in the spelling by which names are compared. It is cached."""
        if key not in self._identities:
            self._identities[key] = set(map(identity, self.written.get(key, ())))
        return self._identities[key]


@dataclass
class News:
    """What the run table has that a stored ledger lacks. Only `find_news` reads the table, so a thread can use this.

    Attributes:
        index, at_ms, revision, seen: for the new ledger.
        loads: the changed ticks of each source, each with whether it is late.
        reloaded: the time that a source's rolling window has loaded again after a build read it.
        newest_read: the newest tick of each source that a build can have read.
        lost: the attempts that have ended without an entry.
    """

    index: int
    at_ms: int
    revision: int
    seen: dict[str, Seen] = field(default_factory=dict)
    loads: dict[JobKey, dict[int, bool]] = field(default_factory=dict)
    reloaded: dict[JobKey, Periods] = field(default_factory=dict)
    corrections: list[tuple[JobKey, Correction]] = field(default_factory=list)
    newest_read: dict[JobKey, int] = field(default_factory=dict)
    lost: list[AttemptKey] = field(default_factory=list)

    def add_corrections(self, build: JobKey, corrections: Sequence[Correction], seen: Seen, read_index: int) -> None:
        """Add those corrections of an upstream dbt job that the ledger has not `seen`.

        Only the ones up to `read_index` count as seen from now on, because an open attempt may lack the later ones.
        """
        new = [correction for correction in corrections if correction.index > seen.index]
        self.corrections += [(build, correction) for correction in new]
        read = [correction.index for correction in new if correction.index <= read_index]
        self.seen[path_of(build)] = Seen(index=max(read, default=seen.index), tick_ms=NEVER)

    def enter(self, job: DbtJob, draft: Draft) -> None:
        """Enter the lost attempts and the upstream changes into a ledger. A new `revision` outdates all its models."""
        for key in self.lost:
            draft.lose(key)
        for build, correction in self.corrections:
            if correction.is_advisory:
                draft.origins.note_rebuilt_input(job.entrances(build, correction.tables))
        draft.add(self._changes(job))
        if draft.ledger().revision != self.revision:
            draft.revise()

    def ledger(self, job: DbtJob, draft: Draft) -> Ledger:
        """Return the ledger to store after `enter`, with how far it has now followed the run table.

        If no model is out of date, `clean_for` gets the hash of the job's spec. Readers can then skip the tables.
        """
        ledger = replace(draft.ledger(), index=self.index, at_ms=self.at_ms, revision=self.revision, seen=self.seen)
        return replace(ledger, clean_for=job.spec if draft.is_clean() else "")

    def _changes(self, job: DbtJob) -> Iterator[Change]:
        """Yield the input tables of a dbt job that have new data, with the days of that data.

        A load is late if a build may have read its day or a later one before. Other loads are in order, and their gap
        has no cause. A correction in an upstream dbt job counts as a late load.
        """
        for source, windows in _sources(job.reader):
            ticks = self.loads.get(source)
            if not ticks:
                continue
            tables = job.entrances(source)
            late_windows = (windows.at(tick_ms) for tick_ms, is_late in ticks.items() if is_late)
            if late := union(late_windows, self.reloaded.get(source, ())):
                newest_day = job.newest_day({source: self.newest_read[source]})
                yield Change(tables, Gap(OutdatedCause.LATE, late), newest_day)
            if in_order := [tick_ms for tick_ms, is_late in ticks.items() if not is_late]:
                yield Change(tables, Gap(None, union(map(windows.at, in_order))))
        for build, correction in self.corrections:
            if not correction.is_advisory:
                gap = Gap(OutdatedCause.LATE, correction.days)
                yield Change(job.entrances(build, correction.tables), gap, job.newest_day(self.newest_read))


def first_ledger(table: Table, key: JobKey) -> Ledger:
    """Return the ledger of a job that has none yet. All that has happened so far counts as built."""
    rows = table.rows
    return Ledger(index=rows.index, at_ms=rows.time_ms, revision=rows.schedules[path_of(key)].terms.revision)


def find_news(
    table: Table,
    job: DbtJob,
    stored: Ledger,
    ending: AttemptKey | None = None,
    planned: Mapping[JobKey, Collection[int]] | None = None,
) -> Steps[News]:
    """Return what has happened since a ledger was stored.

    A change is found again each time, until no open attempt and no build in between can lack it.

    Args:
        ending: the attempt whose end the caller enters.
        planned: ticks that count as changed, because a plan runs them first.
    """
    rows = table.rows
    schedule = schedule_of(table, job.key)
    news = News(rows.index, rows.time_ms, stored.revision if schedule is None else schedule.terms.revision)
    other_attempts = [attempt for attempt in stored.attempts if attempt.key != ending]
    news.lost = [attempt.key for attempt in other_attempts if not _is_open(table, attempt.key)]
    open_attempts = [attempt for attempt in other_attempts if attempt.key not in news.lost]
    oldest_start = min((attempt.index for attempt in open_attempts), default=rows.index)
    # For each upstream job, the log index up to which all open attempts have its changes.
    read_at = read_indexes(table, job.reader, oldest_start)
    # How far the stored ledger has followed each upstream job, by the job's present name.
    known = {present_key(table, path, stored.at_ms): seen for path, seen in stored.seen.items()}
    # With an open attempt, dbt may have read until now. Otherwise it last read when the ledger was stored.
    last_read_index = rows.index if stored.attempts else stored.index
    # The stored ledger has the unchanged runs that overlapped its ended attempts, if these runs had ended too.
    own_reading = Reading(min([stored.index, *(attempt.index for attempt in stored.attempts)]), last_read_index)

    for build in job.reader.builds:  # corrections of upstream dbt jobs
        seen = known.get(build, Seen(stored.index, NEVER))
        news.add_corrections(build, corrections_of(table, build), seen, read_at[build])

    for source, windows in _sources(job.reader):  # loads
        seen = known.get(source) or _seen_at_first(table, source, windows, stored)
        readings = readings_of_builds(table, job.reader, source)
        if source in job.reader.links:
            readings.append(own_reading)
        changed = _changed_ticks(table, source, windows, seen.index, readings)
        news.seen[path_of(source)] = _advanced(seen, changed, read_at[source])
        if planned is not None:
            changed |= dict.fromkeys(planned.get(source, ()), FOR_EVER)  # they change after all that has happened
        news.loads[source] = late_ticks(changed, seen.tick_ms, last_read_index)
        link = job.reader.links.get(source) or job.reader.behind_builds[source]
        if link.reloads and seen.tick_ms != NEVER:
            news.reloaded[source] = reloaded_periods(windows, seen.tick_ms, changed)
        news.newest_read[source] = _advanced(seen, changed, last_read_index).tick_ms
        yield  # lets the caller pause between two sources
    return news


def _advanced(seen: Seen, changed: Mapping[int, int], read_index: int) -> Seen:
    """Return how far a ledger has followed a source, once dbt has the source's changes up to a log index.

    `changed` has the log index of the change of each tick that has changed since `seen`.
    """
    read_ticks = [tick_ms for tick_ms, index in changed.items() if index <= read_index]
    return Seen(index=max(seen.index, read_index), tick_ms=max([seen.tick_ms, *read_ticks]))


def late_ticks(changed: Mapping[int, int], seen_ms: int, last_read_index: int) -> dict[int, bool]:
    """Return for each changed tick whether it is late: a build can have read it, or a later tick, before the change.

    The load of 2 March is repaired after the build that has read 3 March. A model that adds only newer rows skips it.

    Args:
        changed: the log index of each tick's change.
        seen_ms: the newest tick that a build has read.
        last_read_index: the last log index at which a build was at work.
    """
    found = {}
    in_order_of_change = sorted(changed, key=lambda tick_ms: (changed[tick_ms], tick_ms))
    for tick_ms in in_order_of_change:
        found[tick_ms] = tick_ms <= seen_ms
        if changed[tick_ms] <= last_read_index:  # a build can have read this change
            seen_ms = max(seen_ms, tick_ms)
    return found


def _sources(reader: Reader) -> Iterator[tuple[JobKey, DataWindows]]:
    """Yield the jobs above a build that have a window and need all their ticks."""
    for key, link in {**reader.behind_builds, **reader.links}.items():
        if link.windows is not None and link.has_periods:
            yield key, link.windows


def _seen_at_first(table: Table, source: JobKey, windows: DataWindows, stored: Ledger) -> Seen:
    """Return what the last build can have read of a source that the ledger does not know yet.

    That is each change up to the ledger's log index, and the newest successful tick, but none after the ledger's time.
    """
    newest_ms = newest_tick(table, source, windows.timeline) or NEVER
    return Seen(stored.index, min(newest_ms, stored.at_ms))


def _changed_ticks(
    table: Table, job: JobKey, windows: DataWindows, index: int, readings: Sequence[Reading]
) -> dict[int, int]:
    """Return the ticks of a job whose data has changed after a log index, each with the index of its last change.

    An unchanged run counts only if it overlaps one of the `readings`.

    Cost: proportional to the job's known runs, or to all runs that have ended since, whichever is less.
    """
    if table.changed.get(job, 0) <= index:  # the job's last change is no later
        return {}
    rows = table.rows
    ticks: Collection[int] = table.past.within(job, NEVER, FOR_EVER)
    if len(ticks) > rows.index - index:  # the log entries since are fewer, so search the recent runs
        # An unfinished run may have ended before, and been retried.
        of_unfinished = {rows.runs[run_id].scheduled_at_ms for run_id in table.listing.newest(*job)}
        ticks = of_unfinished.union(ticks_ended_since(table, job, index))
    spans = (windows.timeline.within(one.after_ms, one.through_ms) for one in rewrites.since(table, *job, index))
    indexes = {tick_ms: changed_at(table, job, (tick_ms,), readings) for tick_ms in chain(ticks, *spans)}
    return {tick_ms: at for tick_ms, at in indexes.items() if at > index}


def _is_open(table: Table, key: AttemptKey) -> bool:
    """Return whether an attempt is still assigned or running. That of an ended run is not."""
    run_id, name, number = key
    run = table.rows.runs.get(run_id)
    instance = None if run is None else run.instance(name)
    attempt = None if instance is None else instance.open_attempt
    return attempt is not None and attempt.number == number
