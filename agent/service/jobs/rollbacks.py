"""The use cases that list deployments, and undo one by applying its earlier files (docs/design/deployments.md)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.instances import plugins_named
from agent.jobspec.watchers import SUFFIX
from agent.plugins import shipped
from agent.runtable import levels
from agent.runtable.indexes import families
from agent.runtable.indexes.dependencies import awaited_jobs
from agent.runtable.rows.catalog_rows import Namespace, Role
from agent.runtable.rows.deployment_rows import Deployed, Deployments
from agent.runtable.ticks import job_names
from agent.service import unused_state
from agent.service.auth.caller import ANONYMOUS, Caller
from agent.service.auth.rights import Rights
from agent.service.context import Accepted, retry_on
from agent.service.jobs.changes import Changes, Settings
from agent.service.jobs.environments import environment_of
from agent.service.jobs.foreign_jobs import lost_pools
from agent.service.jobs.job_applier import Apply, JobApplier
from agent.service.jobs.skipped_jobs import readers_of_changes
from agent.service.jobs.undo import (
    CONFIG,
    PLUGINS,
    PRESETS,
    VARIABLES,
    JobUndo,
    Key,
    Undo,
    Value,
    content_of,
    flattened,
)
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.text import listed

_EARLIER_FILES: Final = "apply the earlier files instead, for example after `git revert`"
_LATER_FIRST: Final = "roll back the later deployments first, or apply corrected files"


class RolledBack(NamedTuple):
    """A rollback or its preview. All lists are empty if the deployment is already undone.

    Attributes:
        target: the deployment to undo.
        restored, deleted: the names of jobs.
        settings: the names of the settings and plugins that return, such as `variables.table`.
    """

    target: Deployed
    restored: list[str]
    deleted: list[str]
    settings: list[str]
    done: Accepted


class Rollbacks:
    """The recorded deployments of projects."""

    def __init__(self, applier: JobApplier) -> None:
        self._applier = applier
        self._context = applier.context
        self._catalog = applier.catalog

    def deployments(self, project: str, rights: Rights) -> list[Deployed]:
        """Return those that changed something that a caller may read, newest first. Raises Refusal."""
        self._catalog.project(project)
        records = self._catalog.table.rows.deployments.get(project, Deployments()).records
        return [one for one in records if any(not name or rights.sees(project, name) for name in one.namespaces)]

    async def roll_back(
        self, project: str, number: int | None, caller: Caller = ANONYMOUS, *, dry_run: bool = False
    ) -> RolledBack:
        """Undo a deployment, by default the caller's newest that is no rollback. Raises Refusal, as an apply does."""
        self._context.replica.refuse_newer(levels.DEPLOYMENTS, "a rollback")
        target = self._target(project, number, caller.rights)
        for namespace in target.namespaces:
            caller.rights.require(Role.USER, project, namespace)
        try:
            undo = msgspec.json.decode(await self._context.load(target.undo), type=Undo)
            return await retry_on("deployed_meanwhile", lambda: self._try(project, target, undo, caller, dry_run))
        except BlobError as error:
            text = f"the files from before deployment {target.stamp.number} are not available: {error}"
            raise Refusal("gone", text, 410) from error

    def _target(self, project: str, number: int | None, rights: Rights) -> Deployed:
        for one in self.deployments(project, rights):
            if one.stamp.number == number or (number is None and not one.undoes):
                return one
        which = "to roll back" if number is None else str(number)
        hint = "`prime job deployments` lists the last ten of each namespace"
        raise Refusal("unknown_deployment", f"project {project} has no deployment {which}", 404, hint=hint)

    async def _try(self, project: str, target: Deployed, undo: Undo, caller: Caller, dry_run: bool) -> RolledBack:  # noqa: FBT001
        apply = Apply(self._applier, project, caller)
        if undo.obstacle:
            raise _impossible(target, undo.obstacle)
        has_schedules = project not in self._catalog.table.rows.quiet
        if (undo.environment, undo.schedules) != (environment_of(self._context, project), has_schedules):
            raise _impossible(target, "the project's environment or its `schedules` has changed since")
        jobs = await self._jobs_to_undo(project, target, undo)
        present = flattened(self._catalog.settings(project), self._catalog.plugin_rows(project))
        values = _values_to_undo(target, undo, present)
        stored: dict[str, list[str]] = {}
        for job in jobs.values():
            if job.before:
                stored.setdefault(job.namespace, []).append(job.source)
        plugins = {name: value for (_namespace, section, name), value in values.items() if section == PLUGINS}
        changes = Changes(
            settings=_settings(present, values),
            plugins=[(f"plugin {name}", text) for name, text in plugins.items() if isinstance(text, str)],
            dropped_plugins=[name for name, text in plugins.items() if text is None],
            stored=stored,
            deleted={name: job.namespace for name, job in jobs.items() if not job.before},
            prune_partitions=True,
            dry_run=dry_run,
            is_recorded=True,
            undoes=target.stamp.number,
        )
        await self._refuse_later_users(project, target, undo, changes, plugins, caller)
        self._refuse_lost_state(project, target, changes.deleted)
        done = await apply.carry_out(changes) if jobs or values else Accepted(self._context.replica.applied_index)
        settings = [".".join(("namespaces", *key) if key[0] else key[1:]) for key in values]
        restored = [name for name in jobs if name not in changes.deleted]
        return RolledBack(target, restored, [*changes.deleted], settings, done)

    async def _jobs_to_undo(self, project: str, target: Deployed, undo: Undo) -> dict[str, JobUndo]:
        """Return the jobs that are still as a deployment left them. Raises Refusal if one has changed again."""
        blobs = await self._catalog.blobs_by_name(project, undo.jobs)
        found = {}
        async for name, job in in_slices(undo.jobs.items()):
            row = self._catalog.defined(project, name)
            present = "" if row is None else row.spec
            if row is not None and name in blobs:
                present = content_of(row.namespace, blobs[name])
            table, key = self._catalog.table, f"{project}/{name}"
            new_name = row is None and job_names.renamed_to(table, project, job.namespace, name, target.stamp.at_ms)
            if new_name or job_names.meant(table, key) != key:
                raise _impossible(target, f"job {name} has been renamed since")
            if present not in (job.before, job.after):
                raise _impossible(target, f"job {name} has changed again", _LATER_FIRST)
            if present != job.before:
                found[name] = job
        return found

    def _refuse_lost_state(self, project: str, target: Deployed, deleted: Iterable[str]) -> None:
        """Raise Refusal if a job to delete has recorded its work, because it would repeat that once it returns."""
        table = self._catalog.table
        for name in deleted:
            members = families.expanded(table.rows, project, [name])
            if any(unused_state.of_deletion(table, project, member) for member in members):
                hint = (
                    f"apply corrected files that still contain {name}; or, if it may start over, "
                    f"run `prime job delete {name}`, and then `prime job rollback {target.stamp.number}`"
                )
                raise _impossible(target, f"that would delete {name} with its state or held changes", hint)

    async def _refuse_later_users(
        self, project: str, target: Deployed, undo: Undo, changes: Changes, plugins: Collection[str], caller: Caller
    ) -> None:
        """Raise Refusal if a job from a later deployment uses something that would change beneath it."""
        table = self._catalog.table
        undone = {one.stamp.number for one in self.deployments(project, caller.rights) if one.undoes}
        later = {
            name: job
            for name, job in families.definitions(table.rows, project).items()
            if job.deployment and job.deployment.number > target.stamp.number
            if job.deployment.number not in undone and name.removesuffix(SUFFIX) not in undo.jobs
        }
        deleted = {(project, name) for name in changes.deleted}
        triggered = {path for name in changes.deleted for path in table.triggers.after(f"{project}/{name}")}
        users = {name for name, job in later.items() if deleted.intersection(awaited_jobs(job))}
        users.update(name for name in later if f"{project}/{name}" in triggered)
        if plugins or changes.settings is not None:
            planning = self._catalog.planning(project, changes.settings, {})
            old, new = self._catalog.settings(project), planning.settings(project)
            users.update(await readers_of_changes(planning, project, [*later]))
            for name, blob in (await planning.blobs_by_name(project, later)).items():
                if lost_pools(blob.job, old, new) or any(one in plugins for one in plugins_named(blob.job).values()):
                    users.add(name)
        if users:
            why = f"jobs that were deployed later use its variables, pools, plugins or jobs: {listed(sorted(users))}"
            raise _impossible(target, why, _LATER_FIRST)


def _values_to_undo(target: Deployed, undo: Undo, present: Mapping[Key, Value]) -> dict[Key, Value | None]:
    """Return the earlier values of the settings that are still as a deployment left them. Raises Refusal."""
    values = {}
    for one in undo.settings:
        _namespace, section, name = one.key
        if present.get(one.key) not in (one.before, one.after):
            raise _impossible(target, f"{section}.{name} has changed again", _LATER_FIRST)
        stays = section == PLUGINS and one.before is None and name not in shipped()  # later jobs may use it
        if present.get(one.key) != one.before and not stays:
            values[one.key] = one.before
    return values


def _settings(present: Mapping[Key, Value], values: Mapping[Key, Value | None]) -> Settings | None:
    """Return the sections in which some values change. None deletes a value."""
    changed = {(namespace, section) for namespace, section, _name in values if section != PLUGINS}
    if not changed:
        return None
    merged = {**present, **values}

    def section(*place: str) -> dict[str, Any]:
        return {key[2]: value for key, value in merged.items() if key[:2] == place and value is not None}

    own: dict[str, Any] = {name: section("", name) for name in (CONFIG, VARIABLES, PRESETS) if ("", name) in changed}
    names = {namespace for namespace, _section in changed if namespace}
    return Settings(
        namespaces={name: Namespace(section(name, CONFIG), section(name, VARIABLES)) for name in names}, **own
    )


def _impossible(target: Deployed, why: str, hint: str = _EARLIER_FILES) -> Refusal:
    return Refusal("no_rollback", f"cannot roll back deployment {target.stamp.number}, because {why}", 409, hint=hint)
