"""The reader of YAML mappings: located nodes in, checked values out.

`Reader` reads a mapping key by key and raises nothing. It adds each problem to `Problems` with file, line, column and
path, and continues with the default. So one pass finds all mistakes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, TypeVar

from agent.jobspec.errors import Code, Position, Severity
from agent.jobspec.quantity import normalised_size
from agent.jobspec.timing import duration
from agent.jobspec.yaml_document import (
    MappingNode,
    Node,
    Problems,
    Scalar,
    Sequence,
    curly_quotes,
    is_null,
    kind_of,
    misleading,
    nearest,
    shorten,
)
from agent.util import booleans

CHARACTERS: Final = "letters, digits, '_', '-' and '.', beginning with a letter or digit"  # of names, for messages
DURATION_S_MAX: Final = 10 * 365 * 86400  # ten years: the run table can represent it, and no job needs to wait longer
RETRIES_MAX: Final = 99  # one less than the attempts that a run keeps of an instance: `runtable.model.MAX_ATTEMPTS`
_PROSE: Final = frozenset({"description"})
_INTEGER = re.compile(r"[+-]?(0|[1-9][0-9]{0,17})")

D = TypeVar("D")
E = TypeVar("E", bound=StrEnum)


@dataclass(slots=True, eq=False)
class Reading:
    """The state that all readers of one document share.

    Attributes:
        notes: the shape of a path (`hooks[].alert`) -> a warning that is given if the path exists.
        hints: the shape of a mapping's path -> what to write if it has another kind of value.
        positions: the place of every value that was read, by its path.
    """

    problems: Problems = field(default_factory=Problems)
    notes: Mapping[str, str] = field(default_factory=dict)
    hints: Mapping[str, str] = field(default_factory=dict)
    positions: dict[str, Position] = field(default_factory=dict)


class Reader:
    """Reads one mapping, key by key. `close` reports every key that was never read as unknown.

    If a key is absent, null or invalid, each method returns the default, or the nearest thing to it. It has then
    reported any problem.
    """

    __slots__ = ("_node", "_path", "_position", "_read_keys", "_reading", "_shape")

    def __init__(self, node: MappingNode | None, position: Position, reading: Reading, path: str = "", shape: str = ""):
        self._node = node  # None = not a mapping, which was reported: no missing keys are reported in it
        self._position = position
        self._reading = reading
        self._path = path
        self._shape = shape
        self._read_keys: dict[str, None] = {}

    @classmethod
    def of_document(cls, node: Node | None, file: str, reading: Reading) -> Reader:
        """Return the reader of a document's root."""
        start = Position(file, 1, 1)
        if isinstance(node, MappingNode):
            return cls(node, node.position, reading)
        if node is None and not reading.problems.refused:
            reading.problems.add(start, "", "the file is empty")
        elif node is not None:
            reading.problems.add(node.position, "", f"expected a mapping, got {kind_of(node)}")
        return cls(None, start, reading)

    def path(self, key: str) -> str:
        """Return the full path of a key of this mapping."""
        return f"{self._path}.{key}" if self._path else key

    def position(self, key: str = "") -> Position:
        """Return the place of a key's value, or of the mapping itself if the key is absent."""
        entry = self._node.entries.get(key) if self._node else None
        return entry.value.position if entry else self._position

    def problem(
        self, key: str, message: str, severity: Severity = Severity.ERROR, code: Code = Code.OTHER, *, hint: str = ""
    ) -> None:
        """Add a problem at a key's value, or at the mapping if the key is absent or empty."""
        path = self.path(key) if key else self._path
        self._reading.problems.add(self.position(key), path, message, severity, code, hint=hint)

    def problem_at(self, node: Node, path: str, message: str) -> None:
        """Add an error at a node inside one of the values. path: its full path."""
        self._reading.problems.add(node.position, path, message)

    def converted(self, key: str, convert: Callable[[], D]) -> D | None:
        """Return the result of `convert`. If it raises ValueError, report that at the key and return None."""
        try:
            return convert()
        except ValueError as error:
            self.problem(key, str(error))
            return None

    def names(self) -> list[str]:
        """Return the existing keys, with those that are null."""
        return list(self._node.entries) if self._node else []

    def has(self, key: str) -> bool:
        """Return whether the key has a value. This marks the key as read."""
        return self.find(key) is not None

    def is_blank(self, key: str) -> bool:
        """Return whether the key has the text "", which Optimus writes for no value."""
        node = self.find(key)
        return isinstance(node, Scalar) and not node.text.strip()

    def find(self, key: str) -> Node | None:
        """Return a key's node, or None if it is absent or null. This marks the key as read."""
        self._read_keys[key] = None
        entry = self._node.entries.get(key) if self._node else None
        if entry is None or is_null(entry.value):
            return None
        path = self.path(key)
        self._reading.positions[path] = entry.value.position
        if note := self._reading.notes.get(self._shape_of(key)):
            self._reading.problems.add(entry.position, path, note, Severity.WARNING)
        self._check_text(entry.value, key, path)
        return entry.value

    def _check_text(self, node: Node, key: str, path: str) -> None:
        """Add a warning about characters that the author cannot see. Descriptions are for people and may have them."""
        if isinstance(node, Scalar) and key not in _PROSE and (message := misleading(node.text, plain=node.plain)):
            code = Code.CURLY_QUOTES if message == curly_quotes(node.text) else Code.OTHER
            self._reading.problems.add(node.position, path, message, Severity.WARNING, code)

    def string(self, key: str, default: D, *, pattern: re.Pattern[str] | None = None, expected: str = "") -> str | D:
        """Return a scalar's source text. If `pattern` does not match all of it, `expected` is reported.

        The default is always valid, even if `pattern` does not match it: Optimus' files contain `end_date: ""`.
        """
        node = self._scalar(key, expected or "a string")
        if node is None:
            return default
        if pattern and node.text != default and not pattern.fullmatch(node.text):
            self.problem(key, f"expected {expected}, got {shorten(node.text)}")
            return default
        return node.text

    def required(self, key: str, expected: str, *, pattern: re.Pattern[str] | None = None) -> str:
        """Return a scalar's text, which must exist and not be blank."""
        value = self.string(key, "", pattern=pattern, expected=expected)
        node = self.find(key)
        if node is None or (isinstance(node, Scalar) and not node.text.strip()):
            self.missing(key, f"{expected} is required")
        return value

    def missing(self, key: str, message: str) -> None:
        """Report a missing key, unless the mapping itself is invalid, which is reported already."""
        if self._node is not None:
            self.problem(key, f"{key} is missing: {message}")

    def boolean(self, key: str, default: bool) -> bool:  # noqa: FBT001  the default of what is read, not a switch
        """Return a boolean."""
        node = self._scalar(key, "true or false")
        if node is None:
            return default
        try:
            return booleans.parse(node.text)
        except ValueError as error:
            self.problem(key, f"{error}, got {shorten(node.text)}")
            return default

    def integer(self, key: str, default: D, *, minimum: int = 0, maximum: int = 2**31 - 1) -> int | D:
        """Return a whole number from `minimum` to `maximum`, with or without quotes."""
        expected = f"a whole number from {minimum} to {maximum}"
        node = self._scalar(key, expected)
        if node is None:
            return default
        value = self.integer_of(node, minimum, maximum)
        if value is None:
            self.problem(key, f"expected {expected}, got {shorten(node.text)}")
            return default
        return value

    @staticmethod
    def integer_of(node: Node, minimum: int, maximum: int) -> int | None:
        """Return the whole number in a node, or None if it has none within the bounds."""
        if not isinstance(node, Scalar) or not _INTEGER.fullmatch(node.text):
            return None
        value = int(node.text)
        return value if minimum <= value <= maximum else None

    def duration(self, key: str, default: D, *, allow_zero: bool = False) -> float | D:
        """Return a duration (`15m`, `3 days`) in seconds: never negative, and at most ten years."""
        node = self._scalar(key, 'a duration such as "15m" or "1h30m"')
        if node is None:
            return default
        seconds = self.converted(key, lambda: duration.parse(node.text).total_seconds())
        if seconds is None:
            return default
        if seconds < 0 or (seconds == 0 and not allow_zero) or seconds > DURATION_S_MAX:
            limit = "of at least 0s" if allow_zero else "greater than zero"
            if seconds > DURATION_S_MAX:
                limit = f"of at most ten years ({DURATION_S_MAX // 3600}h)"
            self.problem(key, f"expected a duration {limit}, got {node.text}")
            return default
        return seconds

    def size(self, key: str, pattern: re.Pattern[str], expected: str) -> str:
        """Return an amount of bytes as Kubernetes spells it, which must match `pattern`; "" if there is none."""
        text = self.string(key, "", expected=expected)
        size = normalised_size(text)
        if text and not pattern.fullmatch(size):
            self.problem(key, f"expected {expected}, got {shorten(text)}")
            return ""
        return size

    def choice(self, key: str, kind: type[E], default: D) -> E | D:
        """Return a value of an enumeration."""
        if self.find(key) is None:
            return default
        words = [member.value for member in kind]
        node = self._scalar(key, "one of " + ", ".join(words))
        if node is None:
            return default
        if node.text not in words:
            self.problem(key, f"{shorten(node.text)} is not a valid value{nearest(node.text, words)}")
            return default
        return kind(node.text)

    def strings(self, key: str) -> tuple[str, ...]:
        """Return a list of texts."""
        texts = []
        for index, node in enumerate(self._items(key)):
            if isinstance(node, Scalar):
                self._check_text(node, key, f"{self.path(key)}[{index}]")
                texts.append(node.text)
            else:
                self._item_problem(key, index, node, f"expected a string, got {kind_of(node)}")
        return tuple(texts)

    def check_items(self, key: str, check: Callable[[str], object]) -> bool:
        """Report each text of a list for which `check` raises ValueError, at its place. Return whether all pass."""
        node = self.find(key)
        passed = True
        if not isinstance(node, Sequence):
            return passed
        for index, item in enumerate(node.items):
            try:
                if isinstance(item, Scalar):
                    check(item.text)
            except ValueError as error:
                self._item_problem(key, index, item, str(error))
                passed = False
        return passed

    def texts(self, key: str) -> str | tuple[str, ...]:
        """Return a text, or a list of texts."""
        return self.strings(key) if isinstance(self.find(key), Sequence) else self.string(key, "")

    def string_map(self, key: str, *, empty: Collection[str] = ()) -> dict[str, str]:
        """Return a mapping of texts to texts. Omitted and invalid values become an empty text.

        An unquoted `null` could mean that word or no value, so it is an error, except in JSON.

        empty: the spellings of null that only get a warning, because Optimus reads them as an empty text.
        """
        texts: dict[str, str] = {}
        node = self.find(key)
        if not isinstance(node, MappingNode):
            if node is not None:
                self.problem(key, f"expected a mapping of strings, got {kind_of(node)}")
            return texts
        for name, entry in node.entries.items():
            path = f"{self.path(key)}.{name}"
            if not isinstance(entry.value, Scalar):
                message = f"expected a string, got {kind_of(entry.value)}"
                self._reading.problems.add(entry.value.position, path, message)
                texts[name] = ""
            elif not name.strip():
                self._reading.problems.add(entry.position, self.path(key), "keys cannot be empty")
            else:
                self._reading.positions[path] = entry.value.position
                if message := misleading(name, plain=True):
                    self._reading.problems.add(entry.position, path, f"the name {message}", Severity.WARNING)
                self._check_text(entry.value, name, path)
                texts[name] = self._null_as_text(entry.value, path, empty) if is_null(entry.value) else entry.value.text
        return texts

    def _null_as_text(self, node: Scalar, path: str, empty: Collection[str]) -> str:
        is_json = node.text == "null" and node.has_quoted_key  # where the word would have quotes
        if is_json or not node.text:
            return ""
        message = f'YAML reads {node.text} as no value; write "{node.text}" for that text, or "" for an empty one'
        if node.text in empty:
            self._reading.problems.add(node.position, path, message, Severity.WARNING)
            return ""
        self.problem_at(node, path, message)
        return node.text  # so that no other check reports an empty value

    def child(self, key: str) -> Reader:
        """Return the reader of a mapping, or of an empty one if the key is absent."""
        node = self.find(key)
        path = self.path(key)
        shape = self._shape_of(key)
        if node is None:
            # A key that is missing in an absent mapping is reported at the nearest existing mapping.
            absent = MappingNode({}, self._position) if self._node else None
            return Reader(absent, self._position, self._reading, path, shape)
        if not isinstance(node, MappingNode):
            self.problem(key, f"expected a mapping, got {kind_of(node)}", hint=self._reading.hints.get(shape, ""))
            return Reader(None, node.position, self._reading, path, shape)
        return Reader(node, node.position, self._reading, path, shape)

    def children(self, key: str, hint: str = "") -> list[Reader]:
        """Return the readers of a list of mappings. Other items are reported with the hint, and left out."""
        readers = (self.item(key, index, node, hint) for index, node in enumerate(self._items(key)))
        return [reader for reader in readers if reader is not None]

    def item(self, key: str, index: int, node: Node, hint: str = "") -> Reader | None:
        """Return the reader of a mapping in a list. Any other item is reported with the hint."""
        if not isinstance(node, MappingNode):
            self._item_problem(key, index, node, f"expected a mapping, got {kind_of(node)}{hint}")
            return None
        path = f"{self.path(key)}[{index}]"
        self._reading.positions[path] = node.position
        return Reader(node, node.position, self._reading, path, f"{self._shape_of(key)}[]")

    def named(self, key: str) -> list[tuple[str, Reader]]:
        """Return the readers of a mapping of mappings, by name."""
        mapping = self.child(key)
        readers = [(name, mapping.child(name)) for name in mapping.names()]
        for _name, reader in readers:
            reader._shape = mapping._shape_of("NAME")  # noqa: SLF001  of its own class
        return readers

    def nodes(self, key: str) -> list[Node]:
        """Return the items of a list. A single scalar counts as a list of one."""
        node = self.find(key)
        return [node] if isinstance(node, Scalar) else self._items(key)

    def close(
        self,
        moved: Mapping[str, str] | None = None,
        hints: Mapping[str, str] | None = None,
        keywords: Iterable[str] = (),
    ) -> None:
        """Report the keys that were never read, except `x-...` at the top, which hold anchors for the rest of the file.

        moved: key -> path, for keys that users often put here by mistake.
        hints: key -> what to write instead, for the keys of other tools.
        keywords: valid keys that were expanded before reading.
        """
        if not self._node:
            return
        for key, entry in self._node.entries.items():
            if key in self._read_keys or (not self._shape and key.startswith("x-")):
                continue
            path = self.path(shorten(key)[1:-1])
            if hints and (advice := hints.get(key)):
                self._reading.problems.add(entry.position, path, f"unknown key {shorten(key)}", hint=advice)
                continue
            hint = (
                f"; move it to {moved[key]}" if moved and key in moved else nearest(key, [*self._read_keys, *keywords])
            )
            self._reading.problems.add(entry.position, path, f"unknown key {shorten(key)}{hint}")

    def _shape_of(self, key: str) -> str:
        return f"{self._shape}.{key}" if self._shape else key

    def _scalar(self, key: str, expected: str) -> Scalar | None:
        node = self.find(key)
        if node is None or isinstance(node, Scalar):
            return node
        self.problem(key, f"expected {expected}, got {kind_of(node)}")
        return None

    def _items(self, key: str) -> list[Node]:
        node = self.find(key)
        if node is None:
            return []
        if isinstance(node, Sequence):
            return node.items
        self.problem(key, f"expected a list, got {kind_of(node)}")
        return []

    def _item_problem(self, key: str, index: int, node: Node, message: str) -> None:
        self.problem_at(node, f"{self.path(key)}[{index}]", message)
