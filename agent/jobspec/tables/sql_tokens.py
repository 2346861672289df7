"""The tokens of a SQL text by the rules of a dialect of `sqlglot`. Only `sql_tables` imports this module."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any

import sqlglot
from sqlglot.errors import SqlglotError
from sqlglot.tokens import TokenType


@cache
def _dialect(name: str) -> Any:
    return sqlglot.Dialect.get_or_raise(name)


def case_rule(dialect: str) -> str:
    """Return how a dialect treats the letter case of names without quotes, such as UPPERCASE."""
    return str(_dialect(dialect).NORMALIZATION_STRATEGY.name)


def tokens_of(text: str, dialect: str) -> Sequence[Any]:
    """Split a text into tokens. Athena has the syntax of Trino for queries and that of Hive for definitions."""
    if dialect == "duckdb":  # it stands for SQLite too, which has names in backticks
        return _split(text, dialect, "`")
    if dialect != "athena":
        return _split(text, dialect)
    try:
        return _split(text, "trino", "`")
    except SqlglotError:
        return _split(text, "hive", '"')


def _split(text: str, dialect: str, *quotes: str) -> Sequence[Any]:
    tokens: Sequence[Any] = _tokenizer_class(dialect, *quotes)(dialect=_dialect(dialect)).tokenize(text)
    return tokens


@cache
def _tokenizer_class(dialect: str, *quotes: str) -> type[Any]:
    """Return a tokenizer that also splits the statements that `sqlglot` keeps as one text, such as BEGIN ...

    quotes: further characters that enclose names.
    """
    base = _dialect(dialect).tokenizer_class
    strings = [quote for quote in base.QUOTES if quote not in quotes]
    rules = {"COMMANDS": set(), "IDENTIFIERS": [*base.IDENTIFIERS, *quotes], "QUOTES": strings}
    return type("Tokenizer", (base,), rules)


def kinds_of(tokens: Sequence[Any]) -> list[TokenType]:
    """Return the type of each token. A keyword after a dot is a name, as in `t.limit`."""
    kinds = [token.token_type for token in tokens]
    dot = TokenType.DOT
    for place in [place for place, kind in enumerate(kinds[:-1], 1) if kind is dot]:
        if tokens[place].text.isidentifier():
            kinds[place] = TokenType.VAR
    return kinds
