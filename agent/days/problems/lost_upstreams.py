"""Notes about jobs that run after one that was deleted or has lost its schedule. They get no ticks, so none is open."""

from __future__ import annotations

from typing import Final

from agent.days.problems.scopes import Scope
from agent.lineage.job_keys import applied_job, path_of
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.jobs.notes.followed_jobs import all_stranded
from agent.util.pacing import Steps
from agent.util.phrases import Sentence
from agent.util.text import listed

NOTES_MAX: Final = 10  # (P12)


def upstream_notes(table: Table, scope: Scope, reach: Reach) -> Steps[list[str]]:
    """Return a note for each deleted or unscheduled job, with the selected jobs that ran after it."""
    jobs_by_cause = yield from stranded_by_cause(table, scope, reach)
    notes = [f"no more runs of {listed(paths)}: {cause.text}" for cause, paths in jobs_by_cause.items()]
    return notes[:NOTES_MAX]


def stranded_by_cause(table: Table, scope: Scope, reach: Reach) -> Steps[dict[Sentence, list[str]]]:
    """Return the selected jobs that run after a deleted or unscheduled job, by the sentence that says so."""
    jobs_by_cause: dict[Sentence, list[str]] = {}
    # Jobs with `schedule.after` that get no runs because of the job `source` before them.
    stranded_jobs = yield from all_stranded(table, reach)
    for stranded in stranded_jobs:
        source = applied_job(table, stranded.source)
        has_no_ticks = source is None or not source.interval
        path = path_of(stranded.job)
        if has_no_ticks and scope.has(table, path):
            jobs_by_cause.setdefault(stranded.cause, []).append(path)
    return jobs_by_cause
