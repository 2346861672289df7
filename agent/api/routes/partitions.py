"""Routes for partition sets and the job families that use them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec
from aiohttp import web

from agent.api.schemas import schema as s
from agent.api.server.auth import caller, reach
from agent.api.server.routing import Routes, Within, catch_up, context_of
from agent.runtable.indexes import families
from agent.runtable.rows.model import TableImage
from agent.runtable.rows.partition_rows import KeyDates, PartitionSet
from agent.service.auth.caller import Caller
from agent.service.jobs.partitions.checks import MEMBERS_MAX
from agent.service.jobs.partitions.sets import KeyRequest

_KEYS: Final = msgspec.Meta(max_length=MEMBERS_MAX)
_SET: Final = "/api/v1/projects/{project}/namespaces/{namespace}/partitions/{set}"
ROUTES: Final = Routes()


class AddedKeyBody(s.Request, frozen=True):
    """A key to add. `from` is its first day of data, such as `2026-03-01`, and defaults to each job's start."""

    key: str
    first: str | None = msgspec.field(default=None, name="from")


class RemovedKeyBody(s.Request, frozen=True):
    """A key to remove, with its last day of data, such as `2026-03-31`."""

    key: str
    last: str = msgspec.field(name="to")


class PartitionsBody(s.Request, frozen=True):
    """Changes to a set.

    If some keys are invalid, the others are stored, and the error is `invalid_partitions`.

    - `forget`: keys to delete together with their history. This requires the `user` role. To forget a key that was
      deleted from a fixed list, name its job in place of the set.
    - `reactivate`: whether `add` also brings back removed keys.
    - `partial`: whether an unreadable date rejects only its own key. Otherwise nothing is stored, and the error is
      `invalid`.
    """

    add: Annotated[list[AddedKeyBody], _KEYS] = msgspec.field(default_factory=list)
    remove: Annotated[list[RemovedKeyBody], _KEYS] = msgspec.field(default_factory=list)
    forget: Annotated[list[str], _KEYS] = msgspec.field(default_factory=list)
    reactivate: bool = False
    partial: bool = False


class PartitionsChangedView(s.View, frozen=True):
    """The keys that a request changed."""

    index: int
    added: list[str]
    removed: list[str]
    forgotten: list[str]
    notes: list[str]


class PartitionKeyView(s.View, frozen=True):
    """A key with its inclusive data dates. It is `active` until it is removed."""

    key: str
    first: str | None = msgspec.field(name="from")
    last: str | None = msgspec.field(name="to")
    active: bool


class PartitionSetView(s.View, frozen=True):
    """A named set, with the jobs that use it."""

    name: str
    namespace: str
    families: list[str]
    keys: list[PartitionKeyView]


class FamilyView(s.View, frozen=True):
    """A job with `partitions`. `set` is null for a fixed list, whose `unlisted` keys run until they are pruned."""

    name: str
    namespace: str
    set: str | None
    keys: list[PartitionKeyView]
    unlisted: list[str]


class PartitionsView(s.View, frozen=True):
    """A project's sets and families, sorted by name."""

    sets: list[PartitionSetView]
    families: list[FamilyView]


def _keys(keys: Mapping[str, KeyDates]) -> list[PartitionKeyView]:
    return [
        PartitionKeyView(key=key, first=dates.first or None, last=dates.last or None, active=dates.is_active)
        for key, dates in keys.items()
    ]


def _set(rows: TableImage, project: str, namespace: str, name: str) -> PartitionSetView:
    keys = rows.partition_sets.get(f"{project}/{namespace}/{name}", PartitionSet()).keys
    users = families.of_set(rows.families, project, namespace, name)
    return PartitionSetView(name=name, namespace=namespace, families=users, keys=_keys(keys))


def _rows(request: web.Request) -> TableImage:
    catalog = context_of(request).service.catalog
    catalog.project(request.match_info["project"])
    return catalog.table.rows


@ROUTES.read("/api/v1/projects/{project}/partitions", "listPartitions", Within.IN_PROJECT)
async def _list(request: web.Request, _parameters: s.ReadQuery) -> PartitionsView:
    """List a project's partition sets and partitioned jobs."""
    project = request.match_info["project"]
    rows = _rows(request)
    readable = reach(request)
    shown = [
        FamilyView(
            name=name,
            namespace=row.job.namespace,
            set=row.set_name or None,
            keys=_keys(row.keys),
            unlisted=row.unlisted,
        )
        for name, row in sorted(families.of_project(rows.families, project).items())
        if readable.has(project, row.job.namespace)
    ]
    sets = {(family.set, family.namespace) for family in shown if family.set}
    for owner, namespace, name in (path.split("/") for path in rows.partition_sets):
        if owner == project and readable.has(project, namespace):
            sets.add((name, namespace))
    return PartitionsView(
        sets=[_set(rows, project, namespace, name) for name, namespace in sorted(sets)], families=shown
    )


@ROUTES.read(_SET, "showPartitions", Within.NAMESPACE)
async def _show(request: web.Request, _parameters: s.ReadQuery) -> PartitionSetView:
    """List the keys of a partition set."""
    info = request.match_info
    return _set(_rows(request), info["project"], info["namespace"], info["set"])


@ROUTES.operate(_SET, "changePartitions", Within.NAMESPACE, refusals=(409, 422))
async def _change(request: web.Request, sent: PartitionsBody) -> PartitionsChangedView:
    """Add or remove keys of a partition set."""
    await catch_up(context_of(request).service.context.replica)  # a request that seems to change nothing writes nothing
    return await change_as(caller(request), request, sent)


async def change_as(who: Caller, request: web.Request, sent: PartitionsBody) -> PartitionsChangedView:
    """Change a set on behalf of a user or a task."""
    info = request.match_info
    service = context_of(request).service
    add = {one.key: one.first for one in sent.add}
    remove = {one.key: one.last for one in sent.remove}
    wanted = KeyRequest(add, remove, sent.forget, sent.reactivate, sent.partial)
    done = await service.partition_sets.change(info["project"], info["namespace"], info["set"], wanted, who)
    index = service.context.replica.applied_index
    return PartitionsChangedView(
        index=index, added=done.added, removed=done.removed, forgotten=done.forgotten, notes=done.notes
    )
