"""The rows of Airflow 2's tables of Connections, Variables and pools (docs/design/dags.md#queries).

The scratch file gets the key of each row, and a *reference* in place of each other value. A temporary view with the
name of the table resolves the references in memory. So SQLite answers any query, and no password reaches the disk.
"""

# ruff: noqa: S608  the statements have only the names of `_TABLES`, and all values are parameters

from __future__ import annotations

import os
import re
import sqlite3
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from typing import Any, Final, NamedTuple

from prime._dag_contract import CONNECTION, VARIABLE, secret_name

from .listing import DEFAULT_POOL, Listing
from .queries import caller_of

_REFERENCE: Final = "prime-given:"  # then the table, the column and the name of the row, with colons between
_RESOLVE: Final = "prime_value"  # the function of SQL that does this
_OFFERED: Final = "prime_offered"  # the table of the rows that the file has got. A deleted one does not come back


class _Table(NamedTuple):
    """One of the tables. values: the columns with a reference. flags: those that are false. prefix: of its secrets."""

    name: str
    key: str
    values: tuple[str, ...]
    flags: tuple[str, ...]
    prefix: str


_CONNECTIONS: Final = _Table(
    "connection",
    "conn_id",
    ("description", "conn_type", "host", "schema", "login", "password", "port", "extra"),
    ("is_encrypted", "is_extra_encrypted"),
    CONNECTION,
)
_VARIABLES: Final = _Table("variable", "key", ("description", "val"), ("is_encrypted",), VARIABLE)
_POOLS: Final = _Table("slot_pool", "pool", ("description", "slots"), ("include_deferred",), "")
_TABLES: Final = {table.name: table for table in (_CONNECTIONS, _VARIABLES, _POOLS)}
_NAMED: Final = re.compile(rf"(?i)\b({'|'.join(_TABLES)})\b")
_WRITTEN: Final = re.compile(rf'(?i)\b(update(?:\s+or\s+\w+)?|delete\s+from|into)\s+("?(?:{"|".join(_TABLES)})\b)')
_QUALIFIED: Final = re.compile(
    "|".join(rf'(?<![\w.]){table.name}\."?{column}\b"?' for table in _TABLES.values() for column in table.values)
)


class Source(NamedTuple):
    """From where a process has the rows.

    Attributes:
        listing: returns what there is now.
        variable: returns the value of a Variable.
        note: gets each Connection that is read, as `home.Note`.
        warn: reports a text. refuse: fails the task with a reason, or warns of it and returns.
    """

    listing: Callable[[], Listing]
    variable: Callable[[str], str | None]
    note: Callable[[str, str, str | None], object]
    warn: Callable[[str], object]
    refuse: Callable[[str], object]


class GivenRows:
    """The listener that completes the three tables before a statement of the project names one."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._environment = {name: text for name, text in os.environ.items() if name.startswith(CONNECTION)}
        self._keys: dict[tuple[str, str], str] = {}  # by table and name of a row
        self._pools: dict[str, int] = {}
        self._connections: dict[str, Any] = {}  # Airflow's objects, by the names of their secrets

    def listen(self) -> None:
        """Look at all statements from now on."""
        import sqlalchemy
        from airflow import settings

        sqlalchemy.event.listen(settings.engine, "before_cursor_execute", self._before, retval=True)

    def _before(
        self, connection: Any, cursor: Any, text: str, values: Any, context: Any, _many: object
    ) -> tuple[str, Any]:
        tables = {_TABLES[name.lower()] for name in _NAMED.findall(text)}
        if not tables:
            return text, values
        database = cursor.connection
        if not connection.info.get(_RESOLVE):
            connection.info[_RESOLVE] = True
            database.create_function(_RESOLVE, 1, self._resolved)
            database.execute("PRAGMA temp_store=MEMORY")  # a large sort would write the values to a file
        caller = caller_of(sys._getframe(1))  # noqa: SLF001  documented
        for table in tables:
            database.execute(_view(table))
            if caller.is_of_project and not caller.is_of_hook:  # a hook has looked at the secrets already
                self._complete(database, table, _texts_in(text, values))
        if written := _WRITTEN.search(text):  # a view cannot be written
            if caller.is_of_project and context.is_text:
                self._warn_of_raw_write(_TABLES[written[2].strip('"').lower()])
            text = _QUALIFIED.sub(rf"{_RESOLVE}(\g<0>)", _WRITTEN.sub(r"\1 main.\2", text))
        return text, values

    def _warn_of_raw_write(self, table: _Table) -> None:
        """Warn that raw SQL can miss rows, because an unqualified column holds a reference instead of its value."""
        if table is not _POOLS:  # `warn_of_changes` reports these
            self._source.warn(
                f"raw SQL writes to Airflow's table {table.name}, and can miss rows if it filters on anything but "
                f"{table.key}; use Airflow's {table.name.title()} class or `prime secret set`"
            )

    def _complete(self, database: sqlite3.Connection, table: _Table, texts: set[str]) -> None:
        """Bring a table up to date. It uses the connection of the query, because that can hold SQLite's lock."""
        was_writing = database.in_transaction
        try:
            offered = _offered(database, table)
            wanted = self._wanted(table, offered, texts)
            if wanted != offered:
                _offer(database, table, offered, wanted)
            if not was_writing:
                database.commit()
        except sqlite3.OperationalError as error:  # as when another connection of the task has the lock
            self._source.refuse(f"prime cannot copy the rows of the table {table.name} for a query: {error}")
        else:
            self._keys |= {(table.name, name): key for name, key in wanted.items()}

    def _wanted(self, table: _Table, offered: Mapping[str, str], texts: set[str]) -> dict[str, str]:
        """Return the key of each row by its name. texts: those of the statement.

        The secret AIRFLOW_CONN_MY_DB serves `my-db` too. If no id is stored with it, its row gets the queried id.
        """
        listing = self._source.listing()
        if table is _POOLS:
            if listing["pools"] is None:
                self._source.refuse("prime cannot answer a query of pools here")
            self._pools = {DEFAULT_POOL: _default_slots(), **(listing["pools"] or {})}
            return {name: name for name in self._pools}
        asked = {secret_name(table.prefix, text): text for text in sorted(texts) if "%" not in text}
        known = {name: key for name, key in listing["keys"].items() if name.startswith(table.prefix)}
        return {
            name: key or asked.get(name) or offered.get(name) or name.removeprefix(table.prefix).lower()
            for name, key in known.items()
        }

    def _resolved(self, stored: Any) -> Any:
        """Return the value for which a field of the file stands."""
        if not _is_reference(stored):
            return stored
        table, column, name = stored.removeprefix(_REFERENCE).split(":", 2)
        key = self._keys.get((table, name), name)
        if table == _CONNECTIONS.name:
            return getattr(self._connection(name, key), column, None)
        if column == "description":  # a secret has none
            return None
        return self._source.variable(key) if table == _VARIABLES.name else self._pools.get(name)

    def _connection(self, name: str, conn_id: str) -> Any:
        """Return Airflow's object for a secret; None if that is no Connection."""
        from airflow.models import Connection

        if name not in self._connections:
            text = self._environment.get(name, "")
            self._source.note(CONNECTION, conn_id, text)
            try:
                is_json = text.strip().startswith("{")
                found = Connection.from_json(text, conn_id) if is_json else Connection(conn_id, uri=text)
            except Exception as error:  # its text can quote the password
                self._source.warn(f"the secret {name} is no valid Connection ({type(error).__name__}); set it again")
                found = None
            self._connections[name] = found
        return self._connections[name]

    def warn_of_changes(self, file: str) -> None:
        """Report the changes that end with this task, although Airflow would have kept them."""
        if not self._keys:
            return
        with closing(sqlite3.connect(file)) as database:
            for conn_id in self._changed(database, _CONNECTIONS):
                why = "hooks and later tasks still read its secret"
                cure = f"change it with `prime secret set {secret_name(CONNECTION, conn_id)}`"
                self._source.warn(f"the task has changed or deleted the Connection {conn_id}, but {why}; {cure}")
            for key in {*_offered(database, _VARIABLES).values()} - _keys_in(database, _VARIABLES):
                self._source.warn(f"the task has deleted the row of the Variable {key} in vain; use Variable.delete")
            added_pools = _keys_in(database, _POOLS) - self._pools.keys()
            for pool in sorted({*self._changed(database, _POOLS), *added_pools}):
                cure = f"use `prime pool set`, or pool.{pool} in project.config"
                self._source.warn(f"the task has written the pool {pool}, which has no effect; {cure}")

    def _changed(self, database: sqlite3.Connection, table: _Table) -> Iterator[str]:
        """Yield the keys of the given rows that are gone, or have another value now."""
        columns = [column for column in table.values if column != "description"]
        select = f"SELECT {', '.join(columns)} FROM {table.name} WHERE {table.key} = ?"
        for name, key in _offered(database, table).items():
            row = database.execute(select, [key]).fetchone()
            given = tuple(_reference(table, column, name) for column in columns)
            if row == given:
                continue
            if row is None or [*map(self._resolved, row)] != [*map(self._resolved, given)]:
                yield key


def written_variables(file: str) -> list[str]:
    """Return the keys of the Variables whose rows have got a value from the task, or from a process of it."""
    with closing(sqlite3.connect(file)) as database:
        return [key for key, value in database.execute("SELECT key, val FROM variable") if not _is_reference(value)]


def _default_slots() -> int:
    """Return the slots that Airflow gives its default pool. Its -1 for "unlimited" would mislead a DAG's arithmetic."""
    from airflow.configuration import conf

    return int(conf.get("core", "default_pool_task_slot_count"))


def _reference(table: _Table, column: str, name: str) -> str:
    return f"{_REFERENCE}{table.name}:{column}:{name}"


def _is_reference(stored: object) -> bool:
    return isinstance(stored, str) and stored.startswith(_REFERENCE)


def _view(table: _Table) -> str:
    values = (f"{_RESOLVE}({column}) AS {column}" for column in table.values)
    columns = ", ".join(("id", table.key, *table.flags, *values))
    return f"CREATE TEMP VIEW IF NOT EXISTS {table.name} AS SELECT {columns} FROM main.{table.name}"


def _texts_in(statement: str, values: Any) -> set[str]:
    """Return the texts among the parameters and the literals of a statement."""
    bound = values.values() if isinstance(values, Mapping) else values or ()
    return {*re.findall(r"'([^']+)'", statement), *(one for one in bound if isinstance(one, str))}


def _keys_in(database: sqlite3.Connection, table: _Table) -> set[str]:
    return {key for (key,) in database.execute(f"SELECT {table.key} FROM main.{table.name}")}


def _offered(database: sqlite3.Connection, table: _Table) -> dict[str, str]:
    """Return the key of each row that a table has got, by its name."""
    if database.execute("SELECT 1 FROM sqlite_master WHERE name = ?", [_OFFERED]).fetchone() is None:
        return {}
    return dict(database.execute(f"SELECT name, key FROM {_OFFERED} WHERE kind = ?", [table.name]))


def _offer(database: sqlite3.Connection, table: _Table, offered: Mapping[str, str], wanted: Mapping[str, str]) -> None:
    """Add, rename and remove given rows. A row that the task adds replaces the given one with its key."""
    own = f"main.{table.name}"
    columns = (table.key, *table.values, *table.flags)
    insert = f"INSERT OR IGNORE INTO {own} ({', '.join(columns)}) VALUES ({', '.join('?' * len(columns))})"
    database.execute(f"CREATE TABLE IF NOT EXISTS {_OFFERED} (kind, name, key)")
    database.execute(
        f"CREATE TRIGGER IF NOT EXISTS main.prime_{table.name} BEFORE INSERT ON {table.name} BEGIN "
        f"DELETE FROM {table.name} WHERE {table.key} = NEW.{table.key} AND description LIKE '{_REFERENCE}%'; END"
    )
    for name in sorted({*offered, *wanted}):
        identity = _reference(table, "description", name)
        if name not in wanted:
            database.execute(f"DELETE FROM {own} WHERE description = ?", [identity])
        elif name not in offered:
            references = (_reference(table, column, name) for column in table.values)
            database.execute(insert, [wanted[name], *references, *(False for _flag in table.flags)])
        elif wanted[name] != offered[name]:
            rename = f"UPDATE OR IGNORE {own} SET {table.key} = ? WHERE description = ?"
            database.execute(rename, [wanted[name], identity])
    database.execute(f"DELETE FROM {_OFFERED} WHERE kind = ?", [table.name])
    rows = [(table.name, name, key) for name, key in wanted.items()]
    database.executemany(f"INSERT INTO {_OFFERED} VALUES (?, ?, ?)", rows)
