"""Files with one bearer token, which agents and commands take instead of the token itself (P8)."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from agent.errors import ConfigError
from agent.util.files import NotPrivate, create_private, read_private

TOKEN: Final = re.compile(r"[A-Za-z0-9._~+/=-]{32,256}")  # valid in a header (RFC 6750, 2.1), and too long to guess
SESSION_PREFIX: Final = "prime_session_"  # begins the token of a sign-in
_BYTES_MAX: Final = 4096


def read(path: Path, flag: str) -> str:
    """Return the token in a file that only its owner may read. flag: the setting with the path. Raises ConfigError."""
    try:
        text, _status = read_private(path, _BYTES_MAX, "the token", "create a new token")
    except OSError as error:
        raise ConfigError(f"{flag}: cannot read {path}: {error.strerror or error}") from error
    except NotPrivate as error:
        raise ConfigError(f"{flag}: {error}") from error
    return check(text.strip(), f"{flag}: {path}")


def check(text: str, where: str) -> str:
    """Return the text if it is a valid token. where: for the message, which does not show it. Raises ConfigError."""
    if not TOKEN.fullmatch(text):
        raise ConfigError(
            f"{where} contains no token: expected one line of 32 to 256 letters, digits or '._~+/=-', as "
            "`prime token new` and `prime token bootstrap` write it"
        )
    return text


def create(path: Path, token: str) -> None:
    """Create the file with mode 0600. Raises ConfigError, also if it exists: it is never overwritten."""
    try:
        create_private(path, f"{token}\n")
    except FileExistsError as error:
        raise ConfigError(f"{path} already exists; choose another name, or remove it yourself") from error
    except OSError as error:
        raise ConfigError(f"cannot write {path}: {error.strerror or error}") from error
