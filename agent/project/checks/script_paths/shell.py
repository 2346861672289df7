"""Finds the paths in a shell script, following its variables."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile
from typing import Final

from agent.project.checks.script_paths.uses import UNKNOWN, PathUses, Use, is_relative, looks_like_path

_IGNORED: Final = re.compile(r"""(?ms)<<-?[ \t]*['"]?(\w+)['"]?([^\n]*)\n.*?^[ \t]*\1$|(?<!\S)#[^\n]*|\\\n""")
_OWN_FOLDER: Final = re.compile(
    r"\$\((?:dirname|cd|pwd|realpath|readlink)\b(?:[^()]|\((?:[^()]|\([^()]*\))*\))*\)"
    r"|`(?:dirname|cd|pwd)\b[^`]*`|\$\{(?:0|BASH_SOURCE[^%}]*)%/\*\}|\$\{?PWD\b\}?|\$\{?JOB_DIR\}?/in\b"
)
_SUBSTITUTION: Final = re.compile(r"\$\(([^()]*)\)|`([^`]*)`")
_TOKEN: Final = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|[^\s"';&|<>()])+|>+|<|[;&|()\n]""")
_ENDS_COMMAND: Final = frozenset(";&|()\n")
_VARIABLE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)(?::?[-=]([^}]*)|[^}]*)\})")
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_OUTPUT_OPTION: Final = re.compile(r"-[oO]|--(?:out|dest|target|to\b|log)[\w-]*")
_NESTING_MAX: Final = 3
_WORD_MAX: Final = 1024

_KEYWORDS: Final = frozenset({"if", "then", "elif", "else", "while", "until", "do", "!", "{", "exec", "time"})
_DECLARES: Final = frozenset({"export", "local", "readonly", "declare", "env"})
_BEFORE_PROGRAM: Final = _KEYWORDS | _DECLARES
_IGNORES_PATHS: Final = frozenset({"echo", "printf", "rm", "git", "case"})
_WRITES_ALL: Final = frozenset({"touch", "tee"})
_WRITES_LAST: Final = frozenset({"cp", "mv", "ln", "rsync", "scp"})
_LISTS: Final = frozenset({"find", "ls"})
_TAKES_PATHS: Final = frozenset({"cat", "[", "[[", "test"})
_UNPACKS: Final = re.compile(r"unzip |git (?:clone|init) |tar (?:-?\w*x|--extract)")


def add_shell_paths(uses: PathUses, script: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Record the paths in a script, and return its variables."""
    variables = dict(environment)
    for command in _commands(script):
        words = [_expanded(word, variables) for word in command]
        while words and (words[0] in _BEFORE_PROGRAM or "=" in words[0]):
            if assignment := _ASSIGNMENT.fullmatch(words.pop(0)):
                variables[assignment[1]] = assignment[2]
        if words := _without_redirections(uses, words):
            _add_command(uses, words[0], words[1:])
    return variables


def _commands(script: str) -> Iterator[list[str]]:
    """Yield the words of each command, and then those of the commands in `$(...)`."""
    code = _OWN_FOLDER.sub(".", _IGNORED.sub(lambda ignored: ignored[2] or " ", script))
    nested: list[str] = []
    for _level in range(_NESTING_MAX):
        if not (substitutions := _SUBSTITUTION.findall(code)):
            break
        nested += map("".join, substitutions)
        code = _SUBSTITUTION.sub(UNKNOWN, code)
    words: list[str] = []
    for word in _TOKEN.findall("\n".join([code, *nested, ""])):
        if word in _ENDS_COMMAND:
            yield words
            words = []
        else:
            words.append(word)


def _expanded(word: str, variables: Mapping[str, str]) -> str:
    def value(variable: re.Match[str]) -> str:
        default = _expanded(variable[3], variables) if variable[3] else UNKNOWN
        return variables.get(variable[1] or variable[2], default)

    return _VARIABLE.sub(value, word[:_WORD_MAX])[:_WORD_MAX].replace('"', "").replace("'", "")


def _without_redirections(uses: PathUses, words: Sequence[str]) -> list[str]:
    """Record the targets of a command's redirections and output options, and return its other words."""
    split = (part for word in words for part in (word.split("=", 1) if word.startswith("--") else [word]))
    others = []
    for word in split:
        if word.startswith(">") or word == "<" or _OUTPUT_OPTION.fullmatch(word):
            uses.add([next(split, "")], Use.READS if word == "<" else Use.WRITES)
        else:
            others.append(word)
    return others


def _add_command(uses: PathUses, program: str, arguments: Sequence[str]) -> None:
    operands = [word for word in arguments if not word.startswith("-")]
    if _UNPACKS.match(" ".join([program, *arguments])):
        uses.leaves_project = True
    elif program in ("cd", "pushd"):
        uses.leaves_project |= not all(map(is_relative, operands))
        uses.add(operands)
    elif program in (".", "source"):
        uses.add(operands)
        uses.add(operands[:1], Use.SOURCES)
    elif program == "mkdir":
        uses.add(operands, Use.MAKES_FOLDER)
    elif program in _WRITES_ALL:
        uses.add(operands, Use.WRITES)
    elif program in _WRITES_LAST:
        uses.add(operands[:-1])
        uses.add(operands[-1:], Use.WRITES)
    elif program in _LISTS:
        uses.add(path if looks_like_path(path) else f"{path}/*" for path in operands[:1])
    elif program not in _IGNORES_PATHS:
        words = (program, *operands)  # the words after a script are its arguments, not subcommands
        uses.add(words if program in _TAKES_PATHS else dropwhile(lambda word: not looks_like_path(word), words))
