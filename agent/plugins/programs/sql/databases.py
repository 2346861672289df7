"""Connections of the task `sql`. Each imports its driver when it is opened. `alchemy.py` has the other databases.

PostgreSQL, DuckDB and SQLite are used without SQLAlchemy, whose import takes longer than most loads. No statement has
parameters, so no driver gives `%`, `?` or `:1` a meaning.
"""

from __future__ import annotations

import os
import re
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

from prime._contract import WRONG_CONFIG

from .. import environment
from ..file_locks import when_unlocked
from ..reporting import Failure, masked, say
from .foreign_keys import check_foreign_keys
from .script import Statement
from .transaction import early_pragmas
from .url import Url, malformed

_BATCH_ROWS: Final = 10_000
_ADDRESS: Final = re.compile(r" at 0x\w+")
WRITES: Final = frozenset({"INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE"})


class Count(NamedTuple):
    """The rows that a statement has written or returned."""

    rows: int
    written: bool


class Sample(NamedTuple):
    """The first rows of a query."""

    columns: Sequence[str]
    rows: Sequence[Sequence[object]]


class Result(NamedTuple):
    """All rows of a query, which are fetched while they are read.

    Attributes:
        columns: returns the name and the type of each column. Call it after the last row.
    """

    rows: Iterable[Sequence[object]]
    columns: Callable[[], list[tuple[str, str]]]


class Explanation(NamedTuple):
    """An error of a database.

    Attributes:
        details: further lines.
        offset: the character of the statement at which the error is, 0 if unknown.
    """

    message: str
    details: str = ""
    offset: int = 0


class Database(ABC):
    """A connection. One thread uses it, and another one may call `cancel`."""

    def __init__(self, url: Url, stop: threading.Event, *, transaction: bool) -> None:
        self._url = url
        self._stop = stop
        self._transaction = transaction
        self._connection: Any = None

    @abstractmethod
    def connect(self) -> None:
        """Open the connection. Raises Failure, and the errors of the driver, as all other methods do."""

    def check_statements(self, statements: Iterable[Statement]) -> None:  # noqa: B027 - most drivers change no text
        """Raise Failure if the driver or the database could misread a statement. None of them has run yet."""

    def begin(self) -> None:
        """Begin the transaction."""
        self._connection.execute("BEGIN")

    def before_transaction(self, statements: Sequence[Statement]) -> list[Statement]:  # noqa: ARG002
        """Return the statements of a script that must run before `begin`. It needs no connection."""
        return []

    @abstractmethod
    def execute(self, statement: Statement) -> Count | None:
        """Run a statement to its end. Return None if the database reports no number of rows."""

    def sample(self, statement: Statement, rows: int) -> Sample | None:
        """Return the first rows of a query, or None for a statement that is no query."""
        return sample_of(self._connection.execute(statement.text), rows)

    def result(self, query: Statement) -> Result:
        """Return all rows of a query, as exactly as the driver can."""
        return result_of(self._connection.execute(query.text))

    def commit(self) -> None:
        """Commit the transaction, if one is open."""
        self._connection.commit()

    def commit_statement(self) -> None:  # noqa: B027 - most drivers do it by themselves
        """Commit the last statement, which has run outside of any transaction."""

    def roll_back(self) -> str:
        """Undo the transaction, here or in `close`. Return why changes may stay all the same, else ""."""
        return ""

    def cancel(self) -> None:
        """Ask the database to end the statement that runs."""
        if self._connection is not None:
            self._connection.interrupt()

    def close(self) -> None:
        """Close the connection, which rolls back an open transaction."""
        if self._connection is not None:
            self._connection.close()

    def explain(self, error: Exception, statement: Statement | None) -> Explanation:  # noqa: ARG002
        """Return the parts of an error."""
        return Explanation(str(error).strip() or type(error).__name__)


def window_ends() -> str:
    """Return a pattern for the values of `.DSTART` and `.DEND`."""
    return f"(?:{'|'.join(re.escape(os.environ[name]) for name in ('DSTART', 'DEND') if name in os.environ) or '(?!)'})"


def _window_comparison(text: str) -> re.Match[str] | None:
    """Return the first comparison with the bare value of `.DSTART` or `.DEND`, outside of comments and strings."""
    ends = window_ends()
    comparison = rf"(?:[<>]=?|BETWEEN)\s*'{ends}'|'{ends}'\s*(?:[<>]|BETWEEN)"
    skipped = r"--[^\n]*|/\*.*?\*/|'[^']*'|\"[^\"]*\""
    found = re.finditer(f"({comparison})|{skipped}", text, re.IGNORECASE | re.DOTALL)
    return next((match for match in found if match[1]), None)


def sample_of(cursor: Any, rows: int) -> Sample | None:
    """Return the first rows of a cursor's result, None if it has none."""
    if not cursor.description:
        return None
    return Sample([column[0] for column in cursor.description], cursor.fetchmany(rows))


def result_of(cursor: Any) -> Result:
    """Return the result of a cursor that has run a query."""
    columns = _columns_of(cursor)
    return Result(_rows_of(cursor), lambda: columns)


def _rows_of(cursor: Any) -> Iterator[Sequence[object]]:
    while batch := cursor.fetchmany(_BATCH_ROWS):
        yield from batch


def _columns_of(cursor: Any) -> list[tuple[str, str]]:
    """Return the names and types in the description of a cursor. The text of some drivers' types has an address."""
    columns = cursor.description or ()
    return [(str(column[0]), _ADDRESS.sub("", str(column[1]))) for column in columns]


def drain(cursor: Any) -> int:
    """Read all rows, and return their number. Some databases compute a row only when it is read."""
    rows = 0
    while batch := cursor.fetchmany(_BATCH_ROWS):
        rows += len(batch)
    return rows


class PostgreSQL(Database):
    """PostgreSQL through psycopg."""

    # A killed client cannot cancel. With these settings the server notices that it is gone, also with its host.
    _WATCH_CLIENT: Final = (
        "client_connection_check_interval = 1000",
        "tcp_keepalives_idle = 30",
        "tcp_keepalives_interval = 10",
        "tcp_keepalives_count = 3",
    )

    def connect(self) -> None:
        import psycopg

        try:
            options: dict[str, Any] = psycopg.conninfo.conninfo_to_dict(f"postgresql://{self._url.rest}")
        except (psycopg.Error, UnicodeError):
            raise malformed(self._url) from None
        name = " ".join(filter(None, ("prime", os.environ.get("JOB_NAME"), os.environ.get("PRIME_RUN_ID"))))
        options = {"fallback_application_name": name, "client_encoding": "utf8", **options, **self._url.arguments}
        self._connection = psycopg.connect(autocommit=True, prepare_threshold=None, **options)
        self._connection.add_notice_handler(
            lambda notice: say(masked(f"{notice.severity}: {notice.message_primary}", self._url.secrets()))
        )
        if not self._transaction:
            self._watch_client("SET")

    def begin(self) -> None:
        super().begin()
        if not self._watch_client("SET LOCAL"):  # LOCAL: a pooler gives the session to other clients afterwards
            self._connection.execute("ROLLBACK")
            super().begin()

    def _watch_client(self, command: str) -> bool:
        """Return whether the server has taken the settings. Versions before 14 and some platforms do not."""
        import psycopg

        try:
            self._connection.execute("; ".join(f"{command} {setting}" for setting in self._WATCH_CLIENT))
        except psycopg.Error:
            if self._connection.broken:
                raise
            say("this server rejects client_connection_check_interval, so a killed task's statement keeps running")
            return False
        return True

    def execute(self, statement: Statement) -> Count | None:
        cursor = self._connection.execute(statement.text)
        if cursor.rowcount < 0:
            return None
        return Count(cursor.rowcount, cursor.description is None or cursor.statusmessage.split()[0] in WRITES)

    def sample(self, statement: Statement, rows: int) -> Sample | None:
        import psycopg

        cursor = self._connection.cursor()
        try:
            with closing(cursor.stream(statement.text)) as stream:  # `execute` would load all rows into memory
                found = list(islice(stream, rows))
                return Sample([column.name for column in cursor.description or ()], found)
        except psycopg.ProgrammingError as error:
            if error.sqlstate is None:  # not from the server: the statement has no result
                return None
            raise

    def result(self, query: Statement) -> Result:
        """Return the values as the server's texts. Python's types would round the numbers in JSON, for example."""
        import psycopg
        from psycopg.types.string import TextLoader

        cursor = self._connection.cursor()
        for kind in psycopg.postgres.types:
            cursor.adapters.register_loader(kind.oid, TextLoader)
            cursor.adapters.register_loader(kind.array_oid, TextLoader)
        batch_rows = _BATCH_ROWS if psycopg.capabilities.has_stream_chunked() else 1
        return Result(cursor.stream(query.text, size=batch_rows), lambda: _columns_of(cursor))

    def cancel(self) -> None:
        if self._connection is not None:
            self._connection.cancel_safe(timeout=2)

    def explain(self, error: Exception, statement: Statement | None) -> Explanation:
        found = getattr(error, "diag", None)
        if found is None or not found.message_primary:
            return super().explain(error, statement)
        details = str(error).partition(found.message_primary)[2].strip("\n")
        return Explanation(found.message_primary, details, int(found.statement_position or 1) - 1)


class DuckDB(Database):
    """DuckDB. Only one process at a time can open a file for writing."""

    _ATTACH_FILE: Final = re.compile(  # another kind of database can need a secret that the transaction has created
        r"ATTACH\s[\w\s]*'(?!\w+:|:)((?:[^']|'')+)'(?!.*\b(?:TYPE|SECRET)\b(?!\s+'?duckdb))", re.IGNORECASE | re.DOTALL
    )
    _INEXACT_TYPE: Final = re.compile(r"_NS\b|INTERVAL|UNION|VARIANT")
    _can_wait = False

    def connect(self) -> None:
        import duckdb

        path = self._url.path()
        options = self._url.options | self._url.arguments
        self._connection = when_unlocked(lambda: duckdb.connect(path, config=options), path, self._stop)
        release = tuple(map(int, re.findall(r"\d+", duckdb.__version__)[:2]))
        self._can_wait = release >= (1, 4) or not self._transaction  # before, a transaction saw only its own ATTACH

    def execute(self, statement: Statement) -> Count | None:
        if self._can_wait and (file := self._ATTACH_FILE.match(statement.text)):
            with closing(self._connection.cursor()) as beside:  # an error would abort the script's transaction
                when_unlocked(lambda: beside.execute(statement.text), masked(file[1], self._url.secrets()), self._stop)
            return None
        cursor = self._connection.execute(statement.text)
        columns = [column[0] for column in cursor.description or ()]
        if columns == ["Count"] and not self._is_query(statement):
            row = cursor.fetchone()
            return Count(row[0], written=True) if row else None
        return None if columns in ([], ["Success"]) else Count(drain(cursor), statement.verb in WRITES)

    def sample(self, statement: Statement, rows: int) -> Sample | None:
        return super().sample(statement, rows) if self._is_query(statement) else None

    def result(self, query: Statement) -> Result:
        """Return the values also as texts if Python's types lose a difference, such as nanoseconds."""
        text = query.text
        relation = self._connection.sql(text)  # which does not run it
        columns = [(name, str(kind)) for name, kind in zip(relation.columns, relation.types, strict=True)]
        if any(self._INEXACT_TYPE.search(kind) for _name, kind in columns):
            text = f"SELECT *, COLUMNS(*)::VARCHAR FROM ({text}\n)"  # noqa: S608 - the user's SQL
        return Result(_rows_of(self._connection.execute(text)), lambda: columns)

    def _is_query(self, statement: Statement) -> bool:
        """DuckDB returns a table for every statement, so the result does not show this."""
        if statement.verb == "WITH":
            return bool(self._connection.extract_statements(statement.text)[-1].type.name == "SELECT")
        return statement.verb in ("SELECT", "FROM", "VALUES", "TABLE", "PIVOT", "UNPIVOT", "CALL")

    def explain(self, error: Exception, statement: Statement | None) -> Explanation:
        message, _, details = super().explain(error, statement).message.partition("\n")
        line = re.search(r"^LINE (\d+):", details, re.MULTILINE)
        before = statement.text.split("\n")[: int(line[1]) - 1] if line and statement else []
        return Explanation(message, details.strip("\n"), sum(len(text) + 1 for text in before))


class SQLite(Database):
    """SQLite. The module's own handling of transactions is off, because it leaves out CREATE and DROP."""

    _WAIT_FOR_LOCKS: Final = "PRAGMA busy_timeout = 2000000000"  # ms; the attempt's timeout ends the wait
    _CREATE_AS: Final = re.compile(r"CREATE\s+(?:TEMP\w*\s+)?TABLE\s+((?:\"[^\"]*\"|[\w.])+)\s+AS\b", re.IGNORECASE)

    def connect(self) -> None:
        import sqlite3

        uri = f"file:{quote(self._url.path())}?{urlencode(self._url.options | self._url.arguments)}"
        self._connection = sqlite3.connect(uri, uri=True, isolation_level=None)
        self._connection.text_factory = lambda data: data.decode(errors="replace")
        self._connection.execute(self._WAIT_FOR_LOCKS)

    def begin(self) -> None:
        # IMMEDIATE: of two transactions that first read and then write, one would fail without waiting.
        self._connection.execute("PRAGMA busy_timeout = 0")
        when_unlocked(lambda: self._connection.execute("BEGIN IMMEDIATE"), self._url.path(), self._stop)
        self._connection.execute(self._WAIT_FOR_LOCKS)

    def check_statements(self, statements: Iterable[Statement]) -> None:
        if environment.allows("text_timestamps"):
            return
        for statement in statements:
            if compared := _window_comparison(statement.text):
                cause = "SQLite compares .DSTART and .DEND as text, and their T sorts after the space in its timestamps"
                cure = "wrap both sides in datetime(), as in datetime(at) >= datetime('{{ .DSTART }}')"
                place = statement.place(compared.start())
                raise Failure(f"{place}: {cause}; {cure} [allow: text_timestamps]", WRONG_CONFIG)

    def before_transaction(self, statements: Sequence[Statement]) -> list[Statement]:
        early = early_pragmas(statements)
        check_foreign_keys(statements, early)
        return early

    def roll_back(self) -> str:
        mode = self._connection.execute("PRAGMA journal_mode").fetchone()[0]
        return "journal_mode is OFF" if mode == "off" else ""

    def execute(self, statement: Statement) -> Count | None:
        cursor = self._connection.execute(statement.text)
        returned = drain(cursor)
        if statement.verb in WRITES or (statement.verb == "WITH" and not cursor.description):
            return Count(self._number("SELECT changes()"), written=True)
        if created := self._CREATE_AS.match(statement.text):
            return Count(self._number(f"SELECT count(*) FROM {created[1]}"), written=True)  # noqa: S608 - the user's SQL
        return Count(returned, written=False) if cursor.description else None

    def result(self, query: Statement) -> Result:
        self._connection.text_factory = lambda data: data.decode(errors="surrogateescape")
        return super().result(query)

    def _number(self, query: str) -> int:
        return int(self._connection.execute(query).fetchone()[0])
