"""The marks by which a capture of Airflow is recognised under any file name (docs/design/capture.md)."""

from __future__ import annotations

import re
from typing import Final

from agent.util.encoding import searchable

MARK: Final = "prime-capture> "  # the script has its own copy, because it can import nothing of prime
NEVER_SENT: Final = "is an Airflow capture, which holds passwords and is never uploaded; move it out of the project"
_OWN_LINE: Final = re.compile(rf'{MARK}(format \d| +")'.encode())  # it does not match the script


def is_capture(data: bytes) -> bool:
    """Return whether a file has a capture, or a part of one."""
    return _OWN_LINE.search(searchable(data)) is not None
