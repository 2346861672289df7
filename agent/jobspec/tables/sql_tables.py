"""The tables that a SQL text reads.

`sqlglot` splits the text into tokens by the rules of its dialect, and one pass over the tokens finds the tables. Its
parser is not used: it skips statements that it does not know, such as those of scripts in BigQuery and MaxCompute, and
needs ten times as long. A table stands after FROM, JOIN or USING, or after a comma between such tables.

Importing `sqlglot` takes a while, so this module is imported where it is used.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Final, NamedTuple

import sqlglot
from sqlglot.errors import SqlglotError
from sqlglot.tokens import TokenType

from agent.jobspec.tables.sql_tokens import case_rule, kinds_of, tokens_of
from agent.jobspec.yaml_document import nearest, shorten

DEPTH_MAX: Final = 200  # of brackets

_IGNORED: Final = re.compile(r"/\*\s*@ignoreupstream\s*\*/", re.IGNORECASE)
_BYTE_ORDER_MARK: Final = "\ufeff"
_SYSTEM: Final = "INFORMATION_SCHEMA"
_BRACKETED: Final = re.compile(r"(?:\w+\.|\[[\w -]+\]\.)?\[[\w -]+\]")
_WORD: Final = re.compile(r"[\w.$*-]+")

# The keywords after which no further table of a FROM clause can follow a comma.
_ENDS_FROM: Final = frozenset(
    {
        TokenType.CLUSTER_BY,
        TokenType.CONNECT_BY,
        TokenType.DISTRIBUTE_BY,
        TokenType.EXCEPT,
        TokenType.FETCH,
        TokenType.GROUP_BY,
        TokenType.HAVING,
        TokenType.INTERSECT,
        TokenType.INTO,
        TokenType.LIMIT,
        TokenType.ORDER_BY,
        TokenType.PIPE_GT,
        TokenType.QUALIFY,
        TokenType.RETURNING,
        TokenType.SET,
        TokenType.SORT_BY,
        TokenType.START_WITH,
        TokenType.UNION,
        TokenType.VALUES,
        TokenType.WHEN,
        TokenType.WHERE,
        TokenType.WINDOW,
    }
)
# The statements with a FROM clause. In other places, such as `EXTRACT(DAY FROM x)`, the word has another meaning.
_HAS_FROM: Final = frozenset({TokenType.INSERT, TokenType.SELECT, TokenType.UPDATE, TokenType.WITH})
_JOINS_QUERIES: Final = frozenset({TokenType.EXCEPT, TokenType.INTERSECT, TokenType.UNION})
# The keywords after which a query can begin with FROM, as in `CREATE TABLE x AS FROM y |> ...`.
_BEFORE_QUERY: Final = _JOINS_QUERIES | {TokenType.ALIAS, TokenType.BEGIN, TokenType.ELSE, TokenType.THEN}
_OPENS: Final = frozenset({TokenType.L_PAREN, TokenType.L_BRACKET, TokenType.L_BRACE})
_CLOSES: Final = frozenset({TokenType.R_PAREN, TokenType.R_BRACKET, TokenType.R_BRACE})
_QUERY: Final = frozenset({TokenType.SELECT, TokenType.WITH, TokenType.VALUES, TokenType.FROM})
_BEFORE_TABLE: Final = frozenset({TokenType.LATERAL, TokenType.ONLY, TokenType.TABLE})
_AFTER_COLUMN: Final = frozenset({TokenType.COMMA, TokenType.R_PAREN})
_COPIES: Final = frozenset({"CLONE", "COPY"})
_NAMES: Final = frozenset({TokenType.VAR, TokenType.IDENTIFIER})
_STRINGS: Final = frozenset({TokenType.STRING, TokenType.HEREDOC_STRING, TokenType.RAW_STRING})
# The hints of T-SQL that can follow a table without WITH. In `x(NOLOCK)`, x is no function.
_HINT: Final = re.compile(
    r"NOLOCK|READ(UNCOMMITTED|COMMITTED|PAST)|REPEATABLEREAD|SERIALIZABLE|SNAPSHOT|NOWAIT|NOEXPAND"
    r"|(HOLD|PAG|ROW|TAB|UPD|X)LOCK|TABLOCKX",
    re.IGNORECASE,
)
_BEFORE_SOURCE: Final = frozenset(
    {TokenType.COMMA, TokenType.FROM, TokenType.JOIN, TokenType.STRAIGHT_JOIN, TokenType.TABLE, TokenType.USING}
)
# In a query, outside its FROM clause, only these tokens change the state of a scan.
_OF_STRUCTURE: Final = (_OPENS | _CLOSES | _HAS_FROM | _JOINS_QUERIES | (_BEFORE_SOURCE - {TokenType.COMMA})).union(
    (TokenType.END, TokenType.SEMICOLON)
)
_WITH_TABLE: Final = frozenset({"PIVOT", "UNPIVOT", "SUMMARIZE"})  # statements of DuckDB that begin with their table
_INDIRECT: Final = frozenset({"CALL", "EXEC", "EXECUTE"})  # statements that run others, whose text is elsewhere
_OF_PROCEDURES: Final = _INDIRECT | {"DO", "PERFORM"}
_INDIRECT_TABLES: Final = frozenset({"QUERY", "QUERY_TABLE", "IDENTIFIER"})  # functions with a text for a table
_BEFORE_STATEMENT: Final = frozenset({";", "BEGIN", "THEN", "ELSE", "LOOP", "DO"})
_BEFORE_EXPRESSION: Final = frozenset({TokenType.COMMA, TokenType.RECURSIVE, TokenType.WITH})
_WITH_SQLITE: Final = frozenset({"duckdb", "sqlite"})  # in SQLite, a table can be written as `[t]` or `'t'`
_WITH_HINTS: Final = frozenset({"tsql", "fabric"})
_WITH_PARTITIONS: Final = frozenset({"bigquery", "athena", "presto", "trino"})  # `t$20260301`, `"t$partitions"`


class SqlError(ValueError):
    """A text whose tables cannot be found. The message says why."""


class Table(NamedTuple):
    """The name of a table in a query.

    Attributes:
        parts: without their quotes.
        spelled: the parts whose quotes make their letter case count, as that of `"Orders"` in Postgres.
    """

    parts: tuple[str, ...]
    spelled: tuple[str, ...] = ()


class Reading(NamedTuple):
    """What a text reads.

    Attributes:
        hidden: the line and the word of the first place that can read tables without naming them, such as a CALL.
    """

    tables: frozenset[Table]
    hidden: tuple[int, str] | None = None


class NameRules(NamedTuple):
    """How a dialect compares the names of tables.

    Attributes:
        any_case: whether letter case makes no difference, except in `Table.spelled`.
        wildcards: whether `*` at the end of a name stands for any text.
        partitions: whether `$` begins the name of a part of a table.
    """

    any_case: bool
    wildcards: bool
    partitions: bool


@dataclass(slots=True)
class _Level:
    """The state between two brackets.

    Attributes:
        has_from: whether the word FROM begins a clause here.
        in_from: whether a comma is followed by another table.
        aliases: the names of the tables in the FROM clause, in lower case.
        derived: whether the brackets stand for a table. They cannot refer to the tables beside them.
        cases: the CASE expressions of the FROM clause that have not ended.
        expressions: the names of the common table expressions that are defined here, in lower case.
        defining: the name of one whose query has not ended. In that query the name still means a table.
        recursive: whether the WITH clause has RECURSIVE.
        inserting: whether an INSERT has not reached its rows yet.
    """

    has_from: bool = False
    in_from: bool = False
    aliases: set[str] = field(default_factory=set)
    derived: bool = False
    cases: int = 0
    expressions: set[str] = field(default_factory=set)
    defining: str = ""
    recursive: bool = False
    inserting: bool = False


def reading_of(text: str, dialect: str) -> Reading:
    """Return the names of the tables that a text reads. Tables that it only writes are left out.

    Args:
        text: statements, with comments. The work is in proportion to its length, which the caller limits.
        dialect: one of `sqlglot`.

    Raises:
        SqlError: a string, comment or bracket has no end, or too many brackets are in each other.
    """
    scan = _scan(text.replace(_BYTE_ORDER_MARK, " "), dialect)  # Windows' editors put one before the first word
    for line, query in scan.inner:
        inner = _scan(query, dialect)
        scan.found |= inner.found
        scan.hidden += ((line + below - 1, word) for below, word in inner.hidden)
    return Reading(frozenset(scan.found), min(scan.hidden, default=None))


@cache
def name_rules(dialect: str) -> NameRules:
    """Return how a dialect of `sqlglot` compares the names of tables."""
    bigquery = dialect == "bigquery"  # it ignores the case of all names but those of tables
    any_case = not bigquery and case_rule(dialect) != "CASE_SENSITIVE"
    return NameRules(any_case, wildcards=bigquery, partitions=dialect in _WITH_PARTITIONS)


def unknown_dialect(dialect: str) -> str | None:
    """Return a message if `sqlglot` does not know a dialect."""
    if dialect and sqlglot.Dialect.get(dialect) is not None:
        return None
    return f"there is no SQL dialect {shorten(dialect)}{nearest(dialect, sqlglot.Dialect.classes)}"


def _scan(text: str, dialect: str) -> _Scan:
    try:
        tokens = tokens_of(text, dialect)
    except (SqlglotError, RecursionError) as error:
        raise SqlError(f"cannot parse the query as {dialect}: {_first_line(error)}") from error
    scan = _Scan(text, tokens, dialect)
    scan.run()
    return scan


def _first_line(error: Exception) -> str:
    return shorten(str(error).partition("\n")[0])


class _Scan:
    """One pass over the tokens of a text.

    Attributes:
        inner: the statements that stand in strings, as in `DO $$ ... $$` and `UNLOAD ('...')`, each after its line.
        hidden: see `Reading`.
    """

    def __init__(self, text: str, tokens: Sequence[Any], dialect: str) -> None:
        self.found: set[Table] = set()
        self.inner: list[tuple[int, str]] = []
        self.hidden: list[tuple[int, str]] = []
        self._text = text
        self._tokens = tokens
        self._correlated = dialect == "bigquery"  # a FROM clause can name an array of a table before it: `t, t.items`
        self._hints = dialect in _WITH_HINTS
        self._sqlite = dialect in _WITH_SQLITE
        self._unquoted = {"UPPERCASE": str.upper, "LOWERCASE": str.lower}.get(case_rule(dialect), str)
        self._levels = [_Level()]
        self._kinds = kinds_of(tokens)

    def run(self) -> None:
        """Find all tables. Raises SqlError."""
        tokens = self._tokens
        kinds = self._kinds
        for start in [place for place, token in enumerate(tokens) if token.text.upper() in _OF_PROCEDURES]:
            self._note_statement(start)
        place = 0
        expected = False  # a table comes next
        first = True  # this token begins a query
        while place < len(tokens):
            kind = kinds[place]
            level = self._levels[-1]
            if kinds[place - 1] in _BEFORE_EXPRESSION and kind not in _OPENS:
                self._note_expression(place, level)
            if level.has_from and not (expected or level.in_from or kind in _OF_STRUCTURE):  # most tokens
                place = place + 1
                first = False
                continue
            if expected and (end := self._table_of_sqlite(place)) > place:
                place = end
                expected = False
                first = False
                continue
            if kind in _OPENS:
                self._open(place, expected=expected)
                place = place + 1
                first = True
                continue
            if expected and kind in _BEFORE_TABLE:
                place += 1
                continue
            if expected and kind not in _QUERY and (end := self._table(place)) > place:
                place = end
                expected = False
                first = False
                continue
            expected = self._expects(place, level, first=first)
            if kind in _CLOSES:
                self._close(place)
            elif kind is TokenType.SEMICOLON:
                self._end_statement()
            else:
                self._follow_clause(place, level)
            first = kind is TokenType.SEMICOLON
            place += 1
        self._end_statement()

    def _kind(self, place: int) -> TokenType | None:
        """Return the type of a token, None outside the text."""
        return self._kinds[place] if 0 <= place < len(self._kinds) else None

    def _word(self, place: int) -> str:
        """Return a token in upper case, "" for a quoted one and outside the text."""
        is_word = self._kind(place) not in (None, TokenType.IDENTIFIER, *_STRINGS)
        return str(self._tokens[place].text.upper()) if is_word else ""

    def _note_statement(self, place: int) -> None:
        """Note what the first word of a statement means, if one begins at a token."""
        word = self._word(place) if not place or self._word(place - 1) in _BEFORE_STATEMENT else ""
        body = place + 3 if self._word(place + 1) == "LANGUAGE" else place + 1
        if word == "DO" and self._kind(body) in _STRINGS:
            self._note_inner(body)
        elif word == "PERFORM":
            self._kinds[place] = TokenType.SELECT
        elif word in _INDIRECT and self._word(place + 1) not in ("WHEN", "ELSE", "END"):  # else a column in a CASE
            self._note_hidden(place)

    def _note_inner(self, place: int) -> None:
        self.inner.append((self._tokens[place - 1].line, self._tokens[place].text))

    def _note_hidden(self, place: int) -> None:
        if not self._is_ignored(place):
            self.hidden.append((self._tokens[place].line, self._word(place)))

    def _follow_clause(self, place: int, level: _Level) -> None:
        """Note what a token changes about the clause that it is in."""
        kind = self._kind(place)
        if kind is TokenType.SELECT or kind in _JOINS_QUERIES:
            level.aliases.clear()  # they belong to the query before
        if kind in _HAS_FROM:
            level.inserting = kind is TokenType.INSERT
            level.has_from = True
            level.in_from = level.in_from and kind is TokenType.WITH  # as in `unnest(x) WITH OFFSET`
        elif kind is TokenType.CASE and level.in_from:
            level.cases += 1
        elif kind is TokenType.END and level.cases:
            level.cases -= 1
        elif kind in _ENDS_FROM and not level.cases:
            level.in_from = False
        elif level.in_from and kind in _NAMES:
            self._note_alias(place, level)

    def _open(self, place: int, *, expected: bool) -> None:
        if len(self._levels) > DEPTH_MAX:
            raise SqlError(f"the query has more than {DEPTH_MAX} levels of nested brackets")
        self._levels.append(_Level(in_from=expected, derived=expected))
        if place and self._kind(place + 1) in _STRINGS and self._tokens[place - 1].text.upper() == "UNLOAD":
            self._note_inner(place + 1)

    def _close(self, place: int) -> None:
        if len(self._levels) == 1:
            line = self._tokens[place].line
            raise SqlError(f"line {line} of the query contains an unmatched closing bracket")
        self._levels.pop()
        level = self._levels[-1]
        if level.defining and self._kind(place + 1) is not TokenType.ALIAS:  # else it was the list of its columns
            level.expressions.add(level.defining)
            level.defining = ""

    def _note_expression(self, place: int, level: _Level) -> None:
        """Note the name of a common table expression, if one is defined at a token."""
        before = self._kind(place - 1)
        follows = before is TokenType.COMMA and bool(level.expressions) and self._kind(place - 2) is TokenType.R_PAREN
        if not (follows or before in (TokenType.WITH, TokenType.RECURSIVE)):
            return
        after = place + 1
        if self._kind(after) is TokenType.L_PAREN:  # its columns
            after += 2
            while self._kind(after) is TokenType.COMMA:
                after += 2
            after += 1
        if self._kind(after) is TokenType.ALIAS and self._kind(place) is not TokenType.RECURSIVE:
            words = (token.text.upper() for token in self._tokens[after + 1 : after + 2])
            if any(word in ("(", "NOT", "MATERIALIZED") for word in words):
                level.defining = self._tokens[place].text.lower()
                level.recursive = level.recursive or before is TokenType.RECURSIVE

    def _is_expression(self, name: tuple[str, ...]) -> bool:
        word = name[0].lower()
        return len(name) == 1 and any(
            word in level.expressions or (level.recursive and word == level.defining) for level in self._levels
        )

    def _end_statement(self) -> None:
        if len(self._levels) > 1:
            raise SqlError("the query has an unclosed bracket")
        self._levels = [_Level()]

    def _expects(self, place: int, level: _Level, *, first: bool) -> bool:
        """Return whether a table follows the token."""
        kind = self._kinds[place]
        if kind not in _BEFORE_SOURCE:
            return not level.has_from and self._begins_with_table(place, first=first)
        before = self._kind(place - 1)
        if kind is TokenType.FROM:
            if before in (TokenType.ALL, TokenType.DISTINCT) and self._kind(place - 2) in _JOINS_QUERIES:
                before = TokenType.UNION
            begins = level.has_from or first or before in _BEFORE_QUERY
            if before in (TokenType.DELETE, TokenType.DISTINCT) or not begins:
                return False  # `DELETE FROM x` writes x, and `x IS DISTINCT FROM y` compares
            level.has_from = level.in_from = True
            return True
        if kind in (TokenType.JOIN, TokenType.STRAIGHT_JOIN, TokenType.USING):
            level.in_from = True
            columns = self._kind(place + 1) is TokenType.L_PAREN and self._kind(place + 3) in _AFTER_COLUMN
            return kind is not TokenType.USING or not columns  # JOIN b USING (id, day)
        if kind is TokenType.COMMA:
            return level.in_from
        if before in (TokenType.L_PAREN, TokenType.COMMA, TokenType.FARROW):  # of a function: `f(TABLE x)`
            return True
        inserted = level.inserting and before not in (TokenType.INSERT, TokenType.INTO, TokenType.OVERWRITE)
        begins = first or inserted or before in _BEFORE_QUERY or before is TokenType.ALL
        return begins and self._kind(place + 1) in _NAMES  # `TABLE x` is short for `SELECT * FROM x`

    def _begins_with_table(self, place: int, *, first: bool) -> bool:
        """Return whether a word outside of a query is followed by a table that is read."""
        word = self._tokens[place].text.upper()
        if word in _WITH_TABLE:
            return first or self._kind(place - 1) is TokenType.ALIAS
        if not first:
            return word in _COPIES  # TABLE x CLONE y
        return word == "COPY" and self._is_export(place + 1)

    def _is_export(self, place: int) -> bool:
        """Return whether the table at a token has TO after it, or after its columns, as in `COPY x (a, b) TO`."""
        end = self._name(place)[1]
        if end > place and self._kind(end) is TokenType.L_PAREN:
            end += 2
            while self._kind(end) is TokenType.COMMA:
                end += 2
            end += 1
        return self._word(end) == "TO"

    def _table_of_sqlite(self, place: int) -> int:
        """Read a table in brackets or single quotes. Return the place after it, or the same if there is none."""
        if not self._sqlite:
            return place
        start, end = self._tokens[place].start, place
        if self._kind(place) is TokenType.STRING and self._tokens[place].text.isidentifier():  # else a file of DuckDB
            name = self._tokens[place].text
            end = place + 1
        elif found := _BRACKETED.match(self._text, start):
            name = found[0].replace("[", "").replace("]", "")
            while end < len(self._tokens) and self._tokens[end].start < found.end():
                end += 1
        if end > place and not (self._is_expression((name,)) or self._is_ignored(place)):
            self.found.add(Table(tuple(name.split("."))))
        return end

    def _table(self, place: int) -> int:
        """Read the name of a table that begins at a token. Return the place after it, or the same if there is none."""
        table, end = self._name(place)
        name = table.parts
        if not name:
            return place
        level = self._levels[-1]
        level.in_from = True
        following = self._kind(end)
        if following is TokenType.L_PAREN and not (self._is_hint(end + 1) or self._word(place - 1) == "COPY"):
            if self._word(place) in _INDIRECT_TABLES:
                self._note_hidden(place)
            return end  # a function
        whole = self._tokens[place].token_type is TokenType.IDENTIFIER and end == place + 1
        array = self._correlated and not whole and self._is_alias(name[0])
        if not (array or self._is_expression(name) or self._is_ignored(place) or _SYSTEM in map(str.upper, name)):
            self.found.add(table)
        if following is not TokenType.ALIAS and following not in _NAMES:  # else it has another name
            level.aliases.add(name[-1].lower())
        return end

    def _is_hint(self, place: int) -> bool:
        return self._hints and any(_HINT.fullmatch(token.text) for token in self._tokens[place : place + 1])

    def _name(self, place: int) -> tuple[Table, int]:
        """Return the name at a token, and the place after it.

        Quotes can enclose a part or the whole name. In BigQuery, a project needs none for its hyphens: the tokens of
        such a name touch each other.
        """
        pieces: list[str] = []
        spelled: list[str] = []
        end = place
        while end < len(self._tokens):
            token = self._tokens[end]
            quoted = token.token_type is TokenType.IDENTIFIER
            piece = token.text if quoted else self._text[token.start : token.end + 1]
            touches = bool(pieces) and token.start == self._tokens[end - 1].end + 1
            if pieces and not touches and piece != "." and not pieces[-1].endswith("."):
                break
            if token.token_type is TokenType.STRING or not (quoted or _WORD.fullmatch(piece)):
                break
            pieces.append(piece)
            if quoted and piece != self._unquoted(piece):
                spelled.append(piece)
            end += 1
        parts = tuple("".join(pieces).split("."))
        return (Table(parts, tuple(spelled)), end) if all(parts) else (Table(()), place)

    def _is_ignored(self, place: int) -> bool:
        """Return whether `/* @ignoreupstream */` stands before a token."""
        start = self._tokens[place - 1].end + 1 if place else 0
        return _IGNORED.search(self._text, start, self._tokens[place].start) is not None

    def _is_alias(self, name: str) -> bool:
        hidden = [*(level.derived for level in self._levels[1:]), False]  # by the brackets that are open in a level
        return any(name.lower() in level.aliases for level, no in zip(self._levels, hidden, strict=True) if not no)

    def _note_alias(self, place: int, level: _Level) -> None:
        if self._kind(place - 1) in (TokenType.ALIAS, TokenType.R_PAREN, *_NAMES):
            level.aliases.add(self._tokens[place].text.lower())
