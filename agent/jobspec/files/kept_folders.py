"""The reader of a list of folders that last (docs/design/dags.md#kept-folders)."""

from __future__ import annotations

from typing import Final

from agent.jobspec.file_entries import normal_entry, place_of
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import shorten

FOLDERS_MAX: Final = 32  # P12


def is_within(path: str, folder: str) -> bool:
    """Return whether a path is a folder, or lies below it."""
    return f"{path}/".startswith(f"{folder}/")


def read_folders(reader: Reader, key: str) -> tuple[str, ...]:
    """Return the folders of a key in their normal form, without those that lie inside another."""
    texts = reader.strings(key)
    if not reader.check_items(key, _folder):
        return ()
    if len(texts) > FOLDERS_MAX:
        reader.problem(key, f"expected at most {FOLDERS_MAX} folders, got {len(texts)}; use a parent folder")
    found = dict.fromkeys(map(_folder, texts))
    return tuple(path for path in found if not any(is_within(path, other) for other in found if other != path))


def _folder(text: str) -> str:
    """Return the normal form of a folder. Raises ValueError."""
    try:
        place = place_of(normal_entry(text))
    except ValueError:
        place = ""
    if not place or place.startswith(".") or {*place} & {*"*?"}:
        expected = "a project subfolder, such as `data`, without a wildcard or a leading dot"
        raise ValueError(f"expected {expected}, got {shorten(text)}")
    return place
