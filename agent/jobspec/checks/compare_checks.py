"""Whether a job can have `compare_data`: each run must replace the data of its own window, and describe it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import pairwise
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import Problem
from agent.jobspec.instances import task_path, tasks_of
from agent.jobspec.jobspec import NeedsTicks, TaskSpec
from agent.jobspec.python_calls import is_dag
from agent.jobspec.render.compile import raw_config
from agent.jobspec.timeline import BEGINNING_MS, END_MS, Timeline

KEY: Final = "behavior.compare_data"
_COMPARED_WINDOWS: Final = 32  # the first ones of a schedule, which stand for all


def compare_problems(bundle: Bundle, file: str) -> list[Problem]:
    """Return the first reason why a job cannot have its key `compare_data`, as a list."""
    if not bundle.job.behavior.compare_data:
        return []
    reason = next(_contradictions(bundle), "")
    return [Problem(file, 1, 1, KEY, reason)] if reason else compare_window_problems(bundle, file)


def compare_window_problems(bundle: Bundle, file: str) -> list[Problem]:
    """Return why the windows of a job do not fit its key. Without an interval, only their length is checked."""
    if not bundle.job.behavior.compare_data:
        return []
    try:
        endless = Timeline.of(replace(bundle.job.schedule, end_date=""))
        reason = _misfit(DataWindows.of(bundle, endless))
    except ValueError, OverflowError:  # other checks report an invalid window or schedule
        return []
    return [Problem(file, 1, 1, KEY, reason)] if reason else []


def runs_sql(bundle: Bundle, task: TaskSpec) -> bool:
    """Return whether a task or a step has the plugin `sql`, or a copy of it."""
    return bundle.plugins[task.name].origin == "sql"


def _contradictions(bundle: Bundle) -> Iterator[str]:
    """Yield what speaks against the key, each with its cure."""
    job = bundle.job
    if is_dag(job):
        yield "is not supported for DAGs, because their tasks report no data; remove this key"
    if any("dbt" in (task.name, bundle.plugins[task.name].origin) for task in tasks_of(job).values()):
        yield "is not supported for dbt jobs; set it on the jobs that load the dbt sources"
    if not job.schedule.text:
        yield "requires a schedule; set schedule.interval or schedule.after, or remove the key"
    if job.state:
        yield "conflicts with `state`, where each run continues from the last and is never rerun; remove this key"
    if job.behavior.needs_ticks is NeedsTicks.LATEST:
        yield (
            "conflicts with `needs_ticks: latest`, where each run replaces all data; "
            "remove this key, or set `needs_ticks: all` if each run loads its own window"
        )
    for task in tasks_of(job).values():
        if runs_sql(bundle, task):
            yield from _lacks_of_sql(bundle, task)


def _lacks_of_sql(bundle: Bundle, task: TaskSpec) -> Iterator[str]:
    config = raw_config(bundle, task)
    meanings = {"TABLE": "the table that it writes", "COMPARE": "a query that selects the rows of the run's window"}
    lacking = [f"{key} ({meaning})" for key, meaning in meanings.items() if not config.get(key, "").strip()]
    if lacking:
        yield f"the sql task requires {' and '.join(lacking)} in {task_path(task)}.config"


@lru_cache(maxsize=1024)
def _misfit(windows: DataWindows) -> str:
    """Return why the runs of a job with these windows cannot be compared, or ""."""
    if not windows.has_length:
        return 'needs a window, because it compares two runs over the same period; add a window, such as "1d"'
    if windows_overlap(windows):
        cure = 'match the window size to the schedule interval, such as "1d" for a daily job, and use `lookback`'
        return f"consecutive windows overlap, so one run can change another run's data; {cure}"
    return ""


def windows_overlap(windows: DataWindows) -> bool:
    """Return whether any of a schedule's first windows overlaps the next one."""
    periods = map(windows.at, windows.timeline.listed(BEGINNING_MS, END_MS, _COMPARED_WINDOWS))
    return any(start_ms < end_ms for (_, end_ms), (start_ms, _) in pairwise(periods))
