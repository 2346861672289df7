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
    """

    job: JobSpec
    assets: dict[str, str] = {}
    path: str = ""
    positions: dict[str, Position] = {}
    executable: tuple[str, ...] = ()
    project_retry: bool = False
