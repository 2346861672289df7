"""Warnings about windows that need two jobs of a project folder: a job and the one that it waits for, or runs after."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from agent.jobspec import bundle as bundles
from agent.jobspec.awaited import unawaited_ticks
from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.checks.window_checks import window_warnings
from agent.jobspec.data_windows import Bounds, DataWindows
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.jobspec import JobSpec, ScheduleSpec
from agent.project.folder import Folder
from agent.util.text import listed
from agent.util.timestamps import milliseconds, timestamp

if TYPE_CHECKING:
    from agent.runtable.indexes.job_graph import JobGraph

TRIED: Final = 2  # ticks of each job
SETTLED: Final = timedelta(days=400)  # after the start of a job, when its window has upstream ticks all through
_EARLIEST: Final = "2025-01-01"


def between_windows(
    folder: Folder, project: str, jobs: Mapping[str, tuple[str, ParsedJob]], graph: JobGraph
) -> Iterator[Problem]:
    """Yield the warnings. jobs: the valid ones by name, with the paths of their files."""
    specs = {name: parsed.job for name, (_path, parsed) in jobs.items() if parsed.job is not None}
    timed = {name: _timing(folder, project, spec, specs) for name, spec in specs.items()}
    windows = {name: _endless(bundle) for name, bundle in timed.items() if bundle.job.schedule.interval}
    for name, own in windows.items():
        path, parsed = jobs[name]
        found = window_warnings(timed[name], datetime.now(UTC), path) if specs[name].schedule.after else []
        above = (other for owner, other in graph.upstreams((project, name)) if owner == project and other in windows)
        if not specs[name].behavior.wait_for_window:
            found += _unawaited(path, own, {other: windows[other] for other in above if not windows[other].latest})
        yield from (relocate(problem, path, parsed.positions) for problem in found)


def _timing(folder: Folder, project: str, spec: JobSpec, specs: Mapping[str, JobSpec]) -> Bundle:
    """Return a bundle with what decides about a job's ticks and windows."""
    window = spec.task.window
    preset = bundles.find_preset(folder.presets, window.preset) if window is not None else None
    job = replace(bundles.with_window_rules(spec), schedule=_followed(project, spec.schedule, specs))
    return Bundle(job=job, project=project, namespace="", plugins={}, preset=preset.window if preset else None)


def _followed(project: str, schedule: ScheduleSpec, specs: Mapping[str, JobSpec]) -> ScheduleSpec:
    """Return the schedule that gives a job its ticks, as far as the folder has it."""
    seen = set()
    while (name := schedule.after.removeprefix(f"{project}/")) in specs and name not in seen:
        seen.add(name)
        schedule = specs[name].schedule
    return schedule


def _endless(bundle: Bundle) -> DataWindows:
    """Return the windows of a job as if it had no end, so that the result does not depend on today's date."""
    return DataWindows.of(replace(bundle, job=replace(bundle.job, schedule=replace(bundle.job.schedule, end_date=""))))


def _unawaited(path: str, own: DataWindows, upstreams: Mapping[str, DataWindows]) -> list[Problem]:
    """Return one warning if a job does not wait for all upstream ticks with data of its window."""
    lacking = {name: found for name, other in upstreams.items() if (found := _example(own, other)) is not None}
    if not lacking:
        return []
    name, (tick_ms, (first_ms, _last_ms)) = next(iter(lacking.items()))
    message = (
        f"runs do not wait for all ticks of {listed(lacking)} with data of this window (the run of "
        f"{timestamp(tick_ms)} lacks {name} {timestamp(first_ms)}); write `behavior.wait_for_window: true`"
    )
    return [Problem(path, 1, 1, "task.window", message, Severity.WARNING)]


@lru_cache(maxsize=4096)
def _example(own: DataWindows, upstream: DataWindows) -> tuple[int, Bounds] | None:
    """Return a tick of a job, and the upstream ticks that it reads without waiting for them. None = there are none."""
    start = max(_EARLIEST, *(each.bundle.job.schedule.start_date for each in (own, upstream)))
    try:
        tick_ms: int | None = milliseconds(datetime.fromisoformat(start).replace(tzinfo=UTC) + SETTLED)
        for _ in range(TRIED):
            tick_ms = tick_ms and own.timeline.next_ms(tick_ms)
            if tick_ms and (ticks := unawaited_ticks(own, upstream, tick_ms)):
                return tick_ms, ticks
    except (ValueError, OverflowError):  # the window leaves the calendar, which other checks report
        return None
    return None
