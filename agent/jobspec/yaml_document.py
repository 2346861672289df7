"""The YAML parser: every value with its place and its source text, and all problems at once.

`compose` turns a text into located nodes. It deliberately differs from a YAML loader:

- a scalar keeps its source text, so `yes`, `010` and `2021-01-01` never turn into something else;
- a duplicate key is an error, and so is a second document in the text;
- so is a `!` or a `&word` that YAML would silently remove from the start of a value;
- aliases and merge keys (`<<`) are expanded within limits: a few lines of YAML can name billions of nodes (P12).

`agent.jobspec.files.node_reader` reads values from the nodes.
"""

from __future__ import annotations

import heapq
import re
import unicodedata
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

import yaml

from agent.jobspec.errors import Code, Position, Problem, Severity, has_errors

TEXT_MAX: Final = 1 << 20
"""Characters in one document."""
NODES_MAX: Final = 100_000
"""Nodes in one document. Each alias counts as all nodes that it refers to."""
EXPANDED_MAX: Final = 32 << 20
"""Characters in the scalars of one document, with aliases expanded."""
DEPTH_MAX: Final = 64
"""Nested collections, with aliases expanded."""
PROBLEMS_MAX: Final = 100
"""Problems listed for one document."""
NULL_WORDS: Final = frozenset({"~", "null", "Null", "NULL"})
"""The unquoted words that mean no value."""
_LINES_BEFORE = 4  # lines before an error that are searched for its cause
_LINE_MAX = 160  # characters quoted from a line
_WORDS_MAX = 20
_NEAR_MAX = 5  # unknown words that get a suggestion
_COMPARED_MAX = 100  # words compared letter by letter: ten thousand would take half a second

# The complement of YAML 1.2's c-printable (section 5.1). Checked first, because only this check knows the place.
_NOT_PRINTABLE = re.compile("[^\t\n\r\x20-\x7e\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
# Spaces that look like ordinary ones, and characters that show as nothing. Emojis and some scripts need others.
_INVISIBLE = re.compile("[\xa0\xad\u2000-\u200b\u2028\u2029\u202f\u205f\u2060\ufeff]")
_CURLY_QUOTES = "\u201c\u201d\u201e\u201f\u2018\u2019\u201a\u201b\u00ab\u00bb"
_NEEDS_QUOTES = "@`%*"  # at the beginning of a value
_DASHES = "\u2010\u2011\u2012\u2013\u2014\u2022"
_NULL = NULL_WORDS | {""}
_CORE_TAG = re.compile(r"tag:yaml\.org,2002:(str|int|float|bool|null|map|seq|timestamp)")


@dataclass(slots=True, eq=False)
class Scalar:
    """A text. `plain` = written without quotes, so that `null` and `true` can have their YAML meaning.

    `is_block` = written after `|`, so that each of its lines is a line of the file.
    `folded_lines` = its lines in the file, if there are several and YAML joins them with spaces.
    `has_quoted_key` = it follows a key in quotes, as in JSON.
    """

    text: str
    plain: bool
    position: Position
    is_block: bool = False
    folded_lines: tuple[str, ...] = ()
    has_quoted_key: bool = False


@dataclass(slots=True, eq=False)
class Sequence:
    """A list of nodes."""

    items: list[Node]
    position: Position


@dataclass(slots=True, eq=False)
class Entry:
    """One key of a mapping, with the place of the key, and its value."""

    position: Position
    value: Node


@dataclass(slots=True, eq=False)
class MappingNode:
    """Keys and values in the order of the text. Documents share nodes, so they must not be changed."""

    entries: dict[str, Entry]
    position: Position


Node = Scalar | Sequence | MappingNode


class Problems:
    """Collects the problems of one document, at most `PROBLEMS_MAX` (P12)."""

    def __init__(self) -> None:
        self._listed: dict[Problem, None] = {}
        self._left_out = 0
        self.refused = False
        """Whether there was an error, listed or not."""

    def add(
        self,
        position: Position,
        key: str,
        message: str,
        severity: Severity = Severity.ERROR,
        code: Code = Code.OTHER,
        *,
        hint: str = "",
        check: str = "",
    ) -> None:
        """Add one problem."""
        self.extend((Problem(*position, key, message, severity, code, hint=hint, check=check),))

    def extend(self, problems: Iterable[Problem]) -> None:
        """Add problems found elsewhere."""
        for problem in problems:
            self.refused = self.refused or problem.severity is Severity.ERROR
            if len(self._listed) < PROBLEMS_MAX:
                self._listed[problem] = None
            elif problem not in self._listed:
                self._left_out += 1

    def listed(self) -> tuple[Problem, ...]:
        """Return all problems, sorted by file and place. If some were left out, the last one gives their number."""
        found = sorted(self._listed, key=lambda p: (p.file, p.line, p.column, p.key, p.message))
        if self._left_out:
            last = found[-1]
            # This note is an error if errors may be hidden behind warnings: a refused document must list one.
            severity = Severity.ERROR if self.refused and not has_errors(found) else Severity.WARNING
            message = f"{self._left_out} more problems are not listed; correct these first"
            found.append(Problem(last.file, last.line, last.column, "", message, severity))
        return tuple(found)


def shorten(text: str, limit: int = 80) -> str:
    """Quote a user's text for a message, shortened if it is long."""
    return repr(text if len(text) <= limit else text[: limit - 3] + "...")


def around(line: str, column: int) -> tuple[str, int]:
    """Return the part of a line to quote for a problem at a column, and the column in that part.

    Columns count from 1.
    """
    start = max(0, min(column - _LINE_MAX // 2, len(line) - _LINE_MAX))
    before = "... " if start else ""
    after = " ..." if len(line) > start + _LINE_MAX else ""
    return f"{before}{line[start : start + _LINE_MAX]}{after}", column - start + len(before)


def nearest(word: str, known: Iterable[str]) -> str:
    """Return the end of a message about an unknown word: `; did you mean 'x'? Known: ...`, or `; known: ...`.

    If too many words are known to list them all, it has only the suggestion, or is empty.
    """
    names = sorted(set(known))
    close = closest(word, names)
    suggestion = f"; did you mean {close!r}?" if close is not None else ""
    if len(names) > _WORDS_MAX:
        return suggestion
    listed = ", ".join(names) or "none"
    return f"{suggestion} Known: {listed}" if suggestion else f"; known: {listed}"


def closest(word: str, names: list[str]) -> str | None:
    """Return the name that a misspelt word probably means."""
    import difflib  # only needed for problems

    folded = word[:200].lower()
    alike = _alike(folded, names)
    by_folded = {name.lower(): name for name in alike}
    close = difflib.get_close_matches(word[:200], alike, n=1, cutoff=0.6)  # `date` and `Date` may both exist
    if not close:
        close = [by_folded[name] for name in difflib.get_close_matches(folded, by_folded, n=1, cutoff=0.6)]
    if not close and folded:
        close = [name for name in alike if name.lower().startswith(folded)]
    return close[0] if close else None


def nearest_to_few(words: Collection[str], known: Collection[str]) -> dict[str, str]:
    """Return `nearest` for each word.

    For many words return "", because they are no misspellings and each takes time.
    """
    return {word: nearest(word, known) if len(words) <= _NEAR_MAX else "" for word in words}


def _alike(folded: str, names: list[str]) -> list[str]:
    """Return the names that share most pairs of letters with a word, or all names if they are few."""
    if len(names) <= _COMPARED_MAX:
        return names
    pairs = {folded[at : at + 2] for at in range(len(folded))}
    return heapq.nlargest(_COMPARED_MAX, names, key=lambda name: sum(pair in name.lower() for pair in pairs))


def misleading(text: str, *, plain: bool) -> str:
    """Return what a text has that its author cannot see or did not mean, and what to do, or "".

    plain: The text was written without quotes.
    """
    if text.isascii():
        return ""
    if found := _INVISIBLE.search(text):
        name = f"U+{ord(found[0]):04X} ({unicodedata.name(found[0])})"
        line = text.count("\n", 0, found.start()) + 1
        place = f" on line {line} of the value" if "\n" in text else ""
        return f"contains the invisible character {name}{place}; replace it with a space or remove it"
    return curly_quotes(text) if plain else ""


def curly_quotes(text: str) -> str:
    """Return the message for an unquoted text that is enclosed in curly quotes, or ""."""
    if len(text) > 1 and text[0] in _CURLY_QUOTES and text[-1] in _CURLY_QUOTES:
        return f"""has the curly quotes {text[0]} and {text[-1]} as part of its text; use " or ' instead"""
    return ""


def is_null(node: Node) -> bool:
    """Return whether a value was left out or written as YAML's null."""
    return isinstance(node, Scalar) and node.plain and node.text in _NULL


def kind_of(node: Node) -> str:
    """Return a description of a node, for a message."""
    if isinstance(node, Scalar):
        return "an empty value" if is_null(node) else f"the string {shorten(node.text)}"
    return "a list" if isinstance(node, Sequence) else "a mapping"


def compose(text: str, file: str, problems: Problems) -> Node | None:
    """Compose one YAML document into located nodes. Return the root, or None if the text is empty or invalid.

    An invalid text adds an error. Raises nothing.

    Args:
        text: at most `TEXT_MAX` characters.
        file: the file name in problems.
        problems: new problems are added here.
    """
    if len(text) > TEXT_MAX:
        problems.add(Position(file, 1, 1), "", f"the file is {len(text)} characters long; the limit is {TEXT_MAX}")
        return None
    if bad := _NOT_PRINTABLE.search(text):
        line = text.count("\n", 0, bad.start()) + 1
        column = bad.start() - text.rfind("\n", 0, bad.start())
        message = f"the character U+{ord(bad[0]):04X} is not allowed in YAML; "
        if bad[0] == "\0":
            message += "save the file as UTF-8"
        else:
            message += "remove it, or write it as an escape in double quotes"
        problems.add(Position(file, line, column), "", message)
        return None
    composer = _Composer(text, file, problems)
    try:
        for event in yaml.parse(text, Loader=yaml.CSafeLoader):
            composer.handle(event)
    except _Refused as error:
        problems.add(error.position, "", error.message, code=error.code)
        return None
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        position = Position(file, mark.line + 1, mark.column + 1) if mark else Position(file, 1, 1)
        problems.add(position, "", _broken(error) + (likely_cause(text, position.line) or _unquoted(error, text)))
        return None
    composer.report_lost_words()
    return composer.root


def _broken(error: yaml.MarkedYAMLError) -> str:
    if error.problem and "nesting depth" in error.problem:  # newer parsers look ahead and have their own limit
        return f"the document is deeper than {DEPTH_MAX} levels"
    return f"invalid YAML: {error.problem}" + (f" ({error.context})" if error.context else "")


def _unquoted(error: yaml.MarkedYAMLError, text: str) -> str:
    """Return that a value needs quotes, such as `@daily` or `* * * * *`, or "" if that is not the error."""
    mark = error.context_mark if error.context == "while scanning an alias" else error.problem_mark
    lines = text.removeprefix("\ufeff").splitlines()
    if mark is None or mark.line >= len(lines):
        return ""
    before = lines[mark.line][: mark.column]
    begin = lines[mark.line][mark.column : mark.column + 1]
    if begin == ":" and ": " in before:
        return "; put a value that contains a colon and a space in quotes, or use a `|` block"
    return f"; put a value that begins with {begin} in quotes" if begin and begin in _NEEDS_QUOTES else ""


def likely_cause(text: str, line: int, *, is_yaml: bool = True) -> str:
    """Return what an editor, a chat or a merge has put near an invalid line, and what to do, or ""."""
    lines = text.removeprefix("\ufeff").splitlines()
    for number in range(min(line, len(lines)), max(0, line - _LINES_BEFORE), -1):
        found = lines[number - 1]
        begin = found.lstrip()
        if begin.startswith("```"):
            cause = "is a code fence; remove it"
        elif re.match(r"<{7}|={7}|>{7}", found):
            cause = "is a merge conflict marker; resolve the conflict"
        elif is_yaml and "\t" in found[: len(found) - len(begin)]:
            cause = "is indented with a tab; use spaces"
        elif is_yaml and begin and begin[0] in _DASHES:
            cause = f"begins with {begin[0]}; a list item begins with a hyphen"
        elif any(quote in found for quote in _CURLY_QUOTES):
            cause = """has curly quotes; use " or ' instead"""
        else:
            cause = misleading(found, plain=False)
        if cause:
            return f"; line {number} {cause}"
    return ""


class _Refused(Exception):
    """The document cannot be composed."""

    def __init__(self, position: Position, message: str, code: Code = Code.OTHER) -> None:
        super().__init__(message)
        self.code = code
        self.position = position
        self.message = message


class _Anchored(NamedTuple):
    """A node with an anchor, and what each alias of it adds to the document."""

    node: Node
    nodes: int
    characters: int
    height: int


@dataclass(slots=True, eq=False)
class _Open:
    """A collection whose end was not read yet. In a mapping, keys and values alternate in `children`."""

    is_mapping: bool
    position: Position
    anchor: str | None
    nodes_before: int
    characters_before: int
    children: list[Node] = field(default_factory=list)
    height: int = 1


class _Composer:
    """Builds nodes from parser events without recursion: a counter limits the depth, not the stack."""

    def __init__(self, text: str, file: str, problems: Problems) -> None:
        self.root: Node | None = None
        self._text = text
        self._file = file
        self._problems = problems
        self._open: list[_Open] = []
        self._anchors: dict[str, _Anchored | None] = {}  # None while still open
        self._lost_words: dict[Node, str] = {}  # the anchors that are probably text, unless an alias refers to them
        self._nodes = 0
        self._characters = 0

    def handle(self, event: yaml.Event) -> None:
        """Process one event of the parser."""
        if isinstance(event, yaml.ScalarEvent):
            position = self._at(event)
            if event.tag:
                self._check_tag(event.tag, position)
            # A tag defines the type of the text: `!!str null` is the word, not a missing value.
            node = Scalar(event.value, bool(event.implicit[0]) and not event.tag, position, event.style == "|")
            if not node.is_block:
                node.folded_lines = self._folded_lines(event)
            if event.anchor is not None:
                self._anchor_scalar(event.anchor, node)
            self._characters += len(node.text)
            self._add(node, 1, 0)
        elif isinstance(event, yaml.MappingStartEvent | yaml.SequenceStartEvent):
            position = self._at(event)
            if event.tag:
                self._check_tag(event.tag, position)
            if len(self._open) >= DEPTH_MAX:
                # Checked at the start, not at the end: the parser's own work grows with the square of the depth.
                raise _Refused(position, f"the document is deeper than {DEPTH_MAX} levels")
            if event.anchor is not None:
                self._anchors[event.anchor] = None
            is_mapping = isinstance(event, yaml.MappingStartEvent)
            self._open.append(_Open(is_mapping, position, event.anchor, self._nodes, self._characters))
        elif isinstance(event, yaml.MappingEndEvent | yaml.SequenceEndEvent):
            self._close()
        elif isinstance(event, yaml.AliasEvent):
            self._alias(str(event.anchor), self._at(event))
        elif isinstance(event, yaml.DocumentStartEvent) and self.root is not None:
            raise _Refused(self._at(event), "a second document starts here; use only one YAML document per file")

    def report_lost_words(self) -> None:
        """Report the unused anchors that were probably meant as the start of a value. Call it after the last event."""
        for node, name in self._lost_words.items():
            message = f"YAML reads &{name} as an anchor and removes it; put the value in quotes, or remove the anchor"
            self._problems.add(node.position, "", message, code=Code.TAG_OR_ALIAS)

    def _anchor_scalar(self, name: str, node: Scalar) -> None:
        """Note an anchor. An unused one is harmless, unless it is the whole value or starts a free text in `env`."""
        self._anchors[name] = _Anchored(node, 1, len(node.text), 0)
        if node.plain and (not node.text or self._is_below("env")):
            self._lost_words[node] = name

    def _is_below(self, key: str) -> bool:
        """Return whether the innermost open collection is the value of a key."""
        keys = [node for parent in self._open[-2:-1] if parent.is_mapping for node in parent.children[-1:]]
        return any(isinstance(node, Scalar) and node.text == key for node in keys)

    @cached_property
    def _lines(self) -> list[str]:
        return self._text.removeprefix("\ufeff").splitlines()

    def _folded_lines(self, event: yaml.ScalarEvent) -> tuple[str, ...]:
        start, end = event.start_mark, event.end_mark
        assert start is not None  # the parser marks every event
        assert end is not None
        if start.line == end.line:
            return ()
        lines = self._lines[start.line : end.line + 1]
        if len(lines) > end.line - start.line:  # otherwise the text ends before that line
            lines[-1] = lines[-1][: end.column]
        lines[0] = lines[0][start.column :]
        return tuple(lines[1:] if event.style == ">" else lines)

    def _at(self, event: yaml.Event) -> Position:
        mark = event.start_mark
        assert mark is not None  # the parser marks every event
        return Position(self._file, mark.line + 1, mark.column + 1)

    def _check_tag(self, tag: str, position: Position) -> None:
        if not _CORE_TAG.fullmatch(tag):
            message = f"YAML reads {shorten(tag)} as a tag; put the value in quotes, or remove the tag"
            self._problems.add(position, "", message, code=Code.TAG_OR_ALIAS)

    def _alias(self, name: str, position: Position) -> None:
        if name not in self._anchors:
            raise _Refused(position, f"*{name} is undefined: there is no anchor &{name} above it", Code.TAG_OR_ALIAS)
        anchored = self._anchors[name]
        if anchored is None:
            raise _Refused(position, f"*{name} refers to a value that contains it", Code.TAG_OR_ALIAS)
        if len(self._open) + anchored.height > DEPTH_MAX:
            raise _Refused(position, f"*{name} makes the document deeper than {DEPTH_MAX} levels", Code.TAG_OR_ALIAS)
        self._characters += anchored.characters
        if self._characters > EXPANDED_MAX:
            message = f"*{name} makes the document longer than {EXPANDED_MAX} characters; move long texts to files"
            raise _Refused(position, message, Code.TAG_OR_ALIAS)
        self._lost_words.pop(anchored.node, None)
        self._add(anchored.node, anchored.nodes, anchored.height)

    def _close(self) -> None:
        closed = self._open.pop()
        node: Node
        if closed.is_mapping:
            node = MappingNode(self._entries(closed), closed.position)
        else:
            node = Sequence(closed.children, closed.position)
        if closed.anchor is not None:
            # The children are counted already, and `_add` below counts the node itself.
            nodes = self._nodes - closed.nodes_before + 1
            characters = self._characters - closed.characters_before
            self._anchors[closed.anchor] = _Anchored(node, nodes, characters, closed.height)
        self._add(node, 1, closed.height)

    def _add(self, node: Node, nodes: int, height: int) -> None:
        self._nodes += nodes
        if self._nodes > NODES_MAX:
            raise _Refused(node.position, f"the document has more than {NODES_MAX} values with its aliases expanded")
        if not self._open:
            self.root = node
            return
        parent = self._open[-1]
        parent.children.append(node)
        if height >= parent.height:
            parent.height = height + 1

    def _entries(self, closed: _Open) -> dict[str, Entry]:
        entries: dict[str, Entry] = {}
        merged: list[Node] = []
        for key, value in zip(closed.children[::2], closed.children[1::2], strict=True):
            if not isinstance(key, Scalar):
                hint = "; put a template such as {{ .X }} in quotes" if isinstance(key, MappingNode) else ""
                self._problems.add(key.position, "", f"a key must be a string, not a list or a mapping{hint}")
            elif key.plain and key.text == "<<":
                merged.append(value)
            elif key.text in entries:
                line = entries[key.text].position.line
                message = f"duplicate key {shorten(key.text)}, first defined on line {line}"
                self._problems.add(key.position, "", message)
            else:
                entries[key.text] = Entry(key.position, value)
                if isinstance(value, Scalar) and not key.plain:
                    value.has_quoted_key = True
        for value in merged:
            self._merge(entries, value)
        return entries

    def _merge(self, entries: dict[str, Entry], value: Node) -> None:
        """Add the keys that `<<: value` names.

        Keys of the mapping itself take precedence, then earlier ones of the list.
        """
        merged_nodes = value.items if isinstance(value, Sequence) else [value]
        for source in merged_nodes:
            if isinstance(source, MappingNode):
                for key, entry in source.entries.items():
                    entries.setdefault(key, entry)
            else:
                self._problems.add(source.position, "<<", "a merge key needs a mapping or a list of mappings")
