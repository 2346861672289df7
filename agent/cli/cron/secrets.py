"""Finds the passwords in a crontab, and writes those of its variables to a file for `prime secret import`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from agent.cli.project.env_file import read_env
from agent.project.passwords import find_passwords

_SECRET_NAME: Final = re.compile(r"(?i)PASS|SECRET|TOKEN|CREDENTIAL|WEBHOOK|._PWD|(?:KEY|AUTH|DSN|_PW|_PAT)(?:_|$)")
_NAME_OF_PATH: Final = re.compile(r"(?i)(?:FILE|PATH|DIR|SOCK)$")
_ANYWHERE: Final = re.compile(
    r"""(?i:\b(?:bearer|basic)\s+[\w.=+/-]{8})
    | (?i:(?:token|secret|key|passw(?:or)?d|_pass|_pwd)(?:=|:\s)["']?\w[\w.+-]{3})
    | hooks\.slack\.com/services/ | discord(?:app)?\.com/api/webhooks/ | api\.telegram\.org/bot\d""",
    re.VERBOSE,
)
_LITERAL: Final = r"""["']?[^\s"'$`<>]"""  # the start of a value that is not a variable or a command
_VALUE: Final = rf"[\s=]*(?!-){_LITERAL}"
_USER: Final = r"""[\s=]*["']?[^\s:,%]+"""
_CLIENTS: Final = {
    r"(?:mysql|mariadb)[\w-]{0,20}|7z[ar]?|(?:un)?rar": rf"-p{_LITERAL}",
    r"sshpass": rf"-p(?<=sshpass -p){_VALUE}",
    r"mongo[a-z]{0,10}|cqlsh|beeline|ncftp[a-z]{0,5}|(?:docker|podman) login": rf"-p(?!assword){_VALUE}",
    r"sqlcmd|bcp|[iot]sql|(?:un)?zip|ipmitool|mosquitto_[ps]ub": rf"-P{_VALUE}",
    r"(?:redis|valkey)-cli": rf"(?:-a|--pass)\b{_VALUE}",
    r"ldap[a-z]{3,8}": rf"-w{_VALUE}",
    r"gpg2?": rf"--passphrase(?=[\s=]){_VALUE}",
    r"openssl": rf"""(?:-k\s+|["']?pass:){_LITERAL}""",
    r"curl": rf"(?:-[A-Za-z]{{0,9}}u|--user){_USER}:{_LITERAL}",
    r"lftp": rf"(?:-u|--user){_USER},{_LITERAL}",
    r"smbclient|smbget": rf"(?:-U|--user){_USER}%{_LITERAL}",
    r"sqlplus|sqlldr|(?:exp|imp)dp|rman": rf"""(?<![<>] )(?:userid=)?["']?\w[\w$#]*/{_LITERAL}""",
}
"""For some programs, the argument that holds a password."""
_ARGUMENTS: Final = [
    (re.compile(rf"(?<![\w.-])(?:{program})(?=\s)"), re.compile(rf"(?<!\S)(?:{argument})"))
    for program, argument in _CLIENTS.items()
]
_SEPARATOR: Final = re.compile(r"[;|]|&&")


def is_secret(name: str, value: str) -> bool:
    """Return whether a variable seems to hold a password."""
    if _SECRET_NAME.search(name) and not _NAME_OF_PATH.search(name):
        return bool(value)
    return has_password(value)


def has_password(text: str) -> bool:
    """Return whether a command, a value or a comment seems to contain a password."""
    if _ANYWHERE.search(text) or find_passwords("crontab.sh", text.encode(errors="replace")):
        return True
    return any(_has_password_argument(" ".join(command.split())) for command in _SEPARATOR.split(text))


def _has_password_argument(command: str) -> bool:
    """Search once after the first mention of each program, so that the time grows only linearly with the length."""
    starts = ((program.search(command), argument) for program, argument in _ARGUMENTS)
    return any(start and argument.search(command, start.end()) for start, argument in starts)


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
