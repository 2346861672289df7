"""`flock -n` exits with 1 when it skips the work. cron ignored that, but it would fail a run."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Sequence
from typing import Final

from agent.cli.cron.shell_commands import WRAPPERS, simple_commands
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import AndOr, Block, Command, Node

_GIVES_UP: Final = re.compile(r"-[sxeoF]*[nw].*|--(?:nb|nonblock(?:ing)?|wait|timeout)(?:=.*)?")
_SETS_CODE: Final = re.compile(r"-[sxeoFn]*E.*|--conflict-exit-code.*")
_TAKES_VALUE: Final = re.compile(r"-[sxeoFn]*[wE]|--wait|--timeout|--conflict-exit-code")


def with_quiet_skip(line: str) -> str:
    """Return a line whose last command, if that is `flock -n`, succeeds while the lock is held.

    An earlier one stays as it is, because the rest of the line may depend on its exit code.
    """
    last = _last_command(parse(line).body)
    position = None if last is None else _failing_flock(last.values)
    if last is None or position is None:
        return line
    wanted = [*last.values[: position + 1], "-E", "0", *last.values[position + 1 :]]
    for found in re.finditer(r"flock(?=[ \t])", line):  # the word can also be part of an argument
        edited = f"{line[: found.end()]} -E 0{line[found.end() :]}"
        if (command := _last_command(parse(edited).body)) and command.values == wanted:
            return edited
    return line


def fails_when_locked(line: str) -> bool:
    """Return whether a line has a `flock` that runs a command, and exits with 1 if it does not get the lock."""
    return any(_failing_flock(words) is not None for words in simple_commands(line))


def _last_command(node: Node) -> Command | None:
    """Return the command that ends a list, unless it is part of a pipe or a compound statement."""
    match node:
        case Block(statements=(*_, last)) | AndOr(parts=(*_, last)):
            return _last_command(last)
    return node if isinstance(node, Command) else None


def _failing_flock(words: Sequence[str]) -> int | None:
    """Return the position of such a `flock` in a simple command, where it can follow wrappers such as `nice`."""
    names = [posixpath.basename(word) for word in words]
    if "flock" not in names or names[0] not in WRAPPERS:
        return None
    position = names.index("flock")
    options = []
    rest = words[position + 1 :]
    while rest and rest[0].startswith("-"):
        options.append(rest[0])
        rest = rest[2:] if _TAKES_VALUE.fullmatch(rest[0]) else rest[1:]
    gives_up = any(map(_GIVES_UP.fullmatch, options)) and not any(map(_SETS_CODE.fullmatch, options))
    return position if gives_up and len(rest) > 1 else None
