"""Compares what a test expects, as written, with what it got.

- A plain value must be equal. White space around a text does not count.
- `null` expects nothing: no value, or an empty one.
- `a..b` is a range of numbers, durations or times, with both ends. One of them can be left out.
- `{has: X}`, `{lacks: X}` and `{text: X}` compare a text. For `text`, white space does not count at all.
- A list has X if an item matches X. A text also matches as a part of an item's text.
- In a mapping, only the named keys are compared. In a list, all items are.

Actual values are those of JSON; times are texts in RFC 3339.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, Final, TypeGuard

from agent.jobspec.errors import Position
from agent.jobspec.timing import duration
from agent.jobspec.yaml_document import MappingNode, Node, Scalar, Sequence, is_null, nearest
from agent.testing.case import in_folder

OPERATORS: Final = ("has", "lacks", "text")
SHOWN_MAX: Final = 300  # characters of a value in a message
LINES_MAX: Final = 20  # of the difference between two texts
_NOTHING: Final = "checks nothing"
_MISSING: Final = object()
_EMPTY: Final[tuple[object, ...]] = (None, "", [], {}, ())


@dataclass(frozen=True, slots=True)
class Difference:
    """A value that is not as expected.

    Attributes:
        position: where the expected value stands.
        key: what was compared, such as `/sql.config.TABLE`.
        message: without the key. It can have several lines.
    """

    position: Position
    key: str
    message: str


def number_of(text: str) -> Decimal:
    """Return the number in a text, with all its digits. Raises ValueError."""
    if not text[:1].isdigit() and not text[1:2].isdigit():  # no `nan` or `infinity`
        raise ValueError(text)
    try:
        return Decimal(text)
    except ArithmeticError:
        raise ValueError(text) from None


def is_integer(text: str) -> bool:
    """Return whether a number is written without a point or an exponent."""
    return text.lstrip("+-").isdigit()


def time_of(text: str) -> datetime:
    """Return a time in UTC; without a zone, UTC is meant. Raises ValueError."""
    if "-" not in text:
        raise ValueError(text)
    at = datetime.fromisoformat(text)
    return at.replace(tzinfo=UTC) if at.tzinfo is None else at.astimezone(UTC)


Scale = Callable[[str], Any]  # from a text to a value that can be ordered; raises ValueError
NUMBER: Final = number_of
TIME: Final = time_of
_SCALES: Final[tuple[Scale, ...]] = (NUMBER, TIME, duration.parse_go)


def on_scale(text: str, scale: Scale) -> bool:
    """Return whether a text is a value on a scale, or a range of such values."""
    return _read(text, scale) is not None or _range(text, scale) is not None


def _read(text: str, scale: Scale) -> Any:
    try:
        return scale(text.strip())
    except ValueError, OverflowError:
        return None


def _range(text: str, scale: Scale) -> tuple[Any, Any] | None:
    """Return the ends of a range, None for an open one, or None if the text is no range on this scale."""
    low, dots, high = text.partition("..")
    ends = [_read(end, scale) if end.strip() else None for end in (low, high)]
    given = [end for end in (low, high) if end.strip()]
    if not dots or not given or sum(end is not None for end in ends) != len(given):
        return None
    return ends[0], ends[1]


class Comparison:
    """Compares values and collects the differences.

    Args:
        folder: the path for `{{ .test.dir }}` in expected texts.
    """

    def __init__(self, folder: str = "") -> None:
        self.differences: list[Difference] = []
        self._folder = folder

    def differ(self, node: Node, key: str, message: str) -> None:
        """Add a difference."""
        self.differences.append(Difference(node.position, key, message))

    def compare(self, expected: Node, actual: object, key: str) -> None:
        """Compare a value with what is expected."""
        if is_null(expected):
            if actual not in _EMPTY:
                self.differ(expected, key, f"expected none, got {shown(actual)}")
        elif isinstance(expected, MappingNode):
            self._compare_mapping(expected, actual, key)
        elif isinstance(actual, list):
            self._compare_list(expected, actual, key)
        elif isinstance(expected, Sequence):
            self.differ(expected, key, f"expected a list, got {shown(actual)}")
        else:
            self._compare_scalar(expected, actual, key)

    def _compare_mapping(self, expected: MappingNode, actual: object, key: str) -> None:
        if not expected.entries:
            if actual != {}:
                self.differ(expected, key, f"expected an empty mapping, got {shown(actual)}")
        elif isinstance(actual, Mapping):
            for name, entry in expected.entries.items():
                value = actual.get(name, _MISSING)
                path = f"{key}.{name}"
                if value is _MISSING and not is_null(entry.value):
                    self.differ(entry.value, path, f"not found{nearest(name, map(str, actual))}")
                elif value is not _MISSING:
                    self.compare(entry.value, value, path)
        elif not expected.entries.keys() <= set(OPERATORS):
            self.differ(expected, key, f"expected a mapping, got {shown(actual)}")
        elif actual is None:
            self.differ(expected, key, "not found")
        else:
            for name, entry in expected.entries.items():
                values = entry.value.items if isinstance(entry.value, Sequence) else [entry.value]
                if not values:
                    self.differ(entry.value, key, f"`{name}` with an empty list {_NOTHING}")
                for value in values:
                    self._operate(name, value, actual, key)

    def _operate(self, operator: str, expected: Node, actual: object, key: str) -> None:
        text = in_folder(expected.text, self._folder) if isinstance(expected, Scalar) else None
        if text == "" and operator != "text":
            self.differ(expected, key, f"`{operator}` with an empty string {_NOTHING}")
        elif isinstance(actual, list) and operator != "text":
            found = any(self.matches(expected, item) or self._is_part(expected, item) for item in actual)
            self._contained(operator, expected, actual, key, found=found)
        elif text is None or not isinstance(actual, str):
            self.differ(expected, key, f"`{operator}: {written(expected)}` cannot be compared with {shown(actual)}")
        elif operator != "text":
            self._contained(operator, expected, actual, key, found=text in actual)
        elif actual.split() != text.split():
            self.differ(expected, key, f"differs:{_changes(text, actual)}")

    def _contained(self, operator: str, expected: Node, actual: object, key: str, *, found: bool) -> None:
        if found is (operator == "lacks"):
            wish = "to contain" if operator == "has" else "not to contain"
            part = shown(in_folder(expected.text, self._folder)) if _is_text(expected) else written(expected)
            self.differ(expected, key, f"expected it {wish} {part}, got {shown(actual)}")

    def _is_part(self, expected: Node, item: object) -> bool:
        """Return whether a value is a part of a text in an item. A number is not a part of a longer number."""
        if not isinstance(expected, Scalar) or is_null(expected):
            return False
        part = re.escape(in_folder(expected.text, self._folder))
        pattern = part if _is_text(expected) else rf"(?<!\d)(?<!\d\.){part}(?!\.?\d)"
        return any(re.search(pattern, text) for text in _texts_in(item))

    def matches(self, expected: Node, actual: object) -> bool:
        """Return whether a value is as expected. No difference is added."""
        trial = Comparison(self._folder)
        trial.compare(expected, actual, "")
        return not trial.differences

    def _compare_list(self, expected: Node, actual: list[object], key: str) -> None:
        items = expected.items if isinstance(expected, Sequence) else [expected]
        for index, item in enumerate(items):
            path = f"{key}[{index}]" if isinstance(expected, Sequence) else key
            self.compare(item, actual[index] if index < len(actual) else None, path)
        if len(actual) > len(items):
            more = ", ".join(shown(item) for item in actual[len(items) :])
            self.differ(expected, key, f"expected {len(items)}, got {len(actual)}; unexpected: {more}")

    def _compare_scalar(self, expected: Scalar, actual: object, key: str) -> None:
        text = in_folder(expected.text, self._folder)
        if actual is None:
            self.differ(expected, key, f"expected {shown(text)}, got nothing")
        elif not _is_equal(text, actual, plain=expected.plain):
            if "\n" in text.strip() or (isinstance(actual, str) and "\n" in actual.strip()):
                self.differ(expected, key, f"differs:{_changes(text, str(actual))}")
            else:
                wish = text if expected.plain and not isinstance(actual, str) else shown(text)
                self.differ(expected, key, f"expected {wish}, got {shown(actual)}")


def _is_text(node: Node) -> TypeGuard[Scalar]:
    """Return whether an expected value is a text, and neither null nor a number."""
    return isinstance(node, Scalar) and not is_null(node) and not (node.plain and _read(node.text, NUMBER) is not None)


def _is_equal(text: str, actual: object, *, plain: bool) -> bool:
    """Return whether a scalar is as expected. plain: the expected text was written without quotes."""
    if isinstance(actual, str):
        same_time = _read(text, TIME) if "T" in actual else None
        if text.strip() == actual.strip() or (same_time is not None and same_time == _read(actual, TIME)):
            return True
    elif isinstance(actual, bool):
        return plain and text == str(actual).lower()
    elif isinstance(actual, int | float):
        if plain and _is_number(text, actual):
            return True
    else:
        return False
    return plain and ".." in text and _is_within(text, str(actual))


def _is_number(text: str, actual: object) -> bool:
    """Return whether a text is this int or float. An integer on either side must be equal in all digits."""
    number = _read(text, NUMBER)
    if number is not None and isinstance(actual, float) and not is_integer(text):
        return float(number) == actual
    return bool(number == Decimal(repr(actual)))


def _is_within(text: str, actual: str) -> bool:
    for scale in _SCALES:
        ends = _range(text, scale)
        value = _read(actual, scale)
        if ends is not None and value is not None:
            low, high = ends
            return (low is None or low <= value) and (high is None or value <= high)
    return False


def written(node: Node) -> str:
    """Return an expected value for a message, in the flow style of YAML."""
    if isinstance(node, MappingNode):
        return "{" + ", ".join(f"{name}: {written(entry.value)}" for name, entry in node.entries.items()) + "}"
    if isinstance(node, Sequence):
        return "[" + ", ".join(map(written, node.items)) + "]"
    return node.text if node.plain else shown(node.text)


def _texts_in(value: object) -> Iterator[str]:
    """Yield the texts in a value, without the keys of its mappings."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, list | Mapping):
        children = value.values() if isinstance(value, Mapping) else value
        for inner in children:
            yield from _texts_in(inner)


def shown(value: object) -> str:
    """Return a value for a message: as JSON, shortened if it is long."""
    text = json.dumps(value, ensure_ascii=False, default=str)
    half = SHOWN_MAX // 2
    return text if len(text) <= SHOWN_MAX else f"{text[:half]} ... {text[-half:]}"


def _changes(expected: str, actual: str) -> str:
    """Return the lines in which two texts differ, `-` for expected and `+` for actual ones."""
    texts = [[" ".join(line.split()) for line in text.splitlines() if line.strip()] for text in (expected, actual)]
    lines = list(_changed_lines(*texts))
    more = [f"... {len(lines) - LINES_MAX} more lines"] if len(lines) > LINES_MAX else []
    return "".join(f"\n  {line[:SHOWN_MAX]}" for line in [*lines[:LINES_MAX], *more])


def _changed_lines(expected: list[str], actual: list[str]) -> Iterator[str]:
    import difflib  # only needed for differences

    for line in difflib.unified_diff(expected, actual, n=1, lineterm=""):
        if not line.startswith(("---", "+++", "@@")):
            yield f"{line[0]} {line[1:]}"
