"""The edits that let uv install a shell command's packages from the uploaded copy of a pyproject.toml.

Each edit is made in the text, and is used only if the result parses to the intended document.
"""

from __future__ import annotations

import re
import tomllib
from contextlib import suppress
from typing import Any, Final

_STAND_IN: Final = "9999"  # satisfies a package that requires at least some version of the project
_DYNAMIC: Final = re.compile(r"(?m)^[ \t]*dynamic\s*=\s*\[[^\]]*\]")
_REQUIRED_UV: Final = re.compile(r"(?m)^[ \t]*required-version\s*=.*")
_READ_BY_UV: Final = frozenset({"dependencies", "optional-dependencies", "requires-python"})


def with_static_version(text: str) -> str:
    """Replace a dynamic version, which uv would learn by building the project from sources that it does not get."""
    intended = tomllib.loads(text)
    project = intended.get("project", {})
    dynamic = project.pop("dynamic", None) or ()
    if "version" not in dynamic or any(key in dynamic for key in _READ_BY_UV):
        return text
    project["version"] = _STAND_IN
    return _edited(text, _DYNAMIC, f'version = "{_STAND_IN}"', intended)


def without_required_uv(text: str) -> str:
    """Remove `tool.uv.required-version`, because a task cannot choose the agent's uv."""
    intended = tomllib.loads(text)
    try:
        del intended["tool"]["uv"]["required-version"]
    except KeyError, TypeError:
        return text
    return _edited(text, _REQUIRED_UV, "", intended)


def _edited(text: str, pattern: re.Pattern[str], replacement: str, intended: dict[str, Any]) -> str:
    """Replace the match that gives the intended document, if there is one. Other tables can have the same key."""
    for found in pattern.finditer(text):
        edited = text[: found.start()] + replacement + text[found.end() :]
        with suppress(tomllib.TOMLDecodeError):
            if tomllib.loads(edited) == intended:
                return edited
    return text
