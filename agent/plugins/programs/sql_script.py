"""The statements of a SQL file. Each is sent as it is written, and keeps its line for messages."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from .reporting import WRONG_CONFIG, Failure
from .sql_url import SQLITE

_WORDS_KEPT: Final = 6
# A quote or comment without an end reaches to the end of the text. The database then reports it.
_STRING: Final = r"'[^']*'?"
_NAME: Final = r'"[^"]*"?'
_ESCAPED_STRING: Final = r"'(?:[^'\\]+|\\.|'')*'?"
_ESCAPED_NAME: Final = r'"(?:[^"\\]+|\\.)*"?'
_BACKTICKS: Final = r"`[^`]*`?"
_BRACKETS: Final = r"\[[^\]]*\]?"
_DOLLARS: Final = r"(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?:(?P=tag)|\Z)"
_STANDARD: Final = (f"[eE]{_ESCAPED_STRING}", _STRING, _NAME, _DOLLARS)
_WITH_BACKSLASHES: Final = (_ESCAPED_STRING, _ESCAPED_NAME, _BACKTICKS)
_QUOTES: Final = {
    SQLITE: (_STRING, _NAME, _BACKTICKS, _BRACKETS),
    "mssql": (_STRING, _NAME, _BRACKETS),
    "snowflake": (_ESCAPED_STRING, _NAME, _DOLLARS),
    **dict.fromkeys(("mysql", "mariadb", "bigquery", "clickhouse", "databricks", "hive"), _WITH_BACKSLASHES),
}
_HASH_COMMENTS: Final = frozenset({"mysql", "mariadb", "bigquery", "clickhouse"})
_FLAT_COMMENTS: Final = frozenset({SQLITE, "mysql", "mariadb", "bigquery", "snowflake", "oracle", "trino"})
_COMMENT_MARK: Final = re.compile(r"/\*|\*/")

_PLAIN_BEGIN: Final = re.compile(r"(BEGIN( DEFERRED| IMMEDIATE)?( TRANSACTION| WORK)?|START TRANSACTION)")
_BEGIN: Final = re.compile(r"(START TRANSACTION|BEGIN$|BEGIN (TRAN|WORK|ISOLATION|READ|DEFERR|IMMEDIATE|EXCLUSIVE)).*")
_PLAIN_COMMIT: Final = re.compile(r"(COMMIT|END)( TRANSACTION| WORK)?")
_END: Final = re.compile(r"(COMMIT|ABORT|ROLLBACK(?!.* TO\b)|PREPARE TRANSACTION|END$|END (TRANSACTION|WORK|AND))\b.*")


class Statement(NamedTuple):
    """One statement.

    Attributes:
        line: where it begins in its file, from 1.
        text: without the semicolon at its end.
        words: its first words outside of quotes and comments, in upper case, with spaces between them.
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


def split(text: str, file: str, backend: str) -> list[Statement]:
    """Return the statements of a text by the rules of a database for quotes and comments."""
    statements = []
    line, counted = 1, 0
    for start, end, words in _spans(text, backend):
        line += text.count("\n", counted, start)
        counted = start
        statements.append(Statement(file, line, text[start:end], " ".join(words)))
    return statements


def _spans(text: str, backend: str) -> Iterator[tuple[int, int, list[str]]]:
    """Yield the start, the end and the first words of each statement."""
    start: int | None = None
    words: list[str] = []
    brackets, in_body, previous = 0, False, ""
    for at, token in _tokens(text, backend):
        if token == ";" and brackets <= 0 and not in_body:  # noqa: S105 - a token of SQL
            if start is not None:
                yield start, at, words
            start, words, brackets = None, [], 0
            continue
        start = at if start is None else start
        brackets += (token == "(") - (token == ")")  # noqa: S105
        if token.isidentifier() and len(words) < _WORDS_KEPT:
            words.append(token)
        # The body of a trigger or function has statements of its own. Only its own END follows a semicolon.
        if (previous, token) in ((";", "END"), ("ATOMIC", "END")):
            in_body = False
        elif words[:1] == ["CREATE"] and not brackets:
            trigger = backend == SQLITE and token == "BEGIN" and "TRIGGER" in words[1:3]  # noqa: S105
            in_body = in_body or trigger or (previous, token) == ("BEGIN", "ATOMIC")
        previous = token
    if start is not None:
        yield start, len(text), words


def _tokens(text: str, backend: str) -> Iterator[tuple[int, str]]:
    """Yield the place of each token outside of comments, with the token in upper case; "" for a quoted one."""
    quotes = "|".join(_QUOTES.get(backend, _STANDARD))
    comment = r"(?:--|\#)[^\n]*" if backend in _HASH_COMMENTS else r"--[^\r\n]*"
    if backend in ("mysql", "mariadb"):  # `/*! ... */` is executed, and `1--1` is a difference
        quotes, comment = rf"{quotes}|/\*M?!.*?\*/", r"(?:--(?!\S)|\#)[^\n]*"
    pattern = re.compile(rf"(?P<comment>{comment})|(?P<quoted>{quotes})|/\*|\w[\w$]*|\S", re.DOTALL)
    at = 0
    while found := pattern.search(text, at):
        at = found.end()
        if found["quoted"]:
            yield found.start(), ""
        elif found[0] == "/*":
            end = _comment_end(text, at, nested=backend not in _FLAT_COMMENTS)
            if end is None:  # the statements in it must not be dropped silently
                yield found.start(), ""
            at = end or len(text)
        elif not found["comment"]:
            yield found.start(), found[0].upper()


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


def for_one_transaction(statements: Sequence[Statement]) -> Sequence[Statement]:
    """Return the statements without a BEGIN and a COMMIT that enclose all others.

    Raises:
        Failure: another statement begins or ends a transaction. No failed check could then undo the load.
    """
    if statements and _PLAIN_BEGIN.fullmatch(statements[0].words) and _PLAIN_COMMIT.fullmatch(statements[-1].words):
        statements = statements[1:-1]
    for statement in statements:
        if _BEGIN.fullmatch(statement.words) or _END.fullmatch(statement.words):
            raise Failure(
                f"{statement.place()}: {statement.verb} is not possible here, because the query and its checks run in "
                'one transaction; remove it, or set TRANSACTION: "false"',
                WRONG_CONFIG,
            )
    return statements


def check_ended(statements: Sequence[Statement]) -> None:
    """Raise Failure if the statements leave a transaction open. The database would discard its changes."""
    for statement in reversed(statements):
        if _END.fullmatch(statement.words):
            return
        if _BEGIN.fullmatch(statement.words):
            raise Failure(f"{statement.place()}: this transaction has no COMMIT; add one", WRONG_CONFIG)
