"""What prime knows of each database. The table in docs/reference/sql.md is generated from `DIALECTS`."""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum
from typing import Final, NamedTuple

from prime._contract import WRONG_CONFIG

from ..reporting import Failure

# A quote without an end reaches to the end of the text. The database then reports it.
_STRING: Final = r"'[^']*'?"
_NAME: Final = r'"[^"]*"?'
_ESCAPED_STRING: Final = r"'(?:[^'\\]+|\\.|'')*'?"
_ESCAPED_NAME: Final = r'"(?:[^"\\]+|\\.)*"?'
_TRIPLE: Final = r"""(?P<triple>'{3}|"{3})(?:\\.|.)*?(?:(?P=triple)|\Z)"""
_BACKTICKS: Final = r"`[^`]*`?"
_BRACKETS: Final = r"\[[^\]]*\]?"
_DOLLARS: Final = r"(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?:(?P=tag)|\Z)"
_EXECUTED_COMMENT: Final = r"/\*M?!.*?\*/"
_LOCATION: Final = r"(?:\w+://|@)[^\s;,()'\"]+"  # `PUT file:///d/*.csv @stage/a//b` has no comment
_WITH_BACKSLASHES: Final = (_ESCAPED_STRING, _ESCAPED_NAME, _BACKTICKS)
_HASH_COMMENT: Final = r"(?:--|\#)[^\n]*"
_BACKSLASHES: Final = str.maketrans({"\\": r"\\", "'": r"\'", "\n": r"\n", "\r": r"\r"})


def _standard(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _backslashes(text: str) -> str:
    return f"'{text.translate(_BACKSLASHES)}'"


def _postgresql(text: str) -> str:
    """The meaning of a backslash in a plain string depends on the setting `standard_conforming_strings`."""
    return "E" + _standard(text.replace("\\", r"\\"))


def _mysql(text: str) -> str:
    """The meaning of a backslash in a plain string depends on the mode NO_BACKSLASH_ESCAPES."""
    return f"_utf8mb4 X'{text.encode().hex()}'" if "\\" in text else _standard(text)


def _sql_server(text: str) -> str:
    """The server removes a backslash at the end of a line, together with that end."""
    return "N" + _standard(re.sub(r"\\\r?\n", lambda found: f"\\{found[0]}{found[0][1:]}", text))


def _without_percent(text: str) -> str:
    """The driver turns `%%` into `%`."""
    return _backslashes(text).replace("%", r"\x25")


def _unknown(text: str) -> str:
    if "\\" in text:
        message = "sqlQuote has got a text with a backslash, and prime does not know how this database reads one"
        raise Failure(f"{message}; remove it with the function `replace`", WRONG_CONFIG)
    return _standard(text)


class Cancel(Enum):
    """How a statement is ended on the server."""

    DRIVER = "by the driver"
    SESSION = "from a second connection"
    JOB = "by its job"
    IF_DRIVER_CAN = "if the driver has `cancel`"
    NEVER = "no"


class Dialect(NamedTuple):
    """The rules of one database. Patterns of statements are matched with the start of `Statement.words`.

    Attributes:
        schemes: those of its URLs, without the name of a driver.
        tested: what prime's tests run its driver against. "" = the row follows its manual and its driver's source.
        transactions: whether a rollback through its driver undoes changes; None = unknown.
        commits: the statements that commit the open transaction.
        may_commit: the statements that run other statements, which can commit.
        quotes: patterns of strings and quoted names.
        comment: the pattern of a comment that ends with its line.
        nested_comments: whether `/* */` can contain another such comment.
        blocks: the pattern of statements whose body, between BEGIN and END, has statements of its own.
        command: the command of its client that ends statements, DELIMITER or GO.
        split: the default of the config SPLIT. It is false where variables end with the text that is sent.
        all_results: whether its drivers return the result of each query in a text.
        session: for Cancel.SESSION, the query for the id of a session, and the statement that cancels in session `{}`.
        quote: returns a text as a string of SQL.
    """

    name: str
    schemes: tuple[str, ...]
    tested: str = ""
    transactions: bool | None = True
    commits: tuple[str, ...] = ()
    may_commit: tuple[str, ...] = ()
    quotes: tuple[str, ...] = (f"[eE]{_ESCAPED_STRING}", _STRING, _NAME, _DOLLARS)
    comment: str = r"--[^\r\n]*"
    nested_comments: bool = True
    blocks: str = r"CREATE .*\bBEGIN ATOMIC$"
    command: str = ""
    split: bool = True
    all_results: bool = False
    cancel: Cancel = Cancel.DRIVER
    session: tuple[str, str] | None = None
    quote: Callable[[str], str] = _standard


REDSHIFT: Final = Dialect(
    "Redshift",
    ("redshift",),
    commits=("TRUNCATE",),
    may_commit=("CALL",),
    quotes=(_ESCAPED_STRING, _NAME, _DOLLARS),
    cancel=Cancel.SESSION,
    session=("SELECT pg_backend_pid()", "SELECT pg_cancel_backend({})"),
    quote=_backslashes,
)
MYSQL: Final = Dialect(
    "MariaDB and MySQL",
    ("mysql", "mariadb"),
    tested="real",
    commits=(
        *("CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "ANALYZE TABLE", "CHECK", "OPTIMIZE", "REPAIR"),
        *("LOCK", "FLUSH", "GRANT", "REVOKE"),
    ),
    quotes=(*_WITH_BACKSLASHES, _EXECUTED_COMMENT),
    comment=r"(?:--(?!\S)|\#)[^\n]*",  # `1--1` is a difference
    nested_comments=False,
    blocks=(
        r"(CREATE|ALTER) (OR REPLACE )?(DEFINER( \w+){0,2} )?(AGGREGATE )?(PROCEDURE|FUNCTION|TRIGGER|EVENT|PACKAGE)\b"
        r"|(BEGIN NOT|IF|CASE|FOR|LOOP|REPEAT|WHILE)\b"
    ),
    command="DELIMITER",
    all_results=True,
    cancel=Cancel.SESSION,
    session=("SELECT CONNECTION_ID()", "KILL QUERY {}"),
    quote=_mysql,
)
DIALECTS: Final = (
    Dialect("PostgreSQL", ("postgresql", "postgres"), tested="real", quote=_postgresql),
    Dialect("DuckDB", ("duckdb",), tested="real"),
    Dialect(
        "SQLite",
        ("sqlite",),
        tested="real",
        quotes=(_STRING, _NAME, _BACKTICKS, _BRACKETS),
        nested_comments=False,
        blocks=r"CREATE (TEMP\w* )?TRIGGER\b",
    ),
    MYSQL,
    REDSHIFT,
    Dialect(
        "SQL Server",
        ("mssql",),
        may_commit=("EXEC", "EXECUTE"),
        quotes=(_STRING, _NAME, _BRACKETS),
        command="GO",
        split=False,
        all_results=True,
        cancel=Cancel.IF_DRIVER_CAN,
        quote=_sql_server,
    ),
    Dialect(
        "Snowflake",
        ("snowflake",),
        tested="mock",
        commits=("CREATE", "ALTER", "DROP", "UNDROP", "COMMENT", "GRANT", "REVOKE"),
        may_commit=("CALL", "EXECUTE"),
        quotes=(_ESCAPED_STRING, _NAME, _DOLLARS, _LOCATION),
        comment=r"(?:--|//)[^\r\n]*",
        nested_comments=False,
        cancel=Cancel.SESSION,
        session=("SELECT CURRENT_SESSION()", "SELECT SYSTEM$CANCEL_ALL_QUERIES({})"),
        quote=_backslashes,
    ),
    Dialect(
        "BigQuery",
        ("bigquery",),
        tested="mock",
        transactions=False,
        quotes=(_TRIPLE, *_WITH_BACKSLASHES),
        comment=_HASH_COMMENT,
        nested_comments=False,
        split=False,
        cancel=Cancel.JOB,
        quote=_without_percent,
    ),
    Dialect("Databricks", ("databricks",), transactions=False, quotes=_WITH_BACKSLASHES, quote=_backslashes),
    Dialect(
        "ClickHouse",
        ("clickhouse", "clickhousedb"),
        tested="embedded",
        transactions=False,
        quotes=_WITH_BACKSLASHES,
        comment=r"(?:--|\#|//)[^\n]*",
        cancel=Cancel.NEVER,
        quote=_without_percent,
    ),
    Dialect("Trino", ("trino",), transactions=False, nested_comments=False),
)
OTHER: Final = Dialect("any other", (), transactions=None, cancel=Cancel.IF_DRIVER_CAN, quote=_unknown)
_BY_SCHEME: Final = {
    "hive": OTHER._replace(quotes=_WITH_BACKSLASHES, quote=_backslashes),
    "oracle": OTHER._replace(nested_comments=False, quote=_standard),
    **{scheme: dialect for dialect in DIALECTS for scheme in dialect.schemes},
}


def dialect_of(backend: str) -> Dialect:
    """Return the rules for the scheme of a URL, without the name of its driver."""
    return _BY_SCHEME.get(backend, OTHER)
