"""What a deployment replaces, in the form from which a rollback restores it (docs/design/deployments.md)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.jobspec.job_blob import JobBlob
from agent.project.job_digests import text_digest
from agent.runtable.rows.catalog_rows import Job, Plugin, Project
from agent.runtable.rows.deployment_rows import Deployed
from agent.util.stamps import Stamp

type Key = tuple[str, str, str]
"""A setting: its namespace or "", its section, and its name."""

type Value = str | dict[str, str]

CONFIG: Final = "config"
VARIABLES: Final = "variables"
PRESETS: Final = "presets"
PLUGINS: Final = "plugins"


class JobUndo(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A job that a deployment added, changed or deleted.

    Attributes:
        source: the `Job.source` that it replaced.
        before, after: from `content_of`; "" = the job did not exist.
    """

    namespace: str
    source: str
    before: str
    after: str


class SettingUndo(msgspec.Struct, frozen=True, array_like=True):
    """A setting or plugin that a deployment changed. None = it had no value."""

    key: Key
    before: Value | None
    after: Value | None


class Undo(msgspec.Struct):
    """The blob that `Deployed.undo` names.

    Attributes:
        environment, schedules: those of the project after the deployment.
        obstacle: why it can never be rolled back; "" = nothing.
        blobs: the replaced sources with their assets and archives. Retention keeps them (`blob_references`).
    """

    environment: str
    schedules: bool
    obstacle: str = ""
    jobs: dict[str, JobUndo] = {}
    settings: list[SettingUndo] = []
    blobs: list[str] = []

    def add_job(self, name: str, row: Job | None, old: JobBlob | None, new: tuple[str, JobBlob] | None) -> None:
        """Note a job, unless it only moves in its file.

        row, old: the applied job and its content, if that can be read. new: its next namespace and content.
        """
        after = "" if new is None else content_of(*new)
        if row is None:
            assert new is not None
            self.jobs[name] = JobUndo(new[0], "", "", after)
            return
        before = row.spec if old is None else content_of(row.namespace, old)
        if before == after:
            return
        self.jobs[name] = JobUndo(row.namespace, row.source, before, after)
        if old is None or not row.source:
            self.obstacle = f"the earlier files of {name} are unknown, as after an upgrade or a rename"
        elif new is not None and new[0] != row.namespace:
            self.obstacle = f"it moved {name} to another namespace"
        elif new is not None and (old.job.revision or 1) != (new[1].job.revision or 1):
            self.obstacle = f"it changed the `revision` of {name}"
        else:
            self.blobs += (row.source, *old.blobs)

    def add_settings(self, before: Mapping[Key, Value], after: Mapping[Key, Value]) -> None:
        """Note the differences between two results of `flattened`."""
        keys = sorted(key for key in {*before, *after} if before.get(key) != after.get(key))
        self.settings += (SettingUndo(key, before.get(key), after.get(key)) for key in keys)

    def record(self, stamp: Stamp, digest: str, undoes: int) -> Deployed:
        """Return the row of the deployment. digest: of this blob."""
        namespaces = {job.namespace for job in self.jobs.values()} | {one.key[0] for one in self.settings}
        sections = [one.key[1] for one in self.settings]
        variables, plugins = sections.count(VARIABLES), sections.count(PLUGINS)
        counts = len(self.jobs), variables, len(sections) - variables - plugins, plugins
        return Deployed(stamp, tuple(sorted(namespaces or {""})), digest, *counts, undoes)


def content_of(namespace: str, blob: JobBlob) -> str:
    """Return the hash of a job without its place in the project's files, or the time of its upload."""
    unplaced = replace(blob, path="", positions={}, files_ms=msgspec.UNSET, deployment=msgspec.UNSET)
    return text_digest(msgspec.json.encode((namespace, unplaced), order="deterministic").decode())


def flattened(project: Project, plugins: Mapping[str, Plugin]) -> dict[Key, Value]:
    """Return each value that a project file or plugin sets."""
    sections: dict[tuple[str, str], Mapping[str, Value]] = {
        ("", CONFIG): project.config,
        ("", VARIABLES): project.variables,
        ("", PRESETS): project.presets,
        ("", PLUGINS): {name: plugin.yaml for name, plugin in plugins.items()},
    }
    for name, namespace in project.namespaces.items():
        sections |= {(name, CONFIG): namespace.config, (name, VARIABLES): namespace.variables}
    return {(*section, name): value for section, values in sections.items() for name, value in values.items()}
