"""Python's parser, made safe for threads."""

from __future__ import annotations

import ast
import threading
import warnings
from typing import Final

_LOCK: Final = threading.Lock()  # the warning filters belong to the whole process


def parse_python(source: str | bytes) -> ast.Module:
    r"""Parse a user's code without printing warnings, such as about "\d". Raises what `ast.parse` raises."""
    with _LOCK, warnings.catch_warnings(action="ignore"):
        return ast.parse(source)
