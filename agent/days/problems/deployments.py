"""Groups the stale ticks of the jobs that got a new `revision` in the same apply, or that belong to one family.

Each job keeps its own entry and ID. The group has one more ID, which selects all of them.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from agent.days.problems.family_groups import family_of
from agent.days.problems.survey.groups import id_of
from agent.days.problems.survey.survey import Census, stale_id
from agent.days.problems.tick_ranges import ByJob, Ticks
from agent.days.stale.tick_links import parts
from agent.lineage.job_keys import job_of, record_of
from agent.runtable.rows.tick_rows import Ranges, Span, StaleCause, TickState
from agent.util.pacing import Steps


def shared_id(census: Census, root: str) -> str:
    """Return the ID of the deployment that revised a root, or else of its family and cause, or else ""."""
    index = record_of(census.finder.table, job_of(root)).revised_index
    if index and census.cause_of(root) is StaleCause.REVISION:
        return id_of("deployment", str(index))
    family = family_of(census.finder.table, root)
    return id_of("family", family, str(census.cause_of(root))) if family else ""


def stale_roots(census: Census, ids: Collection[str]) -> list[str]:
    """Return the roots of the stale ticks that some IDs select. A family's own ID selects all its members."""
    wanted = set(ids) - {""}
    table = census.finder.table
    return [
        root
        for root in census.stale_by
        if wanted and wanted & {stale_id(root), stale_id(family_of(table, root) or root), shared_id(census, root)}
    ]


def by_shared_id(census: Census, roots: Collection[str]) -> Steps[list[list[str]]]:
    """Group some roots. If several share an ID, their group has all the roots with that ID."""
    wanted = set(roots)
    by_id: dict[str, list[str]] = {}
    for root in sorted(census.stale_by):
        if group_id := shared_id(census, root):
            by_id.setdefault(group_id, []).append(root)
        yield
    groups = [group for group in by_id.values() if len(wanted.intersection(group)) > 1]
    return groups + [[root] for root in wanted.difference(*groups)]


def stale_ticks_of(census: Census, roots: Sequence[str]) -> Steps[ByJob]:
    """Return the ticks that are stale because of any of these jobs. A shared reader's ticks count once."""
    if len(roots) == 1:
        return census.stale_by[roots[0]]
    marks: dict[str, Ranges] = {}
    for root in roots:
        for path, ranges in census.stale_by[root].items():
            for ticks in ranges:
                marks[path] = marks.get(path, Ranges()).put(Span(ticks.first_ms - 1, ticks.last_ms, TickState.STALE))
            yield
    by_job: dict[str, list[Ticks]] = {}
    for path, marked in marks.items():
        by_job[path] = []
        for ticks in census.stale[path]:
            by_job[path] += census.finder.timelines.cut_to(ticks, parts(marked, ticks.first_ms - 1, ticks.last_ms))
        yield
    return by_job
