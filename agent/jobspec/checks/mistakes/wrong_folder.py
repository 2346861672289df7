"""The check for shell scripts that name `in/` or `out/` as if they started in $JOB_DIR, as a plugin's script does."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from fnmatch import fnmatchcase
from itertools import dropwhile
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.checks.mistakes.shell_scripts import script_key_of, shell_scripts
from agent.jobspec.errors import Problem
from agent.jobspec.render.launch import starts_beside_files
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.syntax import Command
from prime._contract import INPUTS_FILE, LEFT_FILE, OUTPUTS_FILE, PARAMS_FOLDER, STATE_FILE

_OUTPUTS: Final = f"out/{OUTPUTS_FILE}"
_PRIMES_FILES: Final = frozenset({INPUTS_FILE, LEFT_FILE, PARAMS_FOLDER, STATE_FILE})
_OF_PLUGINS: Final = (".env", ".secret")  # in `in/`, but not that of a shell task
_IN_JOB_DIR: Final = re.compile(r"\$\{?JOB_DIR\}?/in/")
_BEFORE_PATH: Final = re.compile(r"^(--[\w-]+=)?(\./)?")
_MAY_PASS_ON_OUTPUTS: Final = re.compile(r"JOB_DIR\b(?!\}?\"?/in\b)|\.\./out\b")
_BEFORE_PROGRAM: Final = re.compile(r"exec|time|sudo|env|export|\w+=.*")
_NOT_IN_PATH: Final = re.compile(r"[\s;&|()`<>]")
_CHANGES_FOLDER: Final = frozenset({"cd", "pushd"})
_NEEDS_NO_FILE: Final = frozenset({"test", "[", "[[", "rm", "tee", "touch"})
_HAS_OTHER_PATHS: Final = frozenset({"echo", "printf", "ssh", "sftp", "lftp", "docker", "podman", "kubectl", "make"})


def wrong_folder(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each path that a shell script would find only if it started in $JOB_DIR."""
    for path, spec, name, text in shell_scripts(code):
        if not (starts_beside_files(code.bundle, spec) and ("in/" in text or _OUTPUTS in text)):
            continue
        script = _Script(text, {*code.asset_paths, *code.file_paths})
        for mistake, hint in script.mistakes():
            yield warning_of(Check.WRONG_FOLDER, script_key_of(code, path, spec), f"{name} {mistake}", hint)


class _Script:
    """A shell script that starts in `in/`. files: the paths of the job's assets and `files`."""

    def __init__(self, text: str, files: Collection[str]) -> None:
        self._text = text
        self._commands = parse(text).commands
        self._names = {path.partition("/")[0] for path in files}
        self._programs = set(map(_program, self._commands))
        words = (word for command in self._commands for word in _local_words(command))
        self._paths = dict.fromkeys(_BEFORE_PATH.sub("", word) for word in words)

    def mistakes(self) -> Iterator[tuple[str, str]]:
        """Yield what the script does wrong, and what to write instead."""
        keeps_folder = self._programs.isdisjoint(_CHANGES_FOLDER)
        lacks_in = keeps_folder and not self._may_have_own_in()
        lacks_out = keeps_folder and not self._may_have_own_out()
        for path in self._paths:
            is_relative_input = lacks_in and path.startswith("in/")
            inside = path.removeprefix("in/") if is_relative_input else "".join(_IN_JOB_DIR.split(path)[1:])
            if inside in _OF_PLUGINS:
                if not self._can_do_without(inside):
                    yield f"reads {path}, which a shell task does not get", "remove it, and read the variables directly"
            elif is_relative_input and self._is_beside(inside):
                yield f"names {path}, but starts in $JOB_DIR/in", f"write ./{inside}"
            elif lacks_out and path == _OUTPUTS:
                yield f"names {path}, but starts in $JOB_DIR/in", f'write "$JOB_DIR/{path}"'

    def _is_beside(self, path: str) -> bool:
        """Return whether a path names a file of the job or of prime, which the script does not also name correctly."""
        first = path.partition("/")[0]
        if first == "*":  # it would match any file
            return False
        is_known = first in _PRIMES_FILES or any(fnmatchcase(name, first) for name in self._names)
        return is_known and path not in self._paths

    def _may_have_own_in(self) -> bool:
        """Return whether the job has a folder of that name, or a command names it and so may create it."""
        named = {word.removeprefix("./").removesuffix("/") for one in self._commands for word in _local_words(one)}
        folders = (word for command in self._commands if _program(command) == "mkdir" for word in command.values)
        made = {word.removeprefix("./").partition("/")[0] for word in folders}
        return "in" in self._names | named | made

    def _may_have_own_out(self) -> bool:
        return "out" in self._names or bool(_MAY_PASS_ON_OUTPUTS.search(self._text))

    def _can_do_without(self, name: str) -> bool:
        """Return whether the script tests for a file of that name, or writes or deletes one."""
        for command in self._commands:
            written = [one.target.value for one in command.redirections if one.writes_file]
            targets = [*written, *command.values] if _program(command) in _NEEDS_NO_FILE else written
            if any(word.rpartition("/")[2] == name for word in targets):
                return True
        return False


def _words(command: Command) -> list[str]:
    """Return a command from its real program on, or a loop's list."""
    words = command.values
    return words[:1] + words[3:] if command.program == "for" else list(dropwhile(_BEFORE_PROGRAM.fullmatch, words))


def _program(command: Command) -> str:
    return "".join(_words(command)[:1])


def _local_words(command: Command) -> list[str]:
    """Return the words of a command that may be paths in the script's own folder. Prose and code are left out."""
    files = [one.target.value for one in command.redirections if one.reads_file or one.writes_file]
    words = files if _program(command) in _HAS_OTHER_PATHS else [*_words(command), *files]
    return [word for word in words if not _NOT_IN_PATH.search(word)]
