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
from agent.util.encoding import NotUtf8, searchable, utf8_text

FILES_MAX: Final = 50_000
TEXT_BYTES_MAX: Final = 4 * 2**20
GIT_S: Final = 60
_SKIPPED: Final = frozenset({"__pycache__", "node_modules", "site-packages", "logs", "dbt_packages"})
_WITH_EXAMPLES: Final = frozenset({"test", "tests", "docs"})  # DAG files in these folders do not count
_NAMES_DAGS: Final = re.compile(r"(?i)(^|[-_])dags?($|[-_])")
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
        files = islice(self._walk(), FILES_MAX)
        self.files = sorted(files, key=_top_first)

    def _walk(self) -> Iterator[str]:
        for folder, folders, names in os.walk(self.root):
            if "pyvenv.cfg" in names:  # a virtual environment
                folders.clear()
                continue
            folders[:] = sorted(filter(_is_searched, folders))
            place = Path(folder).relative_to(self.root)
            for name in names:
                yield (place / name).as_posix()

    def text(self, file: str) -> str:
        """Return the text of a file that is parsed; "" if it is missing or very large. Raises Unreadable."""
        try:
            return utf8_text(self._content(file), file).replace("\r\n", "\n")
        except NotUtf8 as error:
            raise Unreadable(str(error)) from None

    def searched(self, file: str) -> str:
        """Return the content of any file for a search; "" if it is missing or very large."""
        return searchable(self._content(file)).decode("utf-8-sig", errors="replace").replace("\r\n", "\n")

    def _content(self, file: str) -> bytes:
        path = self.root / file
        try:
            return path.read_bytes() if path.is_file() and path.stat().st_size <= TEXT_BYTES_MAX else b""
        except OSError:
            return b""

    def yaml(self, file: str, *, is_compose: bool = False) -> dict[str, Any]:
        """Return the mapping in a YAML file. Raises Unreadable if it is not UTF-8, or broken and mentions Airflow."""
        text = self.text(file)
        value, errors = read_yaml(text, is_compose=is_compose)
        notes = [f"{file}:{line}: {message}" for line, message in errors]
        is_broken = bool(notes) and value is None
        if is_broken and "airflow" in text.lower():
            raise Unreadable(notes[-1])
        self.notes += notes
        return mapping(value)

    def toml(self, file: str) -> dict[str, Any]:
        """Return the tables of a TOML file. Raises Unreadable if it is not UTF-8."""
        try:
            return tomllib.loads(self.text(file))
        except (ValueError, RecursionError) as error:
            self.notes.append(f"{file} is ignored, because it is not valid TOML: {error}")
            return {}

    def git(self, *arguments: str) -> str | None:
        """Return the output of a command of Git; None without Git or a work tree."""
        command = ["git", "-c", "core.fsmonitor=false", "-c", "log.showSignature=false", *arguments]
        try:
            done = subprocess.run(command, cwd=self.root, capture_output=True, check=True, timeout=GIT_S)
        except OSError, subprocess.SubprocessError:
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
        if path.startswith(("/", "..")):
            return False
        return os.path.exists(self.root / path)  # noqa: PTH110  never raises

    @cached_property
    def dag_folders(self) -> list[str]:
        """The folders with DAG files: `dags`, and then the others by their number of such files."""
        counts: Counter[str] = Counter()
        for file in self.files:
            folders = PurePosixPath(file).parts[:-1]
            if not file.endswith(".py") or _WITH_EXAMPLES.intersection(folders):
                continue
            if file.startswith("dags/"):
                counts["dags"] = FILES_MAX  # more than any other folder can have
            elif _defines_dag(self.searched(file)):
                counts[_dag_folder(folders)] += 1
        return [folder for folder, _count in counts.most_common()]


def _top_first(file: str) -> tuple[int, str]:
    return file.count("/"), file


def _is_searched(folder: str) -> bool:
    return not folder.startswith(".") and folder not in _SKIPPED


def _defines_dag(code: str) -> bool:
    return bool(_MAKES_DAG.search(code) and _IMPORTS_AIRFLOW.search(code))


def _dag_folder(folders: tuple[str, ...]) -> str:
    """Return the folder of DAGs above a file: the first with a name such as `etl_dags`, or else the top one."""
    for depth, name in enumerate(folders, start=1):
        if _NAMES_DAGS.search(name):
            return "/".join(folders[:depth])
    return folders[0] if folders else "."


def joined(*parts: str) -> str:
    """Return a path in its shortest form."""
    return posixpath.normpath(posixpath.join(*parts))


def is_below(path: str, folder: str) -> bool:
    """Return whether a path is a folder or lies in it."""
    return folder in (".", path) or path.startswith(f"{folder}/")
