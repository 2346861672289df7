"""Checks of `batch_size`, which promises that one long window writes the same data as its parts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.batch_templates import KEY, BatchTrial
from agent.jobspec.checks.compare_checks import windows_overlap
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import PluginError, Problem, SpecError
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.jobspec import JobSpec, NeedsTicks
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timeline import Timeline


def batch_problems(
    bundle: Bundle, assets: Mapping[str, bytes], file: str, scripts: Mapping[str, str] | None = None
) -> list[Problem]:
    """Return the problems of a job's `batch_size`. `scripts` has those in its `files`."""
    if not bundle.job.behavior.batch_size:
        return []
    if conflict := next(_conflicts(bundle), ""):
        return [Problem(file, 1, 1, KEY, f"{conflict}; remove batch_size")]
    try:
        trial = BatchTrial(bundle, assets, file)
    except (SpecError, PluginError) as error:
        return [Problem(file, 1, 1, KEY, f"the job cannot be rendered for a batch: {error}")]
    return batch_window_problems(bundle, file) + trial.errors() or trial.findings(scripts or {})


def is_fit_for_batches(bundle: Bundle, assets: Mapping[str, bytes]) -> bool:
    """Return whether a job with `batch_size` uses its whole window, and passes all checks without a finding."""
    return not batch_problems(bundle, assets, "") and BatchTrial(bundle, assets, "").uses_window


def batch_window_problems(bundle: Bundle, file: str) -> list[Problem]:
    """Return why a job's windows cannot be combined. Without an interval, only their length is checked."""
    if not bundle.job.behavior.batch_size:
        return []
    try:
        windows = DataWindows.of(bundle, Timeline.of(replace(bundle.job.schedule, end_date="")))
        if not windows.has_length:
            return [Problem(file, 1, 1, KEY, 'combines the windows of several ticks; add a window, such as "1d"')]
        overlaps = windows_overlap(windows)
    except ValueError, OverflowError:  # other checks report an invalid window or schedule
        return []
    message = "cannot combine windows that overlap; match the window size to the schedule, and use `lookback`"
    return [Problem(file, 1, 1, KEY, message)] if overlaps else []


def consumed_batches(jobs: Mapping[str, JobSpec]) -> Iterator[tuple[str, str, str]]:
    """Yield each job that consumes the return value of a batched job, with that job and the error message."""
    for consumer, job in jobs.items():
        for name in job.inputs or ():
            if name in jobs and jobs[name].behavior.batch_size:
                message = (
                    f"{consumer} consumes the return value of {name}, but a batch does not return a value per tick; "
                    f"pass the data through a table, or remove batch_size from {name}"
                )
                yield consumer, name, message


def _conflicts(bundle: Bundle) -> Iterator[str]:
    """Yield the features of a job that need a separate execution for each tick."""
    job = bundle.job
    tasks = tasks_of(job).values()
    if is_dag(job) or any("dbt" in (task.name, bundle.plugins[task.name].origin) for task in tasks):
        yield "is not supported for DAGs and dbt jobs"
    if not job.schedule.text:
        yield "has no effect without a schedule"
    per_tick = {
        "another job's return value": job.inputs,
        "`needs_ticks: latest` or `state`": job.state or job.behavior.needs_ticks is NeedsTicks.LATEST,
        "`depends_on_past`": job.behavior.depends_on_past,
        "`latest_only`": any(instance.latest_only for _path, instance in written_instances(job)),
        "an approval": any(task.approval for task in tasks),
        "an HTTP or command dependency": any(one.http or one.command for one in job.dependencies),
    }
    for feature, is_used in per_tick.items():
        if is_used:
            yield f"a job that uses {feature} must run one tick at a time"
