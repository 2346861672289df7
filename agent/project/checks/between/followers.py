"""The checks of jobs with `schedule.after`, which have the ticks of another job."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.batch_checks import batch_window_problems
from agent.jobspec.checks.compare_checks import compare_window_problems
from agent.jobspec.checks.event_readers import is_event_job, why_not_followed
from agent.jobspec.checks.job_checks import without_schedule
from agent.jobspec.checks.lookback_checks import lookback_problems
from agent.jobspec.checks.window_checks import window_problems
from agent.jobspec.errors import Problem
from agent.jobspec.timeline import FOLLOWED_MAX
from agent.project.checks.between.job_set import Finding, JobSet, warning
from agent.runtable.indexes.dependencies import JobKey

CHAIN_LIMIT: Final = (
    f"an `after` chain is limited to {FOLLOWED_MAX} jobs, and jobs beyond that cannot be backfilled; "
    "give one job in the chain its own schedule, and replace its `after` with a dependency"
)


def chain_warnings(jobs: JobSet) -> Iterator[Finding]:
    """Warn about each job that runs after one without a schedule, and about the first job beyond a chain's limit."""
    for key in _followers(jobs):
        leaders = jobs.leaders(key)
        leader = jobs.jobs[leaders[0]]
        if not leader.spec.schedule.text:
            why = why_not_followed if leader.is_visible and is_event_job(leader.spec) else without_schedule
            yield warning(key, "schedule.after", f"will not trigger any runs: {why(jobs.name_of(leaders[0]))}")
        if len(leaders) == FOLLOWED_MAX or (len(leaders) > FOLLOWED_MAX and leaders[0] not in jobs.checked):
            yield warning(key, "schedule.after", f"is beyond the limit: {CHAIN_LIMIT}")


def window_misfits(jobs: JobSet) -> Iterator[Finding]:
    """Check `lookback`, `batch_size` and `compare_data` against the followed ticks, which a job's own checks lack."""
    for key in _followers(jobs):
        reported = _misfits(jobs.jobs[key].bundle)
        yield from (Finding(key[1], problem) for problem in _misfits(jobs.timing(key)) if problem not in reported)


def _misfits(bundle: Bundle) -> list[Problem]:
    return lookback_problems(bundle, "") + batch_window_problems(bundle, "") + compare_window_problems(bundle, "")


def window_seams(jobs: JobSet) -> Iterator[Finding]:
    """Find gaps and overlaps between the windows that a job has at the followed ticks.

    The gaps that a followed job expects need not be declared again.
    """
    for key in _followers(jobs):
        leaders = [jobs.jobs[leader] for leader in jobs.leaders(key)]
        if not leaders[-1].is_visible:
            continue
        bundle = jobs.timing(key)
        if any(leader.spec.behavior.expect_gaps for leader in leaders):
            bundle = replace(bundle, job=replace(bundle.job, behavior=replace(bundle.job.behavior, expect_gaps=True)))
        yield from (Finding(key[1], problem) for problem in window_problems(bundle, jobs.now, ""))


def _followers(jobs: JobSet) -> list[JobKey]:
    return [key for key in jobs.checked if jobs.jobs[key].followed in jobs.jobs]
