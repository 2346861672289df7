"""The `docker-volumes` setting: the host folders that an agent offers to containers."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from agent.config.types import pairs
from agent.errors import ConfigError
from agent.util import docker_volumes
from agent.util.docker_volumes import Volume

VARIABLE: Final = "PRIME_DOCKER_VOLUMES"


def of_environment(variables: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """Return the setting for a command that runs tasks without an agent's settings. Raises ConfigError."""
    try:
        return tuple(dict(pairs(variables.get(VARIABLE, ""))).items())
    except ValueError as error:
        raise ConfigError(f"{VARIABLE}: {error}") from error


def offered(setting: Iterable[tuple[str, str]]) -> dict[str, Volume]:
    """Return the volumes by name."""
    return {name: Volume.at(name, place) for name, place in setting}


def reasons_against(setting: Iterable[tuple[str, str]], data_dir: Path) -> Iterator[str]:
    """Yield what is wrong with the setting. A folder may be missing, because storage can be mounted later."""
    data = Path(os.path.realpath(data_dir))
    for volume in offered(setting).values():
        if not docker_volumes.NAME.fullmatch(volume.name):
            yield f"expected NAME=FOLDER, with {docker_volumes.NAME_EXPECTED}"
        elif not volume.has_valid_path:
            yield f"expected an absolute path for {volume.name}, optionally followed by :ro"
        elif data.is_relative_to(folder := Path(os.path.realpath(volume.path))) or folder.is_relative_to(data):
            yield f"{volume.path} overlaps the data directory, which holds the agent's keys; choose another folder"
