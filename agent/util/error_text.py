"""The form of the one line that says why an attempt failed."""

from __future__ import annotations

import re
from typing import Final

LENGTH_MAX: Final = 300  # characters
ESCAPE: Final = re.compile(r"\x1b\[[0-9;?]*[ -/]*[@-~]|\x1b.|[\x00-\x08\x0b-\x1f\x7f]")


def shortened(line: str) -> str:
    """Return a line of at most LENGTH_MAX characters. Its end stays, because wrapped errors have their cause there."""
    if len(line) <= LENGTH_MAX:
        return line
    end = f" ... {line[-LENGTH_MAX // 3 :]}"
    return line[: LENGTH_MAX - len(end)] + end
