"""The stored form of an applied job."""

from __future__ import annotations

from dataclasses import replace

import msgspec

from agent.jobspec.errors import Position
from agent.jobspec.files.job import JobSpec
from agent.jobspec.partitions import member_spec
from agent.util.stamps import Stamp


class JobBlob(msgspec.Struct, frozen=True):
    """The blob of an applied job.

    Attributes:
        path: the job's file, for messages.
        positions: the places of the values in the file by their keys, for messages.
        executable: the assets with an execute bit.
        project_retry: whether the file has no `behavior.retry`, so that the project's default applies. Jobs that prime
            0.1.0 has stored keep what they have.
        files: {entry of the job's `files`: hash of its archive}. Unset, and missing in the blob, if it has none.
        files_ms: when an apply last changed any of these files. Unset if an earlier release stored them.
        by_pattern: the pattern by which the job depends on each job that it does not name. Unset if there is none.
        param_order: the params as the file has them, because the blob sorts all keys. Unset if that is the same.
        deployment: that of its row. Never stored, because a rollback stores the same blob again.
    """

    job: JobSpec
    assets: dict[str, str] = {}
    path: str = ""
    positions: dict[str, Position] = {}
    executable: tuple[str, ...] = ()
    project_retry: bool = False
    files: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    by_pattern: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    param_order: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    files_ms: int | msgspec.UnsetType = msgspec.UNSET
    deployment: Stamp | msgspec.UnsetType = msgspec.UNSET

    @property
    def as_written(self) -> JobSpec:
        """The job with its params in the order of its file."""
        return replace(self.job, params={name: self.job.params[name] for name in self.param_order or self.job.params})

    @property
    def blobs(self) -> tuple[str, ...]:
        """The hashes of all blobs that it references."""
        return (*self.assets.values(), *(self.files or {}).values())


def param_order(job: JobSpec) -> tuple[str, ...] | msgspec.UnsetType:
    """Return the `JobBlob.param_order` of a job that was read from its file."""
    return tuple(job.params) if list(job.params) != sorted(job.params) else msgspec.UNSET


def member_blob(family: JobBlob, key: str) -> JobBlob:
    """Return one member's view of the blob that its family shares."""
    return msgspec.structs.replace(family, job=member_spec(family.job, key))
