"""The host folders behind the volumes that a job names."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from agent.jobspec.bundle import Bundle, executor_of, spec_of
from agent.jobspec.errors import PluginError
from agent.jobspec.volumes import volumes_of
from agent.util.docker_volumes import EXECUTOR, Volume
from executors.base import Mount


def mounts_of(bundle: Bundle, name: str, executor: str, offered: Mapping[str, Volume]) -> tuple[Mount, ...]:
    """Return what an instance mounts. Raises PluginError if it would run without one of its volumes.

    Args:
        executor: the one that runs it, which in development may not be the one that it asks for.
        offered: this host's volumes, by name.
    """
    mounts = []
    for volume in volumes_of(bundle.job, executor_of(bundle, spec_of(bundle.job, name))):
        if executor != EXECUTOR:
            raise PluginError(f"a local process cannot mount the volume {volume.name}; run the task with Docker")
        if volume.name not in offered:
            remedy = f"add {volume.name}=FOLDER to the docker-volumes setting, or to PRIME_DOCKER_VOLUMES"
            raise PluginError(f"this host has no volume {volume.name}; {remedy}")
        folder = offered[volume.name]
        mounts.append(Mount(Path(folder.path), volume.path, volume.read_only or folder.read_only))
    return tuple(mounts)
