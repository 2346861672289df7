"""Finds the paths in a shell script, following its variables."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import dropwhile
from typing import Final

from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import Command, Node, Subshell, Substitution, Word, children
from agent.project.checks.script_paths.uses import UNKNOWN, Need, PathUses, Use, is_relative, looks_like_path

_OWN_FOLDER: Final = re.compile(r"\$\{(?:0|BASH_SOURCE[^%}]*)%/\*\}|\$\{?PWD\b\}?|\$\{?JOB_DIR\}?/in\b")
_VARIABLE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)(?::?[-=]([^}]*)|[^}]*)\})")
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_OUTPUT_OPTION: Final = re.compile(r"-[oO]|--(?:out|dest|target|to\b|log)[\w-]*")
_WORD_MAX: Final = 1024

_PRINTS_OWN_FOLDER: Final = frozenset({"dirname", "cd", "pwd", "realpath", "readlink"})
_BEFORE_PROGRAM: Final = frozenset({"exec", "time", "export", "local", "readonly", "declare", "env"})
_IGNORES_PATHS: Final = frozenset({"echo", "printf", "git", "case"})
_WRITES_LAST: Final = frozenset({"cp", "mv", "ln", "rsync", "scp"})
_LISTS: Final = frozenset({"find", "ls"})
_TESTS: Final = frozenset({"[", "[[", "test"})
_TAKES_PATHS: Final = _TESTS | {"cat"}
_OPENS_FILES: Final = (
    frozenset({"grep", "head", "tail", "wc", "sort", "comm", "diff", "cmp", "jq", ".", "source"}) | _TAKES_PATHS
)
_UNPACKS: Final = re.compile(r"unzip |git (?:clone|init) |tar (?:-?\w*x|--extract)")


def add_shell_paths(uses: PathUses, script: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Record the paths in a script, and return its variables."""
    reader = _Script(uses, dict(environment))
    reader.add(parse(script).body)
    return reader.variables


class _Script:
    """Follows a script's commands in the order in which they run."""

    def __init__(self, uses: PathUses, variables: dict[str, str]) -> None:
        self.variables = variables
        self._uses = uses
        self._was_away: list[bool] = []  # before each change of the folder

    def add(self, node: Node) -> None:
        if isinstance(node, Subshell):
            self._add_subshell(node.body)
        elif isinstance(node, Command):
            for substitution in node.substitutions:
                if not _prints_own_folder(substitution):
                    self._add_subshell(substitution.body)
            self._add_command(node)
        else:
            for child in children(node):
                self.add(child)

    def _add_subshell(self, body: Node) -> None:
        was_away = self._uses.leaves_project
        self.add(body)
        self._uses.leaves_project = was_away

    def _add_command(self, command: Command) -> None:
        uses = self._uses
        words = [_value(word, self.variables) for word in (*command.assignments, *command.words)]
        for redirection in command.redirections:
            target = [_value(redirection.target, self.variables)]
            if redirection.reads_file:
                uses.add(target)
                uses.need_earlier(target, Need.OPENS)
            elif redirection.writes_file:
                _add_output(uses, target, Need.APPENDS if redirection.operator.endswith(">>") else None)
        while words and (words[0] in _BEFORE_PROGRAM or "=" in words[0]):
            if assignment := _ASSIGNMENT.fullmatch(words.pop(0)):
                self.variables[assignment[1]] = assignment[2]
        if not (words := _without_output_options(uses, words)):
            return
        if _UNPACKS.match(" ".join(words)):
            uses.add(words[1:])
            uses.unpack()
        elif words[0] in ("cd", "pushd", "popd"):
            self._change_folder(words[0], words[1:])
        else:
            _add_program(uses, words[0], words[1:])

    def _change_folder(self, program: str, arguments: Sequence[str]) -> None:
        uses = self._uses
        if program == "popd" or "-" in arguments:
            uses.leaves_project = self._was_away.pop() if self._was_away else True
            return
        folders = [word for word in arguments if not word.startswith("-")]
        self._was_away.append(uses.leaves_project)
        uses.add(folders)
        uses.add(folders, Use.ENTERS)
        uses.leaves_project |= not (folders and all(map(is_relative, folders)))


def _add_output(uses: PathUses, paths: Sequence[str], need: Need | None = None) -> None:
    uses.add(paths, Use.WRITES)
    if need:
        uses.need_earlier(paths, need)
    else:
        uses.replace(paths)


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
            _add_output(uses, [next(split, "")])
        else:
            others.append(word)
    return others


def _add_program(uses: PathUses, program: str, arguments: Sequence[str]) -> None:
    operands = [word for word in arguments if not word.startswith("-")]
    if not (uses.leaves_project or uses.has_unpacked):
        uses.programs.add(program)
    if program in _OPENS_FILES:
        uses.need_earlier(operands, Need.TESTS if program in _TESTS else Need.OPENS)
    if program == "rm":
        uses.replace(operands, is_removal=True)
    elif program in (".", "source"):
        uses.add(operands)
        uses.add(operands[:1], Use.SOURCES)
    elif program == "mkdir":
        uses.add(operands, Use.MAKES_FOLDER)
    elif program == "touch":
        _add_output(uses, operands, Need.TESTS)
    elif program == "tee":
        _add_output(uses, operands, Need.APPENDS if "-a" in arguments else None)
    elif program in _WRITES_LAST:
        uses.add(operands[:-1])
        _add_output(uses, operands[-1:])
    elif program in _LISTS:
        uses.add(path if looks_like_path(path) else f"{path}/*" for path in operands[:1])
    elif program not in _IGNORES_PATHS:
        words = (program, *operands)  # the words after a script are its arguments, not subcommands
        uses.add(words if program in _TAKES_PATHS else dropwhile(lambda word: not looks_like_path(word), words))
