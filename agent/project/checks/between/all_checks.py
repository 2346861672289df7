"""The lists of checks between jobs. A check that is added here reaches `job validate`, `plan` and `apply`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from agent.jobspec.checks.review import review
from agent.jobspec.checks.trigger_checks import Links, conflicts
from agent.jobspec.errors import Problem, Severity, as_forecast
from agent.jobspec.jobspec import JobSpec, NeedsTicks, OnStale
from agent.project.checks.between.entry_readers import entry_dependencies
from agent.project.checks.between.event_readers import event_dependencies, event_reader_warnings
from agent.project.checks.between.fan_in_capacity import capacity_warnings
from agent.project.checks.between.followers import chain_warnings, window_misfits, window_seams
from agent.project.checks.between.inputs import batched_inputs, foreign_inputs, missed_batches
from agent.project.checks.between.job_set import Check, Finding, JobSet
from agent.project.checks.between.kept_paths import shared_kept_paths
from agent.project.checks.between.late_rows import late_row_warnings
from agent.project.checks.between.repeated_values import repeated_value_warnings
from agent.project.checks.between.window_waits import wait_warnings

# An apply runs these before it stores any job. Their set has only the links of `schedule.after`.
_REJECTING: Final[tuple[Check, ...]] = (
    foreign_inputs,
    batched_inputs,
    window_misfits,
    window_seams,
    event_dependencies,
    entry_dependencies,
    shared_kept_paths,
)
_WARNING: Final[tuple[Check, ...]] = (
    chain_warnings,
    window_misfits,
    window_seams,
    wait_warnings,
    event_dependencies,
    event_reader_warnings,
    repeated_value_warnings,
    missed_batches,
    late_row_warnings,
    capacity_warnings,
)


def errors_between(jobs: JobSet, others: Mapping[str, Links], *, is_complete: bool) -> list[Finding]:
    """Return the reasons why the checked jobs cannot be applied beside the rest.

    Args:
        others: the triggers and dependencies of the project's other jobs, by name.
        is_complete: the project has no further jobs.
    """
    reviewed = (finding for check in _REJECTING for finding in _reviewed(jobs, check(jobs)))
    found = [finding for finding in reviewed if finding.problem.severity is Severity.ERROR]
    own = {key[1]: Links.of(jobs.project, jobs.jobs[key].bundle.namespace, spec) for key, spec in jobs.checked_specs()}
    triggers = conflicts({**others, **own}, own, is_complete=is_complete)
    return found + [Finding(name, Problem("", 1, 1, key, message)) for name, key, message in triggers]


def warnings_between(jobs: JobSet) -> list[Finding]:
    """Return the warnings that the jobs do not allow. An error can only concern a job that is applied already."""
    reviewed = (finding for check in _WARNING for finding in _reviewed(jobs, check(jobs)))
    return [Finding(name, as_forecast(problem)) for name, problem in reviewed]


def _reviewed(jobs: JobSet, findings: Iterable[Finding]) -> Iterable[Finding]:
    for name, problem in findings:
        kept = review(jobs.jobs[jobs.project, name].spec, [problem])
        yield from (Finding(name, one) for one in kept)


def concerns_readers(job: JobSpec) -> bool:
    """Return whether `warnings_between` needs the jobs downstream of a checked job, besides those upstream."""
    behavior = job.behavior
    return (
        behavior.when_stale is OnStale.RUN or behavior.needs_ticks is NeedsTicks.LATEST or bool(job.schedule.end_date)
    )
