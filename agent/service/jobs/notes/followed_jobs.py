"""The jobs with `schedule.after` that get no runs, because the job that they run after has no ticks.

The jobs at the end of too long a chain get runs, but have no timeline.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from itertools import chain

from agent.jobspec.checks.event_readers import why_not_followed
from agent.jobspec.checks.job_checks import without_schedule
from agent.jobspec.errors import Problem
from agent.jobspec.timeline import FOLLOWED_MAX
from agent.lineage.job_keys import applied_job, key_meant, relative_name
from agent.project.checks.between.followers import CHAIN_LIMIT
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.base_row import FOR_EVER
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, triggered
from agent.runtable.ticks.schedules import key_of
from agent.service.auth.reach import UNLIMITED, Reach, hidden_cause, namespace_of
from agent.service.jobs.job_validation import warning_at
from agent.service.jobs.notes.deployment import Deployment
from agent.service.jobs.notes.schedule_notes import NAMED_MAX
from agent.service.schedules.status import INVALID, TickFinder
from agent.service.schedules.terms import followed_key
from agent.util.pacing import Steps
from agent.util.phrases import Phrase, Sentence
from agent.util.text import listed


async def follower_warnings(deployment: Deployment) -> tuple[Problem, ...]:
    """Return a warning for each of the deployed jobs that runs after a job whose schedule gives no ticks.

    Of a chain of these jobs, only the first gets one. Other checks report an upstream job that is not applied, or that
    has no schedule.
    """
    table, project, blobs = deployment.table, deployment.project, deployment.blobs
    finder = TickFinder()
    warnings: list[Problem] = []
    for blob in blobs.values():
        if not blob.job.schedule.after:
            continue
        upstream = followed_key(project, blob.job.schedule.after)
        together = upstream[0] == project and upstream[1] in blobs
        if together and blobs[upstream[1]].job.schedule.after:
            continue
        row = applied_job(table, key_meant(table, key_of(*upstream)))
        if row and row.interval and (cause := _first_cause(table, project, upstream, finder, deployment.reach)):
            warnings.append(warning_at(blob, "schedule.after", f"will not trigger any runs: {cause}"))
    return tuple(warnings)


def _count_above(table: Table, job: JobKey) -> int:
    """Return the number of jobs before one in its chain of `after`. The count stops above the limit."""
    row = table.rows.schedules.get(key_of(*job))
    count = 0
    while row is not None and row.terms.after and count <= FOLLOWED_MAX:
        row = table.rows.schedules.get(job_names.meant(table, row.terms.after))
        count += 1
    return count


def follower_notes(
    table: Table, project: str, names: Collection[str], finder: TickFinder, reach: Reach = UNLIMITED
) -> tuple[str, ...]:
    """Return a note for each of these jobs that has no ticks while other jobs run after it, or too many do.

    names: jobs that were just applied or disabled. The notes leave them out as followers.
    """
    changed = {(project, name) for name in names}
    notes = []
    for name in names:
        followers = _followers(table, (project, name), changed)
        if followers and (cause := _first_cause(table, project, (project, name), finder, reach)):
            named = listed([relative_name(project, key) for key in followers], NAMED_MAX)
            notes.append(f"the jobs after {name} will not run ({named}): {cause}")
        if beyond := [key for key in followers if _count_above(table, key) == FOLLOWED_MAX]:
            named = listed([relative_name(project, key) for key in beyond], NAMED_MAX)
            notes.append(f"the jobs after {name} exceed the limit, starting with {named}: {CHAIN_LIMIT}")
    return tuple(notes)


def _followers(table: Table, job: JobKey, left_out: Collection[JobKey]) -> list[JobKey]:
    """Return the applied jobs with an enabled schedule that run after a job, directly or through others."""
    found = set()
    pending = [job]
    while pending:
        for key in job_names.all_followers(table, key_of(*pending.pop())):
            follower = followed_key("", key)
            is_new = follower not in found and follower not in left_out
            if is_new and applied_job(table, follower) and table.rows.schedules[key].runs:
                found.add(follower)
                pending.append(follower)
    return sorted(found)


def _first_cause(table: Table, project: str, job: JobKey, finder: TickFinder, reach: Reach) -> str:
    """Return the cause of `_stop`, unless its job is not applied: the same command may still apply it."""
    source, cause = _stop(table, project, job, finder, reach)
    return cause.text if cause and applied_job(table, source) else ""


class Stop(Phrase):
    """Why a job triggers no runs of the jobs after it. Alert keys are derived from the values."""

    DELETED = "the job {name} was deleted; apply it again, or change schedule.after"
    UNSCHEDULED = (
        (
            "{name} has no schedule, and manual runs do not trigger downstream jobs; "
            "give it a schedule, or run them together with `prime job run {name} --downstream`"
        ),
        without_schedule("{name}"),
    )
    INVALID = "the schedule of {name} cannot run: {why}"
    DISABLED = "the schedule of {name} is disabled; resume it with `job enable`"
    ENDED = "the schedule of {name} has no more ticks"


@dataclass(frozen=True, slots=True)
class Stranded:
    """A job with an enabled schedule that gets no runs. source: the job above it that has no ticks."""

    job: JobKey
    source: JobKey
    cause: Sentence


def stranded(table: Table, job: JobKey, finder: TickFinder) -> Stranded | None:
    """Return why an applied job with `after` gets no runs, in words that its own team may read. None: it gets some."""
    row = table.rows.schedules.get(key_of(*job))
    if row is None or not row.terms.after or not row.runs or not applied_job(table, job):
        return None
    if row.terms.ticks.through_ms != FOR_EVER:  # its key was removed on purpose
        return None
    team = Reach(namespaces=frozenset({(job[0], namespace_of(table, job))}))
    source, cause = _stop(table, job[0], followed_key("", row.terms.after), finder, team)
    return Stranded(job, source, cause) if cause else None


def all_stranded(table: Table, reach: Reach) -> Steps[list[Stranded]]:
    """Return all such jobs within a reach, by name."""
    found = []
    finder = TickFinder()
    for key in sorted(chain.from_iterable(table.schedule_changes.followers.values())):
        if reach.has_job(table, key) and (one := stranded(table, followed_key("", key), finder)):
            found.append(one)
        yield
    return found


def _stop(table: Table, project: str, job: JobKey, finder: TickFinder, reach: Reach) -> tuple[JobKey, Sentence | None]:
    """Follow `after` from a job to the first one that gets no more ticks. Return it with the cause, if any does."""
    for _ in range(FOLLOWED_MAX):
        job = followed_key("", job_names.meant(table, key_of(*job)))
        name = relative_name(project, job)
        row = table.rows.schedules.get(key_of(*job))
        elsewhere = row is None or (row.off is not None and row.off.reason is OffReason.NOT_TAKEN_OVER)
        if not applied_job(table, job):
            return job, None if elsewhere else Stop.DELETED.fill(name=name)
        status = finder.status(table.rows, *job, table.rows.time_ms)
        if status is None:
            return job, _unscheduled(table, job, name)
        if row is None or elsewhere:  # the other scheduler reports its ticks
            break
        if status.reason == INVALID:
            why = status.message if reach.has_job(table, job) else hidden_cause(table, job)
            return job, Stop.INVALID.fill(name=name, why=why)
        if status.reason:
            return job, Stop.DISABLED.fill(name=name)
        if not row.terms.after:
            return job, Stop.ENDED.fill(name=name) if status.due_ms is status.next_ms is None else None
        job = followed_key("", row.terms.after)
    return job, None


def _unscheduled(table: Table, job: JobKey, name: str) -> Sentence:
    """Return the cause for a job without a schedule. Scripts get the same sentence whether or not it has a trigger."""
    cause = Stop.UNSCHEDULED.fill(name=name)
    return cause._replace(text=why_not_followed(name)) if triggered.has_events(table.rows, *job) else cause
