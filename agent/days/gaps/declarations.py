"""What the spec of each job declares about its gaps."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from agent.jobspec.bundle import timing_bundle
from agent.jobspec.coverage.gaps import has_window, says_all_ticks
from agent.jobspec.intervals import rule_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.needed_ticks import followed_input, past_kind
from agent.jobspec.timeline import WindowRule
from agent.migrations.old_schedules import has_untracked_gaps
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.service.schedules.windows import Presets


class Declaration(NamedTuple):
    """What a job declares.

    Attributes:
        window: None = it has none.
        says_all: its author has declared that each of its ticks is needed.
        may_need_older: a backfill loads its gaps only with `--older`.
        takes_followed: it takes the value of the job that it runs after.
    """

    window: WindowRule | None
    says_all: bool
    expects_gaps: bool
    may_need_older: bool
    takes_followed: bool


def declaration_of(project: str, job: JobSpec, presets: Presets) -> Declaration:
    """Return what a job declares. presets: those of its project."""
    bundle = timing_bundle(job, project, "", presets)
    return Declaration(
        window=rule_of(bundle) if has_window(bundle) else None,
        says_all=says_all_ticks(job) and not has_untracked_gaps(job),
        expects_gaps=bool(job.behavior.expect_gaps),
        may_need_older=past_kind(job, bundle.preset).may_need_older,
        takes_followed=bool(followed_input(project, job)),
    )


def cursor_of(table: Table, path: str, declarations: Mapping[str, Declaration]) -> str:
    """Return the job with state whose batches a job takes, also through other jobs that it runs after. Else ""."""
    taker = path
    for followed in job_names.followed_jobs(table, path):
        takes_value = taker in declarations and declarations[taker].takes_followed
        if not takes_value or followed not in table.rows.records:
            break
        if table.rows.schedules[followed].terms.has_state:
            return followed
        taker = followed
    return ""
