"""The stored form of an applied job."""

from __future__ import annotations

import msgspec

from agent.jobspec.errors import Position
from agent.jobspec.files.job import JobSpec


class JobBlob(msgspec.Struct, frozen=True):
    """The blob of an applied job.

    Attributes:
        path: the job's file, for messages.
        positions: the places of the values in the file by their keys, for messages.
        executable: the assets with an execute bit.
        project_retry: whether the file has no `behavior.retry`, so that the project's default applies. Jobs that prime
            0.2.0 has stored keep what they have.
        files: {entry of the job's `files`: hash of its archive}. Unset, and missing in the blob, if it has none.
    """

    job: JobSpec
    assets: dict[str, str] = {}
    path: str = ""
    positions: dict[str, Position] = {}
    executable: tuple[str, ...] = ()
    project_retry: bool = False
    files: dict[str, str] | msgspec.UnsetType = msgspec.UNSET

    @property
    def blobs(self) -> tuple[str, ...]:
        """The hashes of all blobs that it references."""
        return (*self.assets.values(), *(self.files or {}).values())
