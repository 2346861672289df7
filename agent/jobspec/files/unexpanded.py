"""The warning about `${NAME}` in a value that no shell reads. Other tools expand it, and prime does not."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from agent.jobspec.errors import Code, Severity
from agent.jobspec.files.node_reader import Reader

_NOT_EXPANDED: Final = "prime does not expand ${...} here"
IN_PROJECT: Final = "set a value for each environment in environments.yaml"
IN_JOB: Final = "read a variable with {{ .proj.NAME }}, or a secret with {{ .secret.NAME }}"
_REFERENCE: Final = re.compile(r"\$\{[A-Za-z_]\w*(:?[-?=+][^{}]*)?\}")


def unexpanded(value: str, advice: str) -> str:
    """Return the warning about a value, "" if it needs none. It quotes nothing, as the value may be a secret."""
    return f"{_NOT_EXPANDED}, so it is used literally; {advice}" if _REFERENCE.search(value) else ""


def warn_of_unexpanded(reader: Reader, values: Mapping[str, str], advice: str = IN_PROJECT) -> None:
    """Add the warnings about values of a mapping, by their keys."""
    for key, value in values.items():
        if message := unexpanded(value, advice):
            reader.problem(key, message, Severity.WARNING, Code.NOT_EXPANDED)


def plain_values(reader: Reader, key: str) -> dict[str, str]:
    """Return a mapping of texts as `Reader.string_map` does, and add the warnings about them."""
    values = reader.string_map(key)
    if any(map(_REFERENCE.search, values.values())):
        warn_of_unexpanded(reader.child(key), values)
    return values
