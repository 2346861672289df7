"""The applied jobs that keep the defaults of an earlier release, and the stop before they get the new ones."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache, partial
from typing import Final, NamedTuple
from weakref import ref

import msgspec

from agent.errors import Refusal
from agent.jobspec.file_archive import Listing
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import JobSpec, WhenDisabled
from agent.migrations.old_defaults import CHANGES, Change, changes_by, changes_of, changes_since
from agent.migrations.reapply import Reapply
from agent.runtable import levels
from agent.runtable.indexes import families
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.job_validation import Scope, scope_of
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.text import listed

SPECS_MAX: Final = 20_000  # remembered (P12)
PROJECTS_MAX: Final = 1000
_READ_AT_ONCE: Final = 500  # specs
_DISABLED: Final = re.compile(r"dependencies\[\d+\]\.disabled")

Changes = Mapping[str, list[Change]]
"""By job, the new defaults that it would get. It has no entry for a job that has today's defaults."""


class NewDefaultView(msgspec.Struct, frozen=True):
    """A default that changes how some jobs behave once they are applied again.

    - `text`: what the jobs will do.
    - `hint`: what to change in a job that relies on the old default.
    """

    name: str
    text: str
    hint: str
    jobs: list[str]


class _OfSpec(NamedTuple):
    """The cached changes of a spec. is_old: an earlier release stored it."""

    is_old: bool
    changes: list[Change]


class _Known(NamedTuple):
    """The cached changes of a project. made_of: a value that changes with any job."""

    made_of: object
    changes: Changes


class OldDefaults:
    """Finds these jobs. A partitioned job counts once, and a watcher follows its job."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._of_specs = Recent[tuple[str, str], _OfSpec](SPECS_MAX)
        self._of_projects = Recent[str, _Known](PROJECTS_MAX)

    async def of_project(self, project: str, reach: Reach) -> Changes:
        """Return the changes that the stored jobs of a project show, for those that a caller may read."""
        table = self._catalog.table
        made_of = ref(table), table.job_changes
        known = self._of_projects.get(project)
        if known is None or known.made_of != made_of:
            changes = await self.of_jobs(project, sorted(families.definitions(table.rows, project)))
            known = self._of_projects.put(project, _Known(made_of, changes))
        visible = reach.definitions_of(table, project) if known.changes else {}
        return {name: changes for name, changes in known.changes.items() if name in visible}

    async def of_jobs(self, project: str, names: Iterable[str]) -> Changes:
        """Return the changes of those jobs that are applied. One whose spec is lost cannot run, so it has none."""
        rows = {name: row for name in names if (row := self._catalog.defined(project, name))}
        found = {name: self._of_specs.get((project, row.spec)) for name, row in rows.items()}
        unread = [name for name, known in found.items() if known is None]
        scopes: dict[str, Scope] = {}
        for first in range(0, len(unread), _READ_AT_ONCE):
            batch = {name: rows[name] for name in unread[first : first + _READ_AT_ONCE]}
            blobs = await self._catalog.job_blobs(list(batch.values()))
            async for name, row in in_slices(batch.items()):
                if row.spec not in blobs:
                    continue
                if row.namespace not in scopes:
                    plugins = self._catalog.plugins(project)
                    scopes[row.namespace] = scope_of(self._context, project, row.namespace, plugins)
                blob = blobs[row.spec]
                changes = changes_of(scopes[row.namespace].bundle(blob)) if _is_old(blob) else []
                of_spec = _OfSpec(_is_old(blob), [change for change in changes if change.concerns(blob)])
                found[name] = self._of_specs.put((project, row.spec), of_spec)
        return {name: known.changes for name, known in found.items() if known and known.is_old}

    async def refuse_changes(self, project: str, planned: Mapping[str, JobBlob]) -> None:
        """Raise Refusal("new_defaults") if applying one of these jobs would give it a new default."""
        context, catalog = self._context, self._catalog
        applied = await catalog.blobs_by_name(project, await self.of_jobs(project, planned))
        scopes = cache(partial(scope_of, context, project, plugins=catalog.plugins(project)))
        changes = {}
        async for name, blob in in_slices(applied.items()):
            scope = scopes(catalog.definition(project, name).namespace)
            changes[name] = await changes_in(context, catalog, scope, blob, planned[name], {})
        if self._catalog.table.rows.level < levels.SAFE_DEFAULTS:  # the jobs keep every default that can be spelled out
            changes = {name: [one for one in of_job if one.spell_out is None] for name, of_job in changes.items()}
        if defaults := by_default(changes):
            differences = "; ".join(f"{listed(default.jobs)}: {default.text}" for default in defaults)
            raise Refusal(
                "new_defaults",
                f"jobs from an earlier release would get new defaults ({differences})",
                409,
                hint="review them, then run `prime job apply --accept-defaults` with this release's CLI",
            )


async def changes_in(
    context: Context, catalog: Catalog, scope: Scope, applied: JobBlob, planned: JobBlob, sent: Mapping[str, Listing]
) -> list[Change]:
    """Return the new defaults that an applied job gets when another replaces it. sent: archives that are not stored."""
    if not _is_old(applied):
        return []
    project, table = scope.project, catalog.table
    asset_texts = None
    with suppress(BlobError):  # a missing blob must not block the apply that uploads it again
        asset_texts = [(await context.load(digest)).decode(errors="replace") for digest in applied.assets.values()]
    with suppress(BlobError):  # the same goes for the job that it runs after
        planned = await catalog.with_ticks(project, planned)
    listings = [sent.get(digest) or await catalog.archives.listing(digest) for digest in (planned.files or {}).values()]
    has_readers = bool(table.graph.downstreams((project, families.sample(table.rows, project, applied.job.name))))
    return changes_by(Reapply(scope.bundle(applied), planned.job, listings, asset_texts, has_readers), applied)


def _is_old(applied: JobBlob) -> bool:
    return not applied.job.feeds and bool(changes_since(applied.job))


def was_implied(applied: JobSpec, key: str, value: object) -> bool:
    """Return whether an earlier release stored this value in jobs that did not set it.

    A plan omits its removal. Where that changes how the job runs, the plan lists the new default instead.
    """
    if applied.level:
        return False
    if _DISABLED.fullmatch(key):
        return value == WhenDisabled.MET
    return key in ("behavior.wait_for_window", "requires_prime")


def by_default(changes: Changes) -> list[NewDefaultView]:
    """Return each new default with the jobs that it affects."""
    affected = {change: [name for name, of_job in changes.items() if change in of_job] for change in CHANGES}
    return [NewDefaultView(change.name, change.text, change.hint, jobs) for change, jobs in affected.items() if jobs]
