"""The doubtful ticks of a report, each with the commands that end the doubt."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.family_groups import family_of, names_in_command, shared_by
from agent.days.problems.problem_views import DoubtfulTickView
from agent.days.problems.report.repair_options import Remedy, needed_options
from agent.days.problems.scopes import Scope
from agent.days.problems.survey.survey import Census
from agent.days.problems.tick_ranges import Ticks, one_tick
from agent.jobspec.data_windows import DataDays, DataWindows
from agent.runtable.rows.tick_rows import Doubt, TickState
from agent.service.auth.reach import namespace_of
from agent.service.data_days import DataDayFinder
from agent.service.day_options import period_option
from agent.util.pacing import in_slices
from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, flags, positional
from agent.util.table_names import short_name
from agent.util.timestamps import moment, timestamp


async def doubts_in_scope(census: Census, scope: Scope, days: DataDayFinder) -> list[tuple[str, Doubt]]:
    """Return the doubts about the jobs and the days of a scope, each with its job, the newest first."""
    jobs = [path for path in census.doubts if scope.has(census.finder.table, path)]
    windows = await days.of_jobs(jobs if scope.days else ())
    found = []
    async for path in in_slices(jobs):
        for doubt in census.doubts[path]:
            is_selected = scope.days is None or windows.has(path, doubt.tick_ms, doubt.tick_ms, scope.days)
            if is_selected:
                found.append((path, doubt))
    return sorted(found, key=_newest_first)


def _newest_first(entry: tuple[str, Doubt]) -> tuple[int, str]:
    """Return the key that sorts doubts by their tick, the newest first, and then by their job."""
    job, doubt = entry
    return -doubt.tick_ms, job


async def grouped_doubts(
    finder: OpenTickFinder, doubts: Sequence[tuple[str, Doubt]], days: DataDayFinder, limit: int
) -> list[DoubtfulTickView]:
    """Return the first entries with one per family and tick, or nothing if no doubts merge."""
    groups = dict[tuple[str, int], list[tuple[str, Doubt]]]()
    async for path, doubt in in_slices(doubts):
        groups.setdefault((family_of(finder.table, path) or path, doubt.tick_ms), []).append((path, doubt))
    shown = list(groups.values())[:limit] if len(groups) < len(doubts) else []
    return [await doubt_entry(finder, *group[0], days, [path for path, _doubt in group]) for group in shown]


async def doubt_entry(
    finder: OpenTickFinder, path: str, doubt: Doubt, days: DataDayFinder, members: Sequence[str] = ()
) -> DoubtfulTickView:
    """Return a doubtful tick of a job as clients see it.

    A tick is doubtful if it has written far fewer rows than usual. The entry has the commands that load it again, and
    that accept the count. `members` are the jobs of the same family that share the entry.
    """
    names = names_in_command(finder.table, members or [path])
    success = one_tick(path, doubt.tick_ms, TickState.SUCCESS)
    project, job = success.key
    job_windows = await days.of_jobs([path])
    windows = job_windows.known.get(path)
    data = job_windows.of(path, doubt.tick_ms)
    day = _day_to_load(windows, data, doubt.tick_ms)
    exact_days = job_windows.span([path], doubt.tick_ms, doubt.tick_ms)  # None unless days select just this tick
    tick = period_option(*exact_days) if exact_days else f"--at {timestamp(doubt.tick_ms)}"
    reload = _reload(finder, success, day, names)
    if reload.command and len(names) < len(members):
        reload.advice.append("the command reloads every key; add `--partition KEY` to reload only some")
    view = DoubtfulTickView(
        project=project,
        namespace=namespace_of(finder.table, (project, job)),
        job=job,
        scheduled_at=moment(doubt.tick_ms),
        data=data,
        table=doubt.table,
        rows=doubt.rows,
        usual=doubt.usual,
        why=doubt_in_words(doubt, project),
        day=day,
        command=reload.command_line,
        remedy=reload.command,
        advice=reload.advice,
        dismiss_command=f"prime problems dismiss {' '.join(names)} --doubtful {tick} --reason TEXT",
    )
    return shared_by(finder.table, view, members)


def _reload(finder: OpenTickFinder, success: Ticks, day: date | None, names: Sequence[str]) -> Remedy:
    """Return the command that loads the day of a tick again with all below it, or only advice if there is no day."""
    if day is None:
        return Remedy(advice=["check its source; this run cannot be reloaded by a backfill"])
    selection = (*positional(*names), Argument("day", str(day)))
    remedy = Remedy(SuggestedCommand(Verb.BACKFILL, selection, flags("again", "downstream")))
    remedy.add_options(list(needed_options(finder, success)))  # `--older`, if a later day could be overwritten
    return remedy


def doubt_in_words(doubt: Doubt, project: str) -> str:
    """Return what is doubtful about a tick of a job in a project."""
    rows = "1 row" if doubt.rows == 1 else f"{doubt.rows:,} rows"
    rows += f" in a batch of {doubt.batch} runs" if doubt.batch else ""
    return f"{short_name(doubt.table, project)} got {rows}, usually at least {doubt.usual:,}"


def _day_to_load(windows: DataWindows | None, data: DataDays | None, tick_ms: int) -> date | None:
    """Return the day by which a backfill selects a tick. None for a job with state, which no backfill runs again."""
    if windows is None or windows.bundle.job.state:
        return None
    if data is None:  # without a window, the day on which the tick was due
        return moment(tick_ms).astimezone(windows.zone).date()
    return data.last
