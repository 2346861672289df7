"""What one apply asks for, and the roles that it needs (docs/design/deployments.md)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from agent.runtable.rows.catalog_rows import Namespace, Role
from agent.service.auth.rights import Rights
from agent.service.context import JobFile


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """New settings of a project. Parts that are None stay unchanged. See `PutProject` and `Deploy`."""

    config: dict[str, str] | None = None
    variables: dict[str, str] | None = None
    presets: dict[str, dict[str, str]] | None = None
    namespaces: dict[str, Namespace] | None = None
    environment: str | None = None
    switch: bool = False
    schedules: bool | None = None

    @property
    def is_project_wide(self) -> bool:
        """Whether they concern more than some namespaces."""
        return self.switch or (self.config, self.variables, self.presets) != (None, None, None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """The parts of one apply, which are stored together or not at all.

    Attributes:
        plugins: the path and text of each file.
        files: the jobs that the request brings, by namespace.
        stored: further jobs, by namespace, as the hashes of their sources (`sources.py`).
        unchanged: by namespace and name, the hashes that `unchanged_jobs` has confirmed. These jobs stay as they are,
            and get their warnings and notes.
        deleted: the namespace of each job to delete. One that is already gone does not matter.
        skipped: the hash of the files of each job that the apply leaves out, by name; "" = they have errors.
        move: jobs can change their namespace.
        prune_partitions: end the keys that the fixed lists of the jobs no longer have.
        accept_defaults: jobs that an earlier release has stored may get this release's defaults.
        dry_run: only check the jobs.
        is_recorded: it becomes a deployment. By default it does, except on the agent of `prime dev`.
        commit, dirty: as in `Stamp`.
        undoes: the deployment that it rolls back; 0 = none.
        dropped_plugins: the project's plugins to delete.
    """

    settings: Settings | None = None
    plugins: Sequence[tuple[str, str]] = ()
    files: Mapping[str, Sequence[JobFile]] = field(default_factory=dict)
    stored: Mapping[str, Sequence[str]] = field(default_factory=dict)
    unchanged: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    deleted: Mapping[str, str] = field(default_factory=dict)
    skipped: Mapping[str, str] = field(default_factory=dict)
    move: bool = False
    prune_partitions: bool = False
    accept_defaults: bool = False
    dry_run: bool = False
    is_recorded: bool | None = None
    commit: str | None = None
    dirty: bool | None = None
    undoes: int = 0
    dropped_plugins: Sequence[str] = ()

    def namespaces(self) -> Iterator[str]:
        """Yield the namespaces whose jobs or settings it names, some of them repeatedly."""
        yield from (*self.files, *self.stored, *self.unchanged, *self.deleted.values())
        if self.settings is not None:
            yield from self.settings.namespaces or ()

    def require_roles(self, project: str, rights: Rights) -> None:
        """Raise Refusal("not_allowed") unless a caller may make all these changes (P8)."""
        if self.plugins or self.dropped_plugins or (self.settings is not None and self.settings.is_project_wide):
            rights.require(Role.USER, project)
        for namespace in sorted(set(self.namespaces())):
            rights.require(Role.USER, project, namespace)
