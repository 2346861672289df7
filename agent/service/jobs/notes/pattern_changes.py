"""The warning about existing files that get a run because a job's `trigger.files` or its variables have changed."""

from __future__ import annotations

from collections.abc import Iterable

from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.file_patterns import expanded, keeps_paths
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import FilesTriggerSpec
from agent.runtable.rows.catalog_rows import Project
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.code.changes import variables_in


async def reload_warnings(
    catalog: Catalog, project: str, namespace: str, blobs: Iterable[JobBlob], settings: Project
) -> tuple[Problem, ...]:
    """Compare jobs that are about to be applied with the applied ones. settings: the project's, after that apply."""
    warnings = []
    for blob in blobs:
        files = blob.job.trigger and blob.job.trigger.files
        row = catalog.defined(project, blob.job.name) if files else None
        applied = await catalog.applied_spec(project, blob.job.name) if row else None
        if not (files and row and applied and applied.trigger and applied.trigger.files):
            continue
        old = expanded(applied.trigger.files, variables_in(catalog.project(project), row.namespace))
        if message := _reloaded(old, expanded(files, variables_in(settings, namespace))):
            hint = "to skip the older files, set `since`"
            warning = Problem("", 1, 1, "trigger.files", message, Severity.WARNING, hint=hint)
            warnings.append(relocate(warning, blob.path, blob.positions))
    return tuple(warnings)


def _reloaded(old: FilesTriggerSpec, new: FilesTriggerSpec) -> str:
    if not keeps_paths(old.pattern, new.pattern):
        effect = "every file there gets a run, even one that was already loaded under another path"
        return f"the pattern changes from {old.pattern} to {new.pattern}, so {effect}"
    drops_exclusion = not set(old.exclude or ()) <= set(new.exclude or ())
    if new.pattern != old.pattern or drops_exclusion or new.since < old.since:
        return "any existing files that the trigger has left out until now get a run; loaded files do not run again"
    return ""
