"""The guard for a `PRAGMA foreign_keys` in a transaction, where SQLite ignores it.

The query fails only if the data could differ from what the pragma asks for.
"""

from __future__ import annotations

import re
from typing import Any, Final

from prime._contract import WRONG_CONFIG

from ..reporting import Failure, warn
from .script import Statement

_PRAGMA: Final = re.compile(r"PRAGMA\s+(?:\w+\.)?foreign_keys\s*[=(]\s*['\"]?(\w+)", re.IGNORECASE)
_CHANGES_ROWS: Final = re.compile(r"\b(DELETE|UPDATE|REPLACE|DROP TABLE)\b")
_BROKEN: Final = "PRAGMA {schema}.foreign_key_check"
_WITH_ACTIONS: Final = """
    SELECT 1 FROM {schema}.sqlite_master t, pragma_foreign_key_list(t.name, {schema}) k
    WHERE t.type = 'table' AND (k.on_delete || k.on_update LIKE '%CASCADE%' OR k.on_delete || k.on_update LIKE '%SET%')
"""
_IGNORED: Final = "SQLite ignores foreign_keys in a transaction"
_CURE: Final = 'move the pragma to the top, or set TRANSACTION: "false"'


class ForeignKeys:
    """Follows the statements of one transaction."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._enforced = bool(connection.execute("PRAGMA foreign_keys").fetchone()[0])
        self._ignored: Statement | None = None  # the pragma that asks for the opposite
        self._broken: set[object] | None = None  # the rows without a parent, before the first statement after it

    def before(self, statement: Statement) -> None:
        """Take the next statement. Raises Failure if it could cascade although the query has switched that off."""
        if found := _PRAGMA.match(statement.text):
            self.end()
            self._ignored = statement if (found[1].upper() in ("1", "ON", "TRUE", "YES")) != self._enforced else None
        elif self._ignored is None or statement.verb == "PRAGMA":
            return
        elif self._enforced:
            if _CHANGES_ROWS.search(statement.words) and self._rows(_WITH_ACTIONS):
                raise self._failure(self._ignored, f"{statement.place()} could change the rows of other tables")
        elif self._broken is None:
            warn(f"warning: {self._ignored.place()}: {_IGNORED}; {_CURE}")
            self._broken = self._rows(_BROKEN)

    def end(self) -> None:
        """Raise Failure if a row has lost its parent since the query has asked for foreign keys."""
        broken, self._broken = self._broken, None
        if self._ignored and broken is not None and self._rows(_BROKEN) - broken:
            raise self._failure(self._ignored, "rows would stay without their parent")

    def _rows(self, query: str) -> set[object]:
        """Return the rows of a query for the main database and for each attached one."""
        names = [row[1].replace("'", "''") for row in self._connection.execute("PRAGMA database_list")]
        return {(name, row) for name in names for row in self._connection.execute(query.format(schema=f"'{name}'"))}

    def _failure(self, pragma: Statement, effect: str) -> Failure:
        return Failure(f"{pragma.place()}: {_IGNORED}, so {effect}; {_CURE}", WRONG_CONFIG)
