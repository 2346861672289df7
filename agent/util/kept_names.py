"""The names of kept folders, and the labels by which agents offer them (docs/design/dags.md#kept-folders)."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from typing import Final

KEEP: Final = "PRIME_KEEP"  # the config of each step that needs the kept folder of its namespace
OFFERED: Final = "yes"  # any other value of a label is the reason why its agent cannot make the folder
_FOLDER: Final = "keep/"
_VOLUME: Final = "keep-volume/"
_NAME_MAX: Final = 200  # file systems allow 255


def folder_label(key: str) -> tuple[str, str]:
    """Return name and value of the label of an agent that has the kept folder of `project/namespace`."""
    return _FOLDER + key, OFFERED


def volume_label(template: str) -> tuple[str, str]:
    """Return the label of an agent whose pod template has a volume for kept folders. template: "" = the common one."""
    return _VOLUME + (template or "_common"), OFFERED


def keys_in(labels: Mapping[str, str]) -> set[str]:
    """Return `project/namespace` of each kept folder that an agent with these labels has."""
    return {name.removeprefix(_FOLDER) for name in labels if name.startswith(_FOLDER) and labels[name] == OFFERED}


def terms_of(folder: str, mark: str, applied_ms: int, *, is_new: bool) -> str:
    """Return the value of KEPT.

    Args:
        folder: its path for the attempt.
        applied_ms: orders the files of the attempt among those of other applies.
        is_new: the attempt is to write the mark, and not to check it.
    """
    return json.dumps({"folder": folder, "mark": mark, "applied_ms": applied_ms, "is_new": is_new})


def folder_name(key: str, user: str) -> str:
    """Return the name of a namespace's folder in a keep directory. user: that of its policy; "" = none."""
    name = "@".join(filter(None, (*key.split("/"), user)))
    return name if len(name) <= _NAME_MAX else f"{name[:100]}@@{hashlib.sha256(name.encode()).hexdigest()}"


def uses_folder(key: str, labels: Iterable[tuple[str, str]]) -> bool:
    """Return whether an instance with these labels gets the kept folder of a key, from an agent or a volume."""
    return any(label == folder_label(key) or label[0].startswith(_VOLUME) for label in labels)
