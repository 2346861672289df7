"""Names a job after the script or program that its command runs."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Container
from itertools import count
from typing import Final

from agent.cli.cron.shell_commands import WRAPPERS, simple_commands

_LENGTH_MIN: Final = 3
_LENGTH_MAX: Final = 40
_PREPARATION: Final = frozenset(
    {"cd", ".", "source", "set", "export", "umask", "ulimit", "sleep", "test", "[", "[[", "mkdir", "date", "echo"}
)
_LAUNCHER: Final = re.compile(
    r"(?:ba|da|z)?sh|(?:python|php|ruby|perl|node)[\d.]*|java|Rscript|uv|poetry|pipenv|bundle|npm|npx|yarn|run"
)
_NOT_A_PROGRAM: Final = re.compile(r"-.*|\d+[smhd]?|\w+=.*|.*\.(?:lock|lck|lockfile|pid)|.*/lock/.*")
_GENERIC: Final = frozenset({
    *("main", "run", "index", "app", "cli", "cron", "job", "script", "start", "manage", "artisan", "console"),
    *("bin", "sbin", "scripts", "src", "usr", "local", "home"),
})  # fmt: skip
_SUBCOMMAND: Final = re.compile(r"[a-z][a-z:_-]+")
_URL_HOST: Final = re.compile(r"https?://(?:[^/]*@)?(?:www\.)?([\w.-]+)")  # the rest of a URL may be a secret


def job_name(command: str) -> str:
    """Return a name for the job that runs a command, such as `export` for `cd app && python3 export.py`."""
    name = slug("-".join(_describing_words(command, folder="")))[:_LENGTH_MAX].strip("-_")
    return name if len(name) >= _LENGTH_MIN else f"{name}-job".lstrip("-")


def slug(text: str) -> str:
    """Return a text with only the characters that every name may have."""
    return re.sub(r"[^a-z0-9_]+", "-", text.lower()).strip("-_")


def unused(name: str, taken: Container[str], separator: str = "-") -> str:
    """Return a name, with a number if it is taken."""
    numbered = (f"{name}{separator}{number}" for number in count(2))
    return name if name not in taken else next(other for other in numbered if other not in taken)


def _describing_words(script: str, folder: str) -> list[str]:
    """Return the words that describe a script's first real command. folder: where it starts."""
    commands = simple_commands(script)
    for words in commands:
        if words[0] == "cd":
            folder = words[-1]
        if posixpath.basename(words[0]) in _PREPARATION:
            continue
        for position, word in enumerate(words):
            if " " in word and words[position - 1].endswith("c"):  # as in `sh -c '...'`
                return _describing_words(word, folder)
            if not _only_launches(word):
                return _describe(word, words[position + 1 :], folder)
    return [posixpath.basename(words[0]) for words in commands[-1:]]


def _only_launches(word: str) -> bool:
    name = posixpath.basename(word)
    return name in WRAPPERS or bool(_LAUNCHER.fullmatch(name) or _NOT_A_PROGRAM.fullmatch(word))


def _describe(program: str, arguments: list[str], folder: str) -> list[str]:
    stem = re.sub(r"\.(?:\w{1,3}|bash|phar)$", "", posixpath.basename(program))
    subcommand = [word for word in arguments[:1] if _SUBCOMMAND.fullmatch(word)]
    if stem in ("curl", "wget"):
        return [stem, *_URL_HOST.findall(" ".join(arguments))[:1]]
    if stem not in _GENERIC:
        return [stem, *subcommand]
    folders = posixpath.dirname(posixpath.join(folder, program)).split("/")
    telling = [name for name in map(slug, folders) if name not in _GENERIC and len(name) >= _LENGTH_MIN]
    return subcommand or telling[-1:] or [stem]
