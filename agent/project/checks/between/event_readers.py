"""Finds the scheduled jobs that wait for an event job, or read what one writes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from agent.jobspec.checks.event_readers import endless_waits, is_event_job, late_events, misses_late_events
from agent.project.checks.between.job_set import Finding, JobSet
from agent.runtable.indexes.dependencies import JobKey
from agent.util.table_names import short_name


def event_dependencies(jobs: JobSet) -> Iterator[Finding]:
    """Find the dependencies of scheduled jobs that no run can ever satisfy."""
    event_jobs = set(map(jobs.name_of, _event_jobs(jobs, jobs.jobs)))
    for _key, spec in jobs.checked_specs() if event_jobs else ():
        yield from (Finding(spec.name, problem) for problem in endless_waits(jobs.project, spec, event_jobs))


def event_reader_warnings(jobs: JobSet) -> Iterator[Finding]:
    """Warn about days that miss the events which arrive late."""
    for key, spec in jobs.checked_specs():
        job = jobs.jobs[key]
        writers = _event_jobs(jobs, job.unscheduled)
        with suppress(ValueError):  # a wrong window has its own message
            if writers and spec.schedule.text and misses_late_events(spec, jobs.windows(key)):
                table = short_name(job.unscheduled[writers[0]], jobs.project)
                yield Finding(spec.name, late_events(spec, jobs.name_of(writers[0]), table))


def _event_jobs(jobs: JobSet, keys: Iterable[JobKey]) -> list[JobKey]:
    return [key for key in jobs.visible(keys) if is_event_job(jobs.jobs[key].spec)]
