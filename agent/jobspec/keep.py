"""The job key `keep`, and the paths that its entries cover (docs/design/kept-files.md)."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import chain
from typing import Final

from agent.jobspec.file_entries import WHOLE_PROJECT, normal_entry, place_of
from agent.jobspec.yaml_document import shorten
from prime._left_files import is_scratch_name

KEY: Final = "keep"
VENV: Final = ".venv"
JOURNALS: Final = ("-wal", "-journal", ".wal")  # the endings of the files that belong to a SQLite or DuckDB database


def kept_path(text: str) -> str:
    """Return a path without needless slashes and dots. Raises ValueError if nothing can be kept there."""
    path = place_of(normal_entry(text)) or WHOLE_PROJECT
    if name := scratch_name_in(path):
        raise ValueError(f"{shorten(name)} is never kept, because prime treats it as temporary; use another name")
    return path


def scratch_name_in(path: str) -> str:
    """Return the part of a path because of which it is never kept, or ""."""
    names = enumerate(path.split("/"))
    return next((name for depth, name in names if is_scratch_name(name, is_at_top=depth == 0)), "")


def covers(entries: Container[str], path: str) -> bool:
    """Return whether a path is one of these entries, lies below one, or is the journal of one."""
    owners = chain((path, WHOLE_PROJECT), parents(path), map(path.removesuffix, JOURNALS))
    return any(map(entries.__contains__, owners))


def parents(path: str) -> Iterator[str]:
    """Yield the folders around a path, the innermost first."""
    while path := path.rpartition("/")[0]:
        yield path


def journals_of(path: str) -> tuple[str, ...]:
    """Return the paths that belong to a file if it is a database."""
    return tuple(path + ending for ending in JOURNALS)


def overlaps(entries: Iterable[str], path: str) -> bool:
    """Return whether some entries cover a path, or anything below it."""
    return any(covers([entry], path) or covers([path], entry) for entry in entries)
