"""The files of a repository with DAG files, and the notes about those that cannot be read."""

from __future__ import annotations

import os
import posixpath
import re
import subprocess
import tomllib
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import cached_property
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Any, Final

from agent.errors import PrimeError
from agent.project.airflow.yaml_texts import mapping, read_yaml

FILES_MAX: Final = 50_000
TEXT_BYTES_MAX: Final = 4 * 2**20
GIT_S: Final = 60
_SKIPPED: Final = frozenset({"__pycache__", "node_modules", "site-packages", "logs", "dbt_packages"})
_IMPORTS_AIRFLOW: Final = re.compile(r"(?m)^\s*(?:from|import) (?:airflow|cosmos|dagfactory)\b")
_MAKES_DAG: Final = re.compile(r"DAG\(|Dag\(|@dag\b|@asset\b|DagFactory\(|load_yaml_dags\(")


class Unreadable(PrimeError):
    """A file that decides how Airflow runs cannot be read."""


class Repository:
    """The files below a folder, by their paths from it. Hidden folders and virtual environments are left out."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.notes: list[str] = []
        """What was not understood, what was assumed, and what is left to do."""
        self.files = sorted(islice(self._walk(), FILES_MAX), key=lambda file: (file.count("/"), file))

    def _walk(self) -> Iterator[str]:
        for folder, folders, names in os.walk(self.root):
            folders[:] = sorted(name for name in folders if name[0] != "." and name not in _SKIPPED)
            if "pyvenv.cfg" in names:
                folders.clear()
            else:
                yield from (Path(folder, name).relative_to(self.root).as_posix() for name in names)

    def text(self, file: str) -> str:
        """Return the text of a file; "" if it is missing or very large."""
        path = self.root / file
        try:
            data = path.read_bytes() if path.is_file() and path.stat().st_size <= TEXT_BYTES_MAX else b""
        except OSError:
            return ""
        encoding = "utf-16" if data.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
        return data.decode(encoding, errors="replace").replace("\r\n", "\n")

    def yaml(self, file: str, *, is_compose: bool = False) -> dict[str, Any]:
        """Return the mapping in a YAML file. Raises Unreadable if a broken file mentions Airflow."""
        value, errors = read_yaml(text := self.text(file), is_compose=is_compose)
        notes = [f"{file}:{line}: {message}" for line, message in errors]
        if notes and value is None and "airflow" in text.lower():
            raise Unreadable(notes[-1])
        self.notes += notes
        return mapping(value)

    def toml(self, file: str) -> dict[str, Any]:
        """Return the tables of a TOML file."""
        try:
            return tomllib.loads(self.text(file))
        except (ValueError, RecursionError) as error:
            self.notes.append(f"{file} is left out, because it is not TOML: {error}")
            return {}

    def git(self, *arguments: str) -> str | None:
        """Return the output of a command of Git; None without Git or a work tree."""
        command = ["git", "-c", "core.fsmonitor=false", "-c", "log.showSignature=false", *arguments]
        try:
            done = subprocess.run(command, cwd=self.root, capture_output=True, check=True, timeout=GIT_S)
        except (OSError, subprocess.SubprocessError):
            return None
        return os.fsdecode(done.stdout)

    @cached_property
    def last_commit(self) -> datetime | None:
        """The time of the last commit in this folder."""
        seconds = self.git("log", "-1", "--format=%ct", "--", ".")
        return datetime.fromtimestamp(int(seconds), UTC) if seconds else None

    def below(self, path: str) -> list[str]:
        """Return the files in a folder and its subfolders, or the file with this path."""
        return [file for file in self.files if is_below(file, path)]

    def has_python(self, path: str) -> bool:
        """Return whether a path is a Python file, or a folder with some."""
        return any(file.endswith(".py") for file in self.below(path))

    def has(self, path: str) -> bool:
        """Return whether a path names a file or folder inside the repository."""
        return not path.startswith(("/", "..")) and os.path.exists(self.root / path)  # noqa: PTH110  never raises

    @cached_property
    def dag_folders(self) -> list[str]:
        """The folders with DAG files: `dags`, and then the others by their number of such files."""
        counts: Counter[str] = Counter()
        for file in self.files:
            folders = PurePosixPath(file).parts[:-1]
            if not file.endswith(".py") or {"test", "tests", "docs"}.intersection(folders):
                continue
            if folders[:1] == ("dags",):
                counts["dags"] = FILES_MAX
            elif _MAKES_DAG.search(text := self.text(file)) and _IMPORTS_AIRFLOW.search(text):
                named = [at for at, name in enumerate(folders) if re.search(r"(?i)(^|[-_])dags?($|[-_])", name)]
                counts["/".join(folders[: named[0] + 1 if named else 1]) or "."] += 1
        return [folder for folder, _count in counts.most_common()]


def joined(*parts: str) -> str:
    """Return a path in its shortest form."""
    return posixpath.normpath(posixpath.join(*parts))


def is_below(path: str, folder: str) -> bool:
    """Return whether a path is a folder or lies in it."""
    return folder in (".", path) or path.startswith(f"{folder}/")
