"""The guard for a `PRAGMA foreign_keys` in a transaction, where SQLite ignores it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from prime._contract import WRONG_CONFIG

from ..reporting import Failure
from .script import Statement

_PRAGMA: Final = re.compile(r"PRAGMA\s+(?:\w+\.)?foreign_keys\s*[=(]\s*['\"]?(\w+)", re.IGNORECASE)


def check_foreign_keys(statements: Sequence[Statement], early: Sequence[Statement]) -> None:
    """Raise Failure if a statement would not get the setting that the pragma before it asks for.

    early: the pragmas that run before the transaction. A pragma that only restores the setting at the end is harmless.
    """
    settings = [setting for setting in map(_setting, early) if setting is not None]
    is_enforced = settings[-1] if settings else False
    early_ids = set(map(id, early))  # two statements of one line can be equal
    ignored: Statement | None = None
    for statement in statements:
        if id(statement) in early_ids:
            continue
        if (setting := _setting(statement)) is not None:
            ignored = statement if setting != is_enforced else None
        elif ignored is not None and statement.verb != "PRAGMA":
            cause = "SQLite ignores foreign_keys in a transaction, so no statement was run"
            cure = 'move the pragma to the top, or set TRANSACTION: "false"'
            raise Failure(f"{ignored.place()}: {cause}; {cure}", WRONG_CONFIG)


def _setting(statement: Statement) -> bool | None:
    """Return whether a statement turns foreign keys on, or None if it does not set them."""
    found = _PRAGMA.match(statement.text)
    return found[1].upper() in ("1", "ON", "TRUE", "YES") if found else None
