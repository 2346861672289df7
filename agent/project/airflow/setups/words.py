"""Variables and quotes, as shell scripts, Dockerfiles, compose files and `.env` have them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from io import StringIO
from typing import Final, NamedTuple

from agent.project.airflow.settings import is_secret
from agent.project.airflow.setups.repository import Repository

VALUE_MAX: Final = 1 << 17  # characters: variables can double each other
_BRACES: Final = r"(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*+\})*+"
_PROGRAM: Final = r"\$\((?:[^()]|\([^()]*\))*+\)|`[^`]*`"
_VARIABLE: Final = re.compile(rf"\$\$|\$([A-Za-z_]\w*)|\$\{{(\w+)(:?[-+?])?({_BRACES})\}}")
_UNIT: Final = rf"\\.|{_PROGRAM}|\$\{{{_BRACES}\}}"
_QUOTED: Final = rf"""'[^']*'|"(?:{_UNIT}|[^"\\])*+\""""
_WORD: Final = re.compile(rf"(?s)(?:{_QUOTED}|{_UNIT}|\S)++")
_TOKEN: Final = re.compile(
    rf"(?s)#[^\n]*|\\\n|(?P<redirect>(?:\d|&)?[<>]+&?)|(?P<end>[;&|()\n])"
    rf"|(?P<word>(?:{_QUOTED}|{_UNIT}|[^\s;&|()<>])++)"
)


class Value(NamedTuple):
    """A text of a set-up.

    Attributes:
        text: has `${NAME}` for each variable that is unknown or looks like a secret, so it may be written down.
        full: has the values of all variables; None = one is unknown.
    """

    text: str
    full: str | None
    file: str = ""


Known = Mapping[str, Value]


def literal(text: str, file: str = "") -> Value:
    """Return a text without variables."""
    return Value(text, text, file)


def _concatenated(parts: Iterable[Value], file: str) -> Value:
    parts = list(parts)
    if sum(len(part.text) + len(part.full or "") for part in parts) > 2 * VALUE_MAX:
        return Value("${TOO_LONG}", None, file)
    fulls = [part.full for part in parts if part.full is not None]
    return Value("".join(part.text for part in parts), "".join(fulls) if len(fulls) == len(parts) else None, file)


def expanded(text: str, known: Known, file: str = "") -> Value:
    """Return a text with its `$NAME`, `${NAME:-default}`, `${NAME:+other}` and `$$` replaced."""
    parts = list[Value]()
    start = 0
    for found in _VARIABLE.finditer(text):
        parts += (literal(text[start : found.start()]), literal("$") if found[0] == "$$" else _variable(found, known))
        start = found.end()
    return _concatenated((*parts, literal(text[start:])), file)


def _variable(found: re.Match[str], known: Known) -> Value:
    name = found[1] or found[2]
    operator = found[3] or ""
    other = found[4]
    value = known.get(name)
    if operator.startswith(":") and value is not None and not value.text:
        value = None
    if operator.endswith("+"):
        return expanded("" if value is None else other, known)
    if value is None and operator.endswith("-"):
        value = expanded(other, known)
    if value is None or (other and not operator):
        return Value(f"${{{name}}}", None)
    is_hidden = value.text and name != "PWD" and is_secret(name, value.text)
    return value._replace(text=f"${{{name}}}") if is_hidden else value


def unquoted(word: str, known: Known, file: str = "", *, in_quotes: bool = False) -> Value:
    """Return the value of a word of a shell. The output of a program is unknown."""
    parts = []
    separator = f"(?s)({_UNIT})" if in_quotes else f"(?s)({_QUOTED}|{_UNIT})"
    for part in re.split(separator, word):
        if not in_quotes and re.fullmatch(_QUOTED, part, re.DOTALL):
            parts.append(literal(part[1:-1]) if part[0] == "'" else unquoted(part[1:-1], known, in_quotes=True))
        elif part.startswith("\\"):
            parts.append(literal(part if in_quotes and part[1:] not in '$`"\\\n' else part[1:].strip("\n")))
        else:
            parts.append(Value("$(...)", None) if re.fullmatch(_PROGRAM, part) else expanded(part, known))
    return _concatenated(parts, file)


def words_of(text: str) -> list[str]:
    """Return the words of a text, with their quotes."""
    return _WORD.findall(text)


def commands_of(script: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the number of lines before each command of a script, and its words without redirections."""
    words = list[str]()
    lines = 0
    start = 0
    is_target = False
    for token in _TOKEN.finditer(script + "\n\n"):
        if token["word"] and not is_target:
            if not words:
                lines = lines + script.count("\n", start, token.start())
                start = token.start()
            words.append(token[0])
        elif token["end"] and words:
            yield lines, words
            words = []
        is_target = bool(token["redirect"])


def read_variables(repository: Repository, file: str, known: Known | None = None) -> dict[str, Value]:
    """Return the variables of a file such as `.env`. With `known`, values can use variables, as in Compose."""
    from dotenv.parser import parse_stream

    found: dict[str, Value] = {}
    for line in parse_stream(StringIO(re.sub(r"(?m)^([A-Z_][A-Z\d_]*): ", r"\1=", repository.text(file)))):
        source = line.original.string
        if line.error:
            number = line.original.line + len(source) - len(source.lstrip("\n"))
            repository.notes.append(f"{file}:{number} is ignored; expected NAME=VALUE, with matching quotes")
        elif line.key and line.value is not None:
            if known is None or source.partition("=")[2].lstrip().startswith("'"):
                found[line.key] = literal(line.value, file)
            else:
                found[line.key] = expanded(line.value.replace("\\$", "$$"), {**known, **found}, file)
    return found
