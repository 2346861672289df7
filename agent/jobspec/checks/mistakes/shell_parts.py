"""Reads shell scripts and Makefiles, and the few patterns of other languages that give a variable a default."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping, Sequence
from typing import Final

from agent.jobspec.checks.mistakes.script_parts import VARIABLES, Access, Part, module_paths, paths_in, words_in
from agent.jobspec.shell.parser import parse
from agent.jobspec.shell.quoting import Quoting, spans
from agent.jobspec.shell.syntax import Command, Function, commands_in

_ESCAPE: Final = re.compile(r"\\.", re.DOTALL)
_NEVER_EXPANDED: Final = {
    Quoting.SINGLE: "''",
    Quoting.ESCAPES: "''",
    Quoting.LITERAL_DOCUMENT: "",
    Quoting.COMMENT: "",
}
_MODULE_OPTION: Final = re.compile(r"\s-m\s+([\w.]+)")
_SETS_ANYTHING: Final = re.compile(
    r"""\beval\b|\b(?:export|declare|env)[ \t]+(?:-\w+[ \t]+)?"?[$`]"""
    r"|--env-file\b|\b(?:dotenvx?|direnv|envdir|doppler)[ \t]"  # programs that start another with more variables
)

# In each pattern, @ stands for the variable's name.
_IN_SHELL: Final = {
    Access.DEFAULTS: (
        r"\$\{@:?[-=+]"  # ${NAME:-default}
        r"""|-[zn] +"?\$\{?@\b|-v +@\b"""  # test -z "$NAME"
        r"""|\[ +(! +)?"?x?\$\{?@\}?"? +(\]|[!=]?= +(""|''|"?x"? ))"""  # [ "$NAME" = "" ]
    ),
    Access.SETS: (
        r"(?<![\w${])@\+?=(?![^\s;]{0,80}\$\{?@\b)"  # but not NAME=${NAME:-default}
        r"|\b(?:read|for|unset|local|declare|env -u)\b[\w \t-]{0,80}\b@\b"
    ),
    Access.NEEDS: r"\$\{?@\b",
}
_IN_MAKEFILE: Final = {
    Access.DEFAULTS: r"\b@[ \t]*\?=|\bifn?def[ \t]+@\b",
    Access.SETS: r"\b@[ \t]*:{0,2}=",
}
_IN_OTHER_LANGUAGES: Final = {
    Access.DEFAULTS: (
        r"""(?:getenv|environ\.get|ENV\.fetch)\(\s*["']@["']\s*,"""
        r"""|(?:\benv\.@|\b(?:ENV|env|getenv)[\[{(]["']?@["']?[\]})])\s*(?:\|\||\?\?|//|\?:)"""
    )
}


def shell_code(text: str) -> str:
    """Return a shell script without what is never expanded: comments, escapes, and text in single quotes."""
    pieces = ((text[start:end], context.quoting) for start, end, context in spans(text))
    return "".join(_NEVER_EXPANDED.get(quoting, _ESCAPE.sub("", piece)) for piece, quoting in pieces)


def shell_parts(file: str, text: str) -> tuple[Part, ...]:
    """Split a shell script, because a caller uses only some functions of a library that it sources."""
    functions = []
    other_texts = []
    other_commands = []
    position = 0
    for statement in parse(text).body.statements:
        if isinstance(statement, Function):
            functions.append(_shell_part(file, statement.name, text[statement.span], commands_in(statement)))
            other_texts.append(text[position : statement.span.start])
            position = statement.span.stop
        else:
            other_commands += commands_in(statement)
    return (_shell_part(file, "", ":".join([*other_texts, text[position:]]), other_commands), *functions)


def _shell_part(file: str, definition: str, text: str, commands: Sequence[Command]) -> Part:
    code = shell_code(text)
    operands = ("".join(command.values[1:2]) for command in commands if command.values[:1] in (["."], ["source"]))
    sourced = {"".join(words_in(operand)[-1:]) for operand in operands if "activate" not in operand}
    uncommented = "".join(text[start:end] for start, end, context in spans(text) if context.quoting != Quoting.COMMENT)
    runs_make = any(posixpath.basename(word) == "make" for command in commands for word in command.values)
    makefile = {"Makefile"} if runs_make else set()
    return Part(
        file,
        definition,
        names=frozenset(words_in(uncommented)),
        commands=code,
        words=paths_in(uncommented) | makefile,
        imports=frozenset(path for name in _MODULE_OPTION.findall(code) for path in module_paths(name, ("", "src"))),
        sourced=frozenset(sourced | ({""} if _SETS_ANYTHING.search(code) else set())),
        variables=_accesses(uncommented, _IN_OTHER_LANGUAGES) | _accesses(code, _IN_SHELL),
    )


def makefile_part(file: str, text: str) -> Part:
    """Return what a Makefile does. Its targets are not told apart, so it never counts as needing a variable."""
    code = re.sub(r"#.*", "", text)
    return Part(file, words=paths_in(code), variables=_accesses(code, _IN_MAKEFILE))


def other_part(file: str, text: str) -> Part:
    """Return what any other file does. One without a suffix may be sourced by a shell, as `.env` is."""
    assigned = {} if posixpath.splitext(file)[1] else _accesses(text, {Access.SETS: r"(?m)^(?:export )?@="})
    return Part(file, variables=assigned | _accesses(text, _IN_OTHER_LANGUAGES))


def _accesses(code: str, patterns: Mapping[Access, str]) -> dict[str, Access]:
    """Return how a script uses each variable. A test for it counts as a default unless the script sets it first."""
    accesses = {}
    for name in (name for name in VARIABLES if name in code):
        matches = {access: re.search(pattern.replace("@", name), code) for access, pattern in patterns.items()}
        starts = {access: match.start() for access, match in matches.items() if match}
        if deliberate := starts.keys() - {Access.NEEDS}:
            accesses[name] = min(deliberate, key=starts.__getitem__)
        elif starts:
            accesses[name] = Access.NEEDS
    return accesses
