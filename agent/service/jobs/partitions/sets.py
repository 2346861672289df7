"""The use case that adds and removes the keys of a named set (docs/reference/partitions.md)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date
from itertools import islice
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.partitions import KEYS_MAX, SET_NAME, folded, key_problem
from agent.jobspec.yaml_document import shorten
from agent.runtable import commands as c
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.partition_rows import KeyDates, PartitionSet
from agent.service.auth.caller import Caller
from agent.service.context import Context, retry_on
from agent.service.jobs.catalog import Catalog, check_name
from agent.service.jobs.partitions import checks
from agent.service.jobs.partitions.expansion import Expansion
from agent.service.jobs.partitions.key_ticks import last_needed_day
from agent.util.pacing import in_slices
from agent.util.text import listed

MEMBERS_AT_A_TIME: Final = 600  # in one command, which blocks every agent's event loop while it is applied
REASONS_MAX: Final = 20  # in one error
_YEARS: Final = range(1970, 9000)


@dataclass(frozen=True, slots=True)
class KeyRequest:
    """Keys to add with their first days, to remove with their last days, and to forget, in that order."""

    add: Mapping[str, date | None]
    remove: Mapping[str, date]
    forget: Sequence[str]
    reactivate: bool


@dataclass(slots=True)
class KeyResult:
    """What a request changed. `rejected` has the reason for each key that it could not change."""

    added: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    forgotten: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    rejected: list[str] = field(default_factory=list)


class PartitionSets:
    """Changes partition sets."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._turn = asyncio.Lock()  # concurrent commands would only outdate each other

    async def change(self, project: str, namespace: str, name: str, request: KeyRequest, caller: Caller) -> KeyResult:
        """Change a set. Raises Refusal; with "invalid_partitions", the valid keys have been stored."""
        self._catalog.project(project)
        check_name(namespace)
        if not SET_NAME.fullmatch(name):
            raise Refusal("invalid_name", f"invalid set name {name!r}: use up to 64 letters, digits, _, - and .", 422)
        if request.forget:
            caller.rights.require(Role.USER, project, namespace)
        results: list[KeyResult] = []

        async def store_batch() -> bool:
            """Store the next keys, each in all its families. Return whether more are left."""
            holders = caller.rights.namespaces(Role.OPERATOR, project)
            by = caller.by(self._context.agent)
            command = c.PutScheduledJobs(self._context.now_ms(), project, {}, {}, {}, by=by, holders=holders)
            expansion = Expansion(self._context, self._catalog, command)
            edit = _SetEdit(self._catalog, project, namespace, name)
            results.append(await edit.follow(request))
            changes = edit.changes()
            batch = dict(islice(changes.items(), max(1, MEMBERS_AT_A_TIME // max(1, len(edit.families)))))
            if batch:
                await expansion.change_keys(namespace, name, batch)
                await self._context.propose(await expansion.command())
                results[0].notes += expansion.notes
            return len(changes) > len(batch)

        has_more = True
        while has_more:
            async with self._turn:
                has_more = await retry_on("stale", store_batch)
        if rejected := results[-1].rejected:
            stored = f"{len(results[0].added)} added, {len(results[0].removed)} removed and {len(rejected)} rejected"
            raise Refusal("invalid_partitions", f"keys of {name}: {stored}: {'. '.join(rejected[:REASONS_MAX])}", 422)
        return results[0]


class _SetEdit:
    """Applies a request to a copy of a set's keys."""

    def __init__(self, catalog: Catalog, project: str, namespace: str, name: str) -> None:
        rows = catalog.table.rows
        self._catalog = catalog
        self._project = project
        self._name = name
        self.families = families.of_set(rows.families, project, namespace, name)
        self._before = rows.partition_sets.get(f"{project}/{namespace}/{name}", PartitionSet()).keys
        self._keys = dict(self._before)
        self._spellings = {folded(key): key for key in self._keys}
        self._active = sum(dates.is_active for dates in self._keys.values())
        others = checks.member_count(rows, project) - len(self.families) * len(self._keys)
        self._keys_max = (checks.MEMBERS_MAX - others) // max(1, len(self.families))
        self._result = KeyResult()
        self._noted: dict[str, list[str]] = {}

    def changes(self) -> dict[str, KeyDates | None]:
        """Return the keys that differ from the stored set. A forgotten key has None."""
        keys = sorted(self._before.keys() | self._keys.keys())
        return {key: self._keys.get(key) for key in keys if self._keys.get(key) != self._before.get(key)}

    async def follow(self, request: KeyRequest) -> KeyResult:
        """Make the requested changes, and report them."""
        result = self._result
        async for key, first in in_slices(request.add.items()):
            self._add(key, first, reactivate=request.reactivate)
        for key in (*request.remove, *request.forget):
            if key not in self._keys:
                self._note(f"not in {self._name}, so there is nothing to remove", key)
        async for key in in_slices(sorted(request.remove.keys() & self._keys.keys())):
            await self._remove(key, request.remove[key])
        result.forgotten = [key for key in request.forget if self._keys.pop(key, None)]
        result.notes = [f"{listed(keys)}: {text}" for text, keys in self._noted.items()]
        if request.add and not self.families:
            result.notes.append(f"warning: no applied job in this namespace has `partitions: {self._name}`")
        return result

    def _add(self, key: str, first: date | None, *, reactivate: bool) -> None:
        old = self._keys.get(key)
        activates = old is None or (reactivate and not old.is_active)
        if problem := _day_problem(key, first) or (activates and self._why_not_active(key)):
            self._result.rejected.append(problem)
            return
        new = KeyDates(first.isoformat() if first else "")
        if old is not None:
            new = KeyDates(min(old.first, new.first or old.first), "" if reactivate else old.last)
        if not new.is_active:
            self._note("removed earlier, and not added again without --reactivate", key)
        if new != old:
            self._keys[key] = new
            self._spellings[folded(key)] = key
            self._active += activates
            self._result.added.append(key)

    def _why_not_active(self, key: str) -> str | None:
        """Return why a key cannot be added or reactivated, or None."""
        if problem := key_problem(key):
            return problem
        if (twin := self._spellings.get(folded(key), key)) != key:
            return f"{key} differs from key {twin} only in case or separators; use that key, or another ID"
        if self._active >= KEYS_MAX:
            return f"cannot add {key}, because a set is limited to {KEYS_MAX} active keys; remove some first"
        if key not in self._keys and len(self._keys) >= self._keys_max:
            return f"cannot add {key}, because {checks.TOO_MANY_MEMBERS}"
        return None

    async def _remove(self, key: str, last: date) -> None:
        if problem := _day_problem(key, last):
            self._result.rejected.append(problem)
            return
        old = self._keys[key]
        day = last.isoformat()
        if day == old.last:
            return
        for family in self.families:
            day = max(day, await last_needed_day(self._catalog, (self._project, f"{family}.{key}")))
        if day != last.isoformat():
            self._note(f"the last day is {day} instead, because that day has already been loaded", key)
        if day != old.last:
            self._keys[key] = replace(old, last=day)
            self._result.removed.append(key)

    def _note(self, text: str, key: str) -> None:
        self._noted.setdefault(text, []).append(key)


def _day_problem(key: str, day: date | None) -> str | None:
    if day is None or day.year in _YEARS:
        return None
    return f"the date {day} for {shorten(key)} is out of range; use a year from {_YEARS[0]} to {_YEARS[-1]}"
