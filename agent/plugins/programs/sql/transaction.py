"""The one transaction of the task `sql`: which statements belong in it, and what stays of them after a failure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from prime._contract import WRONG_CONFIG

from ..reporting import Failure
from .dialects import Dialect
from .script import WHOLE, Statement

_PLAIN_BEGIN: Final = re.compile(r"(BEGIN( DEFERRED| IMMEDIATE)?( TRANSACTION| WORK)?|START TRANSACTION)")
_BEGIN: Final = re.compile(r"START TRANSACTION|BEGIN$|BEGIN (TRAN|WORK|ISOLATION|READ|DEFERR|IMMEDIATE|EXCLUSIVE)")
_PLAIN_COMMIT: Final = re.compile(r"(COMMIT|END)( TRANSACTION| WORK)?")
_END: Final = re.compile(r"(COMMIT|ABORT|ROLLBACK(?!.* TO\b)|PREPARE TRANSACTION|END$|END (TRANSACTION|WORK|AND))\b")
_SETTING: Final = re.compile(r"(SET|RESET|PRAGMA|USE|ATTACH|INSTALL|LOAD( \w+)?$|SELECT (PG_CATALOG )?SET_CONFIG)\b|$")
# Among the statements that `Dialect.commits` names, these do not commit.
_SPARED: Final = {
    "mysql": re.compile(r"(CREATE|DROP) (OR REPLACE )?(TEMPORARY|PREPARE)\b"),
    "snowflake": re.compile(r"ALTER SESSION\b(?!.* AUTOCOMMIT\b)"),
}
_EXPORT: Final = re.compile(r"(COPY .*\bTO|EXPORT|UNLOAD|PUT|.* INTO (OUTFILE|DUMPFILE))\b")
_ADDS_ONLY: Final = re.compile(r"CREATE (?!OR REPLACE)")
_EARLY_PRAGMA: Final = re.compile(r"PRAGMA (MAIN )?(FOREIGN_KEYS|JOURNAL_MODE|SYNCHRONOUS|PAGE_SIZE|AUTO_VACUUM)\b")
_ACCEPT: Final = 'set TRANSACTION: "false" to accept that'


def for_one_transaction(statements: Sequence[Statement]) -> list[Statement]:
    """Return the statements without a BEGIN and a COMMIT that enclose all others but settings.

    Raises:
        Failure: another statement begins or ends a transaction. No failed check could then undo the load.
    """
    work = [number for number, statement in enumerate(statements) if not _SETTING.match(statement.words)]
    first, last = (work[0], work[-1]) if work else (0, 0)
    enclosed = first < last and _PLAIN_BEGIN.fullmatch(statements[first].words)
    left_out = (first, last) if enclosed and _PLAIN_COMMIT.fullmatch(statements[last].words) else ()
    found = [statement for number, statement in enumerate(statements) if number not in left_out]
    for statement in found:
        if _BEGIN.match(statement.words) or _END.match(statement.words):
            block = '; if it ends a block, set SPLIT: "false"' if statement.words == "END" else ""
            raise Failure(
                f"{statement.place()}: {statement.verb} is not possible here, because the query and its checks run in "
                f'one transaction; remove it, or set TRANSACTION: "false"{block}',
                WRONG_CONFIG,
            )
    return found


def is_open_after(statement: Statement, *, before: bool) -> bool:
    """Return whether a script's own transaction is open after a statement. before: whether it was open before."""
    if _END.match(statement.words):
        return statement.words.endswith("AND CHAIN")
    return before or _BEGIN.match(statement.words) is not None


def check_ended(statements: Sequence[Statement]) -> None:
    """Raise Failure if the statements leave a transaction open. The database would discard its changes."""
    opened: Statement | None = None
    for statement in statements:
        opened = (opened or statement) if is_open_after(statement, before=opened is not None) else None
    if opened is not None:
        raise Failure(f"{opened.place()}: this transaction has no COMMIT; add one", WRONG_CONFIG)


def early_pragmas(statements: Sequence[Statement]) -> list[Statement]:
    """Return the pragmas of SQLite that must run before the transaction, because it would ignore or refuse them."""
    top = takewhile(lambda statement: _SETTING.match(statement.words), statements)
    return [statement for statement in top if _EARLY_PRAGMA.match(statement.words)]


def commits(statement: Statement, dialect: Dialect) -> bool:
    """Return whether the database commits the open transaction for a statement."""
    if not f"{statement.words} ".startswith(tuple(f"{words} " for words in dialect.commits)):
        return False
    spared = _SPARED.get(dialect.schemes[0])
    return not (spared and spared.match(statement.words))


def _may_commit(statement: Statement, dialect: Dialect) -> bool:
    if statement.verb != WHOLE:
        return statement.verb in dialect.may_commit or commits(statement, dialect)
    return any(f" {words} " in f"{statement.words} " for words in ("COMMIT", *dialect.commits, *dialect.may_commit))


def rollback_warning(statements: Sequence[Statement], dialect: Dialect, *, checked: bool) -> str:
    """Return a warning if a failure could leave a part of the load in the database, else "".

    checked: whether checks follow the statements.
    """
    work = [statement for statement in statements if not _SETTING.match(statement.words)]
    if len(work) + checked < 2:
        return ""
    if dialect.transactions is False:
        return f"the driver for {dialect.name} has no transactions, so a failure rolls nothing back; {_ACCEPT}"
    tables = len(list(takewhile(lambda statement: _ADDS_ONLY.match(statement.words), work)))
    end = None if checked else -1
    for statement in work[tables:end]:  # nothing can fail after the last one
        if commits(statement, dialect):
            cure = "use DELETE" if statement.verb == "TRUNCATE" else "move it into a hook"
            what = f"{statement.verb} commits, so a failure cannot roll back the changes up to that point"
            return f"{statement.place()}: {what}; {cure}, or {_ACCEPT}"
    return ""


class Changes:
    """What the statements of a load have done that no rollback undoes."""

    def __init__(self, dialect: Dialect, *, transaction: bool) -> None:
        self._dialect = dialect
        self._transaction = transaction
        self._committed: Statement | None = None  # the last statement that has committed
        self._doubtful: Statement | None = None  # a later one that may have
        self._exports: list[Statement] = []

    def begins(self, statement: Statement) -> None:
        """Note that a statement is sent. One that fails can have committed all the same."""
        if _may_commit(statement, self._dialect):
            self._doubtful = statement

    def ended(self, statement: Statement) -> None:
        """Note that a statement has succeeded."""
        if commits(statement, self._dialect):
            self._committed = statement
            self._doubtful = None
        if _EXPORT.match(statement.words):
            self._exports.append(statement)

    def left(self, doubt: str) -> str:
        """Return what stays after a rollback, "" if nothing does. doubt: what the database has reported about it."""
        files = f"the files that {self._exports[0].place()} has written stay" if self._exports else ""
        rows = self._rows_left(doubt)
        return "; ".join(filter(None, (rows or (files and "the tables were rolled back"), files)))

    def _rows_left(self, doubt: str) -> str:
        if not self._transaction:
            return "committed changes stay (TRANSACTION is false)"
        if self._dialect.transactions is False:
            return f"earlier changes stay, because the driver for {self._dialect.name} has no transaction"
        if self._dialect.transactions is None:
            return "earlier changes may stay, because prime does not know whether this database can roll back"
        if self._doubtful is not None:
            return f"earlier changes may stay, because {self._doubtful.verb} at {self._doubtful.place()} can commit"
        if doubt:
            return f"earlier changes may stay, because {doubt}"
        if self._committed is not None:
            where = self._committed.place()
            verb = self._committed.verb
            return f"the changes up to {where} stay, because {verb} commits; later ones were rolled back"
        return ""
