"""Checks of `batch_size`, which promises that one long window writes the same data as its parts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.batch_templates import template_findings
from agent.jobspec.checks.compare_checks import windows_overlap
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.errors import PluginError, Problem, SpecError
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.jobspec import NeedsTicks
from agent.jobspec.python_calls import is_dag
from agent.jobspec.timeline import Timeline

KEY: Final = "behavior.batch_size"


def batch_problems(bundle: Bundle, assets: Mapping[str, bytes], file: str) -> list[Problem]:
    """Return the errors and warnings about a job's `batch_size`."""
    if not bundle.job.behavior.batch_size:
        return []
    if conflict := next(_conflicts(bundle), ""):
        return [Problem(file, 1, 1, KEY, f"{conflict}; remove batch_size")]
    try:
        findings = dict(template_findings(bundle, assets))
    except (SpecError, PluginError) as error:
        return [Problem(file, 1, 1, KEY, f"the job cannot be rendered for a batch: {error}")]
    return batch_window_problems(bundle, file) + [Problem(file, 1, 1, KEY, *found) for found in findings.items()]


def batch_window_problems(bundle: Bundle, file: str) -> list[Problem]:
    """Return why a job's windows cannot be combined. Without an interval, only their length is checked."""
    if not bundle.job.behavior.batch_size:
        return []
    try:
        windows = DataWindows.of(bundle, Timeline.of(replace(bundle.job.schedule, end_date="")))
        if not windows.has_length:
            return [Problem(file, 1, 1, KEY, 'combines the windows of several ticks; add a window, such as "1d"')]
        overlaps = windows_overlap(windows)
    except (ValueError, OverflowError):  # other checks report an invalid window or schedule
        return []
    message = "cannot combine windows that overlap; match the window size to the schedule, and use `lookback`"
    return [Problem(file, 1, 1, KEY, message)] if overlaps else []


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
