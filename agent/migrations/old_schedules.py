"""Which stored jobs wait or overlap differently once they are applied again (`old_defaults.py`)."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.coverage.gaps import says_all_ticks
from agent.jobspec.coverage.rolling import is_rolling
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files.implied import with_implied_behavior
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.intervals import rule_of
from agent.jobspec.jobspec import JobSpec, Overlap, WhenDisabled
from agent.jobspec.timeline import BEGINNING_MS
from agent.jobspec.window_lengths import fixed_window

_SAMPLE_MS: Final = 1_579_089_600_000  # noon, for a job that has no ticks of its own


def may_overlap_refreshes(bundle: Bundle) -> bool:
    """Return whether a job would get `overlap: latest`."""
    return bundle.job.behavior.overlap is None and with_implied_behavior(bundle.job).behavior.overlap is Overlap.LATEST


def may_pass_disabled_job(bundle: Bundle) -> bool:
    """Return whether a scheduled job has a dependency with `disabled: met`, which was stored for the default too."""
    job = bundle.job
    others = (one for one in job.dependencies if one.job and one.job != job.schedule.after)
    return bool(job.schedule.text) and any(one.disabled is WhenDisabled.MET for one in others)


def may_await_open_window(bundle: Bundle) -> bool:
    """Return whether a job has `wait_for_window`, as `window` implied, and a window that ends after its tick."""
    rule = rule_of(bundle)
    if not bundle.job.behavior.wait_for_window or rule.is_incremental:
        return False
    tick_ms = bundle.timeline.next_ms(BEGINNING_MS) or _SAMPLE_MS
    return fixed_window(rule, tick_ms)[1] > tick_ms


def has_untracked_gaps(job: JobSpec) -> bool:
    """Return whether only its window says that a job needs all ticks, which did not count when it was stored."""
    without_window = replace(job, task=replace(job.task, window=None))
    return not job.level and bool(job.schedule.text) and says_all_ticks(job) and not says_all_ticks(without_window)


def may_reload(bundle: Bundle) -> bool:
    """Return whether a job has a rolling window. Its upstream jobs are not read, so a rolling sum counts too."""
    try:
        return _rolls(DataWindows.of(bundle))
    except ValueError:  # a run with this window fails with the reason
        return False


def has_tracked_reloads(windows: DataWindows) -> bool:
    """Return whether a job has a rolling window, and was stored by a release in which that can outdate its readers."""
    return bool(windows.bundle.job.level) and _rolls(windows)


def _rolls(windows: DataWindows) -> bool:
    return not windows.latest and is_rolling(windows)


def with_released_overlap(parsed: ParsedJob) -> ParsedJob:
    """Return a job that queues all its ticks instead of `overlap: latest`, which a 0.30.0 agent cannot decode."""
    job = parsed.job
    if job is None or job.behavior.overlap is not Overlap.LATEST:
        return parsed
    return replace(parsed, job=replace(job, behavior=replace(job.behavior, overlap=Overlap.QUEUE)))
