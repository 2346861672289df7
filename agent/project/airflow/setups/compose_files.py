"""The files that Compose reads together, and the services that they define."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from agent.project.airflow.setups.repository import Repository, Unreadable, joined
from agent.project.airflow.setups.words import expanded, literal, read_variables
from agent.project.airflow.yaml_texts import mapping, replaced_keys, sequence

CHOICE: Final = "COMPOSE_FILE"  # Compose's own variable
EXTENDS_MAX: Final = 8
FILES_MAX: Final = 100
_USUAL_NAME: Final = re.compile(r"(docker-)?compose\.ya?ml")


class Part(NamedTuple):
    """The keys that one file gives a service. Their relative paths start at `folder`."""

    file: str
    folder: str
    keys: dict[str, Any]


def chosen_files(repository: Repository, folder: str) -> list[str]:
    """Return the files that COMPOSE_FILE names, in the environment or in the `.env` of a folder."""
    saved = {name: value.text for name, value in read_variables(repository, joined(folder, ".env"), {}).items()}
    variables = {**saved, **os.environ}
    start = repository.root / ("." if CHOICE in os.environ else folder)
    names = variables.get(CHOICE, "").split(variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)
    paths = [os.path.relpath(start / name, repository.root) for name in names if name]
    return [path.replace(os.sep, "/") for path in paths]


def existing_choice(repository: Repository, files: list[str]) -> list[str]:
    """Return those files of COMPOSE_FILE that exist.

    A missing one is no error: the variable can be set for another project, or name a file that only production has.
    """
    existing = []
    for file in files:
        if repository.has(file):
            existing.append(file)
        else:
            repository.notes.append(f"{CHOICE} names {file}, which is not in the project, so it is ignored")
    return existing


def read_with(repository: Repository, file: str) -> list[str]:
    """Return a file and those that belong to it: the others of COMPOSE_FILE, or else its override file."""
    folder, name = posixpath.split(file)
    for place in (folder, "."):
        chosen = chosen_files(repository, place)
        if file in chosen:
            return existing_choice(repository, chosen)
    stems = ["compose", "docker-compose"] if _USUAL_NAME.fullmatch(name) else [posixpath.splitext(name)[0]]
    overrides = [joined(folder, f"{stem}.override.{suffix}") for stem in stems for suffix in ("yml", "yaml")]
    existing = list(filter(repository.has, overrides))
    return [file, *existing[:1]]


class Services:
    """The services of some files, of which a later one wins. Raises Unreadable.

    Attributes:
        parts: of each service, by its name.
        files: all that were read, also through `include` and `extends`.
        known: the variables that their texts can use.
    """

    def __init__(self, repository: Repository, files: Sequence[str]) -> None:
        self._repository = repository
        self._merged: set[str] = set()
        self.parts: dict[str, list[Part]] = {}
        self.files: set[str] = set()
        folder = joined(files[0], "..")
        self.known = {"PWD": literal("."), **read_variables(repository, joined(folder, ".env"), {})}
        for file in files:
            self._merge(file, folder)

    def _document(self, file: str) -> dict[str, Any]:
        self.files.add(file)
        return self._repository.yaml(file, is_compose=True)

    def _merge(self, file: str, folder: str) -> None:
        if file in self._merged:
            return
        self._merged.add(file)
        if len(self._merged) > FILES_MAX:
            raise Unreadable(f"{file}: expected at most {FILES_MAX} compose files; name the Airflow file in {CHOICE}")
        document = self._document(file)
        for entry in sequence(document.get("include")):
            self._include(mapping(entry) or {"path": entry}, file, folder)
        services = mapping(document.get("services"))
        for name in replaced_keys(services):
            self.parts.pop(name, None)
        for name, keys in services.items():
            for part in self._extended(Part(file, folder, mapping(keys))):
                self._add(name, part)

    def _add(self, name: str, part: Part) -> None:
        """Add a part to a service. A key with `!reset` or `!override` discards what the earlier parts gave it."""
        parts = self.parts.setdefault(name, [])
        for key in replaced_keys(part.keys):
            for earlier in parts:
                earlier.keys.pop(key, None)
        parts.append(part)

    def _include(self, entry: Mapping[str, Any], file: str, folder: str) -> None:
        """Read an entry of `include`. Its files have their own folder and their own defaults of variables."""

        def paths(key: str) -> list[str]:
            return [joined(folder, expanded(str(path), self.known).text) for path in sequence(entry.get(key))]

        files = paths("path")
        if not files or not all(map(self._repository.has, files)):
            self._repository.notes.append(f"{file}: an `include` is ignored, because its file is not in the project")
            return
        own_folder = next(iter(paths("project_directory")), joined(files[0], ".."))
        for defaults in reversed(paths("env_file") or [joined(own_folder, ".env")]):
            self.known = read_variables(self._repository, defaults, {}) | self.known
        for included in files:
            self._merge(included, own_folder)

    def _extended(self, part: Part) -> list[Part]:
        """Return the parts that a service extends, and then its own."""
        parts = [part]
        file = part.file
        folder = part.folder
        while (base := parts[0].keys.get("extends")) and len(parts) < EXTENDS_MAX:
            if other := mapping(base).get("file"):
                file = joined(folder, str(other))
                folder = joined(file, "..")
            services = mapping(self._document(file).get("services"))
            name = str(mapping(base).get("service", base))
            parts.insert(0, Part(file, folder, mapping(services.get(name))))
        return parts
