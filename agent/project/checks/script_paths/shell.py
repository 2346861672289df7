"""Finds the paths in a shell script, following its variables."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile
from typing import Final

from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import Command, Node, Substitution, Word, children
from agent.project.checks.script_paths.uses import UNKNOWN, PathUses, Use, is_relative, looks_like_path

_OWN_FOLDER: Final = re.compile(r"\$\{(?:0|BASH_SOURCE[^%}]*)%/\*\}|\$\{?PWD\b\}?|\$\{?JOB_DIR\}?/in\b")
_VARIABLE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)(?::?[-=]([^}]*)|[^}]*)\})")
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_OUTPUT_OPTION: Final = re.compile(r"-[oO]|--(?:out|dest|target|to\b|log)[\w-]*")
_WORD_MAX: Final = 1024

_PRINTS_OWN_FOLDER: Final = frozenset({"dirname", "cd", "pwd", "realpath", "readlink"})
_BEFORE_PROGRAM: Final = frozenset({"exec", "time", "export", "local", "readonly", "declare", "env"})
_IGNORES_PATHS: Final = frozenset({"echo", "printf", "rm", "git", "case"})
_WRITES_ALL: Final = frozenset({"touch", "tee"})
_WRITES_LAST: Final = frozenset({"cp", "mv", "ln", "rsync", "scp"})
_LISTS: Final = frozenset({"find", "ls"})
_TAKES_PATHS: Final = frozenset({"cat", "[", "[[", "test"})
_UNPACKS: Final = re.compile(r"unzip |git (?:clone|init) |tar (?:-?\w*x|--extract)")


def add_shell_paths(uses: PathUses, script: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Record the paths in a script, and return its variables."""
    variables = dict(environment)
    for command in _commands(parse(script).body):
        for redirection in command.redirections:
            if redirection.reads_file or redirection.writes_file:
                uses.add([_value(redirection.target, variables)], Use.READS if redirection.reads_file else Use.WRITES)
        words = [_value(word, variables) for word in (*command.assignments, *command.words)]
        while words and (words[0] in _BEFORE_PROGRAM or "=" in words[0]):
            if assignment := _ASSIGNMENT.fullmatch(words.pop(0)):
                variables[assignment[1]] = assignment[2]
        if words := _without_output_options(uses, words):
            _add_command(uses, words[0], words[1:])
    return variables


def _commands(node: Node) -> Iterator[Command]:
    """Yield the commands in the order in which they run, except for those that only find the script's folder."""
    if not isinstance(node, Command):
        for child in children(node):
            yield from _commands(child)
        return
    for substitution in node.substitutions:
        if not _prints_own_folder(substitution):
            yield from _commands(substitution.body)
    yield node


def _prints_own_folder(substitution: Substitution) -> bool:
    first: Node = substitution.body
    while not isinstance(first, Command) and children(first):
        first = children(first)[0]
    return isinstance(first, Command) and first.program in _PRINTS_OWN_FOLDER


def _value(word: Word, variables: Mapping[str, str]) -> str:
    text = word.value
    for substitution in word.substitutions:
        text = text[:_WORD_MAX].replace(substitution.text, "." if _prints_own_folder(substitution) else UNKNOWN)
    return _expanded(_OWN_FOLDER.sub(".", text), variables)


def _expanded(word: str, variables: Mapping[str, str]) -> str:
    def value(variable: re.Match[str]) -> str:
        default = _expanded(variable[3], variables) if variable[3] else UNKNOWN
        return variables.get(variable[1] or variable[2], default)

    return _VARIABLE.sub(value, word[:_WORD_MAX])[:_WORD_MAX].replace('"', "").replace("'", "")


def _without_output_options(uses: PathUses, words: Sequence[str]) -> list[str]:
    """Record the targets of a command's output options, and return its other words."""
    split = (part for word in words for part in (word.split("=", 1) if word.startswith("--") else [word]))
    others = []
    for word in split:
        if _OUTPUT_OPTION.fullmatch(word):
            uses.add([next(split, "")], Use.WRITES)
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
