"""A task's warnings about files that are deleted with its attempt's folder, and about the window of its batch.

Only the task knows what it wrote and read. Its log is the one channel that every executor has, and secrets are
already masked there, so the worker copies the warnings from the log to the attempt's facts. It adds its own warnings
about lost files to the log first.
"""

from __future__ import annotations

import logging
import os
import re
from pathlib import Path
from typing import Final

from agent.util.files import closing_fd
from executors.log_segments import segment_numbers, segment_path
from prime._contract import DELETED_FILES_FACT, IN_A_BATCH, MISSED_WINDOW_FACT
from prime._dag_contract import DELETED_WITH_HOME

log = logging.getLogger(__name__)

SEARCHED_BYTES: Final = 2 * 1024 * 1024  # at the end of a segment, because buffered stdout can follow the warning
TEXT_MAX: Final = 1000
DELETED_WITH_WORKDIR: Final = "deleted with the run's workdir"
_WORDS: Final = {  # by fact: each of its warnings contains one of these
    DELETED_FILES_FACT: (
        b"deleted with the attempt's folder",  # of the tasks `python`, `sql` and `dbt`
        DELETED_WITH_WORKDIR.encode(),
        DELETED_WITH_HOME.encode(),
    ),
    MISSED_WINDOW_FACT: (IN_A_BATCH.encode(),),
}


def logged_warnings(logs: Path) -> dict[str, str]:
    """Return the facts with the warnings in an attempt's log directory, or {} if it has none. Blocks."""
    try:
        end = b"".join(_end_of(logs, segment) for segment in segment_numbers(logs)[-2:])  # the last may be short
    except OSError as error:  # a warning must not fail the attempt
        log.warning("the log of an attempt cannot be read", extra={"error": str(error)})
        return {}
    return {fact: text for fact, words in _WORDS.items() if (text := _warnings_with(words, end))}


def _warnings_with(phrases: tuple[bytes, ...], log_end: bytes) -> str:
    found: list[bytes] = []
    for words in phrases:
        if words in log_end:
            found += re.findall(rb"warning: ([^\n]{1,1000}" + re.escape(words) + rb"[^\n]*)", log_end)
    return "; ".join(dict.fromkeys(one.decode(errors="replace") for one in found))[:TEXT_MAX]


def _end_of(logs: Path, segment: int) -> bytes:
    with closing_fd(os.open(segment_path(logs, segment), os.O_RDONLY)) as file:  # a third of the cost of a file object
        size = os.fstat(file).st_size
        return os.pread(file, min(size, SEARCHED_BYTES), max(0, size - SEARCHED_BYTES))
