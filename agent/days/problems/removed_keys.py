"""The problems of removed partition keys. A closed customer's source is often gone, so no repair can succeed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from agent.days.problems.dismissed_ticks import Chosen
from agent.days.problems.scopes import JOBS_MAX
from agent.days.problems.survey.survey import Census
from agent.days.problems.tick_ranges import Ticks, one_tick
from agent.days.stale.tick_links import ReadJob
from agent.lineage import job_links
from agent.lineage.given_up import GivenUpTicks
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.partitions import are_paired, removed_key
from agent.lineage.times import Tick
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices
from agent.util.suggested_commands import Argument, SuggestedCommand, Verb, positional
from agent.util.text import listed


def dismissal_advice(table: Table, jobs: Iterable[JobKey]) -> list[str]:
    """Return the advice to dismiss the failures of those jobs whose keys were removed, if there are any."""
    removed = sorted({job for job in jobs if removed_key(table, job)})
    members = [job for job in removed if job[0] == removed[0][0]][:JOBS_MAX]  # one command takes one project
    if not members:
        return []
    keys = list(dict.fromkeys(removed_key(table, member) for member in members))
    command = SuggestedCommand(Verb.DISMISS, positional(*map(path_of, members)), (Argument("reason", "TEXT"),))
    subject = f"key {keys[0]} was" if len(keys) == 1 else f"keys {listed(keys)} were"
    return [f"{subject} removed. If the source is gone, dismiss these days to unblock the other keys: `{command}`"]


async def with_given_up_readers(census: Census, read_job: ReadJob, chosen: Chosen, named: Iterable[JobKey]) -> Chosen:
    """Extend a dismissal to the downstream ticks of each removed key that can no longer run.

    Fan-ins are never added, because they still have to run for the other keys.

    Args:
        named: the jobs in the request. Their earlier dismissals count too.
    """
    table = census.finder.table
    members = [job for job in (*map(job_of, chosen), *named) if removed_key(table, job)]
    dismissed = {job_of(path): [(one.first_ms, one.last_ms) for one, _kind in chosen[path]] for path in chosen}
    given_up = GivenUpTicks(table, read_job, dismissed)
    extended = {path: list(ranges) for path, ranges in chosen.items()}
    for member in breadth_first(members, partial(_downstream_members, table)):
        path = path_of(member)
        async for ticks, kind in in_slices(_listed_ticks(census, path)):
            is_chosen = any(one.overlaps(ticks) for one, _kind in chosen.get(path, ()))
            if not is_chosen and await given_up.has(Tick(*member, ticks.last_ms)):
                extended.setdefault(path, []).append((ticks, kind))
    return extended


def _downstream_members(table: Table, member: JobKey) -> list[JobKey]:
    return [key for key in job_links.downstreams(table, member) if are_paired(table, key, member)]


def _listed_ticks(census: Census, path: str) -> Iterator[tuple[Ticks, str]]:
    """Yield each missing or stale tick of a job, with its kind."""
    ranges: list[tuple[Ticks, str]] = [(ticks, ticks.kind) for ticks in census.open.get(path, ())]
    ranges += [(ticks, TickState.STALE) for ticks in census.stale.get(path, ())]
    for ticks, kind in ranges:
        for tick_ms in census.finder.timelines.times(ticks):
            yield one_tick(path, tick_ms, ticks.state), kind
