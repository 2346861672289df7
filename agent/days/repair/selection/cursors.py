"""Jobs with state in a backfill. Their rows have no day, so a backfill runs such a job only if it has never run."""

from __future__ import annotations

from collections.abc import Iterator

from agent.days.repair.selection.request import Selection
from agent.jobspec.reads import Reader
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.times import Stretch
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.audit import BY_APPLY
from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.schedule_rows import OffReason
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.service.jobs.catalog import Catalog


def needs_first_load(table: Table, key: JobKey) -> bool:
    """Return whether a job with state has neither a success nor a stored state, so that its tables may be empty."""
    path = path_of(key)
    record = table.rows.records.get(path)
    if record is None or not _has_state(table, path) or path in table.rows.states:
        return False
    return TickState.SUCCESS not in record.states.states


def is_stopped_by_operator(table: Table, key: JobKey) -> bool:
    """Return whether `job disable` has stopped a scheduled job. A new job with `starts_disabled` does not count."""
    off = table.rows.schedules[path_of(key)].off
    return off is not None and off.reason is OffReason.OPERATOR and off.who != BY_APPLY


def gates_on_first_loads(table: Table, reader: Reader) -> Iterator[GatePlan]:
    """Yield a gate for the newest due tick of each job with state that a reader needs, and that has never run.

    The backfill of a report of March 1 thus waits for today's first load of the customers, also behind a build.
    Like a scheduled run, it does without a disabled job, unless a backfill or repair runs that job.
    """
    for key in reader.blocking_upstreams:
        link = reader.links.get(key) or reader.behind_builds.get(key)
        if link is None or not needs_first_load(table, key):
            continue
        if is_stopped_by_operator(table, key) and not table.replaying.of_jobs.get(key):
            continue
        due_ms = link.timeline.latest_ms(table.rows.time_ms)
        if due_ms is not None:
            yield GatePlan(GateKind.TICKS, *key, ticks_ms=(due_ms,), rule=TriggerRule.NONE_FAILED)


async def select_batch_readers(catalog: Catalog, selection: Selection) -> None:
    """Select the tick of a first load also in each job that runs after it and takes its value, and so on below.

    A first load is the first run of a job with state. It moves the state, so no later run would return its rows again.
    """
    queue = sorted(selection.first_loads - selection.excepted)
    for key in queue:  # grows in the loop
        for path in job_names.all_followers(catalog.table, path_of(key)):
            follower = job_of(path)
            if follower not in queue and await _takes_followed_value(catalog, follower):
                selection.periods[follower] = selection.periods[key]
                selection.first_loads.add(follower)
                queue.append(follower)


async def with_batches(catalog: Catalog, key: JobKey, periods: list[Stretch]) -> list[Stretch]:
    """Narrow the periods of a job that takes the values of a job with state to the successful ticks of that job.

    If the job with state first ran on March 10, the job after it has nothing to process for March 1. The values can
    pass through several jobs with `schedule.after`. The periods of any other job stay as they are.
    """
    table = catalog.table
    taker = key
    for followed in job_names.followed_jobs(table, path_of(key)):
        if not await _takes_followed_value(catalog, taker):
            break
        if _has_state(table, followed) and followed in table.rows.records:
            states = table.rows.records[followed].states
            spans = [span for period in periods for span in states.within(*period.as_span())]
            return [Stretch(span.after_ms + 1, span.through_ms) for span in spans if span.state is TickState.SUCCESS]
        taker = job_of(followed)
    return periods


async def _takes_followed_value(catalog: Catalog, key: JobKey) -> bool:
    """Return whether a job with `schedule.after` has the value of the followed job among its inputs."""
    row = catalog.applied(*key)
    if row is None:
        return False
    job = (await catalog.job_blob(row)).job
    _project, _, followed_name = job.schedule.after.rpartition("/")
    return followed_name in (job.inputs or ())


def _has_state(table: Table, path: str) -> bool:
    """Return whether the scheduled job `project/job` has the key `state`."""
    schedule = table.rows.schedules.get(path)
    return schedule is not None and schedule.terms.has_state
