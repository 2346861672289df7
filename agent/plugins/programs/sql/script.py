"""The statements of a SQL file. Each keeps its line for messages, and is sent as it is written.

Only two kinds of strings are rewritten: those of the template function `sqlQuote`, and paths in the workspace.
"""

# ruff: noqa: S105 - a token is a word of SQL, and no password

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from functools import cache
from typing import Final, NamedTuple

from prime._contract import WRONG_CONFIG

from ..reporting import Failure
from .dialects import Dialect

WHOLE: Final = "SCRIPT"  # the verb of a text that is not split
WORKSPACE: Final = "'$WORKSPACE/"
# The standard's form with escapes, which `sqlQuote` writes. It ends at the same place by the rules of every database.
_VALUE: Final = r"U&'(?:[^'\\]|\\00[0-7][0-9A-F])*'(?!'|\s*(?i:UESCAPE))"
_ESCAPE: Final = re.compile(r"\\([0-9A-F]{4})")
_COMMENT_MARK: Final = re.compile(r"/\*|\*/")
_GO: Final = re.compile(r"\s*GO\s*(--.*)?", re.IGNORECASE)
_GUARD_OF_DUMP: Final = re.compile(r"\\(un)?restrict \w+\s*")  # it only turns the other commands of psql off
_CLIENT_COMMAND: Final = re.compile(r"[\\.]\S+|(SOURCE|DELIMITER)(?=\s)|COPY\b[^;']*\bFROM\s+STDIN\b", re.IGNORECASE)
_QUERIES: Final = frozenset({"SELECT", "WITH", "VALUES", "TABLE", "FROM"})
_SETUP: Final = re.compile(r"(DECLARE|SET|CREATE (OR REPLACE )?TEMP\w*)\b")  # what can be repeated for each query
_NO_ROWS: Final = "SELECT 1 LIMIT 0"
_OTHER_ENDS: Final = frozenset({"IF", "CASE", "FOR", "LOOP", "REPEAT", "WHILE"})  # after END, they end no BEGIN
_QUOTED: Final = "'"  # the token of any string or quoted name
_BREAK: Final = ""  # the token of the client's own end of a statement
_HELD: Final = ";;"  # the token of a semicolon while DELIMITER has set another end


class Statement(NamedTuple):
    """One statement.

    Attributes:
        line: where it begins in its file, from 1.
        text: without the semicolon at its end.
        words: its first word, and those outside of quotes, comments and brackets; in upper case, with spaces.
    """

    file: str
    line: int
    text: str
    words: str

    @property
    def verb(self) -> str:
        """Its first word."""
        return self.words.partition(" ")[0]

    def place(self, offset: int = 0) -> str:
        """Return `file:line` for a character of the text."""
        line = self.line + self.text.count("\n", 0, offset)
        return f"{self.file}:{line}"


def split(text: str, file: str, dialect: Dialect) -> list[Statement]:
    """Return the statements of a text.

    Raises:
        Failure: one is a command of a client, or has a value that cannot be quoted.
    """
    statements = _placed(text, file, dialect, _spans(text, dialect))
    for statement in statements:
        if command := _CLIENT_COMMAND.match(statement.text):
            name = "COPY FROM STDIN" if command[0].upper().startswith("COPY") else command[0]
            message = f"{name} needs the database's own client; remove it, or run that client in a task `shell`"
            raise Failure(f"{statement.place()}: {message}", WRONG_CONFIG)
    return statements


def batches(text: str, file: str, dialect: Dialect) -> list[Statement]:
    """Return a text as one statement with the verb WHOLE, or as several if it has lines with GO. Raises Failure."""
    return _placed(text, file, dialect, _batch_spans(text, dialect))


def queries(text: str, file: str, dialect: Dialect) -> list[Statement]:
    """Return the checks in a text that is not to be split, so that the result of each query is read. Raises Failure."""
    parts = _placed(text, file, dialect, _spans(text, dialect))
    found = [part for part in parts if part.verb in _QUERIES]
    if found == parts:
        return found
    if len(found) < 2 or dialect.all_results:
        return batches(text, file, dialect)
    # the database returns one result of a script, so each query becomes a script of its own
    checks = []
    setup = ""
    for part in parts:
        if part.verb in _QUERIES or part.verb == "ASSERT":
            result = f"{part.text};\n{_NO_ROWS}" if part.verb == "ASSERT" else part.text
            checks.append(part._replace(text=setup + result, words=f"{WHOLE} {part.words}"))
        elif _SETUP.match(part.words):
            setup += f"{part.text};\n"
        else:
            message = f"a check with {part.verb} can have only one query, because this database returns only one result"
            raise Failure(f"{part.place()}: {message}; give each query a file of its own", WRONG_CONFIG)
    return checks


_Span = tuple[int, int, list[str]]  # the start, the end and the words of a statement


def _placed(text: str, file: str, dialect: Dialect, spans: Iterator[_Span]) -> list[Statement]:
    statements = []
    line = 1
    counted = 0
    for start, end, words in spans:
        line += text.count("\n", counted, start)
        counted = start
        try:
            statements.append(Statement(file, line, _with_values(text[start:end], dialect), " ".join(words)))
        except Failure as failure:
            raise Failure(f"{file}:{line}: {failure}", failure.code) from None
    return statements


def _with_values(text: str, dialect: Dialect) -> str:
    """Return a text with the strings of `sqlQuote` in the database's own form, and with the path of the workspace."""
    if "U&'" not in text and WORKSPACE not in text:
        return text
    pieces: list[str] = []
    copied = 0
    workspace = os.environ.get("WORKSPACE")
    for start, end, token in _tokens(text, dialect):
        if token == _QUOTED and text.startswith("U&'", start):
            value = _ESCAPE.sub(lambda escape: chr(int(escape[1], 16)), text[start + 3 : end - 1])
            pieces += text[copied:start], dialect.quote(value)
            copied = end
        elif workspace and text.startswith(WORKSPACE, start):
            pieces += text[copied:start], "'", workspace.replace("'", "''"), "/"
            copied = start + len(WORKSPACE)
    return "".join(pieces) + text[copied:]


def _spans(text: str, dialect: Dialect) -> Iterator[_Span]:
    start: int | None = None
    words: list[str] = []
    brackets = 0
    body = _Body(dialect)
    for at, _end, token in _tokens(text, dialect):
        if token == _BREAK or (brackets <= 0 and body.is_ended_by(token, words)):
            if start is not None:
                yield start, at, words
            start = None
            words = []
            brackets = 0
            body = _Body(dialect)
            continue
        start = at if start is None else start
        brackets += (token == "(") - (token == ")")
        if token.isidentifier() and not (brackets and words):
            words.append(token)
        if not brackets:
            body.read(token, words)
    if start is not None:
        yield start, len(text), words


class _Body:
    """Follows BEGIN and END in one statement. The body of a trigger or procedure has statements of its own."""

    def __init__(self, dialect: Dialect) -> None:
        self._blocks = dialect.blocks
        self._nests = dialect.command == "DELIMITER"
        self._depth = 0
        self._last = ""
        self._closed = False

    def is_ended_by(self, token: str, words: list[str]) -> bool:
        """Return whether a token is the semicolon that ends the statement."""
        if token == _HELD:
            return not self._can_have_one(words)
        return token == ";" and self._depth <= 0

    def read(self, token: str, words: list[str]) -> None:
        """Take the next token. words: those up to it."""
        if self._closed and token in _OTHER_ENDS:
            self._depth += 1
        self._closed = token == "END" and self._last in (";", _HELD, "BEGIN", "ATOMIC")  # else it ends a CASE
        if self._closed:
            self._depth -= 1
        elif self._opens(token) and self._can_have_one(words):
            self._depth += 1
        self._last = token

    def _opens(self, token: str) -> bool:
        if self._last == "." or (self._depth > 0 and not self._nests):  # a column with that name
            return False
        return token == "BEGIN" or (self._last in ("BEGIN", "NOT") and token == "ATOMIC" and self._depth <= 0)

    def _can_have_one(self, words: list[str]) -> bool:
        return re.match(self._blocks, " ".join(words)) is not None


def _batch_spans(text: str, dialect: Dialect) -> Iterator[_Span]:
    """A batch keeps its first comments, such as BigQuery's `#legacySQL`."""
    start = 0
    words = [WHOLE]
    is_empty = True
    for at, end, token in (*_tokens(text, dialect), (len(text), len(text), _BREAK)):
        if token == _BREAK:
            if not is_empty:
                yield start, at, words
            start = end
            words = [WHOLE]
            is_empty = True
        elif token != ";":
            is_empty = False
            words += [token] if token.isidentifier() else []


@cache
def _token_pattern(dialect: Dialect, delimiter: str) -> re.Pattern[str]:
    quotes = "|".join((_VALUE, *dialect.quotes))
    own = re.escape(delimiter) if delimiter != ";" else "(?!)"
    word = rf"\w(?:(?!{own})[\w$])*" if delimiter != ";" else r"\w[\w$]*"
    pattern = rf"(?P<own>{own})|(?P<comment>{dialect.comment})|(?P<quoted>{quotes})|/\*|{word}|\S"
    return re.compile(pattern, re.DOTALL)


def _tokens(text: str, dialect: Dialect) -> Iterator[tuple[int, int, str]]:
    """Yield the start and the end of each token outside of comments, with the token in upper case."""
    at = 0
    delimiter = ";"
    first = True  # the token would begin a statement
    pattern = _token_pattern(dialect, delimiter)
    while found := pattern.search(text, at):
        start, at = found.span()
        token = _QUOTED if found["quoted"] else _BREAK if found["own"] else found[0].upper()
        if found["comment"]:
            continue
        if token == "/*":
            end = _comment_end(text, at, nested=dialect.nested_comments)
            if end is not None:
                at = end
                continue
            # the statements in it must not be dropped silently
            at = len(text)
            token = _QUOTED
        elif first and token == "\\" and (guard := _GUARD_OF_DUMP.match(text, start)):
            at = guard.end()
            continue
        elif token == dialect.command == "GO" and _GO.fullmatch(_line(text, text.rfind("\n", 0, start) + 1)):
            token = _BREAK
        elif first and token == dialect.command == "DELIMITER" and (named := _line(text, at).split()):
            at = at + len(_line(text, at))
            token = _BREAK
            delimiter = named[0]
            pattern = _token_pattern(dialect, delimiter)
        first = token in (";", _BREAK)
        yield start, at, _HELD if token == ";" != delimiter else token


def _line(text: str, at: int) -> str:
    """Return the rest of a line."""
    end = text.find("\n", at)
    return text[at:end] if end >= 0 else text[at:]


def _comment_end(text: str, at: int, *, nested: bool) -> int | None:
    if not nested:
        end = text.find("*/", at)
        return end + 2 if end >= 0 else None
    depth = 1
    for mark in _COMMENT_MARK.finditer(text, at):
        depth += 1 if mark[0] == "/*" else -1
        if not depth:
            return mark.end()
    return None
