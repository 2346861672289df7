"""What a backfill does about the gaps in its days: it adds ticks, spares dismissed gaps, and names the others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

from agent.days.gaps.gap_days import GapDays
from agent.days.gaps.recorded_cover import idle_ticks, marked
from agent.days.repair.selection.request import Addition, Backfill, Selection
from agent.jobspec.coverage.gaps import GapCause, has_window, is_judged
from agent.jobspec.coverage.seams import window_of
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.intervals import rule_of
from agent.jobspec.timeline import AddedTick, Timeline
from agent.leader.schedules.timelines import span_start_ms
from agent.lineage.changes import ignores_changes
from agent.lineage.job_keys import job_of, path_of, record_of
from agent.lineage.times import Stretch
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import RANGES_MAX
from agent.runtable.rows.window_rows import ADDED_MAX, Added, NewTick
from agent.runtable.ticks import job_names
from agent.runtable.ticks.schedules import is_elsewhere
from agent.runtable.ticks.tick_record import is_outside
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices
from agent.util.time_sets import Periods, common, overlaps, union, without

_SPARE_RANGES: Final = 200  # of a tick record, for the results of the runs
_SECOND_MS: Final = 1000
_IDLE: Final = (GapCause.DISABLED, GapCause.OVERLAP, GapCause.EARLIER)
_DISMISSED: Final = "some of these days are dismissed gaps, which only `prime backfill --again` loads"

Note = Callable[[JobKey, str], None]


@dataclass(frozen=True, slots=True)
class _Job:
    """A job in a backfill.

    Attributes:
        windows: those that its runs get.
        gaps: None = it has no window, or needs only its latest tick.
        followed: the jobs that it runs after, the nearest first.
    """

    key: JobKey
    windows: DataWindows
    gaps: GapDays | None
    followed: list[JobKey]


class GapTicks:
    """The changes of one selection. Its methods raise Refusal, BlobError and ValueError."""

    def __init__(self, catalog: Catalog, days: Backfill, selection: Selection, now_ms: int, note: Note) -> None:
        """`note` records why the backfill cannot load all of its days for a job."""
        self._catalog = catalog
        self._table = catalog.table
        self._days = days
        self._selection = selection
        self._now_ms = now_ms
        self._note = note
        self._jobs: dict[JobKey, _Job | None] = {}
        self._new: dict[JobKey, list[AddedTick]] = {}
        self._uncovered: dict[GapDays, tuple[Periods, Periods]] = {}  # shared by jobs with the same ticks

    async def change_selection(self, selected: Mapping[JobKey, DataWindows]) -> None:
        """Add ticks to the selected jobs and to the jobs that run after them, and leave dismissed gaps out."""
        keys = dict.fromkeys(key for key in selected if key not in self._selection.excepted)
        async for key in in_slices(sorted(keys, key=self._depth)):
            job = await self._job(key, selected[key])
            if job is not None:
                await self._spare_dismissed(job)
                await self._add_ticks(job, is_selected=True)
                await self._pass_on(job, keys)

    async def _pass_on(self, job: _Job, selected: Mapping[JobKey, None]) -> None:
        """Give the new ticks of a job to the jobs that run after it. The selected ones get their turn later."""
        if not self._new.get(job.key):
            return
        for key in map(job_of, job_names.followers_of(self._table, path_of(job.key))):
            is_left_out = key in selected or key in self._selection.excepted
            follower = None if is_left_out else await self._job(key)
            if follower is not None and self._selection.reach.has_job(self._table, key):
                await self._add_ticks(follower, is_selected=False)
                await self._pass_on(follower, selected)

    def _depth(self, key: JobKey) -> int:
        return len(job_names.followed_jobs(self._table, path_of(key)))

    async def _job(self, key: JobKey, windows: DataWindows | None = None) -> _Job | None:
        """Return an applied job with a schedule, or None."""
        if key not in self._jobs:
            self._jobs[key] = None
            if self._catalog.applied(*key) is not None and path_of(key) in self._table.rows.records:
                windows = windows or DataWindows.of(await self._catalog.timing_of_runs(*key, again=self._days.again))
                gaps = GapDays.of(self._table, windows, self._days.first, self._days.last, self._now_ms)
                followed = list(map(job_of, job_names.followed_jobs(self._table, path_of(key))))
                self._jobs[key] = _Job(key, windows, gaps, followed)
        return self._jobs[key]

    # -- dismissed gaps ------------------------------------------------------------------------------------------------

    def _dismissed(self, job: _Job) -> Periods:
        """Return the time that the backfill must not load, because it is dismissed in a job or one that it follows."""
        if self._days.again:
            return ()
        return union(*(marked(record_of(self._table, key).dismissed_gaps) for key in (job.key, *job.followed)))

    async def _spare_dismissed(self, job: _Job) -> None:
        """Take the ticks out of the selection that would only load dismissed gaps."""
        dismissed = self._dismissed(job)
        if not dismissed or job.windows.latest:
            return
        if job.gaps is None:  # its gaps are the spans of its ticks
            spared = dismissed
        else:
            gaps = await asyncio.to_thread(job.gaps.periods, *_IDLE)
            wanted = self._spans_of(job, without(gaps, dismissed))
            spared = without(self._spans_of(job, common(gaps, dismissed)), wanted)
        idle = idle_ticks(self._table, path_of(job.key), NEVER, self._now_ms, is_incremental=False)
        spared = common(spared, union(*(spans for _cause, spans in idle)))
        selected = union(stretch.as_span() for stretch in self._selection.periods[job.key])
        if any(job.windows.timeline.bounds(*span) for span in common(selected, spared)):
            self._note(job.key, _DISMISSED)
            rest = without(selected, spared)
            self._selection.periods[job.key] = [Stretch(after_ms + 1, through_ms) for after_ms, through_ms in rest]

    def _spans_of(self, job: _Job, periods: Periods) -> Periods:
        """Return the spans of a job's ticks whose windows overlap some periods."""
        spans = (span for period in periods for span in job.windows.spans_overlapping(*period, self._now_ms))
        return union((first_ms - 1, last_ms) for first_ms, last_ms in spans)

    # -- new ticks -----------------------------------------------------------------------------------------------------

    async def _add_ticks(self, job: _Job, *, is_selected: bool) -> None:
        """Add the ticks that a job takes from the job that it follows, and those for its own gaps."""
        wanted = {tick.usual_ms: tick for tick in self._of_followed(job, is_selected=is_selected)}
        if is_selected and job.gaps is not None:
            for tick in await self._for_own_gaps(job, job.gaps):
                wanted.setdefault(tick.usual_ms, tick)
        wanted = {at_ms: tick for at_ms, tick in wanted.items() if not is_outside(self._table, path_of(job.key), at_ms)}
        is_unnamed_follower = bool(job.followed) and job.key not in self._selection.named_jobs
        if wanted and is_unnamed_follower and ignores_changes(self._table, job.key):
            self._note(job.key, "its gaps are not filled, because of `on_stale: ignore`; to fill them, name the job")
        elif wanted:
            newest_first = sorted(wanted.values(), reverse=True)
            await self._select(job, self._within_limits(job, self._at_free_times(job, newest_first)))

    def _of_followed(self, job: _Job, *, is_selected: bool) -> Iterator[AddedTick]:
        """Yield the added ticks of the followed job that a job lacks, with its own windows."""
        if not job.followed:
            return
        ticks = list(self._new.get(job.followed[0], ()))
        if is_selected:  # an earlier backfill may have left this job out
            start_ms, end_ms = job.windows.period(self._days.first, self._days.last)
            earlier = record_of(self._table, job.followed[0]).added
            of_days = (row for row in earlier if row.start_ms < end_ms and start_ms < max(row.end_ms, row.start_ms + 1))
            ticks += (AddedTick(row.tick_ms, row.usual_ms, row.start_ms, row.end_ms, row.location) for row in of_days)
        own = {tick.usual_ms for tick in job.windows.timeline.added}
        begun_ms = record_of(self._table, job.key).begun_ms  # it had other ticks until then
        dismissed = self._dismissed(job)
        bundle = job.windows.bundle
        for tick in ticks:
            if tick.usual_ms in own or tick.tick_ms <= begun_ms:
                continue
            window = tick.usual_ms, tick.usual_ms
            if has_window(bundle):
                window = window_of(Timeline.of(bundle.job.schedule), rule_of(bundle), tick.usual_ms)
            if without((window,), dismissed) or job.gaps is None:
                yield AddedTick(tick.tick_ms, tick.usual_ms, *window, job.windows.zone.key)

    async def _for_own_gaps(self, job: _Job, gaps: GapDays) -> list[AddedTick]:
        """Return the newest ticks for the `changed` gaps of a job, and note the gaps that get none."""
        if self._days.again:  # a day must be reloaded even if its tick moves to a neighbouring day
            gaps = gaps.after_reload(job.windows.timeline)
        if gaps not in self._uncovered:
            self._uncovered[gaps] = await asyncio.to_thread(_without_ticks, gaps)
        changed, left_out = self._uncovered[gaps]
        bundle = job.windows.bundle
        is_expected = bundle.job.behavior.expect_gaps and self._selection.periods[job.key]
        if left_out and not is_expected:
            cure = await asyncio.to_thread(gaps.cure, left_out)
            self._note(job.key, f"no window covers {gaps.words(left_out)}; {cure}, and then backfill")
        if not changed or await self._is_outside_key(job, gaps, changed):
            return []
        if not is_judged(bundle) or is_elsewhere(self._table.rows.schedules[path_of(job.key)].off):
            cure = "a backfill fills gaps only in jobs that have `needs_ticks: all` and are scheduled by prime"
            self._note(job.key, f"no run covers {gaps.words(changed)}, because its schedule or window changed; {cure}")
            return []
        wanted = without(changed, self._dismissed(job))
        if wanted != changed:
            self._note(job.key, _DISMISSED)
        wanted = await self._without_gaps_of_followed(job, wanted)
        missing = gaps.missing_ticks(wanted, self._now_ms)
        return await asyncio.to_thread(lambda: list(islice(missing, ADDED_MAX + 1)))

    async def _is_outside_key(self, job: _Job, gaps: GapDays, periods: Periods) -> bool:
        """Return whether a member lacks these periods only because they lie outside its key's dates."""
        if not job.windows.bundle.job.partition:
            return False
        ticks = await asyncio.to_thread(lambda: list(islice(gaps.missing_ticks(periods, self._now_ms), ADDED_MAX + 1)))
        return all(is_outside(self._table, path_of(job.key), tick.usual_ms) for tick in ticks)

    async def _without_gaps_of_followed(self, job: _Job, periods: Periods) -> Periods:
        """Return some gaps of a job without the time that the job which it follows lacks too."""
        for key in job.followed:
            followed = await self._job(key)
            if followed is None or followed.gaps is None:
                continue
            lacking = union(*await asyncio.to_thread(_without_ticks, followed.gaps))
            added = union((tick.start_ms, tick.end_ms) for tick in self._new.get(key, ()))
            if common(periods, without(lacking, added)):
                self._note(job.key, f"{key[1]} also has gaps in these days; backfill it too")
            return without(periods, without(lacking, added))
        return periods

    def _at_free_times(self, job: _Job, ticks: Iterable[AddedTick]) -> Iterator[AddedTick]:
        """Yield some ticks, each at its time or at the nearest earlier second without a tick or a known run."""
        taken: set[int] = set()

        def is_taken(at_ms: int) -> bool:
            is_tick = at_ms in taken or job.windows.timeline.latest_ms(at_ms) == at_ms
            return is_tick or bool(self._table.past.within(job.key, at_ms - 1, at_ms))

        for tick in ticks:
            tick_ms = tick.tick_ms
            while is_taken(tick_ms):
                tick_ms -= _SECOND_MS
            taken.add(tick_ms)
            yield tick._replace(tick_ms=tick_ms)

    def _within_limits(self, job: _Job, newest_first: Iterable[AddedTick]) -> list[AddedTick]:
        """Return the newest of some ticks for which the record of a job has room (P12).

        Until it has run, each series of new ticks takes two ranges of the record, which must forget no tick for that.
        """
        record = record_of(self._table, job.key)
        free_ranges = RANGES_MAX - _SPARE_RANGES - len(record.states.ends)
        found: list[AddedTick] = []
        for tick in newest_first:
            if len(record.added) + len(found) >= ADDED_MAX:
                cure = "load the older days with `prime job run --at`, and dismiss their gap"
                self._note(job.key, f"only the newest gaps are filled (at most {ADDED_MAX} ticks per job); {cure}")
                break
            is_apart = not found or job.windows.timeline.bounds(tick.tick_ms, found[-1].tick_ms) is not None
            free_ranges -= 2 * is_apart
            if found and free_ranges < 0:
                self._note(job.key, f"this backfill adds only the newest {len(found)} ticks; run it again for the rest")
                break
            found.append(tick)
        return found

    async def _select(self, job: _Job, ticks: list[AddedTick]) -> None:
        """Enter the new ticks of a job into the selection."""
        if not ticks:
            return
        self._new[job.key] = ticks
        loaded: Periods = ()
        if job.gaps is not None:
            whole = min(tick.start_ms for tick in ticks), max(tick.end_ms for tick in ticks)
            loaded = await asyncio.to_thread(job.gaps.loaded_within, whole)
        timeline = replace(job.windows.timeline, added=tuple(sorted((*job.windows.timeline.added, *ticks))))
        async for tick in in_slices(ticks):
            after_ms = span_start_ms(timeline, tick.tick_ms) or tick.tick_ms - 1
            new = NewTick(path_of(job.key), after_ms, Added(*tick))
            repeats = overlaps(loaded, tick.start_ms, tick.end_ms)
            self._selection.additions[job.key, tick.tick_ms] = Addition(new, repeats)
        if job.key in self._selection.periods:  # the ticks of other jobs follow by themselves
            spans = timeline.spans((), (tick.tick_ms for tick in ticks))
            self._selection.periods[job.key] = sorted([*self._selection.periods[job.key], *map(Stretch._make, spans)])


def _without_ticks(gaps: GapDays) -> tuple[Periods, Periods]:
    """Return the `changed` gaps of a job, and the `schedule` ones."""
    return gaps.periods(GapCause.CHANGED), gaps.periods(GapCause.SCHEDULE)
