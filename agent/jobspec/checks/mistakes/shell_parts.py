"""Reads shell scripts and Makefiles, and the few patterns of other languages that give a variable a default."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from typing import Final

from agent.jobspec.checks.mistakes.script_parts import VARIABLES, Access, Part, module_paths, paths_in, words_in

_SHELL_SHEBANG: Final = re.compile(r"#![^\n]*\b(ba|da|k|z|a)?sh\b")
_SHELL_TOKEN: Final = re.compile(
    r"""
    (?<!<)<<-?[ \t]*(?P<quote>['"\\]?)(?P<end>[A-Za-z_]\w*)['"]?(?P<rest>[^\n]*)
        (?P<document>.*?)(?:^[ \t]*(?P=end)$|\Z)
    | (?P<string>"(?:\\.|[^"\\])*+"?)
    | (?P<literal>'[^']*'?)
    | \\.
    | (?<![^\s;])\#[^\n]*
    """,
    re.VERBOSE | re.DOTALL | re.MULTILINE,
)
_FUNCTION: Final = re.compile(  # only the usual layout, with both braces at the start or end of a line
    r"^(?=function |[\w-]+ *\(\))(?:function )?(?P<name>[\w-]+) *(?:\(\))?\s{0,3}\{ *\n(?P<body>.*?)(?:^\}|\Z)",
    re.DOTALL | re.MULTILINE,
)
_SUBSTITUTION: Final = re.compile(r"\$\([^()]*\)")
_SEPARATOR: Final = re.compile(r"[\s;&|()`<>]")
_MODULE_OPTION: Final = re.compile(r"\s-m\s+([\w.]+)")
_SOURCED: Final = re.compile(r"(?:^|[;&|({]|\b(?:then|else|do|if)\b)[ \t]*(?:\.|source)[ \t]+([^;&|\n]+)", re.MULTILINE)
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


def is_shell_script(text: str) -> bool:
    """Return whether a script that is started by a shell also runs in one."""
    return not text.startswith("#!") or bool(_SHELL_SHEBANG.match(text))


def shell_code(text: str, *, keep_text: bool = True) -> str:
    """Return a shell script without what is never expanded: comments, escapes, and text in single quotes.

    keep_text: whether to keep double-quoted strings and here-documents.
    """

    def kept(token: re.Match[str]) -> str:
        if token["end"]:
            has_text = keep_text and not token["quote"]
            return token["rest"] + (re.sub(r"\\.", "", token["document"]) if has_text else "")
        if token["string"] and keep_text:
            return re.sub(r"\\.", "", token["string"])
        return "''" if token["string"] or token["literal"] else ""

    return _SHELL_TOKEN.sub(kept, text)


def shell_commands(text: str) -> list[list[str]]:
    """Return the unquoted words of each command in a script, with `>` and `<` as words. Prose becomes the word TEXT."""

    def unquoted(token: re.Match[str]) -> str:
        if token["end"]:
            return token["rest"]
        quoted = (token["string"] or token["literal"] or "")[1:-1]
        if token["string"] and (substitutions := _SUBSTITUTION.findall(quoted)):
            return "".join(substitutions)
        return "TEXT" if _SEPARATOR.search(quoted) else quoted

    code = _SHELL_TOKEN.sub(unquoted, text)
    commands = (re.findall(r"[<>]+|[^\s<>]+", command) for command in re.split(r"[;&|()`\n]", code))
    return list(filter(None, commands))


def shell_parts(file: str, text: str) -> tuple[Part, ...]:
    """Split a shell script, because a caller uses only some functions of a library that it sources."""
    functions = (_shell_part(file, match["name"], match["body"]) for match in _FUNCTION.finditer(text))
    return (_shell_part(file, "", _FUNCTION.sub("", text)), *functions)


def _shell_part(file: str, definition: str, text: str) -> Part:
    code = shell_code(text)
    sourced = {"".join(words_in(line)[-1:]) for line in _SOURCED.findall(code) if "activate" not in line}
    uncommented = re.sub(r"(?<!\S)#.*", "", text)
    makefile = {"Makefile"} if re.search(r"\bmake\b", shell_code(text, keep_text=False)) else set()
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
