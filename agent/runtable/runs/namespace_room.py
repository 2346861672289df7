"""The limit of a namespace's unfinished runs (`unfinished_runs` in docs/teams.md#policies)."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from typing import Final

from agent.runtable import codec
from agent.runtable.rows.access_rows import scope_of
from agent.runtable.rows.model import Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.table import Table

KEPT_PART: Final = 10  # schedules and replays leave a tenth to people, who may have to retry what the others wait for


def room(table: Table, project: str, namespace: str, *, for_ticks: bool = False) -> float:
    """Return how many more runs a namespace may have. for_ticks: a schedule or a replay would create them."""
    policy = table.rows.access.policy(project, namespace)
    if policy is None or policy.unfinished_runs is None:
        return math.inf
    most = policy.unfinished_runs - (policy.unfinished_runs // KEPT_PART if for_ticks else 0)
    return max(0, most - table.unfinished[scope_of(project, namespace)])


def room_beyond(table: Table, project: str, namespace: str) -> int:
    """Return how many more runs a full namespace may get for ticks that others wait for: up to twice its limit (P1)."""
    policy = table.rows.access.policy(project, namespace)
    assert policy is not None
    assert policy.unfinished_runs is not None
    return max(0, 2 * policy.unfinished_runs - table.unfinished[scope_of(project, namespace)])


def have_room(table: Table, runs: Iterable[Run], *, for_ticks: bool = False) -> bool:
    """Return whether all these runs fit into their namespaces."""
    counts = Counter((run.project, run.namespace) for run in runs)
    return all(count <= room(table, *key, for_ticks=for_ticks) for key, count in counts.items())


def room_of_replayed(table: Table, replay: Replay, position: int) -> float:
    """Return how many more runs a replay or a repair may create for one of its jobs."""
    if table.rows.access.namespaces is None:
        return math.inf
    job = replay.plan.jobs[position]
    return room(table, job.project, codec.run_of(job).namespace, for_ticks=True) or int(is_idle(table, replay.id))


def is_idle(table: Table, replay_id: str) -> bool:
    """Return whether a replay has no run. It may always have one: the runs in its way may wait for it (P1)."""
    replay = table.rows.replays.get(replay_id)
    return replay is not None and not any(map(table.replaying.runs, replay.parts))


def why_no_room(project: str, namespace: str) -> str:
    """Return the reason of a tick that waits for room, or has waited too long."""
    return f"the namespace {scope_of(project, namespace)} has reached its limit of unfinished runs (unfinished_runs)"
