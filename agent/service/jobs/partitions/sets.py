"""The use case that adds and removes the keys of a named set (docs/reference/partitions.md)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from itertools import islice
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.partitions import (
    KEYS_MAX,
    SET_NAME,
    file_name_warning,
    folded,
    has_file_extension,
    key_problem,
    loosely_folded,
)
from agent.jobspec.yaml_document import shorten
from agent.runtable import commands as c
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.partition_rows import KeyDates, PartitionSet
from agent.service.auth.caller import Caller
from agent.service.context import Context, not_found, retry_on
from agent.service.jobs.catalog import Catalog, check_name
from agent.service.jobs.partitions import checks, fixed_lists
from agent.service.jobs.partitions.expansion import Expansion
from agent.service.jobs.partitions.key_ticks import last_loaded_day
from agent.util import dates as date_forms
from agent.util.pacing import in_slices
from agent.util.text import listed

MEMBERS_AT_A_TIME: Final = 600  # in one command, which blocks every agent's event loop while it is applied
REASONS_MAX: Final = 20  # in one error
_NOT_THERE: Final = "not in {}, so there is nothing to remove"
_YEARS: Final = range(1970, 9000)


@dataclass(frozen=True, slots=True)
class KeyRequest:
    """Keys to add with their first days, to remove with their last days, and to forget, in that order.

    The days are still unparsed. With `partial`, an unreadable one rejects only its own key.
    """

    add: Mapping[str, str | None]
    remove: Mapping[str, str]
    forget: Sequence[str]
    reactivate: bool
    partial: bool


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
        if not request.partial:
            await _refuse_unreadable_days(request)
        if request.forget and fixed_lists.family_with_list(self._catalog.table, project, namespace, name):
            async with self._turn:
                result = await retry_on("stale", lambda: self._forget_unlisted(project, name, request.forget, caller))
            return _checked(name, result, result.rejected)
        results: list[KeyResult] = []

        async def store_batch() -> bool:
            """Store the next keys, each in all its families. Return whether more are left."""
            expansion = self._expansion(project, caller)
            edit = _SetEdit(self._catalog, project, namespace, name)
            results.append(await edit.follow(request))
            changes = edit.changes()
            batch = dict(islice(changes.items(), max(1, MEMBERS_AT_A_TIME // max(1, len(edit.families)))))
            if batch:
                await expansion.change_keys(namespace, name, batch)
                await self._context.propose(await expansion.command())
                results[0].notes += [note for note in expansion.notes if note not in results[0].notes]
            return len(changes) > len(batch)

        has_more = True
        while has_more:
            async with self._turn:
                has_more = await retry_on("stale", store_batch)
        return _checked(name, results[0], results[-1].rejected)

    def _expansion(self, project: str, caller: Caller) -> Expansion:
        holders = caller.rights.namespaces(Role.OPERATOR, project)
        by = caller.by(self._context.agent)
        command = c.PutScheduledJobs(self._context.now_ms(), project, {}, {}, {}, by=by, holders=holders)
        return Expansion(self._context, self._catalog, command)

    async def _forget_unlisted(self, project: str, name: str, keys: Sequence[str], caller: Caller) -> KeyResult:
        """Forget keys that were deleted from the fixed list of the family `name`."""
        table = self._catalog.table
        family = table.rows.families.get(f"{project}/{name}")
        if family is None:  # it was deleted meanwhile
            raise not_found("unknown_job", "job", name, (), project)
        expansion = self._expansion(project, caller)
        result = KeyResult()
        for key in dict.fromkeys(keys):
            if key not in family.keys:
                result.notes.append(_not_forgotten(name, key, family.keys))
                continue
            holders = fixed_lists.families_with_key(table, project, name, key)
            if listing := [holder for holder, row in holders.items() if key in row.listed]:
                result.rejected.append(f"{key} is still in the `partitions` of {listed(listing)}; delete it and apply")
                continue
            for holder in holders:
                await expansion.forget(holder, key)
            result.forgotten.append(key)
        if result.forgotten:
            await self._context.propose(await expansion.command())
        return result


async def _refuse_unreadable_days(request: KeyRequest) -> None:
    """Raise Refusal("invalid") for the first day of a request that is not a date."""
    days = [(key, text) for key, text in (*request.add.items(), *request.remove.items()) if text is not None]
    async for key, text in in_slices(days):
        try:
            date_forms.parse(text.strip())
        except ValueError as error:
            hint = "correct it, or set `partial` to store the other keys anyway"
            raise Refusal("invalid", _invalid_day(key, text, error), 400, hint=hint) from error


def _invalid_day(key: str, text: str, error: ValueError) -> str:
    return f"{shorten(key)} has the invalid date {shorten(text)}: {error}"


def _checked(name: str, result: KeyResult, rejected: Sequence[str]) -> KeyResult:
    """Return the result of a request, or raise Refusal if any of its keys were rejected."""
    if not rejected:
        return result
    removed = len(result.removed) + len(result.forgotten)
    stored = f"{len(result.added)} added, {removed} removed and {len(rejected)} rejected"
    raise Refusal("invalid_partitions", f"keys of {name}: {stored}: {'. '.join(rejected[:REASONS_MAX])}", 422)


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
        async for key in in_slices(sorted(request.remove.keys() & self._keys.keys())):
            await self._remove(key, request.remove[key])
        unknown = [key for key in dict.fromkeys((*request.remove, *request.forget)) if key not in self._keys]
        result.forgotten = [key for key in request.forget if self._keys.pop(key, None)]
        warnings = self._report_unknown(unknown, request)
        result.notes = [f"{listed(keys)}: {text}" for text, keys in self._noted.items()] + warnings
        result.notes += [file_name_warning(self._name, key) for key in result.added if has_file_extension(key)][:1]
        if request.add and not self.families:
            result.notes.append(f"warning: no applied job in this namespace has `partitions: {self._name}`")
        return result

    def _report_unknown(self, keys: Sequence[str], request: KeyRequest) -> list[str]:
        """Reject the removals that misspell a key which stays active, and note the rest. Return any warnings."""
        active = _active_spellings(self._keys)
        warnings = []
        for key in keys:
            twin = active.get(loosely_folded(key))
            if twin is None:
                self._note(_NOT_THERE.format(self._name), key)
            elif key in request.remove:
                self._result.rejected.append(_misspelled(key, twin))
            else:
                warnings.append(f"warning: {_misspelled(key, twin)}")
        return warnings[:REASONS_MAX]

    def _add(self, key: str, first: str | None, *, reactivate: bool) -> None:
        old = self._keys.get(key)
        activates = old is None or (reactivate and not old.is_active)
        first_day = "" if first is None else self._parsed_day(key, first)
        if first_day is None:
            return
        if problem := activates and self._why_not_active(key):
            self._result.rejected.append(problem)
            return
        new = KeyDates(first_day)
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

    async def _remove(self, key: str, last: str) -> None:
        old = self._keys[key]
        asked = self._parsed_day(key, last)
        if asked is None or asked == old.last:
            return
        day = asked
        for family in self.families:
            day = max(day, await last_loaded_day(self._catalog, (self._project, f"{family}.{key}")))
        if day != asked:
            self._note(f"the last day is {day} instead, because that day has already been loaded", key)
        if day != old.last:
            self._keys[key] = replace(old, last=day)
            self._result.removed.append(key)

    def _parsed_day(self, key: str, text: str) -> str | None:
        """Return a key's date as `YYYY-MM-DD`, ignoring any time of day. Reject the key if the date is invalid."""
        try:
            return _day_of(text).isoformat()
        except ValueError as error:
            self._result.rejected.append(_invalid_day(key, text, error))
            return None

    def _note(self, text: str, key: str) -> None:
        self._noted.setdefault(text, []).append(key)


def _day_of(text: str) -> date:
    parsed = date_forms.parse(text.strip())
    if parsed.year not in _YEARS:
        raise ValueError(f"it is out of range; use a year from {_YEARS[0]} to {_YEARS[-1]}")
    return parsed.date() if isinstance(parsed, datetime) else parsed


def _active_spellings(keys: Mapping[str, KeyDates]) -> dict[str, str]:
    return {folded(key): key for key, dates in keys.items() if dates.is_active}


def _misspelled(key: str, twin: str) -> str:
    return f"{shorten(key)} is not a key, so {twin} is still active; to remove that key, spell it {twin}"


def _not_forgotten(name: str, key: str, keys: Mapping[str, KeyDates]) -> str:
    """Return the note about a key that a family with a fixed list does not have."""
    if twin := _active_spellings(keys).get(loosely_folded(key)):
        return f"warning: {_misspelled(key, twin)}"
    return f"{key}: {_NOT_THERE.format(name)}"
