"""Deadlocks: tasks wait for child runs, which need memory or pool slots that only waiting tasks hold."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable
from itertools import chain
from typing import NamedTuple

from agent.days.problems.problem_views import DeadlockView
from agent.lineage.job_keys import path_in
from agent.runtable.assignment.placement import able
from agent.runtable.assignment.pools import slots_of
from agent.runtable.indexes.pool_index import Taken
from agent.runtable.indexes.ready_queue import InstanceKey
from agent.runtable.rows.audit import BY_TASK
from agent.runtable.rows.model import Run, Slot
from agent.runtable.table import Table
from agent.util.text import listed


class _Parent(NamedTuple):
    """The waiting tasks of a run, and the unfinished runs that it started."""

    tasks: list[InstanceKey]
    children: list[Run]


def deadlocks(table: Table) -> list[DeadlockView]:
    """Return an entry for each namespace with a deadlock. It says nothing about other namespaces (P8).

    This assumes that all parents wait for ever, and then drops those that can finish, until none is left to drop
    (docs/design/reads.md#deadlocks).
    """
    if not _shortages(table, chain.from_iterable(table.lenders.values())):
        return []
    stuck = _parents(table)
    while True:
        tasks = [key for parent in stuck for key in parent.tasks]
        shortages = _shortages(table, tasks)
        blocked = {*shortages, *(run_id for run_id, _name in tasks)}
        left = [parent for parent in stuck if all(_cannot_end(table, run, blocked) for run in parent.children)]
        if len(left) == len(stuck):
            break
        stuck = left
    by_place = dict[tuple[str, str], list[_Parent]]()
    for parent in stuck:
        by_place.setdefault((parent.children[0].project, parent.children[0].namespace), []).append(parent)
    starved = {(run.project, run.namespace) for parent in stuck for run in parent.children if run.id in shortages}
    return [_view(table, by_place[place], shortages) for place in sorted(starved)]


def _parents(table: Table) -> list[_Parent]:
    """Return the runs with a child for each waiting task. Any further task is waiting for something else."""
    found = dict[str, _Parent]()
    for key in chain.from_iterable(table.lenders.values()):
        run = table.rows.runs[key[0]]
        attempt = table.instance(key).attempts[-1]
        if attempt.slot is Slot.LENT and attempt.stop_wanted is None and not table.is_test(run.project):
            found.setdefault(run.id, _Parent([], [])).tasks.append(key)
    for run in table.rows.runs.values():
        if run.requested_by.startswith(BY_TASK) and (parent := found.get(run.requested_by.rpartition("/")[2])):
            parent.children.append(run)
    return [parent for parent in found.values() if len(parent.children) >= len(parent.tasks)]


def _shortages(table: Table, holders: Iterable[InstanceKey]) -> dict[str, str]:
    """Return what each run would lack if all attempts but these ended: the name of a pool, or "" for memory."""
    taken = Taken()
    held_bytes = Counter[str]()
    for key in holders:
        instance = table.instance(key)
        taken.count(table.held(table.rows.runs[key[0]], instance), 1)
        held_bytes[instance.attempts[-1].agent] += instance.plan.memory_bytes
    found = dict[str, str]()
    for need, queues in table.waiting.needs.items():
        spare = {pool: (slots_of(table, pool) or 0) - slots for pool, slots in need.pools}
        lacking = [pool[1] for pool in spare if 0 <= spare[pool] < taken.slots.get(pool, 0)]
        agents = list(able(table.rows.agents, need)) if need.memory_bytes and held_bytes else []
        if agents and all(0 < agent.memory_bytes < held_bytes[agent.id] + need.memory_bytes for agent in agents):
            lacking.append("")
        if lacking:
            found |= {run_id: lacking[0] for queue in queues.values() for run_id, _name in queue.keys}
    return found


def _cannot_end(table: Table, run: Run, blocked: Container[str]) -> bool:
    """Return whether a run is blocked, or waits at its job's concurrency limit for runs that are."""
    awaited = table.concurrency.active((run.project, run.job)) if run.held else [run.id]
    return bool(awaited) and all(run_id in blocked for run_id in awaited)


def _view(table: Table, stuck: list[_Parent], shortages: dict[str, str]) -> DeadlockView:
    waiting = [table.rows.runs[run_id] for parent in stuck for run_id, _name in parent.tasks]
    starved = [run for parent in stuck for run in parent.children if run.id in shortages]
    lacking = sorted({shortages[run.id] for run in starved})
    what = listed([f"slots in pool {pool}" if pool else "memory" for pool in lacking])
    limits = listed([f"pool.{pool}" if pool else "task-memory" for pool in lacking])
    tasks = "1 task is" if len(waiting) == 1 else f"{len(waiting)} tasks are"
    child = min(starved, key=lambda run: (run.created_at_ms, run.id))
    return DeadlockView(
        project=child.project,
        namespace=child.namespace,
        jobs=sorted(set(map(path_in, (*waiting, *starved)))),
        run=child.id,
        why=f"deadlock: {tasks} waiting for child runs that cannot start, because waiting tasks hold the {what}",
        advice=[
            f"raise {limits}, or cancel any queued parents and then one that `prime run explain {child.id}` lists",
            "to prevent this, limit the number of parents with max_active_runs, or with a pool of their own",
        ],
    )
