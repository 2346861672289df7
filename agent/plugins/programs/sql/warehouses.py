"""The warehouses whose drivers or transactions need more than `alchemy.Other` does. `make warehouses` tests them."""

from __future__ import annotations

import re
import uuid
from importlib import import_module
from typing import Any, Final

from ..reporting import warn
from .alchemy import Other
from .databases import WRITES, Count, drain
from .script import WHOLE, Statement
from .transaction import commits

_WITH_STATUS: Final = WRITES | {"COPY", "CREATE", "ALTER", "DROP", "TRUNCATE", "GRANT", "COMMENT", "USE", "SET"}
_COUNT_COLUMNS: Final = ("rows_loaded", "num_affected_rows")  # of Snowflake's COPY, and of Databricks


def _doubled(text: str) -> str:
    """Return a text for a driver that turns `%%` into `%`."""
    return text.replace("%%", "%%%%")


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
    """Snowflake. A procedure that writes needs a transaction or AUTOCOMMIT, and one that commits needs the latter."""

    _PROCEDURE: Final = re.compile(rf"({WHOLE} )?(CALL|EXECUTE|DECLARE|BEGIN(?! TRANSACTION| WORK)|WITH .* CALL)\b")
    _may_have_changes = False  # that are not committed; setting AUTOCOMMIT would commit them
    _doubt = ""

    def execute(self, statement: Statement) -> Count | None:
        if self._transaction and self._PROCEDURE.match(statement.words) and not self._has_autocommit_option():
            if self.is_enclosed:
                self._send("BEGIN TRANSACTION")  # it is ignored within one, and any DDL has ended the last
            elif not self._may_have_changes:
                return self._with_autocommit(statement)
        if commits(statement, self._url.dialect):
            self._may_have_changes = False
        elif statement.verb not in ("SELECT", "SHOW", "SET", "USE", "ALTER"):
            self._may_have_changes = True
        return super().execute(statement)

    def _with_autocommit(self, statement: Statement) -> Count | None:
        self._doubt = f"the procedure at {statement.place()} commits each of its statements"
        warn(f"warning: {self._doubt}; to undo them after a failure, enclose the query in BEGIN and COMMIT")
        self._send("ALTER SESSION SET AUTOCOMMIT = TRUE")
        count = super().execute(statement)
        self._send("ALTER SESSION SET AUTOCOMMIT = FALSE")
        return count

    def roll_back(self) -> str:
        return super().roll_back() or self._doubt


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


class ClickHouse(Other):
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
        if "%%" in statement.text and self._number("length('%%')") == 1:  # it depends on the driver's version
            statement = statement._replace(text=_doubled(statement.text))
        return super()._run(statement)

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
        for row in cursor.fetchall()[:1] if cursor.description else ():  # a command has it as its result
            summary = summary or dict(zip((column[0] for column in cursor.description), row, strict=False))
        rows = int(summary.get("written_rows", 0))
        return Count(rows, written=True) if rows or statement.verb == "INSERT" else None


class BigQuery(Other):
    """BigQuery. Its driver does not reveal the job of a statement that runs, so a label identifies it."""

    _LABEL: Final = "prime_attempt"

    def connect(self) -> None:
        from google.cloud.bigquery import QueryJobConfig

        super().connect()
        self._client, self._id = self._connection._client, uuid.uuid4().hex  # noqa: SLF001 - as its dialect does
        config = self._client.default_query_job_config or QueryJobConfig()
        config.labels = {**config.labels, self._LABEL: self._id}
        self._client.default_query_job_config = config

    def cancel(self) -> None:
        for state in ("running", "pending") if self._cursor is not None else ():
            for job in self._client.list_jobs(state_filter=state):
                if getattr(job, "labels", {}).get(self._LABEL) == self._id:
                    job.cancel()

    def _run(self, statement: Statement) -> Any:
        return super()._run(statement._replace(text=_doubled(statement.text)))

    def _count(self, cursor: Any, statement: Statement) -> Count | None:
        """A change can have the columns of its table, without rows."""
        if not cursor.description:
            return super()._count(cursor, statement)
        if rows := drain(cursor):
            return Count(rows, written=False)
        return Count(max(0, cursor.rowcount), written=cursor.rowcount > 0 or statement.verb in WRITES)


BY_SCHEME: Final[dict[str, type[Other]]] = {
    "bigquery": BigQuery,
    "clickhouse": ClickHouse,
    "clickhousedb": ClickHouse,
    "databricks": Databricks,
    "snowflake": Snowflake,
    "trino": Warehouse,
}
