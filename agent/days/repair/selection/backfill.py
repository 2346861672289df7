"""The ticks that a backfill selects: those with the data of some days."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Final

from agent.days.repair.selection.cursors import (
    is_stopped_by_operator,
    needs_first_load,
    select_batch_readers,
    with_batches,
)
from agent.days.repair.selection.gap_ticks import GapTicks
from agent.days.repair.selection.request import Backfill, RepairRequest, Selection, named_jobs
from agent.days.stale.tick_links import parts
from agent.errors import Refusal
from agent.jobspec.cron_entries import NOT_REPEATED
from agent.jobspec.data_windows import DataWindows
from agent.lineage.job_keys import has_entries, has_record, path_of
from agent.lineage.times import Stretch
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.tick_record import withheld
from agent.service.auth.reach import Reach
from agent.service.day_options import period_option
from agent.service.job_groups import listed_jobs
from agent.service.jobs.catalog import Catalog
from agent.util.pacing import in_slices

_FILL: Final = 0.9  # the share of the limit that a suggested period uses, because some days have more ticks
_RANGES: Final = 8  # suggested periods
_HAS_STATE: Final = (
    "a job with `state` cannot be backfilled by day; to rewind it, use `prime job state JOB --set JSON --reason TEXT`"
)
_DISABLED: Final = "left out because it is disabled; its tables may be empty, so name it to run its first load"


async def select_days(catalog: Catalog, request: RepairRequest, now_ms: int, reach: Reach) -> Selection:
    """Return what a backfill selects. reach: the jobs that may run. Raises Refusal, BlobError."""
    table = catalog.table
    choice = request.choice
    days = request.backfill
    readable = Reach.of(request.rights)
    assert days is not None
    if days.first > days.last:
        raise Refusal("invalid", f"the first day {days.first} is after the last day {days.last}", 422)
    excepted = set(choice.called(table, readable, choice.excepted))
    selection = Selection(excepted=excepted, reach=reach, named_jobs=named_jobs(table, request))
    ticks = _DayTicks(days, now_ms)
    windows: dict[JobKey, DataWindows] = {}
    async for key in in_slices(choice.with_excepted(table, readable, reach)):
        if not has_record(table, key):  # it has never had a schedule
            if choice.jobs:  # the request names its jobs, so say why this one is missing
                ticks.note(key, "no schedule, so no days to load; use `prime job run`, with --day if it has a window")
            continue
        if has_entries(table, key):
            ticks.note(key, f"left out, because {NOT_REPEATED}")
            continue
        try:
            windows[key] = DataWindows.of(await catalog.timing_of_runs(*key, again=days.again))
            await _select_job(catalog, key, windows[key], ticks, selection)
        except ValueError as error:
            if key not in excepted:
                raise Refusal("invalid", f"the window of {key[1]}: {error}; leave it out with --except", 422) from error
    await _check_size(days, selection, windows)
    try:
        await GapTicks(catalog, days, selection, now_ms, ticks.note).change_selection(windows)
    except ValueError as error:
        raise Refusal("invalid", f"cannot compute the gaps in these days: {error}", 422) from error
    await select_batch_readers(catalog, selection)  # the jobs that take the rows of a first load
    selection.notes = ticks.notes(table, excepted) + choice.empty_set_notes(table, readable)
    return selection


async def _check_size(days: Backfill, selection: Selection, windows: Mapping[JobKey, DataWindows]) -> None:
    """Reject a backfill with too many ticks before any is planned, and suggest periods that fit."""
    jobs = selection.periods.keys() - selection.excepted
    alike = Counter((windows[key], tuple(selection.periods[key])) for key in jobs if selection.periods[key])
    total = 0
    daily = 0.0
    async for (own, periods), job_count in in_slices(alike.items()):
        ticks = job_count * sum(own.timeline.count(*period.as_span()) for period in periods)
        total += ticks
        daily += ticks / (1 + (periods[-1].last_ms - periods[0].first_ms) // 86_400_000)
    if total <= TICKS_MAX:
        return
    cure = "choose fewer jobs"
    if length := int(_FILL * TICKS_MAX / daily):
        firsts = [days.first + timedelta(day) for day in range(0, (days.last - days.first).days + 1, length)[:_RANGES]]
        lasts = [min(days.last, first + timedelta(length - 1)) for first in firsts]
        ranges = ", ".join(map(period_option, firsts, lasts, strict=True))
        cure += f", or split it: {ranges}" + (", and so on" if lasts[-1] < days.last else "")
    raise Refusal("too_many_ticks", f"a backfill can have at most {TICKS_MAX} runs, not {total}; {cure}", 422)


async def _select_job(
    catalog: Catalog, key: JobKey, windows: DataWindows, ticks: _DayTicks, selection: Selection
) -> None:
    """Add the ticks of one scheduled job to a selection. Raises ValueError if its window cannot be computed."""
    if needs_first_load(catalog.table, key):  # a job with state that has never run gets one run
        if is_stopped_by_operator(catalog.table, key) and key not in selection.named_jobs:
            ticks.note(key, _DISABLED)
            selection.periods[key] = []
            return
        selection.periods[key] = ticks.newest_due(key, windows)
        selection.first_loads.add(key)
        return
    periods = ticks.of(key, windows)
    # A job without a window that needs all ticks may take the values of a job with state. It then runs only where that
    # job has run.
    if not windows.has_length and not windows.latest:
        periods = await with_batches(catalog, key, periods)
    selection.periods[key] = periods
    history = withheld(catalog.table, path_of(key))
    if key not in selection.named_jobs and any(any(parts(history, *one.as_span())) for one in periods):
        ticks.note(key, "a new key's history is left out, because of `on_stale: ignore`; to run it, name the job")
        selection.narrow(
            key, [Stretch(after_ms + 1, through_ms) for after_ms, through_ms in parts(history, inside=False)]
        )


@dataclass(slots=True)
class _DayTicks:
    """Finds the ticks of one job after another. lacking: the jobs that lack some of the days, by the reason."""

    days: Backfill
    now_ms: int
    lacking: dict[str, list[JobKey]] = field(default_factory=lambda: defaultdict(list))

    def of(self, key: JobKey, windows: DataWindows) -> list[Stretch]:
        """Return the due ticks with data of the days. Of a job that needs only its latest tick, return that one."""
        bundle = windows.bundle
        if bundle.job.state:  # it continues from its state, and has no days
            self.note(key, _HAS_STATE)
            return []
        if windows.latest and not windows.kind.is_dated:  # each logical date of a DAG runs
            return self.newest_due(key, windows)
        start_ms, end_ms = windows.period(self.days.first, self.days.last)
        if not windows.timeline.limits:  # the days outside a key's dates are not wanted
            self._note_early_days(key, windows, start_ms)
            self._note_late_days(key, windows, end_ms)
        return [Stretch(*span) for span in windows.spans_of_days(self.days.first, self.days.last, self.now_ms)]

    def note(self, key: JobKey, reason: str) -> None:
        """Record why the backfill cannot load all of its days for a job."""
        if key not in self.lacking[reason][-1:]:
            self.lacking[reason].append(key)

    def notes(self, table: Table, excepted: set[JobKey]) -> list[str]:
        """Return one sentence for each recorded reason, with its jobs. Excepted jobs are not mentioned."""
        notes = []
        for reason, keys in self.lacking.items():
            if names := listed_jobs(table, (key for key in keys if key not in excepted)):
                notes.append(f"{names}: {reason}")
        return notes

    def newest_due(self, key: JobKey, windows: DataWindows) -> list[Stretch]:
        """Return the newest due tick of a job as a period, whichever days it has."""
        tick_ms = windows.timeline.latest_ms(self.now_ms)
        if tick_ms is None:
            self.note(key, "the first run is not due yet")
            return []
        return [Stretch(tick_ms, tick_ms)]

    def _note_early_days(self, key: JobKey, windows: DataWindows, start_ms: int) -> None:
        """Note if the backfill begins before a job's data: it asks for March 1, and the first tick has March 3."""
        first_ms = windows.timeline.next_ms(-1)
        if first_ms is None:  # the job has no tick at all
            return
        first_day, _last_day = windows.days(first_ms)
        if windows.has_length:  # without a window, only the days can be compared
            data_start_ms, _data_end_ms = windows.at(first_ms)
            begins_later = data_start_ms > start_ms
        else:
            begins_later = first_day > self.days.first
        if begins_later:
            remedy = "for earlier days, set an earlier schedule.start_date (`start=` in Python)"
            self.note(key, f"the data begins on {first_day}; {remedy}")

    def _note_late_days(self, key: JobKey, windows: DataWindows, end_ms: int) -> None:
        """Note if the backfill ends after a job's data: it asks for today, which is due tomorrow or never."""
        next_ms = windows.timeline.next_ms(self.now_ms)
        if next_ms is not None:  # the schedule goes on
            data_start_ms, _data_end_ms = windows.at(next_ms)
            if data_start_ms < end_ms:
                next_day, _last_day = windows.days(next_ms)
                self.note(key, f"days from {next_day} onwards are not due yet")
            return
        last_ms = windows.timeline.latest_ms(self.now_ms)
        if last_ms is None:  # it has never had a tick
            return
        _first_day, last_day = windows.days(last_ms)
        if last_day < self.days.last:
            self.note(key, f"the schedule's last run covers {last_day}")
