"""The marked lines in which a capture survives logs and terminals."""

from __future__ import annotations

import hashlib
import re
from typing import Final

from agent.errors import PrimeError
from agent.migrations import old_captures
from agent.project.airflow.capture.script import FORMAT
from agent.project.capture_marks import MARK, is_capture
from agent.util.encoding import NOT_UTF8, NotUtf8, utf8_text

BYTES_MAX: Final = 256 * 2**20  # P12
_AGAIN: Final = "capture again"


class Damaged(PrimeError):
    """A file has no capture that can be read. The message follows the file's name, and quotes none of its content."""


def unframed(data: bytes) -> tuple[int, str]:
    """Return the format and the JSON in the marked lines of a file. Raises Damaged."""
    if len(data) > BYTES_MAX:
        raise Damaged(f"is larger than {BYTES_MAX // 2**20} MiB; remove the lines without `{MARK.strip()}`")
    if not is_capture(data):
        what = "contains no capture" if data.strip() else "is empty"
        cure = "check that the command forwards stdin, as `kubectl exec -i` does, and read its errors"
        raise Damaged(f"{what}; {cure}. `prime capture --help` shows the command")
    lines = _marked_lines(data)
    starts = [at for at, line in enumerate(lines) if re.fullmatch(r"format \d{1,9}", line)]
    if not starts:
        raise Damaged(f"is truncated: its first line is missing; {_AGAIN}")
    if len(starts) > 1:
        raise Damaged(f"contains {len(starts)} captures; {_AGAIN}, and replace the file instead of appending to it")
    first, *lines = lines[starts[0] :]
    number = int(first.removeprefix("format "))
    if number not in (FORMAT, *old_captures.FORMATS):
        raise Damaged(f"uses {first}, but this prime reads format {FORMAT}; {_AGAIN} with this version's script")
    end = next((at for at, line in enumerate(lines) if re.match(r"end [0-9a-f]{64}", line)), None)
    if end is None:
        raise Damaged(f"is truncated: its last line is missing; {_AGAIN}")
    text = "\n".join(lines[:end])
    if not lines[end].startswith(f"end {hashlib.sha256(text.encode()).hexdigest()}"):
        causes = "An editor, a terminal or a log that masks passwords may have changed it"
        raise Damaged(f"does not match its checksum. {causes}; {_AGAIN}, without a terminal (-t)")
    return number, text


def _marked_lines(data: bytes) -> list[str]:
    """Return the text after each mark. Other programs can write anything between the lines. Raises Damaged."""
    mark = MARK.encode()
    if mark not in data:  # although the file contains a capture
        raise Damaged(NOT_UTF8)
    try:
        return [utf8_text(line.partition(mark)[2]).rstrip() for line in data.split(b"\n") if mark in line]
    except NotUtf8:
        raise Damaged(NOT_UTF8) from None
