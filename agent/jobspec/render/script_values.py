"""Finds the values that a template prints into a script or into ARGS, and that would not arrive as they are.

The answer depends on both the value and the quotes around it: `"{{ .params.customer }}"` keeps `Acme Corp`, but not
`Acme $5`. No message quotes a value, because it may be a secret.
"""

from __future__ import annotations

import re
import shlex
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from itertools import accumulate
from typing import Final, NamedTuple

from agent.jobspec.shell.quoting import Context, Quoting, spans
from agent.jobspec.shell.shebang import is_shell_script
from agent.jobspec.template import Budget, Template, nodes
from agent.jobspec.template.dialects import ENVIRONMENT
from agent.jobspec.template.executor import Piece, pieces
from agent.jobspec.template.flow import printed

PLAIN: Final = re.compile(r"[\w@%+=:,./-]*")
"""The values that arrive unchanged within any quotes, or without."""
_QUOTE: Final = "shellQuote"
_AS_CODE: Final = "print"
_COMBINES: Final = ("join", "printf")  # their first argument is the author's text
_STAND_IN: Final = "_"
_UNQUOTED: Final = (Quoting.NONE, Quoting.ASSIGNMENT)
_STARTS_A_SHELL: Final = re.compile(r"\b(ssh|su|eval)\s|(?<![\w.])(ba|da|z)?sh\s+[-<]")
"""A command that hands text to another shell, which removes the quotes of `shellQuote`."""


class Reader(Enum):
    """What reads a rendered text."""

    SHELL = auto()
    ARGUMENTS = auto()  # `shlex.split`, which knows quotes but expands nothing


class ChangedValue(NamedTuple):
    """An action whose value would be changed, with a message and a hint."""

    source: nodes.Source
    action: nodes.Action
    message: str
    hint: str


class _Value(NamedTuple):
    """The place of a value in a rendered text. is_quoted: it is the result of `shellQuote`."""

    start: int
    end: int
    piece: Piece
    is_quoted: bool


def changed_value(
    template: Template,
    context: Mapping[str, object],
    budget: Budget,
    reader: Reader,
    is_checked: Callable[[tuple[str, ...]], bool],
) -> ChangedValue | None:
    """Render a template, and return the first action whose value would be changed. Raises TemplateError.

    is_checked: whether the value at a path of the context must arrive as it is.
    """
    rendered = pieces(template.trees, template.name, context, budget, ENVIRONMENT)
    if all(piece.action is None or PLAIN.fullmatch(piece.text) for piece in rendered):
        return None
    text = "".join(piece.text for piece in rendered)
    values = list(_values(template, rendered, is_checked))
    if not values:
        return None
    if reader is Reader.ARGUMENTS:
        return _in_arguments(text, values)
    return _in_script(text, values) if is_shell_script(text.lstrip("\ufeff \t\r\n")) else None


def _values(
    template: Template, rendered: Sequence[Piece], is_checked: Callable[[tuple[str, ...]], bool]
) -> Iterator[_Value]:
    def actions(*opaque: str) -> set[int]:
        found = printed(template.trees, template.name, opaque)
        return {id(one.action) for one in found if any(map(is_checked, one.paths))}

    checked = actions()
    unquoted = actions(_QUOTE)
    for start, piece in zip(accumulate((len(piece.text) for piece in rendered), initial=0), rendered, strict=False):
        if piece.action is None or id(piece.action) not in checked:
            continue
        function, *arguments = map(str, piece.action.pipeline.commands[-1].arguments)
        if function == _AS_CODE and len(arguments) <= 1:
            continue
        if function == _QUOTE or id(piece.action) in unquoted:
            places = (place for place in _places(piece, function) if not PLAIN.fullmatch(piece.text[place]))
            yield from (_Value(start + one.start, start + one.stop, piece, function == _QUOTE) for one in places)


def _places(piece: Piece, function: str) -> list[slice]:
    """Return where the values are in an action's text. A separator or a format is part of the script instead."""
    whole = [slice(0, len(piece.text))]
    if function not in _COMBINES:
        return whole
    places = []
    end = 0
    for argument in piece.arguments[1:]:
        for value in argument if isinstance(argument, list | tuple) else (argument,):
            if isinstance(value, str):
                if (start := piece.text.find(value, end)) < 0:  # the function has escaped it
                    return whole
                end = start + len(value)
                places.append(slice(start, end))
    return places


def _with_stand_ins(text: str, values: Sequence[_Value], stand_in: str) -> list[str]:
    """Return the parts of a text, with a stand-in for each value at the odd positions."""
    parts = []
    position = 0
    for value in values:
        parts += [text[position : value.start], stand_in]
        position = value.end
    return [*parts, text[position:]]


def _in_script(text: str, values: Sequence[_Value]) -> ChangedValue | None:
    parts = _with_stand_ins(text, values, _STAND_IN)
    script = "".join(parts)
    found = list(spans(script))
    starts = [span.start for span in found]
    has_inner_shell = _STARTS_A_SHELL.search(script) is not None
    for value, position in zip(values, list(accumulate(map(len, parts)))[::2], strict=False):
        context = found[bisect_right(starts, position) - 1].context
        is_protected = value.is_quoted and context.quoting in _UNQUOTED
        if value.is_quoted and not (is_protected or has_inner_shell or context.quoting is Quoting.COMMENT):
            return _described(value, "the shell would keep the quotes in", _script_hint(value, context))
        rules = context._replace(quoting=Quoting.LITERAL_DOCUMENT) if is_protected else context
        before, after = text[value.start - 1 : value.start], text[value.end : value.end + 1]
        if rules.changes(before, text[value.start : value.end], after):
            return _described(value, "the shell would split or interpret", _script_hint(value, context))
    return None


def _script_hint(value: _Value, context: Context) -> str:
    if context.delimiter or context.quoting is Quoting.COMMENT:
        hint = "pass the value in `env`, and write ${NAME} here"
        return f"{hint}, after a delimiter without quotes" if context.quoting is Quoting.LITERAL_DOCUMENT else hint
    if context.closers:
        return f'assign it first, as in name={{{{ {_QUOTE} VALUE }}}}, and write "$name" here'
    quote = "" if context.quoting in _UNQUOTED else '"' if context.quoting is Quoting.DOUBLE else "'"
    return _quoting_hint(value, quote, "shell code")


def _in_arguments(text: str, all_values: Sequence[_Value]) -> ChangedValue | None:
    quotes = dict(zip((value.start for value in all_values), _open_quotes(text, all_values), strict=False))

    def described(value: _Value, harm: str) -> ChangedValue:
        return _described(value, harm, _quoting_hint(value, quotes.get(value.start, ""), "several arguments"))

    if stray := next((value for value in all_values if value.is_quoted and quotes.get(value.start)), None):
        return described(stray, "reading ARGS would keep the quotes in")
    values = [value for value in all_values if not value.is_quoted]

    def changes_one_of_first(count: int) -> bool:
        actual = _with_stand_ins(text, values, _STAND_IN)
        actual[1 : 2 * count : 2] = [text[value.start : value.end] for value in values[:count]]
        expected = actual.copy()
        expected[::2] = unquoted_parts
        return _words("".join(actual)) != "".join(expected)

    unquoted_parts = _words("".join(_with_stand_ins(text, values, "\0"))).split("\0")
    if len(unquoted_parts) != len(values) + 1:  # the text itself cannot be split, which the task reports
        return None
    first = bisect_left(range(1, len(values) + 1), x=True, key=changes_one_of_first)
    return described(values[first], "reading ARGS would split or unquote") if first < len(values) else None


def _open_quotes(text: str, values: Sequence[_Value]) -> list[str]:
    """Return the quote that encloses each value in ARGS, or "". The list is empty if the text cannot be split."""
    probe = "\0" + r"\\\ " + "\0"  # each kind of quoting keeps another number of its backslashes
    results = _words("".join(_with_stand_ins(text, values, probe))).split("\0")[1::2]
    return [("", '"', "'")[result.count("\\") - 1] for result in results]


def _words(text: str) -> str:
    """Return the arguments in a text with a control character between them, or "" if a quote is not closed."""
    try:
        return "\1".join(shlex.split(text))
    except ValueError:
        return ""


def _quoting_hint(value: _Value, quote: str, meaning: str) -> str:
    """Return what to write instead. quote: the one that encloses the value, or ""."""
    assert value.piece.action is not None
    pipeline = value.piece.action.pipeline
    operand = f"({pipeline})" if " " in str(pipeline) else str(pipeline)
    action = f"{{{{ {pipeline} }}}}" if value.is_quoted else f"{{{{ {_QUOTE} {operand} }}}}"
    if str(pipeline.commands[-1].arguments[0]) == "join":
        advice = f"{{{{ {_QUOTE} LIST }}}} for one word per element"
    elif quote:
        advice = f"it outside the quotes, as in {quote}before {quote}{action}{quote} after{quote}"
    else:
        advice = action
    return f"write {advice}, or {{{{ {_AS_CODE} {operand} }}}} if it is meant as {meaning}"


def _described(value: _Value, harm: str, hint: str) -> ChangedValue:
    action = value.piece.action
    assert action is not None
    return ChangedValue(value.piece.source, action, f"{harm} the value of {{{{ {action.pipeline} }}}}", hint)
