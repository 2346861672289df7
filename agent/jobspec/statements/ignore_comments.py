"""The comment that silences a finding about code: `prime: ignore partitions` or `prime: ignore batch_size`."""

from __future__ import annotations

import re
from typing import Final

PARTITIONS: Final = "partitions"
BATCH_SIZE: Final = "batch_size"
_NAME: Final = f"(?:{PARTITIONS}|{BATCH_SIZE})"
_COMMENT: Final = re.compile(rf"\bprime: *ignore +({_NAME}(?: *, *{_NAME})?)", re.IGNORECASE)


def ignored_checks(comments: str) -> frozenset[str]:
    """Return the checks that some comments turn off."""
    return frozenset(name.strip().lower() for names in _COMMENT.findall(comments) for name in names.split(","))


def or_ignore(advice: str, check: str, comment: str = "--") -> str:
    """Return a hint that also says how to silence the finding."""
    return f"{advice}. If the code is correct, add the comment `{comment} prime: ignore {check}`"
