"""The marks by which a capture of Airflow is recognised under any file name (docs/design/capture.md)."""

from __future__ import annotations

import codecs
import re
from typing import Final

MARK: Final = "prime-capture> "  # the script has its own copy, because it can import nothing of prime
NEVER_SENT: Final = "is an Airflow capture, which holds passwords and is never uploaded; move it out of the project"
_UTF_16_MARKS: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_OWN_LINE: Final = re.compile(rf'{MARK}(format \d| +")')  # it does not match the script


def is_capture(data: bytes) -> bool:
    """Return whether a file has a capture, or a part of one."""
    if not data.startswith(_UTF_16_MARKS) and MARK.encode() not in data:
        return False
    return _OWN_LINE.search(text_of(data)) is not None


def text_of(data: bytes) -> str:
    """Return the text of a capture. PowerShell writes UTF-16."""
    return data.decode("utf-16" if data.startswith(_UTF_16_MARKS) else "utf-8", errors="replace")
