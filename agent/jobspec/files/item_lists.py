"""The values of `task.for_each` in a text: a JSON list, or values with commas or line ends between them."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from agent.jobspec.task_outputs import TOO_DEEP, value_problem
from agent.jobspec.yaml_document import shorten

_SEPARATOR: Final = re.compile(r"[,\n]")
_MEANT_AS_JSON: Final = re.compile(r"""\[\s*["'{]|\[[^\]]*\Z|\{[^}]*\Z""")
"""A value of a text that is a broken list or a map. Names such as `[dbo].[orders]` do not match."""


def listed(text: str) -> list[object]:
    """Return the values in a text. Raises ValueError if it only looks like JSON, or has a null."""
    reason = "it is no list"
    if text.lstrip().startswith("["):
        try:
            decoded = msgspec.json.decode(text, type=list[object])
        except RecursionError:
            raise ValueError(f"the list {TOO_DEEP}") from None
        except msgspec.DecodeError as error:
            reason = str(error)
        else:
            if (problem := value_problem(decoded)) is not None:
                raise ValueError(f"the list {problem}")
            return without_null(decoded)
    values = [value for part in _SEPARATOR.split(text) if (value := part.strip())]
    if any(map(_MEANT_AS_JSON.match, values)):
        raise ValueError(
            f"{shorten(text.strip())} cannot be read as a JSON list ({reason}); "
            'write a list such as ["a", "b"], or only the values, such as a, b'
        )
    return list(values)


def without_null(values: list[object]) -> list[object]:
    """Return the values. Raises ValueError if one is null, because a task would get `<no value>` for it."""
    if None in values:
        raise ValueError(f"value {values.index(None) + 1} of {len(values)} is null; remove it from the list")
    return values
