"""Whether a job can take another event from its watcher, and which of its failed events are still open."""

from __future__ import annotations

from dataclasses import replace
from itertools import islice
from typing import Final

from agent.jobspec.jobspec import FeedSpec
from agent.replication.replica import Replica
from agent.runtable.rows.audit import Action, closing_actions
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import Origin, Run, RunState
from agent.runtable.runs import namespace_room
from agent.runtable.runs.later_starts import present_runs
from agent.runtable.table import Table
from agent.service.queries import Queries
from agent.store.history.history import RunFilter

FAILURES_MAX: Final = 20  # event runs in a row
READ_MAX: Final = 10_000  # of the newest failed runs of events, closed or not (P12)
PAGE: Final = 100


def is_open_failure(table: Table, run: Run) -> bool:
    """Return whether the run of an event has failed, and nothing has closed it since its last retry."""
    if run.state is not RunState.FAILED:
        return False
    finished = table.rows.finished.get(run.id)
    if finished is not None and finished.replaced:  # `retry --latest` has created a run in its place
        return False
    closing = {Action.EVENT_DISMISSED, Action.EVENT_REPEATED, Action.EVENT_AWAITED}
    return closing.isdisjoint(closing_actions(run.audit))


def why_full(table: Table, project: str, namespace: str, feeds: FeedSpec) -> str:
    """Return which limit an event must wait for, or "". Watchers leave half of each shared limit to other work."""
    most = 1 if feeds.ordered else feeds.backlog
    if next(islice(present_runs(table, project, feeds.job), most - 1, None), None) is not None:
        if feeds.ordered:
            return f"{feeds.job} has an unfinished run, and its events are ordered"
        return f"{feeds.job} has reached its backlog of {most} unfinished runs"
    rows = table.rows
    for name, used, limit in (
        ("requests_max", len(rows.requests), rows.limits.requests_max),
        ("runs_max", len(rows.runs), rows.limits.runs_max),
        ("bytes_max", table.bytes_used, rows.limits.bytes_max),
    ):
        if 2 * used > limit:
            return f"the cluster has used more than half of its limit {name}"
    policy = rows.access.policy(project, namespace)
    allowed = None if policy is None else policy.unfinished_runs
    if allowed is not None and 2 * namespace_room.room(table, project, namespace) < allowed:
        return f"the namespace {namespace} has used more than half of its limit unfinished_runs"
    return ""


async def why_held(replica: Replica, queries: Queries, project: str, feeds: FeedSpec) -> str:
    """Return why the next of a job's ordered events must wait for an earlier one that has failed, or ""."""
    if not feeds.ordered:
        return ""
    if replica.history.missing:
        return "its agent is still copying the history, which has the result of the previous event"
    newest = await queries.page(RunFilter(project=project, job=feeds.job, origin=Origin.EVENT.value), 1)
    for run in newest.runs:
        if run.finished_at_ms is None or is_open_failure(replica.table, run):  # an operator may just have retried it
            cure = f"`prime run retry {run.id}`, or dismiss it in `prime problems`"
            return f"the events of {feeds.job} are ordered, and the last one has not succeeded; run {cure}"
    return ""


async def open_failure(table: Table, queries: Queries, project: str, name: str) -> Run | None:
    """Return the newest failed event run of a job that is still open, if there is one."""
    failures = RunFilter(project=project, job=name, origin=Origin.EVENT.value, state=RunState.FAILED.value)
    cursor = None
    for _ in range(READ_MAX // PAGE):
        page = await queries.page(failures, PAGE, cursor)
        found = next((run for run in page.runs if is_open_failure(table, run)), None)
        cursor = page.next_cursor
        if found is not None or cursor is None:
            return found
    return None


async def why_broken(table: Table, queries: Queries, project: str, name: str, job: Job) -> str:
    """Return why a job must get no more events, because it fails on all of them, or ""."""
    events = RunFilter(project=project, job=name, origin=Origin.EVENT.value)
    failures = replace(events, state=RunState.FAILED.value, since_ms=job.updated_at_ms)
    summaries = await queries.summaries(failures, FAILURES_MAX)
    if len(summaries) < FAILURES_MAX:
        return ""
    since_ms = min(run.finished_at_ms or 0 for run in summaries)
    successes = await queries.page(replace(events, state=RunState.SUCCESS.value, ended_since_ms=since_ms), 1)
    if any((run.finished_at_ms or 0) >= since_ms for run in successes.runs):
        return ""
    failed = (await queries.page(failures, FAILURES_MAX)).runs
    if sum(is_open_failure(table, run) for run in failed) < FAILURES_MAX:
        return ""
    cure = f"fix and apply the job, retry them with `prime run retry {name} --events`, or dismiss them"
    return f"the last {FAILURES_MAX} event runs of {name} have all failed, so the watcher reads nothing; {cure}"
