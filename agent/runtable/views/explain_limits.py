"""Explanations of held runs, and of instances that wait for a pool (P11)."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from agent.runtable.assignment.memory import is_declared
from agent.runtable.assignment.pools import ALL_REPLAYS, ALL_TESTS, limits_of, replays_max, slots_of, tests_max
from agent.runtable.assignment.reservations import Reservation, Reservations
from agent.runtable.indexes.pool_index import required_slots, step_pool
from agent.runtable.indexes.ready_queue import InstanceKey, PoolKey, SchedulingKey
from agent.runtable.rows.audit import because
from agent.runtable.rows.model import Overlap, Run
from agent.runtable.runs.concurrency import describe_limit, job_of
from agent.runtable.table import Table
from agent.util.text import listed

HOLDERS_MAX: Final = 3  # in one message


def why_held(table: Table, run: Run) -> str:
    """Explain a held run: the limit, and the active runs."""
    if run.lends:
        return f"dependencies are met, but the job is at its concurrency limit: {describe_limit(table, run)}"
    ending = "; those are being cancelled" if run.overlap is Overlap.CANCEL_PREVIOUS else ""
    active = [table.rows.runs[run_id] for run_id in table.concurrency.active(job_of(run))]
    shared = len(active) > run.max_active and any(other.lends for other in active)
    lent = "; older and retried runs can start while a run waits for its dependencies" if shared else ""
    return f"waiting at the concurrency limit: {describe_limit(table, run)}{ending}{lent}"


def reservations_of(table: Table) -> Reservations:
    """Return a table's reservations, for reading only.

    Memory reservations compare every need with every agent, so all explanations at one log index share them.
    """
    return _shared_reservations(table, table.rows.index) if is_declared(table) else Reservations(table)


@lru_cache(maxsize=1)
def _shared_reservations(table: Table, _index: int) -> Reservations:
    return Reservations(table)


def why_no_room(table: Table, need: SchedulingKey, key: InstanceKey) -> str | None:
    """Explain why pools and shares have no room for a waiting instance. None = they have."""
    if not limits_of(need):
        return None
    reservations = reservations_of(table)
    pool = reservations.capacity.full(need)
    kept = reservations.against(need)
    project = table.rows.runs[key[0]].project
    if pool is None:
        return None if kept is None else f"waiting for {_name(kept.pool)}: {_kept_for(kept, table, project)}"
    why = _why_full(table, need, pool)
    if reservations.has_turn(need) and reservations.queue.head(need) == key:
        return f"{why}; it is next, and free slots are reserved for it"
    return f"{why}; {_kept_for(kept, table, project)}" if kept is not None and kept.pool == pool else why


def visible_name(table: Table, key: InstanceKey, project: str) -> str:
    """Name an instance for a reader of this project, who sees only the run ids of other projects (P8)."""
    run_id, name = key
    return f"{run_id}/{name}" if table.rows.runs[run_id].project == project else run_id


def _name(pool: PoolKey) -> str:
    named = f"pool {pool[1]}" if pool[0] else f"a slot in namespace {pool[1]}"
    return {ALL_REPLAYS: "a slot for replays", ALL_TESTS: "a slot for tests"}.get(pool, named)


def _kept_for(kept: Reservation, table: Table, project: str) -> str:
    instance = visible_name(table, kept.instance, project)
    return f"free slots are reserved for {instance}, which is next and needs {kept.slots}"


def _why_full(table: Table, need: SchedulingKey, pool: PoolKey) -> str:
    """Explain which pool is full, how many slots it has and which instances take them.

    Args:
        pool: the result of `PoolCapacity.full`.
    """
    if pool == ALL_REPLAYS:
        most = replays_max(table)
        taken = table.taken.replays
        return f"waiting for a slot: replays may use {most} of the cluster's slots, and are using {taken}"
    if pool == ALL_TESTS:
        most = tests_max(table)
        taken = table.taken.tests
        return f"waiting for a slot: tests may use {most} of the cluster's slots, and are using {taken}"
    if pool == step_pool(need):
        return f"waiting at the step's limit of {need.step_max} (max_active); running: {_holders(table, pool)}"
    required = dict(required_slots(need))[pool]
    slots = slots_of(table, pool)
    taken = table.taken.slots.get(pool, 0)
    project, name = pool
    if not project:
        holders = f", taken by {_holders(table, pool)}" if taken else ""
        return f"waiting for {_name(pool)}: its policy allows {_slots(slots or 0)}{holders}"
    size = table.rows.projects[project].sizes.get(name)
    set_by = f" (set by {because(size.who, size.why)})" if size is not None else ""
    if slots is None:
        return (
            f"waiting for pool {name}, which project {project} does not define; set its size with the "
            f"pool.{name} config key or `prime pool set`"
        )
    if required > slots:
        remedy = f"raise pool.{name}" if size is None else "raise it with `prime pool set`"
        return f"waiting for pool {name}, which has {_slots(slots)}{set_by}: it needs {required}; {remedy}"
    usage = f"{taken} of {_slots(slots)}{set_by} taken by {_holders(table, pool)}"
    return f"waiting for pool {name}: {usage}; it needs {required}"


def _holders(table: Table, pool: PoolKey) -> str:
    """Return the instances that have slots of a pool, the longest first.

    Checks all open attempts: at most one per slot.
    """
    found = []
    for keys in table.assigned.values():
        for run_id, name in keys:
            run = table.rows.runs[run_id]
            instance = table.instance((run_id, name))
            attempt = instance.open_attempt
            assert attempt is not None
            if pool in dict(required_slots(table.held(run, instance))):
                found.append((attempt.assigned_at_ms, f"{run_id}/{name}"))
    return listed([name for _since_ms, name in sorted(found)], HOLDERS_MAX)


def _slots(count: int) -> str:
    return f"{count} slot{'' if count == 1 else 's'}"
