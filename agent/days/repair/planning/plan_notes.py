"""The notes below a plan: hints, and warnings about what happens to new ticks during the repair."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.repair.planning.plan import LEFT_TO_OTHER_WORK, Including, LeftOut, PlannedJob, PlannedTick, RepairPlan
from agent.days.repair.planning.planning import Planning
from agent.days.repair.planning.window_notes import notes_on_windows
from agent.days.repair.selection.cursors import is_stopped_by_operator, needs_first_load
from agent.jobspec.needed_ticks import PastKind, followed_input
from agent.lineage import job_links
from agent.lineage.job_keys import path_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import InstanceKind, Overlap
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_data import has_newer_data
from agent.runtable.views.tick_names import replay_command
from agent.service.actions.kept_steps import RUNS_SHOWN
from agent.service.actions.older_runs import may_restore_old_data
from agent.service.auth.reach import stopped_at
from agent.service.day_options import days_option, period_option
from agent.service.job_groups import listed_jobs, once_per_family
from agent.util.text import listed

FREQUENT_MS: Final = 3_600_000  # between two ticks
_RUN_ELSEWHERE_OR_SUPERSEDED: Final = LEFT_TO_OTHER_WORK | {LeftOut.SUPERSEDED}  # such a tick needs no operator


def notes_on(planning: Planning) -> Iterator[str]:
    """Yield the notes on a plan whose ticks are all decided."""
    plan = planning.plan
    need_older = dict.fromkeys(tick.key for tick in plan.left_out if Including.OLDER in tick.cured_by)
    if need_older:
        cure = "set `behavior.needs_ticks: all` to include its older days"
        yield f"{listed_jobs(planning.table, need_older)}: if each run writes only its own day, {cure}"
    yield from _notes_on_kept_steps(plan)
    yield from _notes_on_older_batches(planning)
    yield from once_per_family(planning.table, notes_on_windows(planning.table, plan))
    yield from once_per_family(planning.table, _notes_on_unloaded_sources(planning))
    yield from once_per_family(planning.table, _notes_on_disabled_first_loads(planning))
    yield from _notes_on_new_ticks(plan, planning.finder)
    ignoring = listed_jobs(planning.table, sorted(filter(planning.caller_may_run, plan.not_repeated)))
    if ignoring:
        yield f"{ignoring}: not rerun because of `on_stale: ignore`; to rerun one anyway, select it by name"
    if planning.rules.full_refresh and not any(plan.models.values()):
        anyway = "`prime job run JOB --select MODEL+ --full-refresh` refreshes one anyway"
        yield f"these jobs have no out-of-date dbt models, so none will be refreshed; {anyway}"
    if plan.up_to_date:
        yield f"up to date, because their latest run covers all days: {listed(plan.up_to_date)}"


def notes_on_approvals(plan: RepairPlan) -> Iterator[str]:
    """Yield a note if runs of the plan will wait for a person's approval."""
    names = [job.name for job in plan.jobs.values() if _asks_for_approval(job)]
    if names:
        yield f"each run of {listed(names)} requires approval; `prime approval list` shows them"


def notes_on_limits(table: Table, plan: RepairPlan, parallel: int) -> Iterator[str]:
    """Name the jobs whose own limits allow fewer concurrent runs than requested, and how to lift those limits."""
    limited: dict[str, list[JobKey]] = {}
    for job in plan.jobs.values():
        wanted = min(parallel, job.executions or len(job.ticks_to_run))
        for limit, cure in _limits_of(job):
            if limit < wanted:
                limited.setdefault(f"runs start {limit} at a time, not {parallel}; {cure}", []).append(job.key)
    for text, keys in limited.items():
        yield f"{listed_jobs(table, keys)}: {text}"


def _limits_of(job: PlannedJob) -> Iterator[tuple[int, str]]:
    """Yield each limit on a job's concurrent runs, with the change that lifts it."""
    if job.prepared is None:
        return
    if job.must_run_in_order:
        option = "" if job.needs_only_latest else " or add --older"
        yield 1, f"if each run writes only its own day, set `behavior.needs_ticks: all`{option}"
    if job.prepared.bundle.job.behavior.depends_on_past:
        yield 1, "if a run does not need the previous one, remove `behavior.depends_on_past`"
    if job.prepared.max_active:
        yield job.prepared.max_active, "to allow more, raise `behavior.max_active_runs`"


def notes_on_retry(table: Table, plan: RepairPlan, repair_id: str) -> Iterator[str]:
    """Yield which ticks below a retried run follow it, and which do not. repair_id: "" = none follows."""
    if repair_id:
        names = listed([plan.name_of(tick) for tick in plan.ticks])
        yield f"the repair {repair_id} then runs these, using the current version of each job: {names}"
    left = [plan.name_of(tick) for tick in plan.left_out if tick.why_left_out not in _RUN_ELSEWHERE_OR_SUPERSEDED]
    if left:
        yield f"these downstream runs are left out: {listed(left)}; `prime repair --dry-run` shows why"
    yield from _notes_on_kept_steps(plan)
    yield from stopped_at(table, plan.jobs_of_other_teams)


def _notes_on_kept_steps(plan: RepairPlan) -> Iterator[str]:
    """Warn about ticks that keep steps whose output may be gone or wrong."""
    for job in plan.jobs.values():
        ticks = [tick for tick in job.ticks_to_run if tick.risks_of_keeping]
        for tick in ticks[:RUNS_SHOWN]:
            for risk in tick.risks_of_keeping:
                yield f"warning: {plan.name_of(tick)} {risk}; to rerun all steps: `{_full_retry(job, tick)}`"
        if others := [plan.name_of(tick) for tick in ticks[RUNS_SHOWN:]]:
            yield f"similar warnings apply to {listed(others)}"


def _full_retry(job: PlannedJob, tick: PlannedTick) -> str:
    """Return the command that reruns a whole tick. Unlike a run id, a day still works after the repair."""
    run = tick.run_id
    if job.windows is not None and days_option(job.windows, tick.tick_ms, tick.tick_ms):
        first_day, _last_day = job.windows.days(tick.tick_ms)
        run = f"{job.path} --day {first_day}"
    is_overtaken = tick.has_newer_data or any(other.tick_ms > tick.tick_ms for other in job.ticks_to_run)
    needs_older = is_overtaken and job.windows is not None and may_restore_old_data(job.windows.kind)
    return f"prime run retry {run} --all --latest{' --older' if needs_older else ''}"


def _notes_on_older_batches(planning: Planning) -> Iterator[str]:
    """Warn of the jobs that get an older batch of a job with state after a newer one.

    That is right for a job that appends each batch. A job that publishes a price list would publish an old one.
    """
    names = []
    for job in planning.plan.jobs.values():
        if not job.ticks_to_run or not _takes_batches(planning, job):
            continue
        if has_newer_data(planning.table, *job.key, job.ticks_to_run[0].tick_ms):
            names.append(job.name)
    if names:
        cure = "if each batch replaces all of the job's data, set `needs_ticks: latest` instead of running this"
        yield f"warning: {listed(names)} will get an older batch after a newer one; {cure}"


def _takes_batches(planning: Planning, job: PlannedJob) -> bool:
    """Return whether a job takes the values of a job with state, directly or through jobs that need all their ticks."""
    if job.prepared is None or not followed_input(job.key[0], job.prepared.bundle.job):
        return False
    for path in job_names.followed_jobs(planning.table, job.path):
        kind = planning.finder.needs(path).kind
        if kind.closes_earlier:
            return kind is PastKind.CURSOR
    return False


def _notes_on_unloaded_sources(planning: Planning) -> Iterator[tuple[JobKey, str]]:
    """Name the command that runs a job although its sources have no runs. Only a replay can ignore them."""
    for job in planning.plan.jobs.values():
        sources = {tick.tick_ms: tick.unloaded_source[1] for tick in job.ticks.values() if tick.unloaded_source}
        if not sources:
            continue
        command = replay_command(job.path, min(sources), max(sources)) + " --ignore-dependencies"
        if not planning.rules.again:  # without `--again`, successful ticks must not run again
            command += " --reprocess failed"
        names = listed(sorted(set(sources.values())))
        cure = f"if that data already exists, `{command}` runs {job.name} anyway"
        yield job.key, f"prime has not run {names} for these days; {cure}"


def _notes_on_disabled_first_loads(planning: Planning) -> Iterator[tuple[JobKey, str]]:
    """Warn if a backfill runs the downstream jobs of a disabled job with state that has never loaded anything."""
    days = planning.rules.backfill
    if days is None:
        return
    table = planning.table
    running = {job.key: job.name for job in planning.plan.jobs.values() if job.ticks_to_run}
    upstreams = {upstream for key in running for upstream in job_links.upstreams(table, key)}
    for load in sorted(upstreams - running.keys()):
        if not needs_first_load(table, load) or not is_stopped_by_operator(table, load):
            continue
        if table.replaying.of_jobs.get(load):  # another backfill runs it, and this one waits
            continue
        names = listed([running[key] for key in job_links.downstreams(table, load) if key in running])
        command = f"prime backfill {path_of(load)} {period_option(days.first, days.last)} --again --downstream"
        command += "".join(f" --except {path_of(key)}" for key in sorted(planning.selection.excepted - {load}))
        risk = f"{names} may read nothing, because {load[1]} is disabled and has never loaded any data"
        yield load, f"warning: {risk}; to include its first load: `{command}`"


def _notes_on_new_ticks(plan: RepairPlan, finder: OpenTickFinder) -> Iterator[str]:
    """Name the jobs whose next scheduled ticks wait for the repair, cut it short, or may be skipped during it."""
    jobs = plan.jobs.values()
    waiting = [job.path for job in jobs if job.delays_schedule]
    if waiting:
        risk = "if you cancel the repair, these days can no longer run"
        yield f"scheduled runs of {listed(waiting)} wait until the older days are repaired; {risk}"
    overtaken = [job.path for job in jobs if _is_soon_overtaken(job, finder)]
    if overtaken:
        yield f"{listed(overtaken)} is scheduled to run soon; any days not repaired by then will need --older"
    skipping = [job.path for job in jobs if _may_skip_new_ticks(job, finder)]
    if skipping:
        yield f"`overlap: skip` may skip scheduled runs of {listed(skipping)} during the repair"


def _is_soon_overtaken(job: PlannedJob, finder: OpenTickFinder) -> bool:
    """Return whether a job that is due at least hourly has several ticks to run, which must precede its next one.

    If the repair of 08:00 and 09:00 is still at 08:00 when the schedule starts 10:00, then 09:00 may no longer run.
    """
    if not job.must_run_in_order or job.needs_only_latest:
        return False
    if len(job.ticks_to_run) < 2:
        return False
    next_ms = finder.timelines.next_ms(job.path, finder.now_ms)
    if next_ms >= FOR_EVER:  # its schedule has ended
        return False
    interval_ms = finder.timelines.next_ms(job.path, next_ms) - next_ms
    return interval_ms <= FREQUENT_MS


def _may_skip_new_ticks(job: PlannedJob, finder: OpenTickFinder) -> bool:
    """Return whether a job with `overlap: skip` can become due while a run of the repair takes its place."""
    if job.prepared is None or job.prepared.overlap is not Overlap.SKIP:
        return False
    has_next_tick = finder.timelines.next_ms(job.path, finder.now_ms) < FOR_EVER
    return has_next_tick and bool(job.ticks_to_run)


def _asks_for_approval(job: PlannedJob) -> bool:
    """Return whether a job has an approval, and the task of one of its planned ticks runs."""
    if job.prepared is None or not job.writing_ticks:
        return False
    return any(instance.kind is InstanceKind.APPROVAL for instance in job.prepared.plans)
