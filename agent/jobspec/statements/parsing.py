"""Splits a query into statements, parses each one, and finds the values that come from the run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import sqlglot
from sqlglot import exp
from sqlglot.errors import SqlglotError
from sqlglot.tokens import TokenType

from agent.jobspec.files.asset_parsers import QUERY_CHARACTERS_MAX
from agent.jobspec.statements.ignore_comments import ignored_checks
from agent.jobspec.statements.model import Mark, Query
from agent.jobspec.tables.sql_tokens import tokens_of

sqlglot.logger.setLevel("ERROR")  # it would log each statement that it cannot parse

Node = Any  # an expression of sqlglot
VALUES: Final = (exp.Literal, exp.Identifier, exp.RawString, exp.Heredoc, exp.National, exp.ByteString)
FAILURES: Final = (SqlglotError, RecursionError, ValueError)  # ValueError: the dialect is unknown


class Parsed(NamedTuple):
    """One statement of a query.

    Attributes:
        words: the texts of its tokens.
        tree: None if no dialect can parse it.
    """

    line: int
    words: tuple[str, ...]
    ignored: frozenset[str]
    tree: Node | None


class Marks:
    """The words of a query that change with a value of the run, whichever template functions it passes through."""

    def __init__(self, query: Query, key: str) -> None:
        self._key = key
        words = _words(query.text, query.dialects)
        self._words = {mark: words - _words(text, query.dialects) for mark, text in query.variants.items()}

    def of_word(self, word: str) -> set[Mark]:
        """Return the values on which a word depends."""
        return {mark for mark, words in self._words.items() if word in words}

    def within(self, node: Node) -> set[Mark]:
        """Return the values in an expression, apart from those in its subqueries."""
        values = (one for one in own_nodes(node) if isinstance(one, (*VALUES, exp.Var)))
        return {mark for value in values for mark in self.of_word(value.name)}

    def extends_key(self, pattern: Node) -> bool:
        """Return whether a LIKE pattern also matches longer keys, as `'eu%'` matches `eu2`."""
        text = "".join(part.name for part in pattern.find_all(exp.Literal, bfs=False)).lower()
        return bool(self._key) and (f"{self._key}%" in text or f"%{self._key}" in text)

    def assign(self, variable: str, marks: set[Mark]) -> None:
        """Treat a SQL variable as the values that were assigned to it."""
        for mark in marks:
            self._words[mark].add(variable)


def own_nodes(node: Node) -> Iterator[Node]:
    """Yield an expression and its parts, including its subqueries but not their parts."""
    yield from node.walk(prune=lambda one: isinstance(one, exp.Select | exp.SetOperation))


def parse(query: Query) -> Iterator[Parsed]:
    """Yield a query's statements. If it cannot be split, all of it is one statement that is not parsed."""
    text = query.text.replace("\ufeff", " ")
    tokens = _tokens(text, query.dialects)
    if tokens is None:
        yield Parsed(1, ("",), ignored_checks(text), None)
        return
    for group in _split(tokens):
        body = [token for token in group if token.token_type is not TokenType.SEMICOLON]
        if body:
            comments = "\n".join(comment for token in group for comment in token.comments)
            tree = _tree(text[body[0].start : body[-1].end + 1], query.dialects)
            yield Parsed(body[0].line, tuple(token.text for token in body), ignored_checks(comments), tree)


def _split(tokens: Sequence[Any]) -> Iterator[Sequence[Any]]:
    """Yield the tokens of each statement with its semicolon, which holds the comment at the end of its line."""
    first = 0
    for position, token in enumerate(tokens, 1):
        if token.token_type is TokenType.SEMICOLON:
            yield tokens[first:position]
            first = position
    yield tokens[first:]


def _tokens(text: str, dialects: Sequence[str]) -> Sequence[Any] | None:
    if len(text) <= QUERY_CHARACTERS_MAX:
        for dialect in dialects:
            with suppress(*FAILURES):
                return tokens_of(text, dialect)
    return None


def _words(text: str, dialects: Sequence[str]) -> set[str]:
    return {token.text for token in _tokens(text, dialects) or ()}


def _tree(text: str, dialects: Sequence[str]) -> Node | None:
    for dialect in dialects:
        with suppress(Exception):  # the parser also raises built-in errors for some invalid statements
            tree = sqlglot.parse_one(text, dialect)
            if not isinstance(tree, exp.Command):
                return tree
    return None
