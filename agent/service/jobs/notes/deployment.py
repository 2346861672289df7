"""The input of the checks in `job_warnings.py`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from agent.jobspec.job_blob import JobBlob, member_blob
from agent.lineage.job_keys import record_of
from agent.runtable.indexes import families
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.window_rows import WindowUntil
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.notes.schedule_notes import Before, schedules_before


@dataclass(frozen=True, slots=True)
class Replaced:
    """The schedules, resources and former windows that some jobs had before a deployment, by job name."""

    schedules: Before
    resources: Mapping[str, JobResources]
    windows: Mapping[str, tuple[WindowUntil, ...]]

    @classmethod
    def of(cls, table: Table, project: str, names: Collection[str]) -> Replaced:
        """Read the rows from a table that does not contain the new versions yet."""
        names = [families.sample(table.rows, project, name) for name in names]
        stored = table.rows.resources.get(project, {})
        resources = {name: stored[name] for name in names if name in stored}
        windows = {name: record_of(table, (project, name)).windows for name in names}
        return cls(schedules_before(table, project, list(names)), resources, windows)


@dataclass(frozen=True, slots=True)
class Deployment:
    """Jobs that were just applied, or that a plan assumes to be.

    Attributes:
        catalog: already contains the new versions.
        blobs: the jobs to warn about, by name.
        reach: the jobs that a warning may name.
    """

    context: Context
    catalog: Catalog
    project: str
    blobs: Mapping[str, JobBlob]
    replaced: Replaced
    reach: Reach

    @property
    def table(self) -> Table:
        """The run table after the deployment."""
        return self.catalog.table

    def with_samples(self) -> Deployment:
        """Return the deployment with one member in place of each family, so that a family is checked once."""
        blobs = {}
        for name, blob in self.blobs.items():
            sample = families.sample(self.table.rows, self.project, name)
            if row := self.catalog.applied(self.project, sample):
                blobs[sample] = blob if sample == name else member_blob(blob, row.partition)
        return replace(self, blobs=blobs)
