"""What the owners of jobs should know about their schedules after an apply, in one sentence for all jobs concerned."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Iterator, Mapping, Sequence
from itertools import groupby, islice
from operator import itemgetter
from typing import Final

from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.timeline import Timeline
from agent.jobspec.timing import time_lists
from agent.leader.schedules.due_ticks import spec_of
from agent.runtable.indexes import families
from agent.runtable.rows.schedule_rows import OffReason, Schedule
from agent.runtable.table import Table
from agent.runtable.ticks import paused_dags, revisions, schedule_ticks
from agent.runtable.ticks.schedules import key_of
from agent.service.day_options import day_words, run_words
from agent.service.jobs.job_validation import warning_at
from agent.service.schedules.changes import ScheduleChangeView
from agent.service.schedules.status import TickFinder, count_ticks
from agent.util.text import listed
from agent.util.wording import worded

NAMED_MAX: Final = 10  # jobs that a note names
NO_EFFECT: Final = "the new revision has no effect, because another scheduler runs the job"
LOOKED_AT_MAX: Final = 100  # jobs whose first tick is computed

Before = Mapping[str, Schedule | None]
"""The schedules of jobs by name, as they were before an apply. None = the job had no schedule, or was not applied."""
WindowsOf = Callable[[str, str], Awaitable[DataWindows | None]]
"""Reads the windows of a job, by project and name. It is called only for the few jobs whose ticks a note names."""


def schedules_before(table: Table, project: str, names: Sequence[str]) -> Before:
    """Return the schedules of applied jobs."""
    rows = table.rows
    return {
        name: rows.schedules.get(key_of(project, name)) if families.definition(rows, project, name) else None
        for name in names
    }


async def schedule_notes(
    table: Table,
    project: str,
    before: Before,
    finder: TickFinder,
    changes: Mapping[str, ScheduleChangeView],
    windows_of: WindowsOf,
) -> tuple[str, ...]:
    """Return notes about the schedules of jobs that were just applied. changes: of those whose ticks have changed."""
    return (
        *_of_changes(changes),
        *await _of_schedules(table, project, before, finder, changes, windows_of),
        *_of_revisions(table, project, before),
        *_of_pauses(table, project, before),
        *_of_triggers(table, project, before),
    )


def _of_pauses(table: Table, project: str, before: Before) -> Iterator[str]:
    if names := [name for name in before if paused_dags.off_of(table.rows, key_of(project, name))]:
        yield f"paused DAGs (assets and other DAGs cannot trigger them until you run `job enable`): {_named(names)}"


def _of_triggers(table: Table, project: str, before: Before) -> Iterator[str]:
    """Name the disabled jobs that no note about schedules, DAGs or watchers covers."""
    rows = table.rows
    names = []
    for name in before:
        row = rows.triggered.get(key_of(project, name))
        if row is None or row.off is None or row.starts.target:
            continue
        if not rows.jobs[project][name].interval and key_of(project, name) not in rows.dags:
            names.append(name)
    if names:
        yield f"disabled jobs (resume them with `job enable`): {_named(names)}"


def _new_revisions(table: Table, project: str, before: Before) -> dict[str, bool]:
    """Return the scheduled jobs that have just got another revision, and whether that outdates their ticks."""
    return {
        name: revisions.has_effect(old, row.terms)
        for name, row in _rows(table, project, list(before)).items()
        if (old := before[name]) is not None and old.terms.revision != row.terms.revision and row.terms.scheduled
    }


def revision_warnings(table: Table, project: str, before: Before, blobs: Mapping[str, JobBlob]) -> tuple[Problem, ...]:
    """Return a warning for each job that was just applied with another revision, which outdates nothing."""
    idle = (name for name, outdates in _new_revisions(table, project, before).items() if not outdates and name in blobs)
    idle = (name for name in idle if not blobs[name].job.state)  # the reader warns of these
    return tuple(warning_at(blobs[name], "revision", NO_EFFECT) for name in idle)


def _of_revisions(table: Table, project: str, before: Before) -> Iterator[str]:
    if names := [name for name, outdates in _new_revisions(table, project, before).items() if outdates]:
        yield f"a new revision marked past days stale in {_named(names)}; `prime problems` shows how to repair them"


def _of_changes(changes: Mapping[str, ScheduleChangeView]) -> Iterator[str]:
    """Yield the notes of changed schedules, each once for all jobs that have it. Those with a replay come last."""
    boundaries: dict[str, list[str]] = {}
    for name, change in changes.items():
        boundaries.setdefault(change.notes[0], []).append(name)
    for text, names in islice(boundaries.items(), NAMED_MAX):
        yield f"{_named(names)}: {text}"
    if others := [name for names in islice(boundaries.values(), NAMED_MAX, None) for name in names]:
        yield f"more changed schedules (see `schedule list` for their next {worded('ticks')}): {_named(others)}"
    replayed = [name for name, change in changes.items() if change.replays]
    yield from (f"{name}: {text}" for name in replayed[:NAMED_MAX] for text in changes[name].notes[1:])
    if replayed[NAMED_MAX:]:
        yield f"more jobs with past days to load (see `prime job ticks JOB`): {_named(replayed[NAMED_MAX:])}"


async def _of_schedules(
    table: Table, project: str, before: Before, finder: TickFinder, changed: Container[str], windows_of: WindowsOf
) -> tuple[str, ...]:
    jobs = families.definitions(table.rows, project)
    scheduled = [name for name in before if name in jobs and jobs[name].interval]
    if not scheduled:
        return ()
    rows = _rows(table, project, scheduled)
    elsewhere = [name for name, row in rows.items() if row.off and row.off.reason is OffReason.NOT_TAKEN_OVER]
    disabled = [name for name, row in rows.items() if row.off and row.off.reason is OffReason.OPERATOR]
    notes = []
    if elsewhere:
        notes.append(
            f"these schedules will not run until you take them over from the other scheduler with `job enable`: "
            f"{_named(elsewhere)}"
        )
    if disabled:
        notes.append(f"disabled schedules (resume them with `job enable`): {_named(disabled)}")
    new = [
        name for name in rows if _is_new(before[name], rows[name]) and families.expanded(table.rows, project, [name])
    ]
    for text, names in groupby(sorted(_lists(rows)), itemgetter(0)):
        notes.append(f"{_named([name for _text, name in names])}: scheduled {text}")
    return (*await first_ticks(table, project, new, finder, windows_of, changed), *notes)


def _lists(rows: Mapping[str, Schedule]) -> Iterator[tuple[str, str]]:
    """Yield the end of each list of times in words, with its job."""
    intervals = ((row.terms.timetable.interval, name) for name, row in rows.items())
    return islice(((time_lists.shown(one), name) for one, name in intervals if time_lists.is_list(one)), LOOKED_AT_MAX)


def _is_new(before: Schedule | None, row: Schedule) -> bool:
    return (
        before is None or before.terms.timetable != row.terms.timetable or before.terms.obstacle != row.terms.obstacle
    )


async def first_ticks(
    table: Table,
    project: str,
    names: Sequence[str],
    finder: TickFinder,
    windows_of: WindowsOf,
    reported: Container[str] = (),
) -> tuple[str, ...]:
    """Return notes about the first ticks of schedules that are new, or were just changed or enabled.

    reported: jobs whose first tick another note has.
    """
    rows = _rows(table, project, names)
    obstacles: dict[str, list[str]] = {}
    for name, row in rows.items():
        if row.terms.obstacle:
            obstacles.setdefault(row.terms.obstacle, []).append(name)
    notes = [f"cannot schedule runs for {_named(jobs)}: {obstacle}" for obstacle, jobs in obstacles.items()]
    running = {name: row for name, row in rows.items() if row.runs and row.terms.timetable.interval}
    samples = {name: families.sample(table.rows, project, name) for name in running}

    def first_ms(name: str) -> int | None:
        row = table.rows.schedules[key_of(project, samples[name])]
        return finder.first_ms(row, schedule_ticks.mark_ms(table.rows, project, samples[name]))

    if len(running) > NAMED_MAX:
        notes.append(
            f"{len(running)} jobs are now scheduled; `schedule list --due 24h` shows their next {worded('ticks')}"
        )
        catching_up = [name for name, row in running.items() if row.terms.timetable.catch_up][:LOOKED_AT_MAX]
        behind = [name for name in catching_up if (at_ms := first_ms(name)) is not None and at_ms <= table.rows.time_ms]
        if behind:
            notes.append(f"catch_up will also run past ticks for some jobs, including {', '.join(behind[:NAMED_MAX])}")
    else:
        first = {name: first_ms(name) for name in running if name not in reported}
        now_ms = table.rows.time_ms
        notes += _of_each(running, first, {name: await windows_of(project, name) for name in first}, now_ms)
    return (*notes, *_of_former_catch_ups(table, project, rows, finder))


def _of_former_catch_ups(table: Table, project: str, rows: Mapping[str, Schedule], finder: TickFinder) -> Iterator[str]:
    """Yield notes about the schedules that still catch up on ticks which their present timetable would not run."""
    removed = []
    moved = []
    for name, row in rows.items():
        if not row.runs or not any(stretch.timetable.catch_up for stretch in row.earlier):
            continue
        oldest_ms = finder.undecided_ms(row, schedule_ticks.mark_ms(table.rows, project, name))
        if oldest_ms is None or oldest_ms > row.earlier[-1].until_ms:
            continue
        if not row.terms.timetable.catch_up:
            removed.append(name)
        elif not _keeps_due_ticks(row, oldest_ms):
            moved.append(name)
    if removed:
        yield (
            "ticks that were due before catch_up was removed will still run; use `job disable` and then `job enable` "
            f"to skip them: {_named(removed)}"
        )
    if moved:
        yield (
            "catch-up continues with the old schedule's due ticks, including some the new schedule lacks; to stop it, "
            f"apply without catch_up, and run `job disable` and then `job enable`: {_named(moved)}"
        )


def _keeps_due_ticks(row: Schedule, oldest_ms: int) -> bool:
    """Return whether the present timetable has the oldest and the newest due tick of the former ones."""
    if not row.terms.timetable.interval:
        return False
    last = row.earlier[-1]
    newest_ms = Timeline.of(spec_of(last.timetable)).latest_ms(last.until_ms) if last.timetable.interval else None
    present = Timeline.of(spec_of(row.terms.timetable))
    ends_ms = (oldest_ms, max(oldest_ms, newest_ms or oldest_ms))
    return all(present.latest_ms(tick_ms) == tick_ms for tick_ms in ends_ms)


def _of_each(
    rows: Mapping[str, Schedule],
    first: Mapping[str, int | None],
    windows: Mapping[str, DataWindows | None],
    now_ms: int,
) -> Iterator[str]:
    """Yield notes about the first tick of each schedule. first: these ticks, None = there is none."""
    following = [
        (run_words(windows[name], at_ms), name) for name, at_ms in first.items() if at_ms is not None and at_ms > now_ms
    ]
    if following:
        by_tick = groupby(sorted(following), itemgetter(0))
        notes = "; ".join(f"{tick} {', '.join(name for _tick, name in jobs)}" for tick, jobs in by_tick)
        yield f"first runs: {notes}"
    past = [
        f"{name} {count_ticks(rows[name].terms.timetable, at_ms, now_ms)} since {day_words(windows[name], at_ms)}"
        for name, at_ms in first.items()
        if at_ms is not None and at_ms <= now_ms
    ]
    if past:
        yield f"past runs starting now because of catch_up: {'; '.join(past)}"
    if ended := [
        name
        for name, at_ms in first.items()
        if at_ms is None and not time_lists.is_list(rows[name].terms.timetable.interval)
    ]:
        yield f"no more runs before the end_date: {_named(ended)}"


def _rows(table: Table, project: str, names: Sequence[str]) -> dict[str, Schedule]:
    """Return the schedules of jobs. A job may have been renamed meanwhile, or was stored while the cluster had none."""
    found = {name: table.rows.schedules.get(key_of(project, name)) for name in names}
    return {name: row for name, row in found.items() if row is not None}


def _named(names: Sequence[str]) -> str:
    return listed(names, NAMED_MAX)
