"""What the job files say about schedules, in the form of the run table."""

from __future__ import annotations

from agent.jobspec import lookback
from agent.jobspec.jobspec import BehaviorSpec, JobSpec, NeedsTicks
from agent.jobspec.needed_ticks import rebuilds_by_default
from agent.jobspec.render.notifications import deadlines_of
from agent.leader.schedules.due_ticks import date_ms
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.base_row import FOR_EVER, NEVER
from agent.runtable.rows.model import Overlap
from agent.runtable.rows.schedule_rows import OnStale, ScheduleTerms, Starts, Timetable


def terms_of(project: str, job: JobSpec) -> ScheduleTerms:
    """Return what a job says about its schedule. project: the job's project."""
    schedule = job.schedule
    behavior = job.behavior
    timetable = Timetable(
        schedule.interval, schedule.location, schedule.start_date, schedule.end_date, behavior.catch_up
    )
    start_within_ms = None if behavior.start_within_s is None else round(1000 * behavior.start_within_s)
    at_once, overlap = limits_of(behavior)
    past = behavior.depends_on_past
    after = "/".join(followed_key(project, schedule.after)) if schedule.after else ""
    return ScheduleTerms(
        timetable,
        start_within_ms,
        past,
        at_once,
        _obstacle(job),
        deadlines_of(job),
        after,
        behavior.disable_after or 0,
        behavior.needs_ticks is NeedsTicks.LATEST,
        job.revision or 1,
        job.revision_since or "",
        rebuilds_by_default(job),
        has_state=bool(job.state),
        on_stale=OnStale[behavior.when_stale.name],
        lookback_ms=lookback.length_ms(behavior.lookback) if behavior.lookback else 0,
        compare_data=behavior.compare_data is True,
        starts=starts_of(job),
        keeps_latest=overlap is Overlap.LATEST,
    )


def starts_of(job: JobSpec) -> Starts | None:
    """Return what starts a job without ticks, or None if only requests do."""
    schedule = job.schedule
    if job.trigger and job.trigger.success:
        return Starts(success=job.trigger.success)
    if not schedule.continuous:
        return None
    return Starts(
        continuous=True,
        target=job.feeds.job if job.feeds else "",
        first_ms=date_ms(schedule.start_date, schedule.location) if schedule.start_date else NEVER,
        last_ms=date_ms(schedule.end_date, schedule.location) if schedule.end_date else FOR_EVER,
        disable_after=job.behavior.disable_after or 0,
        has_cursor=bool(job.feeds and job.feeds.state),
    )


def followed_key(project: str, after: str) -> JobKey:
    """Return the key of the job in `schedule.after`. project: that of the job that runs after it."""
    owner, slash, name = after.partition("/")
    return (owner, name) if slash else (project, owner)


def _obstacle(job: JobSpec) -> str:
    """Return why the schedule cannot give a run to any tick, or ""."""
    missing = [name for name, param in job.params.items() if param.must_be_set]
    if not missing or job.schedule.entries:  # each entry sets them
        return ""
    return f"a scheduled run needs a default for each parameter, and params.{missing[0]} has none"


def limits_of(behavior: BehaviorSpec) -> tuple[int, Overlap]:
    """Return how many runs of a job may be active, 0 = any number, and what happens to runs beyond that.

    `max_active_runs` alone implies `queue`. `overlap` alone implies one active run. `allow` starts every run.
    With `one_per`, only `max_active_runs` limits the runs for different values.
    """
    overlap = behavior.overlap
    if behavior.one_per:
        return behavior.max_active_runs or 0, Overlap.QUEUE
    if overlap is None:
        return (behavior.max_active_runs, Overlap.QUEUE) if behavior.max_active_runs else (0, Overlap.ALLOW)
    return (0 if overlap is Overlap.ALLOW else behavior.max_active_runs or 1), overlap
