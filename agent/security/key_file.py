"""Key files: private files with one key per line, of 64 hexadecimal digits. A line can be empty or a `#` comment.

The keys between agents (`cluster_keys.py`) and the keys of secrets (`keyring.py`) are in such files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from agent.errors import PrimeError
from agent.util.files import NotPrivate, read_private

KEY_BYTES: Final = 32
_BYTES_MAX: Final = 64 * 1024
_LINE: Final = re.compile(r"([0-9a-fA-F]{64})(\s+next)?")


class KeyFileError(PrimeError):
    """A key file is missing, open to other users, or invalid. The message shows no key."""


class KeyFileMissing(KeyFileError):
    """There is no such file."""


def read(path: Path, renew: str, missing: str, *, any_owner: bool = False) -> tuple[str, os.stat_result]:
    """Return the text of a key file and its status. Raises KeyFileError.

    renew: what to do if others have had access. missing: what to do if there is no file.
    """
    try:
        return read_private(path, _BYTES_MAX, "the keys", renew, any_owner=any_owner)
    except FileNotFoundError as error:
        raise KeyFileMissing(f"key file {path} does not exist{missing}") from error
    except OSError as error:
        raise KeyFileError(f"cannot read key file {path}: {error.strerror or error}") from error
    except NotPrivate as error:
        raise KeyFileError(str(error)) from error


def keys_in(text: str, where: str) -> Iterator[tuple[str, bytes, bool]]:
    """Yield each key with its place (file:line), and whether the word `next` follows it. Raises KeyFileError."""
    for number, line in enumerate(text.splitlines(), 1):
        line = line.strip()
        if not line or line.startswith("#"):
            continue
        found = _LINE.fullmatch(line)
        if found is None:
            raise KeyFileError(
                f"{where}:{number}: invalid key: expected 64 hexadecimal digits on a line of its own, as "
                "`prime cluster key new` writes them"
            )
        yield f"{where}:{number}", bytes.fromhex(found[1]), found[2] is not None
