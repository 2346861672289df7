"""Operators' use cases for pools: show them, and change their slots without applying the project."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec.yaml_document import nearest
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Project
from agent.runtable.views.statistics import waiting_for_pools
from agent.service.auth.caller import Caller
from agent.service.auth.reach import UNLIMITED
from agent.service.context import Accepted, Context, not_found, one_line
from agent.util.timestamps import moment

NAME_CHARACTERS_MAX: Final = 220


class PoolSizeView(msgspec.Struct, frozen=True):
    """Who has set the slots of a pool, when and why."""

    who: str
    at: datetime
    reason: str


class PoolView(msgspec.Struct, frozen=True):
    """A pool.

    - `slots`: null if the project does not have the pool, although instances name it and wait.
    - `configured`: the slots in the project's config, null if it has no such pool.
    - `taken`: slots that attempts have.
    - `waiting`: instances that could start and need slots of the pool.
    - `set`: null if `configured` applies.
    """

    name: str
    slots: int | None
    configured: int | None
    taken: int
    waiting: int
    set: PoolSizeView | None


class Pools:
    """The use cases for pools."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def _project(self, name: str) -> Project:
        table = self._context.replica.table
        UNLIMITED.require_project(table, name)
        return table.rows.projects[name]

    def list(self, project: str) -> Sequence[PoolView]:
        """Return the pools of a project, and those that its instances name in vain. Raises Refusal."""
        row = self._project(project)
        table = self._context.replica.table
        slots = row.slots
        waiting = waiting_for_pools(table)
        taken = table.taken.slots
        named = {name for owner, name in waiting if owner == project}
        set_by = {name: PoolSizeView(size.who, moment(size.at_ms), size.why) for name, size in row.sizes.items()}
        return [
            PoolView(
                name=name,
                slots=slots.get(name),
                configured=row.pools.get(name),
                taken=taken.get((project, name), 0),
                waiting=waiting[project, name],
                set=set_by.get(name),
            )
            for name in sorted({*slots, *named})
        ]

    async def set(self, project: str, pool: str, slots: int, caller: Caller, why: str = "") -> Accepted:
        """Set the slots of a pool until they are reset. Running attempts continue. Raises Refusal."""
        known = self._project(project).slots
        if not pool.strip() or len(pool) > NAME_CHARACTERS_MAX:
            raise Refusal("invalid_name", f"a pool name must be 1 to {NAME_CHARACTERS_MAX} characters long", 422)
        index = await self._propose(project, pool, slots, caller, why)
        notes = () if pool in known else (f"project {project} had no pool {pool!r}{nearest(pool, tuple(known))}",)
        return Accepted(index, names=(pool,), notes=notes)

    async def reset(self, project: str, pool: str, caller: Caller) -> Accepted:
        """Let the slots in the project's config apply again. Raises Refusal("unknown_pool")."""
        row = self._project(project)
        if pool not in row.slots:
            raise not_found("unknown_pool", "pool", pool, row.slots)
        if pool not in row.sizes:
            return Accepted(self._context.replica.applied_index, notes=(f"pool {pool} has no slot override",))
        return Accepted(await self._propose(project, pool, None, caller), names=(pool,))

    async def _propose(self, project: str, pool: str, slots: int | None, caller: Caller, why: str = "") -> int:
        context = self._context
        command = c.SetPool(context.now_ms(), project, pool, slots, one_line(why), caller.by(context.agent))
        return (await context.propose(command)).index


def size_notes(row: Project) -> tuple[str, ...]:
    """Return notes about pools whose slots in the config do not apply."""
    return tuple(
        f"pool.{name} is overridden: {size.who} set the pool to {size.slots}; run `prime pool reset {name}` to undo it"
        for name, size in sorted(row.sizes.items())
        if name in row.pools
    )
