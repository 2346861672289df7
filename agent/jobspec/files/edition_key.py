"""The reader of the `edition` key, in a job or a project file."""

from __future__ import annotations

from typing import Final

from agent import __version__
from agent.jobspec.edition_names import Edition
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import shorten

KEY: Final = "edition"
NONE: Final = "none"  # overrides an inherited edition


def read_edition(reader: Reader, *, is_required: bool = False) -> Edition | None:
    """Return the edition in a mapping. None if it is absent, `none` or invalid.

    is_required: the file is ignored without an edition, so errors do not suggest `none`.
    """
    expected = ", ".join(Edition) + ("" if is_required else f" or {NONE}")
    text = reader.string(KEY, NONE, expected=expected)
    if text == NONE:
        return None
    if text not in list(Edition):
        is_later = text.isdecimal() and len(text) == len(max(Edition)) and text > max(Edition)
        hint = f"prime {__version__} has no later edition; upgrade prime to use one" if is_later else ""
        reader.problem(KEY, f"expected {expected}, got {shorten(text)}", hint=hint)
        return None
    return Edition(text)
