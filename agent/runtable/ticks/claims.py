"""The claims of repairs. A repair has a tick until its cursor passes it, and no waiting run of that tick begins."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from operator import attrgetter
from typing import Final

from agent.runtable import levels
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import OnFailure
from agent.runtable.rows.model import NEVER, Origin, Overlap, Run
from agent.runtable.rows.replay_rows import Replay, ReplayJob
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.runtable.table import Table
from agent.runtable.ticks.replay_ticks import claimants

BACKLOG_GROWTH: Final = 2  # if the ticks that have piled up grow by this factor, their job cannot run one at a time


def rival(table: Table, job: ReplayJob) -> str | None:
    """Return an unfinished replay that has yet to consider some of these ticks, or None."""
    for replay_id, position in sorted(table.replaying.of_jobs.get((job.project, job.job), {}).items()):
        replay = table.rows.replays[replay_id]
        other, progress = replay.plan.jobs[position], replay.progress[position]
        low_ms, high_ms = NEVER, FOR_EVER
        if progress.cursor is not None:
            low_ms, high_ms = (low_ms, progress.cursor - 1) if replay.plan.reverse else (progress.cursor + 1, high_ms)
        starts = (max(first_ms, low_ms) for first_ms, _last_ms in (*job.stretches, *other.stretches))
        if not progress.exhausted and any(at <= high_ms and job.has(at) and other.has(at) for at in starts):
            return replay_id
    return None


def claim_runs(table: Table, replay_ids: Collection[str]) -> None:
    """Keep the waiting runs of these replays' ticks from beginning. Cost: proportional to unfinished runs."""
    for run in table.rows.runs.values() if replay_ids else ():
        if (run.project, run.job) in table.replaying.of_jobs and run.origin in TICK_ORIGINS and run.only_waits:
            for replay, _position in claimants(table, run.project, run.job, run.scheduled_at_ms):
                if replay.id in replay_ids and run.replay != replay.id:
                    _set_claim(table, run, replay.id)
            if not run.claimed and (first := goes_first(table, run)):
                _set_claim(table, run, first)


def _set_claim(table: Table, run: Run, replay_id: str) -> None:
    """Claim a run, or release it with "". For one that waits at a gate, nothing else changes."""
    run.claimed = replay_id
    if table.rows.level >= levels.QUIET_CLAIMS and any(gate.waits for gate in run.gates):
        table.size_later(run)
    else:
        table.woken.append(run.id)


def claim_new(table: Table, run: Run) -> None:
    """Keep a run that a schedule creates from beginning, if a repair has yet to come to its tick or goes first."""
    if first := goes_first(table, run):
        run.claimed, run.deadline_ms = first, 0
    for replay, _position in claimants(table, run.project, run.job, run.scheduled_at_ms):
        if replay.plan.repair is not None:
            run.claimed, run.deadline_ms = replay.id, 0


def goes_first(table: Table, run: Run) -> str:
    """Return the repair for whose older ticks a scheduled run waits (`RepairTerms.awaited`); "" = there is none."""
    key, before_ms = (run.project, run.job), run.scheduled_at_ms - 1
    if run.origin is not Origin.SCHEDULE or table.rows.level < levels.AWAITED_FIRST:
        return ""
    runs = (table.rows.runs[run_id] for run_id in table.replaying.of_repairs())
    going = {each.replay for each in runs if (each.project, each.job) == key and each.scheduled_at_ms <= before_ms}
    for replay in map(table.rows.replays.__getitem__, sorted({*going, *table.replaying.of_jobs.get(key, ())})):
        terms, position = replay.plan.repair, replay.plan.position(*key)
        if terms is None or position is None or position not in terms.awaited or replay.cancelled_by is not None:
            continue
        cursor, stretches = replay.progress[position].cursor or NEVER, replay.plan.jobs[position].stretches
        is_left = any(max(first_ms, cursor + 1) <= min(last_ms, before_ms) for first_ms, last_ms in stretches)
        if not replay.final and (replay.id in going or is_left):
            return replay.id
    return ""


def will_be_replaced(table: Table, run: Run) -> bool:
    """Return whether a run is claimed because the repair has its own tick."""
    return any(replay.id == run.claimed for replay, _ in claimants(table, run.project, run.job, run.scheduled_at_ms))


def release_later(table: Table, replay_id: str, project: str, job: str) -> None:
    """Release the runs of a job that have only waited for older ticks of a repair, once these have ended."""
    replay = table.rows.replays.get(replay_id)
    if replay is None or (awaited := _awaited(replay).get((project, job))) is None:
        return
    for run in sorted(claimed_runs(table, replay, awaited, FOR_EVER), key=attrgetter("scheduled_at_ms")):
        if not will_be_replaced(table, run):
            _pass_on(table, run)


def _awaited(replay: Replay) -> dict[tuple[str, str], ReplayJob]:
    positions = set(replay.plan.repair.awaited if replay.plan.repair is not None else ())
    jobs = enumerate(replay.plan.jobs if positions else ())
    return {(job.project, job.job): job for position, job in jobs if position in positions}


def _pass_on(table: Table, run: Run) -> None:
    """Release a run of an awaited job, unless a repair still goes first.

    Each run of such a job replaces all data, so those that have piled up must not work at once.
    """
    if (first := goes_first(table, run)) != run.claimed:
        if not run.max_active:
            run.max_active, run.overlap = 1, Overlap.QUEUE
        index, key = table.concurrency, (run.project, run.job)
        run.backlog_max = BACKLOG_GROWTH * (len(index.active(key)) + len(index.held(key)))
        index.add(run)
        if run.held:
            run.deadline_ms = table.rows.time_ms + run.queue_timeout_ms
            table.deadlines.add_run(run)
        _set_claim(table, run, first)


def release(table: Table, run: Run) -> None:
    """Let a claimed run go on with its own spec."""
    run.claimed = ""
    table.woken.append(run.id)


def release_all(table: Table, replays: Iterable[Replay]) -> None:
    """Release the runs that these replays have claimed and will not replace. Cost: proportional to unfinished runs."""
    repairs = {replay.id for replay in replays if replay.plan.repair is not None}
    going = (replay for replay in table.rows.replays.values() if replay.id in repairs or not replay.final)
    awaited = {job for replay in going for job in _awaited(replay)} if repairs else set()
    for run in table.rows.runs.values() if repairs else ():
        if run.claimed in repairs and (run.project, run.job) in awaited:
            _pass_on(table, run)
        elif run.claimed in repairs:
            _set_claim(table, run, "")


def claimed_runs(table: Table, replay: Replay, job: ReplayJob, through_ms: int) -> list[Run]:
    """Return the runs of a job up to a time that a replay has claimed, in the same order on every replica."""
    index, key = table.concurrency, (job.project, job.job)
    runs = (table.rows.runs[run_id] for run_id in sorted({*index.active(key), *index.held(key), *index.behind(key)}))
    return [run for run in runs if run.claimed == replay.id and run.scheduled_at_ms <= through_ms]


def is_claimed(table: Table, project: str, job: str, ticks: Iterable[int]) -> bool:
    """Return whether a repair has yet to come to one of some ticks. Their failure then ends no waiting run."""
    if (project, job) not in table.replaying.of_jobs or table.rows.level < levels.AWAITED_REPAIRS:
        return False
    return any(replay.plan.repair for tick_ms in ticks for replay, _ in claimants(table, project, job, tick_ms))


def wake_readers(table: Table, replay: Replay, job: ReplayJob, after_ms: int = NEVER, last_ms: int = FOR_EVER) -> None:
    """Let `apply` look at the runs that may only wait because a repair had claimed these ticks."""
    if replay.plan.repair is not None and table.rows.level >= levels.AWAITED_REPAIRS:
        key, rows = (job.project, job.job), table.rows.runs
        runs = map(rows.__getitem__, table.awaiting.waiters_within(key, after_ms, last_ms))
        table.woken += (run.id for run in runs if any(gate.plan.on_failure is not OnFailure.WAIT for gate in run.gates))
        table.woken += sorted(run_id for run_id in table.concurrency.behind(key) if rows[run_id].replay)
