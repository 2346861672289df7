"""The warehouses whose drivers or transactions need more than `alchemy.Other` does. `make warehouses` tests them."""

from __future__ import annotations

import re
from importlib import import_module
from typing import Any, Final

from ..reporting import warn
from .alchemy import Other
from .bigquery import BigQuery
from .databases import WRITES, Count
from .percent import DoubledPercent
from .script import WHOLE, Statement

_WITH_STATUS: Final = WRITES | {"COPY", "CREATE", "ALTER", "DROP", "TRUNCATE", "GRANT", "COMMENT", "USE", "SET"}
_COUNT_COLUMNS: Final = ("rows_loaded", "num_affected_rows")  # of Snowflake's COPY, and of Databricks


class Warehouse(Other):
    """A database that responds to a change with a result, which has a status instead of the changed rows."""

    def _count(self, cursor: Any, statement: Statement) -> Count | None:
        verb = statement.words.removeprefix(f"{WHOLE} ").partition(" ")[0]
        if verb not in _WITH_STATUS or not cursor.description:
            return super()._count(cursor, statement)
        rows = cursor.fetchall()  # Trino has the count only after that
        for position, column in enumerate(cursor.description):
            if column[0].lower() in _COUNT_COLUMNS and rows:
                return Count(sum(int(row[position] or 0) for row in rows), written=True)
        has_count = verb in WRITES or cursor.description[0][0] == "rows"  # Trino's CREATE TABLE AS
        return Count(cursor.rowcount, written=True) if has_count and cursor.rowcount not in (None, -1) else None


class Snowflake(Warehouse):
    """Snowflake, without AUTOCOMMIT. A procedure that commits must be called outside of a transaction.

    One that writes and does not commit needs a transaction, and the server rolls it back otherwise. So the first call
    has no BEGIN. It is repeated with one only if the procedure's code shows that the rollback was complete.
    """

    _ROLLED_BACK: Final = 90232
    _NAME: Final = r'(?:[\w$]+|"[^"]+")'
    _CALL: Final = re.compile(rf"\s*CALL\s+(?:({_NAME}\.){_NAME}?\.|{_NAME}\.)?({_NAME})\s*\([^;]*[;\s]*", re.I)
    _BLOCK: Final = re.compile(r"\s*(?:EXECUTE\s+IMMEDIATE\s*(?=\$\$)|(?=DECLARE\b|BEGIN\b))", re.I)
    _LASTING: Final = r"COMMIT|PUT|REMOVE|RM|SYSTEM\$\w+|INTO(?=\s*['@])"  # beside DDL and further procedures

    def _run(self, statement: Statement) -> Any:
        try:
            return super()._run(statement)
        except self._engine.dialect.loaded_dbapi.Error as error:
            is_undone = self._transaction and error.errno == self._ROLLED_BACK and self._only_changes_rows(statement)
            if not is_undone or self._stop.is_set():
                raise
        what = "the procedure has no COMMIT and was rolled back, so it runs again in the task's transaction"
        warn(f'warning: {statement.place()}: {what}; to run it once, add that COMMIT or set TRANSACTION: "false"')
        self._send("BEGIN TRANSACTION")
        return super()._run(statement)

    def _only_changes_rows(self, statement: Statement) -> bool:
        """Return whether the code of a procedure or a block is known, and has nothing that outlasts a rollback."""
        words = "|".join((self._LASTING, *self._url.dialect.commits, *self._url.dialect.may_commit))
        codes = self._codes(statement.text)
        return bool(codes) and all(code and not re.search(rf"(?i)\b({words})\b", code) for code in codes)

    def _codes(self, text: str) -> list[str | None]:
        """Return a block, or the code of each procedure with the called name. None = it is hidden, or not in SQL."""
        if block := self._BLOCK.match(text):
            return [text[block.end() :]]
        if not (call := self._CALL.fullmatch(text)):
            return []
        name = self._url.dialect.quote(call[2].strip('"') if call[2].startswith('"') else call[2].upper())
        code = "IFF(procedure_language = 'SQL', procedure_definition, NULL)"
        query = f"SELECT {code} FROM {call[1] or ''}information_schema.procedures WHERE procedure_name = {name}"  # noqa: S608
        try:
            return [row[0] for row in self._send(query).fetchall()]
        except self._engine.dialect.loaded_dbapi.Error:  # the task reports the error of the call
            return []


class Databricks(Warehouse):
    """Databricks. Its driver takes a service principal only as a function."""

    def _arguments(self, url: Any) -> dict[str, Any]:
        arguments = super()._arguments(url)
        if "oauth_client_secret" not in arguments or arguments.get("use_kernel"):
            return arguments

        config = import_module("databricks.sdk.core").Config(
            host=f"https://{arguments.get('server_hostname', url.host)}",
            auth_type="oauth-m2m",
            client_id=arguments.pop("oauth_client_id", None),
            client_secret=arguments.pop("oauth_client_secret"),
        )
        return arguments | {"credentials_provider": lambda: config.authenticate}


class ClickHouse(DoubledPercent):
    """ClickHouse, through clickhouse-connect or clickhouse-sqlalchemy."""

    _SYNC: Final = "mutations_sync"
    _TIMEOUT: Final = "send_receive_timeout"

    def _arguments(self, url: Any) -> dict[str, Any]:
        """clickhouse-connect would give up on a mutation after five minutes."""
        is_default = self._url.backend == "clickhousedb" and self._TIMEOUT not in self._url.options
        return ({self._TIMEOUT: 86_400} if is_default else {}) | super()._arguments(url)

    def _run(self, statement: Statement) -> Any:
        if statement.words.removeprefix(f"{WHOLE} ").startswith("ALTER"):
            self._wait_for_mutations()
        return super()._run(self._for_driver(statement))

    def _converts_percent(self) -> bool:
        return self._number("length('%%')") == 1

    def _number(self, expression: str) -> int:
        return int(self._send(f"SELECT {expression}").fetchall()[0][0])

    def _wait_for_mutations(self) -> None:
        """By default the server updates and deletes in the background, and reports no error."""
        if self._SYNC in self._url.options or self._number(f"getSetting('{self._SYNC}')"):
            return
        if hasattr(self._connection, "client"):  # over HTTP, the next request may not be in the session of a SET
            self._connection.client.set_client_setting(self._SYNC, 1)
        elif hasattr(getattr(self._connection, "transport", None), "ch_settings"):
            self._connection.transport.ch_settings[self._SYNC] = 1
        else:
            self._send(f"SET {self._SYNC} = 1")

    def _count(self, cursor: Any, statement: Statement) -> Count | None:
        if statement.verb not in _WITH_STATUS or not (summaries := getattr(cursor, "summary", None)):
            return super()._count(cursor, statement)
        summary = summaries[-1]
        if cursor.description:
            for row in cursor.fetchall()[:1]:  # a command has it as its result
                summary = summary or dict(zip((column[0] for column in cursor.description), row, strict=False))
        rows = int(summary.get("written_rows", 0))
        return Count(rows, written=True) if rows or statement.verb == "INSERT" else None


BY_SCHEME: Final[dict[str, type[Other]]] = {
    "bigquery": BigQuery,
    "clickhouse": ClickHouse,
    "clickhousedb": ClickHouse,
    "databricks": Databricks,
    "snowflake": Snowflake,
    "trino": Warehouse,
}
