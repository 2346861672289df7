"""Explanations of replays (P11): what a replay waits for, since when and until when."""

from __future__ import annotations

from dataclasses import dataclass

from agent.runtable.rows.model import RUN_UNSUCCESSFUL, Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.runs.replays import unfinished
from agent.runtable.table import Table
from agent.util.text import listed


@dataclass(frozen=True, slots=True)
class ReplayExplanation:
    """The explanation of a replay. since_ms, until_ms: milliseconds since the epoch; None = unknown or unlimited."""

    why: str
    since_ms: int | None = None
    until_ms: int | None = None


def explain_replay(table: Table, replay: Replay) -> ReplayExplanation:
    """Explain what a replay waits for. For one that has ended, explain its result."""
    if replay.final:
        return ReplayExplanation(_why_final(replay), replay.finished_at_ms)
    runs = list(unfinished(table, replay))
    if not runs:
        return ReplayExplanation(_why_no_run(table))
    awaited = f"{_names(runs)} to end"
    if replay.cancelled_by is not None:
        why = f"is being cancelled by {replay.cancelled_by}: waits for {awaited}"
    elif replay.stopped:
        why = f"stops after a failure, as requested: waits for {awaited}"
    elif replay.exhausted:
        why = f"has created all its runs: waits for {awaited}"
    elif len(runs) < replay.plan.parallel:
        why = _why_no_run(table)
    else:
        why = f"waits for {awaited} ({replay.plan.parallel} at once)"
    ends = [run.end_due_ms for run in runs if run.end_due_ms is not None]
    return ReplayExplanation(why, runs[0].created_at_ms, max(ends, default=None))


def _why_no_run(table: Table) -> str:
    limits = table.rows.limits
    if len(table.rows.runs) >= limits.runs_max or table.bytes_used >= limits.bytes_max:
        return "waits for room in the run table, which is full"
    return "is about to create its next run"


def _why_final(replay: Replay) -> str:
    if replay.cancelled_by is not None:
        return f"cancelled by {replay.cancelled_by}; `prime replay resume {replay.id}` continues it"
    if replay.stopped:
        return f"stopped after a failure, as requested; `prime replay resume {replay.id}` continues it"
    failed = replay.count(*RUN_UNSUCCESSFUL)
    if failed:
        return f"{failed} of its ticks have not succeeded; `prime replay resume {replay.id} --failed` runs these again"
    return "all its ticks have been run"


def _names(runs: list[Run]) -> str:
    return f"{'runs' if len(runs) > 1 else 'run'} {listed([run.id for run in runs])}"
