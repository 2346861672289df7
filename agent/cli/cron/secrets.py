"""Finds the passwords in a crontab, and writes those of its variables to a file for `prime secret import`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from agent.cli.project.env_file import read_env
from agent.project.passwords import find_passwords

_SECRET_NAME: Final = re.compile(r"(?i)PASS|SECRET|TOKEN|CREDENTIAL|WEBHOOK|._PWD|(?:KEY|AUTH|DSN|_PW|_PAT)(?:_|$)")
_NAME_OF_PATH: Final = re.compile(r"(?i)(?:FILE|PATH|DIR|SOCK)$")
_IN_COMMAND: Final = re.compile(
    r"""\b(?:mysql|mariadb)[\w-]*\s[^;|&]*(?<!\S)-p["']?[^\s"'$`]
    | \bsshpass\s+-p\s*["']?[^\s"'$`]
    | \bcurl\s[^;|&]*(?:-u|--user)[\s=]*["']?[^\s:]+:[^\s"'$`]
    | (?i:\b(?:bearer|basic)\s+[\w.=+/-]{8})
    | (?i:(?:token|secret|key|passw(?:or)?d|_pass|_pwd)(?:=|:\s)["']?\w[\w.+-]{3})
    | hooks\.slack\.com/services/ | discord(?:app)?\.com/api/webhooks/ | api\.telegram\.org/bot\d""",
    re.VERBOSE,
)


def is_secret(name: str, value: str) -> bool:
    """Return whether a variable seems to hold a password."""
    if _SECRET_NAME.search(name) and not _NAME_OF_PATH.search(name):
        return bool(value)
    return has_password(value)


def has_password(text: str) -> bool:
    """Return whether a command, a value or a comment seems to contain a password."""
    return bool(_IN_COMMAND.search(text) or find_passwords("crontab.sh", text.encode(errors="replace")))


def quoted_secret(value: str) -> str | None:
    """Return a value as a .env file must spell it, or None if there is no such spelling."""
    escaped = value.replace("\\", "\\\\").replace('"', '\\"')
    for spelling in (f"'{value}'", f'"{escaped}"'):
        if read_env(f"A={spelling}\nB='\"'\n") == ({"A": value, "B": '"'}, []):  # it must not run into the next line
            return spelling
    return None


def secrets_file(secrets: Mapping[str, str]) -> str:
    """Return the text of a .env file."""
    return "".join(f"{name}={quoted_secret(value)}\n" for name, value in secrets.items())
