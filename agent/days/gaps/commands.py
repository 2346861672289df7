"""The commands that load and dismiss the gaps of a job (`project/job`)."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from agent.days.gaps.finder import GapFinder
from agent.jobspec.coverage.gaps import GapCause, Gaps
from agent.lineage import job_links
from agent.lineage.job_keys import job_of
from agent.runtable.table import Table
from agent.service.day_options import period_arguments, period_option
from agent.util.graphs import breadth_first
from agent.util.suggested_commands import SuggestedCommand, Verb, flags, positional


def needs_upstream(table: Table, path: str) -> bool:
    """Return whether the backfill of a job's gaps must take its upstream jobs too."""
    return bool(job_links.upstreams(table, job_of(path)))


async def load_command(
    table: Table, finder: GapFinder, path: str, gaps: Gaps, names: Sequence[str] = ()
) -> SuggestedCommand | None:
    """Return the backfill of some gaps for `names` or the job, or None if the schedule must be corrected first."""
    if gaps.cause is GapCause.SCHEDULE:
        return None
    selection = positional(*names or [path]) + period_arguments(gaps.data.first, gaps.data.last)
    options = ["upstream"] if needs_upstream(table, path) else []
    loaded = await finder.declarations.read(breadth_first([path], partial(job_links.upstream_paths, table)))
    if any(job.may_need_older for job in loaded.values()):  # a gap always lies before a later run
        options.append("older")
    return SuggestedCommand(Verb.BACKFILL, selection, flags(*options))


def schedule_advice(path: str, gaps: Gaps) -> str:
    """Return what to do about gaps that the schedule leaves out."""
    if gaps.is_vacated:
        return f"{gaps.note}; to accept the old rows instead: `{dismiss_command(path, gaps)}`"
    return gaps.note


def dismiss_command(path: str, gaps: Gaps) -> str:
    """Return the command that accepts some gaps."""
    return f"prime problems dismiss {path} --uncovered {period_option(gaps.data.first, gaps.data.last)} --reason TEXT"
