"""The reader of the `volumes` key."""

from __future__ import annotations

import posixpath
from typing import Final

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import shorten
from agent.util import docker_volumes
from agent.util.docker_volumes import Volume

KEY: Final = "volumes"
VOLUMES_MAX: Final = 20  # each is a label that placement compares (P12)
_OWN_FOLDERS: Final = ("/data", "/prime", "/airflow/xcom")  # prime mounts these


def read_volumes(reader: Reader) -> tuple[str, ...]:
    """Return a job's valid volumes in their normal form."""
    entries = reader.strings(KEY)
    if len(entries) > VOLUMES_MAX:
        reader.problem(KEY, f"found {len(entries)} volumes, but a job can have at most {VOLUMES_MAX}")
        return ()
    volumes: list[Volume] = []
    for entry in entries:
        volume = Volume.of_job(entry)
        if problem := _problem(volume, volumes):
            reader.problem(KEY, f"{shorten(entry)} {problem[0]}", hint=problem[1])
        else:
            volumes.append(volume)
    return tuple(volume.entry for volume in volumes)


def _problem(volume: Volume, earlier: list[Volume]) -> tuple[str, str] | None:
    """Return a message and a hint if a volume cannot be mounted."""
    if not docker_volumes.NAME.fullmatch(volume.name):
        hint = "jobs cannot mount host paths or subfolders, so use a name from the agents' `docker-volumes` setting"
        return "does not start with a volume name", hint
    if not volume.has_valid_path:
        return "is not NAME:/PATH or NAME:/PATH:ro", f"write it like {volume.name}:/mnt/{volume.name}"
    for folder in _OWN_FOLDERS:
        if _overlap(volume.path, folder):
            return f"overlaps {folder}, which prime mounts itself", f"choose another path, such as /mnt/{volume.name}"
    for other in earlier:
        if _overlap(volume.path, other.path):  # Docker would create the inner mount point inside the outer volume
            return f"overlaps {other.entry}", "mount each volume at a separate path"
    return None


def _overlap(one: str, other: str) -> bool:
    """Return whether one of two absolute paths is at or below the other."""
    return posixpath.commonpath((one, other)) in (one, other)
