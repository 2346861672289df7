"""The search for a text in the lines of an attempt's output, in bounded memory (P12)."""

from __future__ import annotations

import re
from collections import deque
from typing import Final

from executors.base import LogLine

CONTEXT_LINES: Final = 20  # on each side of a match
_ESCAPE: Final = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


class LogSearch:
    """A search that ignores colours and letter case.

    Attributes:
        total: the number of matching lines.
        matches: the last `limit` of them.
        before: the lines before the match with the number `around`.
        after: that match and the lines after it; empty if there is no such match.
    """

    def __init__(self, text: str, limit: int, around: int | None) -> None:
        self._text = text.lower()
        self._around = around
        self.total = 0
        self.matches = deque[LogLine](maxlen=limit)
        self.before = deque[LogLine](maxlen=CONTEXT_LINES)
        self.after = list[LogLine]()

    def add(self, line: LogLine) -> None:
        """Search the next line."""
        if self._text in _ESCAPE.sub("", line.data.decode(errors="replace")).lower():
            self.total += 1
            self.matches.append(line)
        if self._around is None or self.total < self._around:
            self.before.append(line)
        elif len(self.after) <= CONTEXT_LINES:
            self.after.append(line)
