"""What a changed schedule means for the ticks of a job. `job plan` and `job apply` both report it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import islice
from typing import Final, Protocol

import msgspec

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.coverage.gaps import has_window, is_judged
from agent.jobspec.coverage.present_windows import ALL_TICKS, corrected_spans, for_new_runs, with_past
from agent.jobspec.coverage.seams import window_of
from agent.jobspec.data_windows import DataDays, DataWindows, data_of
from agent.jobspec.intervals import rule_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.timeline import BEGINNING_MS, END_MS, FOLLOWED_MAX, FormerWindow, Part, Timeline, reaching_back
from agent.jobspec.timing import time_lists
from agent.leader.schedules.due_ticks import spec_of
from agent.leader.schedules.timelines import timeline_of
from agent.runtable.rows.schedule_rows import ScheduleTerms
from agent.runtable.rows.tick_rows import WROTE, Span, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, revisions
from agent.runtable.ticks.schedules import key_of
from agent.runtable.ticks.tick_record import period_of
from agent.service.day_options import days_option, run_words
from agent.service.schedules.terms import terms_of
from agent.util.timestamps import milliseconds, moment, timestamp

AT_A_TIME: Final = 200  # jobs that are looked up in the table before other requests get their turn
LEFT_MAX: Final = 5  # ranges of ticks that waited for a job which is no longer followed


class AppliedJobs(Protocol):
    """The jobs as they are before an apply."""

    @property
    def table(self) -> Table:
        """The run table."""

    async def windows(self, project: str, name: str) -> DataWindows | None:
        """Return the windows of a job, or None if they cannot be read."""


class FirstWindowView(msgspec.Struct, frozen=True):
    """An incremental window of unusual length. `usual_start`: where the new schedule alone would begin it."""

    start: datetime
    end: datetime
    usual_start: datetime


class TicksToReplayView(msgspec.Struct, frozen=True):
    """Past ticks that get no run by the schedule, and the command that runs them.

    - `reason`: `added` by an earlier `start_date`, or `unfollowed`: they waited for the job in the old `after`.
    """

    first: datetime
    last: datetime
    count: int
    reason: str
    command: str


class ScheduleChangeView(msgspec.Struct, frozen=True):
    """What a changed schedule means for the ticks of a job.

    - `last_old_tick`, `first_new_tick`: null if there is none.
    - `first_window`: that of the first new tick; null unless it is incremental and longer or shorter than usual.
    - `last_old_data`, `first_new_data`: the days of the data of these two ticks; null without a window.
    - `notes`: all this in sentences.
    """

    last_old_tick: datetime | None
    first_new_tick: datetime | None
    first_window: FirstWindowView | None
    replays: list[TicksToReplayView]
    notes: list[str]
    last_old_data: DataDays | None = None
    first_new_data: DataDays | None = None


@dataclass(frozen=True, slots=True)
class _Change:
    """A job whose ticks an apply changes.

    Attributes:
        later: the timetable from now on; None = there is none.
        only_dates: nothing but `start_date` and `end_date` changes.
        left: ticks that wait for a job which this one no longer follows.
    """

    job: JobSpec
    old: Timeline
    later: Part | None
    only_dates: bool
    left: Sequence[Span]


async def schedule_changes(
    catalog: AppliedJobs, project: str, jobs: Sequence[JobSpec], presets: Mapping[str, Mapping[str, str]], now_ms: int
) -> dict[str, ScheduleChangeView]:
    """Return what it means to apply these jobs now, for those whose ticks change. Without tick records it is empty."""
    table = catalog.table
    scheduled = [job for job in jobs if key_of(project, job.name) in table.rows.records]
    planned = (
        await asyncio.to_thread(lambda: {key_of(project, job.name): terms_of(project, job) for job in jobs})
        if scheduled
        else {}
    )
    found: dict[str, ScheduleChangeView] = {}
    for first in range(0, len(scheduled), AT_A_TIME):
        changes = [_change(table, project, job, planned, now_ms) for job in scheduled[first : first + AT_A_TIME]]
        with_windows = [await _with_former_window(catalog, project, one, now_ms) for one in changes if one is not None]
        found |= await asyncio.to_thread(dict, _views(project, with_windows, presets, now_ms))
    return found


async def _with_former_window(catalog: AppliedJobs, project: str, change: _Change, now_ms: int) -> _Change:
    """Return a change whose old ticks keep the window that the job has now, as they will after the apply."""
    applied = await catalog.windows(project, change.job.name)
    if applied is None or not has_window(applied.bundle):
        return change
    windows = (*change.old.windows, FormerWindow(now_ms, rule_of(applied.bundle)))
    return replace(change, old=replace(change.old, windows=windows))


def _change(
    table: Table, project: str, job: JobSpec, planned: Mapping[str, ScheduleTerms], now_ms: int
) -> _Change | None:
    key = key_of(project, job.name)
    rows = table.rows
    if key not in rows.records:  # it was renamed meanwhile
        return None
    before = period_of(table, rows.schedules[key].terms)
    after = period_of(table, planned[key])
    if before == after:
        return None
    terms = planned[key]
    for _ in range(FOLLOWED_MAX):
        followed = terms.after if terms.after in planned else job_names.meant(table, terms.after)
        if followed not in planned and followed not in rows.schedules:
            break
        terms = planned.get(followed) or rows.schedules[followed].terms
    later = Part(spec_of(terms.timetable), now_ms, END_MS) if terms.timetable.interval else None
    try:
        old = timeline_of(table, project, job.name)
    except ValueError:  # as in `_views`
        return None
    kinds = {(period.timetable.interval, period.timetable.location, period.after) for period in (before, after)}
    left = (span for span in rows.records[key].states.within() if span.state is TickState.FOLLOWING)
    return _Change(job, old, later, len(kinds) == 1, list(islice(left, LEFT_MAX)))


def _views(
    project: str, changes: Sequence[_Change], presets: Mapping[str, Mapping[str, str]], now_ms: int
) -> Iterator[tuple[str, ScheduleChangeView]]:
    for change in changes:
        try:
            view = _view(project, change, presets, now_ms)
        except ValueError:  # the old schedule has a time zone that this host lacks, and the apply may correct that
            continue
        if view is not None:
            yield change.job.name, view


def _view(
    project: str, change: _Change, presets: Mapping[str, Mapping[str, str]], now_ms: int
) -> ScheduleChangeView | None:
    """Return what a change means; None = no tick up to the next one changes, and only dates do."""
    old = change.old
    later = change.later
    new = reaching_back((*old.cut(BEGINNING_MS, now_ms), *([] if later is None else [later])))
    new = replace(old, parts=new.parts)
    last_ms = old.regular.latest_ms(now_ms)
    first_ms = new.next_ms(now_ms)
    oldest_ms = old.next_ms(BEGINNING_MS)
    added_ms = now_ms if oldest_ms is None else min(now_ms, oldest_ms - 1)
    past = [(BEGINNING_MS, added_ms, "added"), *((one.after_ms, one.through_ms, "unfollowed") for one in change.left)]
    replays = [found for ticks in past if (found := _replay(project, change.job.name, new, *ticks)) is not None]
    if change.only_dates and first_ms == old.next_ms(now_ms) and not replays:
        return None
    window = None
    seam = ""
    windows = planned_windows(project, change.job, presets, new)
    if windows is not None and later is not None and first_ms is not None and last_ms is not None:
        seam = _between(windows, last_ms, later, first_ms)
    is_incremental = windows is not None and rule_of(windows.bundle).is_incremental
    if later is not None and first_ms is not None and is_incremental:
        start_ms = new.regular.previous_ms(first_ms)
        usual_ms = later.before_ms(first_ms)
        if start_ms is not None and start_ms != usual_ms:
            window = FirstWindowView(moment(start_ms), moment(first_ms), moment(usual_ms))
    last, first = (None if at_ms is None else moment(at_ms) for at_ms in (last_ms, first_ms))
    last_data, first_data = (None if at_ms is None else data_of(windows, at_ms) for at_ms in (last_ms, first_ms))
    old_tick = (
        "the old schedule never ran" if last_ms is None else f"the last old run is at {run_words(windows, last_ms)}"
    )
    new_tick = "and no run follows" if first_ms is None else f"the first new one at {run_words(windows, first_ms)}"
    if later is not None and time_lists.is_list(later.spec.interval):
        passed = Timeline.of(later.spec).count(new.latest_ms(now_ms) or BEGINNING_MS, now_ms)
        seam += f"; listed times in between that have passed and will not run: {passed}" if passed else ""
    replays = [_by_days(f"{project}/{change.job.name}", one, windows) for one in replays]
    notes = [f"{old_tick}, {new_tick}{_of_window(window)}{seam}", *(_of_replay(one, windows) for one in replays)]
    return ScheduleChangeView(last, first, window, replays, notes, last_data, first_data)


def planned_windows(
    project: str, job: JobSpec, presets: Mapping[str, Mapping[str, str]], ticks: Timeline | None = None
) -> DataWindows | None:
    """Return the windows of a job that need not be applied, None if unknown. ticks: if not those of its schedule."""
    parts = ticks.parts if ticks is not None else ()
    job = replace(job, schedule=parts[-1].spec) if parts else job
    try:
        return DataWindows.of(with_past(timing_bundle(job, project, "", presets), ticks or Timeline()))
    except ValueError:  # the checks of the job report the reason
        return None


def _replay(
    project: str, job: str, timeline: Timeline, after_ms: int, through_ms: int, reason: str
) -> TicksToReplayView | None:
    extent = timeline.extent(after_ms, through_ms)
    if extent is None:
        return None
    first_ms, last_ms, count = extent
    command = f"prime replay create {job} {timestamp(first_ms)} {timestamp(last_ms)} --reprocess none -p {project}"
    return TicksToReplayView(moment(first_ms), moment(last_ms), count, reason, command)


def _by_days(job: str, ticks: TicksToReplayView, windows: DataWindows | None) -> TicksToReplayView:
    """Return past ticks with a backfill as their command, if some days select exactly these ticks."""
    if windows is None or windows.latest:
        return ticks
    rule = rule_of(windows.bundle)  # these ticks have never run, so a backfill corrects their windows
    of_backfill = for_new_runs(windows.timeline, rule, corrected_spans(windows.timeline, rule, ALL_TICKS, ALL_TICKS))
    days = days_option(
        DataWindows.of(with_past(windows.bundle, of_backfill)), milliseconds(ticks.first), milliseconds(ticks.last)
    )
    if days is None:
        return ticks
    command = f"prime backfill {job} {days}"
    return msgspec.structs.replace(ticks, command=f"{command} --older" if windows.kind.may_need_older else command)


def _between(windows: DataWindows, last_ms: int, later: Part, first_ms: int) -> str:
    """Say whether the first new window repeats data or leaves a gap, if the windows of the new ticks meet."""
    _last_start_ms, last_end_ms = windows.at(last_ms)
    start_ms, end_ms = windows.at(first_ms)
    _usual_start_ms, usual_end_ms = window_of(Timeline((later,)), rule_of(windows.bundle), later.before_ms(first_ms))
    meets_usually = rule_of(windows.bundle).is_incremental or usual_end_ms == start_ms
    hours = round((start_ms - last_end_ms) / 3_600_000, 3)
    if not (hours and meets_usually and windows.has_length and start_ms < end_ms):
        return ""
    if hours < 0:
        return f"; its window repeats {-hours:g}h of data"
    cure = ", so backfill that time" if is_judged(windows.bundle) else ""
    return f"; no window covers the {hours:g}h between them{cure}"


def _of_window(window: FirstWindowView | None) -> str:
    if window is None:
        return ""
    own, usual = ((window.end - start).total_seconds() / 3600 for start in (window.start, window.usual_start))
    length = "longer" if own > usual else "shorter"
    return f"; its incremental window is {length} than usual ({round(own, 3):g}h, not {round(usual, 3):g}h)"


def _of_replay(ticks: TicksToReplayView, windows: DataWindows | None) -> str:
    number = "1 past run" if ticks.count == 1 else f"{ticks.count} past runs"
    if data := data_of(windows, milliseconds(ticks.first), milliseconds(ticks.last)):
        number += f" covering {data.label}"
    why = "the earlier start_date adds" if ticks.reason == "added" else "the former upstream job has not finished"
    return f"{why} {number}, which the schedule will not start; use `{ticks.command}`"


def ticks_with_data(table: Table, project: str, name: str, terms: ScheduleTerms) -> int:
    """Return how many ticks keep their data after a change of a job; 0 if its revision changes or could do nothing."""
    key = key_of(project, name)
    row = table.rows.schedules.get(key)
    if row is None or key not in table.rows.records:
        return 0
    if row.terms.revision != terms.revision or not revisions.has_effect(row, terms):
        return 0
    spans = [span for span in table.rows.records[key].states.within() if span.state in WROTE]
    try:
        timeline = timeline_of(table, project, name)
        return sum(timeline.count(span.after_ms, span.through_ms) for span in spans)
    except ValueError:  # the old schedule has a time zone that this host lacks, and the apply may correct that
        return 0
