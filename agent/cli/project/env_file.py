"""The reader of a `.env` file. Shells, Compose and python-dotenv disagree on some values, so it rejects those.

No message contains a value.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from io import StringIO
from typing import Final

from dotenv.parser import Binding, parse_stream

from agent.jobspec.files.unexpanded import shell_syntax
from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX, SECRET_NAME

_REFERENCE: Final = re.compile(r"\$\{([^{}]*)\}")
_QUOTED: Final = re.compile(r"""'(?:\\'|[^'])*'|"(?:\\"|[^"])*\"""")
_SHELL_ESCAPE: Final = re.compile(r'\\([$`"\\])|\\\n')  # within double quotes
_PEM: Final = re.compile(r"-----BEGIN [A-Z0-9 ]+-----")
_AS_WRITTEN: Final = "write out the full value, or put it in single quotes to keep it as written"


class _Invalid(Exception):
    """A line cannot be imported. The message says why."""


def read_env(text: str) -> tuple[dict[str, str], list[tuple[int, str]]]:
    """Return the variables of a file, and its problems with their line numbers."""
    bindings = list(parse_stream(StringIO(text)))
    names = {binding.key for binding in bindings if binding.key}
    values: dict[str, str] = {}
    problems = []
    for binding in bindings:
        if binding.key is None and not binding.error:  # a comment or an empty line
            continue
        try:
            name, value = _variable(binding, values, names)
        except _Invalid as error:
            written = binding.original.string
            blank_lines = written[: len(written) - len(written.lstrip())].count("\n")
            problems.append((binding.original.line + blank_lines, str(error)))
        else:
            values[name] = value
    return values, problems


def _variable(binding: Binding, earlier: Mapping[str, str], names: Collection[str]) -> tuple[str, str]:
    """Return the name and value of a line. names: all that the file sets. Raises _Invalid."""
    name, value = binding.key, binding.value
    if name is None or value is None:
        raise _Invalid("expected NAME=VALUE, with matching quotes")
    if not SECRET_NAME.fullmatch(name):
        raise _Invalid("invalid name: expected at most 100 letters, digits and '_', not starting with a digit")
    quoted = _QUOTED.match(binding.original.string.partition("=")[2].lstrip())
    quote, inside = (quoted[0][0], quoted[0][1:-1]) if quoted else ("", value)
    if _has_ambiguous_backslash(quote, inside, value):
        cure = "put the value in single quotes, or in double quotes with each backslash doubled"
        raise _Invalid(f"{name} has a backslash that shells and dotenv libraries read differently; {cure}")
    if quote != "'":
        if found := shell_syntax(f"{quote}{value}", names) or ("`...`" if re.search(r"`.+`", value) else ""):
            cure = "write ${NAME} for a variable that an earlier line sets"
            raise _Invalid(f"{name} contains {found}, which only a shell would expand; {cure}, {_AS_WRITTEN}")
        value = _expanded(name, value, earlier)
    if "\0" in value or len(value.encode()) > SECRET_BYTES_MAX:
        raise _Invalid(f"{name}: expected at most {SECRET_BYTES_MAX} bytes, without a NUL character")
    return name, value


def _has_ambiguous_backslash(quote: str, inside: str, value: str) -> bool:
    r"""Return whether a shell would read other text than `value`. The `\n` of a PEM key is too common to reject."""
    if not quote:
        return "\\" in (inside.replace("\\n", "") if _PEM.search(inside) else inside)
    if quote == "'":
        return inside != value
    if _PEM.search(inside):
        inside = re.sub(r"\\(.)", lambda escape: {"n": "\n", "r": "\r"}.get(escape[1], escape[0]), inside)
    return _SHELL_ESCAPE.sub(r"\1", inside) != value


def _expanded(name: str, value: str, earlier: Mapping[str, str]) -> str:
    if not all(reference in earlier for reference in _REFERENCE.findall(value)):
        raise _Invalid(f"{name} has a ${{...}} that is not just the name of an earlier line; {_AS_WRITTEN}")
    return _REFERENCE.sub(lambda reference: earlier[reference[1]], value)
