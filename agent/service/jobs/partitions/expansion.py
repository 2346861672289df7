"""Expands families and keys into the members that a command stores (docs/design/partitions.md#expansion)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.errors import Refusal
from agent.jobspec.checks.dry_run import trial_time
from agent.jobspec.job_blob import JobBlob, member_blob
from agent.jobspec.reads import readers
from agent.jobspec.render.resources import tried_resources
from agent.lineage import job_links, partitions
from agent.lineage.job_keys import path_of, record_of, schedule_of
from agent.project.resource_rows import resource_row
from agent.runtable import commands as c
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.partition_rows import FamilyChange, KeyDates, Member, PartitionChanges, PartitionSet
from agent.runtable.rows.schedule_rows import ALL_TICKS, TickLimits
from agent.runtable.rows.tick_rows import WITHOUT_RUN
from agent.runtable.ticks.key_history import last_success_ms
from agent.service import family_hints
from agent.service.context import Context, refuse_large
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_checker import JOBS_AT_A_TIME
from agent.service.jobs.job_policy import claim_warnings
from agent.service.jobs.job_validation import Scope, scope_of
from agent.service.jobs.partitions import checks, fixed_lists, key_ticks
from agent.service.jobs.partitions.wide_fan_ins import check_width
from agent.service.jobs.rehearsal import rehearse
from agent.util.pacing import in_slices
from agent.util.text import listed
from agent.util.time_sets import Period, union
from agent.util.timestamps import moment

_PROBES: Final = ("first_key", "Z9")
_PRINTED_KEY: Final = re.compile(rb"\{\{-?\s*(\w*[qQ]uote\s+)?\.partition\s*(\|\s*\w+\s*)*-?\}\}")
_KEY_IN_ACTION: Final = re.compile(rb"\{\{[^{}]*\bpartition\b")


class Expansion:
    """Collects the members for one command. Its methods raise Refusal and BlobError.

    Attributes:
        notes: what the user should know about the result.
    """

    def __init__(self, context: Context, catalog: Catalog, command: c.PutScheduledJobs) -> None:
        self._context = context
        self._catalog = catalog
        self._table = catalog.table
        self._readers = catalog.readers()
        self._command = command
        self._project = command.project
        self._applied = families.of_project(self._table.rows.families, command.project)
        self._changes = PartitionChanges(self._table.rows.index)
        self._new_keys: dict[str, list[str]] = {}  # by family: the members whose tables must be found
        self._outdated: dict[JobKey, list[Period]] = {}
        self.notes: list[str] = []

    async def define(self, blobs: Mapping[str, JobBlob]) -> None:
        """Add the members of the families among the command's jobs."""
        async for name, blob in in_slices(blobs.items()):
            family_hints.refuse_member(self._table.rows, self._project, name)
            checks.refuse_other_kind(self._table, self._project, self._command.jobs[name].namespace, blob)
            if blob.job.partitions:
                await self._define(blob)
        for name, family in self._applied.items():
            if name not in blobs and family.terms.after.removeprefix(f"{self._project}/") in blobs:
                self._members(name).update({key: self._stored(name, key) for key in family.keys})  # to link them

    async def _define(self, blob: JobBlob) -> None:
        name = blob.job.name
        wanted = blob.job.partitions
        namespace = self._command.jobs[name].namespace
        old = self._applied.get(name)
        if isinstance(wanted, str):
            change = FamilyChange(set_name=wanted)
            keys = self._table.rows.partition_sets.get(f"{self._project}/{namespace}/{wanted}", PartitionSet()).keys
        else:
            change = FamilyChange(listed=wanted or ())
            keys = ({} if old is None or old.set_name else old.keys) | dict.fromkeys(change.listed, KeyDates())
            checks.refuse_respelled(blob, keys)
            if old and (warning := fixed_lists.rename_warning(self._table, self._project, name, change.listed)):
                self.notes.append(warning)
        for key, dates in keys.items():
            is_known = old is not None and old.keys.get(key) == dates
            change.members[key] = Member(dates, self._stored(name, key).limits if is_known else ALL_TICKS)
        self._changes.families[name] = change
        self._new_keys[name] = list(keys)
        if old is None:
            await self._adopt(blob, namespace, {f"{name}.{key}" for key in keys})

    async def _adopt(self, blob: JobBlob, namespace: str, members: set[str]) -> None:
        """Let a new family take over the jobs that already have its members' names, with their history."""
        defined = families.definitions(self._table.rows, self._project)
        free = (members & defined.keys()) - self._applied.keys() - self._command.jobs.keys()
        adopted = {name: blob.job for name in sorted(free) if defined[name].namespace == namespace}
        checks.refuse_collisions(blob.job.name, [*defined, *self._command.jobs], adopted)
        if adopted:
            presets = self._catalog.settings(self._project).presets
            self._command.windows.update(await self._catalog.ending_windows(self._project, adopted, presets))
            self.notes.append(f"{blob.job.name} adopts these jobs, with their history: {listed(adopted)}")

    async def prune(self, name: str) -> None:
        """End the keys that are no longer in a family's fixed list, each at its last success."""
        family = self._applied.get(name)
        change = self._changes.families.get(name)
        if family is None or (name in self._command.jobs and (change is None or change.set_name)):
            return
        keys = (family if change is None else replace(family, listed=change.listed)).unlisted
        today = moment(self._context.now_ms()).date().isoformat()
        for key in keys:
            member = (self._project, f"{name}.{key}")
            dates = KeyDates(last=await key_ticks.last_needed_day(self._catalog, member) or today)
            limits = TickLimits(through_ms=last_success_ms(record_of(self._table, member)))
            self._members(name)[key] = replace(self._stored(name, key), dates=dates, limits=limits)
        if keys:
            self.notes.append(f"{name}: these keys end at their last success, and keep their history: {listed(keys)}")

    async def change_keys(self, namespace: str, set_name: str, keys: dict[str, KeyDates | None]) -> None:
        """Change keys in a set and in all its families. None forgets a key."""
        self._changes.sets[f"{self._project}/{namespace}/{set_name}"] = keys
        for name, family in self._applied.items():
            if (family.job.namespace, family.set_name) != (namespace, set_name):
                continue
            members = self._members(name)
            async for key, dates in in_slices(keys.items()):
                if dates is None:
                    await self.forget(name, key)
                elif key in family.keys:
                    members[key] = replace(self._stored(name, key), dates=dates)
                else:
                    members[key] = Member(dates)
                    self._new_keys.setdefault(name, []).append(key)

    async def forget(self, name: str, key: str) -> None:
        """Delete a family's member with its history, and make its fan-ins stale."""
        self._members(name)[key] = None
        await self._outdate_fan_ins((self._project, f"{name}.{key}"))

    async def _outdate_fan_ins(self, member: JobKey) -> None:
        table = self._table
        now_ms = self._context.now_ms()
        ran = union(span[:2] for span in record_of(table, member).states.within() if span.state not in WITHOUT_RUN)
        for key in job_links.across_builds(table, member, job_links.downstreams):
            reader = await self._readers.of_job(key) if partitions.fans_in(table, key, member) else None
            if reader is not None and ran:
                ticks = [bounds for span in ran for bounds in readers(reader, member, *span, now_ms)]
                ticks += [(ran[0][0] + 1, now_ms)] if reader.reads_all_earlier else []
                self._outdated.setdefault(key, []).extend((first_ms - 1, last_ms) for first_ms, last_ms in ticks)

    def _members(self, name: str) -> dict[str, Member | None]:
        """Return the members that the command stores for a family, for editing."""
        if name not in self._changes.families:
            self._changes.families[name] = FamilyChange(self._applied[name].set_name, self._applied[name].listed)
        return self._changes.families[name].members

    def _stored(self, name: str, key: str) -> Member:
        """Return a member as it is applied now."""
        family = self._applied[name]
        schedule = schedule_of(self._table, (self._project, f"{name}.{key}"))
        tables = self._table.rows.resources.get(self._project, {}).get(f"{name}.{key}", JobResources())
        limits = ALL_TICKS if schedule is None else schedule.terms.ticks
        return Member(family.keys[key], limits, None if tables == family.resources else tables)

    async def command(self) -> c.PutScheduledJobs:
        """Return the finished command. Its job specs must already be stored."""
        for name, keys in self._new_keys.items():
            await self._find_tables(name, keys)
        after = await self.rehearsed({})
        await self._limit_ticks(after)
        outdated = tuple((path_of(key), *span) for key, spans in self._outdated.items() for span in union(spans))
        command = replace(self._command, partitions=replace(self._changes, outdated=outdated))
        refuse_large(command, "apply fewer jobs at a time")
        return command

    async def rehearsed(self, unstored: Mapping[str, bytes]) -> Catalog:
        """Check the command on a scratch table, and return a catalog that reads the result."""
        project = self._project
        keys = {name: family.keys.keys() for name, family in self._applied.items() if name not in self._command.jobs}
        changes = self._changes.families
        added = sum(len(change.members.keys() - keys.get(name, ())) for name, change in changes.items())
        if added + sum(map(len, keys.values())) > checks.MEMBERS_MAX:
            raise Refusal("too_many_partitions", checks.TOO_MANY_MEMBERS, 422)
        table = await rehearse(
            self._table, replace(self._command, partitions=self._changes), self._catalog.settings(project)
        )
        after = self._catalog.assuming(table, unstored)
        if not self._changes.sets:  # a set's keys never decide whether two families match
            await checks.refuse_unmatched_keys(after, {(project, name) for name in (*self._command.jobs, *changes)})
        grown = []
        for name, change in changes.items():
            active = [key for key, member in change.members.items() if member and member.dates.is_active]
            grown += [(project, f"{name}.{key}") for key in active[:1]]
        self.notes += await check_width(after, {(project, name) for name in self._command.jobs}, grown)
        return after

    async def _find_tables(self, name: str, keys: list[str]) -> None:
        job = self._command.jobs.get(name) or self._applied[name].job
        plugins, settings = self._catalog.plugins(self._project), self._catalog.settings(self._project)
        scope = scope_of(self._context, self._project, job.namespace, plugins, settings)
        found = await _tables_by_key(self._context, scope, await self._catalog.job_blob(job), keys)
        members = self._members(name)
        for key in keys:
            members[key] = replace(members[key] or Member(), resources=found.get(key))
        unclaimed = [warning for tables in found.values() for warning in claim_warnings(scope, tables)]
        self.notes += [f"warning: {name}: {warning.message}" for warning in unclaimed[:1]]

    async def _limit_ticks(self, after: Catalog) -> None:
        """Set the tick limits of the changed keys. An apply can move any family's ticks, so it checks all keys."""
        now_ms = self._context.now_ms()
        for name, family in families.of_project(after.table.rows.families, self._project).items():
            changed = self._changes.families.get(name, FamilyChange()).members
            keys = family.keys.keys() if self._command.jobs else family.keys.keys() & changed
            async for key in in_slices(keys if family.set_name else ()):
                member = changed.get(key) or self._stored(name, key)
                limits = await key_ticks.limits_of(after, (self._project, f"{name}.{key}"), member.dates)
                if limits != member.limits:
                    self._members(name)[key] = replace(member, limits=limits)
            windows = await after.windows(self._project, name)
            if changed and windows is not None and windows.latest:
                needed_after_ms = (windows.timeline.latest_ms(now_ms) or 0) - 1
                self._changes.families[name] = replace(self._changes.families[name], needed_after_ms=needed_after_ms)


async def _tables_by_key(
    context: Context, scope: Scope, family: JobBlob, keys: Sequence[str]
) -> dict[str, JobResources]:
    """Return the tables of each key, or nothing if all keys use the family's tables.

    Most families share their tables. Two probe keys prove that, unless a template does more than print the key.
    """
    assets = {path: await context.load(digest) for path, digest in family.assets.items()}
    at = trial_time(family.job, moment(context.now_ms()))

    def render(some: Sequence[str]) -> dict[str, JobResources]:
        bundles = {key: scope.bundle(member_blob(family, key)) for key in some}
        found = {key: tried_resources(bundle, at, scope.secrets, assets) for key, bundle in bundles.items()}
        return {key: JobResources() if tables is None else resource_row(tables) for key, tables in found.items()}

    def are_shared() -> bool:
        texts = (msgspec.json.encode(scope.bundle(family)), *assets.values())
        has_logic = any(_KEY_IN_ACTION.search(_PRINTED_KEY.sub(b"", text)) for text in texts)
        return not has_logic and len({*render(_PROBES).values()}) == 1

    found: dict[str, JobResources] = {}
    if keys and not await context.renderer.in_thread(scope.project, are_shared):
        for first in range(0, len(keys), JOBS_AT_A_TIME):
            found |= await context.renderer.in_thread(scope.project, render, keys[first : first + JOBS_AT_A_TIME])
    return found
