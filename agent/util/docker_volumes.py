"""Named Docker volumes: how jobs and agents write them, and the labels by which agents offer them."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable
from typing import Final, NamedTuple

EXECUTOR: Final = "docker"
NAME: Final = re.compile(r"[a-z0-9]([-_a-z0-9]{0,61}[a-z0-9])?")
NAME_EXPECTED: Final = "a name of 1 to 63 lowercase letters, digits and inner '-' or '_'"
_LABEL_PREFIX: Final = "docker-volume="  # no name in the `labels` setting can contain "=", so they never collide
_READ_ONLY: Final = ":ro"


class Volume(NamedTuple):
    """A volume at a path: in the container for a job, and on the host for an agent."""

    name: str
    path: str
    read_only: bool

    @classmethod
    def at(cls, name: str, place: str) -> Volume:
        """Return the volume with a name at `PATH` or `PATH:ro`, without checking either."""
        path = place.removesuffix(_READ_ONLY)
        normal = "/" + posixpath.normpath(path).lstrip("/") if path.startswith("/") else path
        return cls(name, normal, read_only=place.endswith(_READ_ONLY))

    @classmethod
    def of_job(cls, entry: str) -> Volume:
        """Return the volume for an entry such as `archive:/archive:ro`."""
        name, _colon, place = entry.partition(":")
        return cls.at(name, place)

    @property
    def entry(self) -> str:
        """The text with which a job names it."""
        return f"{self.name}:{self.path}{_READ_ONLY if self.read_only else ''}"

    @property
    def has_valid_path(self) -> bool:
        """Whether its path is absolute, and has no options but `ro`."""
        return self.path.startswith("/") and ":" not in self.path and self.path.isprintable()


def label_of(volume: str) -> tuple[str, str]:
    """Return the name and value of the label of an agent that offers a volume."""
    return f"{_LABEL_PREFIX}{volume}", "yes"


def named_by(labels: Iterable[tuple[str, str]]) -> list[str]:
    """Return the volumes that these labels stand for."""
    volumes = ((label[0].removeprefix(_LABEL_PREFIX), label) for label in labels)
    return [volume for volume, label in volumes if label == label_of(volume)]
