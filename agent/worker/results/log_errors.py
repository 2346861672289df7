"""The lines of a failed attempt's log that say why it failed. The attempt's facts keep them after the log expires."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from agent.util.error_lines import SEARCHED_LINES, lines_in
from executors.base import LogLine, Stream
from executors.log_segments import tail

log = logging.getLogger(__name__)

LINE_BYTES_MAX: Final = 64 * 1024


def facts_about_error(logs: Path, exit_code: int | None) -> dict[str, str]:
    """Return the facts with the error lines in an attempt's log directory. Blocks."""
    try:
        stderr, stdout, both = (_last_lines(logs, stream) for stream in (Stream.STDERR, Stream.STDOUT, None))
    except OSError as error:  # the attempt's result must still be reported
        log.warning("the log of an attempt cannot be read", extra={"error": str(error)})
        return {}
    return lines_in(stderr, stdout, both, exit_code).as_facts()


def _last_lines(logs: Path, stream: Stream | None) -> str:
    records = (record for record in tail(logs, SEARCHED_LINES, stream=stream) if isinstance(record, LogLine))
    pieces = (record.data + (b"" if record.partial else b"\n") for record in records)
    return b"".join(piece[:LINE_BYTES_MAX] for piece in pieces).decode(errors="replace")
