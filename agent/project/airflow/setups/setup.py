"""What a repository says about its Airflow. The readers beside this module fill it in."""

from __future__ import annotations

import posixpath
import re
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from agent.project.airflow.setups.repository import Repository, is_below, joined
from agent.project.airflow.setups.words import Value

IMAGE: Final = re.compile(r"airflow|astro-runtime|astrocrpublic|astronomer|mwaa")
OFFICIAL_HOME: Final = "/opt/airflow"
MWAA_HOME: Final = "/usr/local/airflow"  # also of Astronomer
COMPOSER_HOME: Final = "/home/airflow/gcs"


class Mount(NamedTuple):
    """A file or folder that Airflow's containers get. source: its path in the repository; "" = a named volume."""

    source: str
    target: str
    is_writable: bool = False


class Line(NamedTuple):
    """A requirement or an option of pip, in its long form. Its paths start at the top of the repository."""

    option: str
    value: str


@dataclass
class Setup:
    """The surroundings of a folder of DAG files.

    Attributes:
        dags: the folder in the repository.
        dockerfile, context: from which the project builds its image.
        usual_home: AIRFLOW_HOME, unless `env` has it.
        env: the variables of Airflow's processes.
        installs: the arguments of each `pip install`, in their order.
        has_unread_install: one of them was not understood, so packages can be in an index that is not known.
        copies, volumes: what the image contains, and what is mounted over it.
        start: file, line and words of the entrypoint and of the command.
        system: what else the image installs, such as packages of the operating system.
        services: the published ports of each other host in the compose file.
    """

    repository: Repository
    dags: str
    image: Value | None = None
    compose_file: str = ""
    dockerfile: str = ""
    context: str = "."
    usual_home: str = OFFICIAL_HOME
    workdir: str = ""
    env: dict[str, Value] = field(default_factory=dict)
    installs: list[list[Line]] = field(default_factory=list)
    has_unread_install: bool = False
    copies: list[Mount] = field(default_factory=list)
    volumes: list[Mount] = field(default_factory=list)
    start: list[tuple[str, int, list[str]]] = field(default_factory=list)
    system: list[str] = field(default_factory=list)
    services: dict[str, list[str]] = field(default_factory=dict)

    @property
    def is_astro(self) -> bool:
        """Whether it is a project of Astronomer, whose image gets the whole folder."""
        return self.image is not None and "astro" in self.image.text

    @property
    def home(self) -> str:
        """AIRFLOW_HOME in its containers."""
        own = self.env["AIRFLOW_HOME"].text if "AIRFLOW_HOME" in self.env else ""
        return joined(own) if own.startswith("/") and "$" not in own else self.usual_home

    @property
    def bases(self) -> list[str]:
        """The folders in which to look for the other parts of the project, the nearest to the DAGs first."""
        return [str(above) for above in PurePosixPath(self.dags).parents] or ["."]

    def note(self, text: str) -> None:
        """Add a sentence for the user."""
        self.repository.notes.append(text)

    def start_from(self, image: Value) -> None:
        """Set the image of Airflow, and the home that it has."""
        self.image = image
        if re.search("astro|mwaa|puckel", image.text):
            self.usual_home = MWAA_HOME
        elif "bitnami" in image.text:
            self.usual_home = "/opt/bitnami/airflow"

    def in_image(self, path: str) -> str:
        """Return the absolute form of a path in its containers."""
        return "/" + joined(self.workdir or self.home, path).lstrip("/")

    def source_of(self, path: str) -> str:
        """Return the file or folder of the repository that its containers have at a path; "" if there is none."""
        path = self.in_image(path)
        for source, target, _is_writable in reversed((*self.copies, *sorted(self.volumes, key=lambda one: one.target))):
            found = joined(source, posixpath.relpath(path, target))
            if source and is_below(path, target.rstrip("/")) and self.repository.has(found):
                return found
        return ""

    def beside(self, *names: str) -> str:
        """Return the file or folder with one of these names that is nearest to the DAGs; "" if there is none."""
        return next(filter(self.repository.has, (joined(base, name) for base in self.bases for name in names)), "")

    def nearest(self, pattern: str) -> list[str]:
        """Return the files whose names match, those beside the DAGs first, without those of other DAG folders."""
        others = {posixpath.dirname(folder) or "." for folder in self.repository.dag_folders}.difference(self.bases)
        found = [file for file in self.repository.files if re.fullmatch(pattern, posixpath.basename(file))]
        found = [file for file in found if not any(is_below(file, other) for other in others)]
        return sorted(found, key=lambda file: (not is_below(file, self.bases[0]), file.count("/"), len(file)))
