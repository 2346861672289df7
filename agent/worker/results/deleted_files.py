"""The warnings of a task about files that are deleted with its attempt's folder.

Only the task knows which files it wrote. Its log is the one channel that every executor has, and secrets are already
masked there, so the worker copies the warnings from the log to the attempt's facts.
"""

from __future__ import annotations

import logging
import os
import re
from pathlib import Path
from typing import Final

from executors.log_segments import open_segment, segment_numbers
from prime._contract import DELETED_FILES_FACT

log = logging.getLogger(__name__)

SEARCHED_BYTES: Final = 2 * 1024 * 1024  # at the end of a segment, because buffered stdout can follow the warning
TEXT_MAX: Final = 1000
_WORDS: Final = b"deleted with the attempt's folder"  # of the tasks `python`, `sql` and `dbt`
_WARNING: Final = re.compile(rb"warning: ([^\n]{1,1000}" + _WORDS + rb"[^\n]*)")


def facts_about_deleted_files(logs: Path) -> dict[str, str]:
    """Return the fact with the warnings in an attempt's log directory, or {} if it has none. Blocks."""
    try:
        end = b"".join(_end_of(logs, segment) for segment in segment_numbers(logs)[-2:])  # the last may be short
    except OSError as error:  # a warning must not fail the attempt
        log.warning("the log of an attempt cannot be read", extra={"error": str(error)})
        return {}
    if _WORDS not in end:
        return {}
    warnings = dict.fromkeys(found.decode(errors="replace") for found in _WARNING.findall(end))
    return {DELETED_FILES_FACT: "; ".join(warnings)[:TEXT_MAX]} if warnings else {}


def _end_of(logs: Path, segment: int) -> bytes:
    with open_segment(logs, segment) as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(max(0, size - SEARCHED_BYTES))
        return file.read()
