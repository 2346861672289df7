"""Python's parser, made safe for threads."""

from __future__ import annotations

import ast
import threading
import warnings
from typing import Final

from agent.util.collector import paused_collections

_LOCK: Final = threading.Lock()  # the warning filters and the collector belong to the whole process


def parse_python(source: str | bytes) -> ast.Module:
    r"""Parse a user's code without printing warnings, such as about "\d". Raises what `ast.parse` raises.

    Before Python 3.11.8, all threads share the counter with which `ast.parse` tracks its depth (CPython issue 106905).
    A garbage collection during the call can switch threads, and if the other thread parses too, this call raises
    SystemError. The lock alone would not prevent that, because the standard library parses code to format a traceback.
    """
    with _LOCK, paused_collections(), warnings.catch_warnings(action="ignore"):
        return ast.parse(source)  # noqa: TID251  the only direct call in an agent
