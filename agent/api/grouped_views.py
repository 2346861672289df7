"""Views of backfills and of a fan-in's gates, with one entry per job family."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from agent.api.schemas.replay_schema import ReplayedJobView, ReplayView
from agent.api.schemas.run_schema import GateExplanationView
from agent.jobspec.data_windows import DataDays
from agent.runtable.rows.gate_rows import GateState
from agent.runtable.rows.model import RUN_FAILED, Run
from agent.runtable.rows.replay_rows import ReplayState
from agent.runtable.table import Table
from agent.service.job_groups import KEYS_NAMED, KeyCounts, by_family

REPAIR_STATES: Final = (ReplayState.RUNNING, ReplayState.CANCELLED, ReplayState.FAILED, ReplayState.SUCCESS)
"""A repair has the first of these states that one of its replays has."""


def grouped_replay(table: Table, parts: Sequence[ReplayView]) -> ReplayView:
    """Merge the replays of one repair."""
    groups = by_family(table, (job for part in parts for job in part.jobs), attrgetter("project", "job"))
    jobs = [members[0] if len(members) == 1 else _family(name, members) for (_, name), members in groups.items()]
    ends = [part.finished_at for part in parts if part.finished_at is not None]
    return replace(
        parts[0],
        job=jobs[0].job,
        jobs=jobs,
        state=min((part.state for part in parts), key=REPAIR_STATES.index),
        runs=[run for part in parts for run in part.runs],
        asking=[run for part in parts for run in part.asking],
        finished_at=max(ends) if len(ends) == len(parts) else None,
        executions=sum(part.executions for part in parts),
        **_totals(parts),
    )


def _family(name: str, members: Sequence[ReplayedJobView]) -> ReplayedJobView:
    first = min(members, key=attrgetter("start"))
    last = max(members, key=attrgetter("end"))
    data = first.data
    if data and last.data and data != last.data:
        data = DataDays(f"{data.first}..{last.data.last}", data.first, last.data.last)
    failed = [one.partition or "" for one in members if any(map(one.counts.get, RUN_FAILED))]
    keys = KeyCounts.of(len(members), failed)
    return replace(first, job=name, partition=None, keys=keys, end=last.end, data=data, **_totals(members))


def _totals(views: Sequence[ReplayView | ReplayedJobView]) -> dict[str, object]:
    totals = {name: sum(map(attrgetter(name), views)) for name in ("ticks", "made", "passed")}
    return {**totals, "counts": dict(sum((Counter(view.counts) for view in views), Counter[str]()))}


def grouped_gates(table: Table, run: Run, gates: Sequence[GateExplanationView]) -> list[GateExplanationView]:
    """Return a summary of each family that a run fans in, followed by its worst gates. Other runs get nothing."""
    if not any(gate.plan.fan_in for gate in run.gates):
        return []
    found = []
    pairs = zip((gate.plan for gate in run.gates), gates, strict=True)
    for (project, name), group in by_family(table, pairs, lambda pair: (pair[0].project, pair[0].job)).items():
        views = [view for _plan, view in group]
        total = len({plan.job for plan, _view in group})
        if total > 1:
            held = len({plan.job for plan, view in group if view.state != GateState.OPEN})
            unmet = [replace(view, what=plan.job) for plan, view in group if view.state != GateState.OPEN]
            unmet.sort(key=_urgency, reverse=True)
            why = f"{total - held} of {total} keys are ready"
            summary = replace((unmet or views)[0], what=f"{project}/{name}", why=why, count=0, awaited=[], command="")
            views = [summary, *unmet[:KEYS_NAMED]]
        found += views
    return found


def _urgency(gate: GateExplanationView) -> tuple[bool, bool]:
    return gate.state != GateState.WAITING, any(one.state in RUN_FAILED for one in gate.awaited)
