"""The assets and `files` of one version of a job, as far as a comparison of code reads them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from pathlib import PurePosixPath
from posixpath import basename, dirname, normpath
from typing import Final, NamedTuple

from agent.service.jobs.code import prints
from agent.service.jobs.code.sql_layout import normalized_sql

PARSED_BYTES_MAX: Final = 1024 * 1024  # of one file; a larger one counts with all its bytes (P12)
PYTHON: Final = ".py"
_LANGUAGES: Final = {".sql": prints.of_sql, ".sh": prints.of_shell, ".bash": prints.of_shell}
PARSED_SUFFIXES: Final = (PYTHON, *_LANGUAGES)
_ONLY_SUFFIX: Final = re.compile(r"(?:\*\*/)?\*\.\w+|\.sql")  # f"{name}.sql" is an input, and f"{name}.csv" seldom
_PATH_CHARACTERS_MAX: Final = 4096
_MANIFESTS: Final = ("/pyproject.toml", "/setup.py")  # of a local package


class Source:
    """One file.

    Attributes:
        stored_digest: the SHA-256 of its bytes.
        content: None if the comparison does not look into it.
        is_template: it is an asset, which each run renders.
    """

    def __init__(self, path: str, stored_digest: str, content: bytes | None, *, is_template: bool) -> None:
        self.path = path
        self.stored_digest = stored_digest
        self.content = content
        self.is_template = is_template

    @property
    def parsed_content(self) -> bytes | None:
        """Its content, if it is small enough to be parsed. That of an asset is there even if it is not."""
        return self.content if len(self.content or b"") <= PARSED_BYTES_MAX else None

    @cached_property
    def text(self) -> str:
        """Its content. Bytes that are no UTF-8 stay distinct."""
        return (self.content or b"").decode(errors="surrogateescape")

    @cached_property
    def digest(self) -> str:
        """A hash that comments and layout do not change, in the languages that prime knows."""
        suffix = PurePosixPath(self.path).suffix.lower()
        content = self.parsed_content
        if content is None or suffix not in PARSED_SUFFIXES:
            return self.stored_digest
        if suffix == PYTHON:
            return prints.digest_of([prints.of_python(content, is_template=self.is_template)])
        return prints.digest_of([_LANGUAGES[suffix](self.text)])

    @cached_property
    def normalized_digest(self) -> str:
        """Like `digest`, but it also ignores the whitespace between SQL tokens."""
        if self.parsed_content is None or not self.path.lower().endswith(".sql"):
            return self.digest
        return prints.digest_of([normalized_sql(self.text)])


class _DataIndex(NamedTuple):
    """The paths of the files that are no Python: by their names, by those of their folders, and by their suffixes."""

    by_name: dict[str, list[str]]
    by_folder: dict[str, list[str]]
    by_suffix: dict[str, list[str]]


class FileSet:
    """The assets of a job, or the files in its archives. Jobs with the same archives share one object and its index."""

    def __init__(self, files: Iterable[Source]) -> None:
        self.files = {file.path: file for file in files}

    @cached_property
    def python(self) -> Mapping[str, bytes | None]:
        """The contents of the Python files."""
        return {path: file.parsed_content for path, file in self.files.items() if path.endswith(PYTHON)}

    @cached_property
    def package_roots(self) -> list[str]:
        """The folders in which the module names of local packages start, each with a final slash.

        These are a package's own folder, its `src`, and any folder in it with a top-level import package.
        """
        local = tuple({f"{dirname(path)}/" for path in self.files if path.endswith(_MANIFESTS)})
        packages = {dirname(path) for path in self.python if path.endswith("/__init__.py") and path.startswith(local)}
        above = {f"{folder}/" for folder in set(map(dirname, packages)) - packages}
        return sorted({*local, *(f"{folder}src/" for folder in local), *above})

    @cached_property
    def data(self) -> _DataIndex:
        """The other files. A folder with Python is a package, whose name in a string means none of its files."""
        packages = {folder for path in self.python for folder in PurePosixPath(path).parents}
        index = _DataIndex({}, {}, {})
        for path in self.files.keys() - self.python.keys():
            file = PurePosixPath(path)
            index.by_name.setdefault(file.name, []).append(path)
            index.by_suffix.setdefault(file.suffix, []).append(path)
            for folder in file.parents[:-1]:  # without "."
                if folder not in packages:
                    index.by_folder.setdefault(folder.name, []).append(path)
        return index


class Sources:
    """All files of a version, by their paths in the task's folder.

    Attributes:
        assets: the paths of the templates.
        package_roots: as in `FileSet`.
    """

    def __init__(self, packed: FileSet, assets: FileSet) -> None:
        self._sets = packed, assets
        self.files = packed.files | assets.files
        self.assets = list(assets.files)
        self.package_roots = packed.package_roots

    @cached_property
    def python(self) -> Mapping[str, bytes | None]:
        """The contents of the Python files."""
        packed, assets = self._sets
        return {**packed.python, **assets.python}

    def data_named_by(self, strings: Collection[str]) -> set[str]:
        """Return the files without Python that the strings of one statement may name.

        "a.sql" names each file with that name, and "sql/*" or "sql/" all files in a folder `sql`. "*.csv" and ".sql"
        name all files with that suffix, unless another string has said in which folder they are.
        """
        indexes = [one.data for one in self._sets if one.data.by_name]
        files = set[str]()
        in_folders = set[str]()
        with_suffix = set[str]()
        for text in strings if indexes else ():
            if len(text) > _PATH_CHARACTERS_MAX:
                continue
            path = normpath(text.partition("*")[0])
            same_name: list[str] = []
            for index in indexes:
                same_name += index.by_name.get(basename(path), ())
                in_folders.update(index.by_folder.get(basename(path), ()))
                if _ONLY_SUFFIX.fullmatch(text):
                    with_suffix.update(index.by_suffix.get(text.lstrip("*/"), ()))
            same_end = [one for one in same_name if f"/{one}".endswith(f"/{path}")]
            files.update(same_end or same_name)
        return files | (in_folders or with_suffix)
