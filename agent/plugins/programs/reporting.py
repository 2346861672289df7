"""How the programs of `sql` and `dbt` end: their outputs, their exit codes, and the line that names a failure."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from prime._contract import OUTPUTS_FILE

FAILED: Final = 1
BAD_DATA: Final = 65  # EX_DATAERR
MASK: Final = "***"


class Failure(Exception):
    """An end without success. Its message is the last line of the output, which `prime problems` shows as the cause."""

    def __init__(self, message: str, code: int = FAILED) -> None:
        super().__init__(message)
        self.code = code

    def report(self) -> int:
        """Print the message as one line, and return the exit code."""
        sys.stdout.flush()
        warn(" ".join(str(self).split()))
        return self.code


def say(text: str) -> None:
    """Print a line to the standard output."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def warn(text: str) -> None:
    """Print a line to the standard error."""
    sys.stderr.write(f"{text}\n")
    sys.stderr.flush()


def masked(text: str, secrets: Iterable[str]) -> str:
    """Return a text with MASK in place of each secret."""
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        text = text.replace(secret, MASK)
    return text


def job_folder(name: str) -> Path:
    """Return the folder `in` or `out` of the attempt."""
    return Path(os.environ["JOB_DIR"], name)


def encode_outputs(outputs: Mapping[str, object]) -> str:
    """Return the content of `outputs.json`. It is ASCII, so its length is its size."""
    return json.dumps(outputs, separators=(",", ":"))


def write_outputs(outputs: Mapping[str, object]) -> None:
    """Leave the outputs of the attempt."""
    (job_folder("out") / OUTPUTS_FILE).write_text(encode_outputs(outputs), encoding="ascii")
