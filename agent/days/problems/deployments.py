"""Groups the stale ticks of the jobs that got a new `revision` in the same apply.

Each revised job keeps its own entry and ID. The deployment has one more ID, which selects all of them.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator, Sequence

from agent.days.problems.survey.groups import id_of
from agent.days.problems.survey.survey import Census, stale_id
from agent.days.problems.tick_ranges import ByJob, Ticks
from agent.days.stale.tick_links import parts
from agent.lineage.job_keys import job_of, record_of
from agent.runtable.rows.tick_rows import Ranges, Span, StaleCause, TickState
from agent.util.pacing import Steps


def deployment_id(census: Census, root: str) -> str:
    """Return the ID of the apply that last changed a job's revision, or "" if none did."""
    index = record_of(census.finder.table, job_of(root)).revised_index
    return id_of("deployment", str(index)) if index else ""


def stale_roots(census: Census, ids: Container[str]) -> list[str]:
    """Return the roots of the stale ticks that some IDs select."""
    return [
        root
        for root in census.stale_by
        if stale_id(root) in ids or (deployment_id(census, root) in ids and _is_revised(census, root))
    ]


def _is_revised(census: Census, root: str) -> bool:
    return bool(deployment_id(census, root)) and census.cause_of(root) is StaleCause.REVISION


def by_deployment(census: Census, roots: Collection[str]) -> Steps[list[list[str]]]:
    """Group some roots. If several belong to one deployment, their group is that whole deployment."""
    wanted = set(roots)
    deployments: dict[str, list[str]] = {}
    for root in sorted(census.stale_by):
        if _is_revised(census, root):
            deployments.setdefault(deployment_id(census, root), []).append(root)
        yield
    groups = [revised for revised in deployments.values() if len(wanted.intersection(revised)) > 1]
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
    by_job = {}
    for path, marked in marks.items():
        by_job[path] = list(_marked_ticks(census, path, marked))
        yield
    return by_job


def _marked_ticks(census: Census, path: str, marked: Ranges) -> Iterator[Ticks]:
    for ticks in census.stale[path]:
        for after_ms, through_ms in parts(marked, ticks.first_ms - 1, ticks.last_ms):
            if (part := census.finder.timelines.cut(ticks, after_ms + 1, through_ms)) is not None:
                yield part
