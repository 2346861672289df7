"""The output `tables` of the task `sql`: the rows and the columns of the table that its config TABLE names."""

from __future__ import annotations

import os
import re
from typing import Final

from prime._contract import OUTPUTS_BYTES_MAX, VALUE_ROOM

from ..reporting import encode_outputs, say
from .bigquery import BigQuery
from .databases import Database, DuckDB, PostgreSQL, SQLite
from .script import Statement

COLUMNS_MAX: Final = 1001  # agents keep one less, and note that there are more
_NAME: Final = re.compile(r'(\w+|"[\w -]+")(\.(\w+|"[\w -]+")){0,2}')
_NAMES_AND_TYPES: Final = {
    PostgreSQL: "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute "
    "WHERE attrelid = to_regclass('{table}') AND attnum > 0 AND NOT attisdropped ORDER BY attnum",
    DuckDB: "SELECT column_name, column_type FROM (DESCRIBE {table})",
    SQLite: "SELECT name, type FROM pragma_table_info('{last}')",
}


def outputs_with_table(database: Database, rows: int) -> dict[str, object]:
    """Return the outputs of a load that is committed. An error of the database only costs the columns."""
    table = os.environ.get("TABLE", "").strip()
    name = os.environ.get("JOB_DESTINATION")
    if not (table and name):
        return {"rows": rows}
    columns = []
    try:
        if isinstance(database, BigQuery) and re.fullmatch(r"[\w.`-]+", table):  # project IDs contain hyphens
            columns = _columns(database, f"`{table.replace('`', '')}`")
        elif _NAME.fullmatch(table):
            columns = _columns(database, table)
    except Exception as error:  # each driver has its own, and its text could show the URL
        say(f"cannot report the columns of {table}: {type(error).__name__}")
    outputs = {"rows": rows, "tables": {name: {"rows": rows, "columns": columns}}}
    if len(encode_outputs(outputs)) > int(os.environ.get(VALUE_ROOM) or OUTPUTS_BYTES_MAX):
        say(f"cannot report the columns of {table}: set metadata.kubernetes.large_outputs")
        columns.clear()
    return outputs


def _columns(database: Database, table: str) -> list[dict[str, str]]:
    """Return the columns of a table. Of other databases only the names are known."""
    typed = _NAMES_AND_TYPES.get(type(database))
    query = (typed or "SELECT * FROM {table} WHERE 1 = 0").format(table=table, last=table.rpartition(".")[2].strip('"'))
    if (found := database.sample(Statement("TABLE", 1, query, "SELECT"), COLUMNS_MAX)) is None:
        return []
    pairs = found.rows if typed else [(name, "") for name in found.columns[:COLUMNS_MAX]]
    return [{"name": str(name), "type": str(kind)} for name, kind in pairs]
