"""Lists of finished runs: their filter, their order, and the cursor with which a list continues."""

from __future__ import annotations

import base64
import binascii
import json
import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from agent.store.errors import HistoryError
from agent.store.history.rows import Position

AT_POSITIONS: Final = (
    "json_each(?) AS wanted CROSS JOIN finished_run "
    "ON log_index = json_extract(wanted.value, '$[0]') AND ordinal = json_extract(wanted.value, '$[1]')"
)
"""The records at some positions, which are given as JSON."""

type Namespaces = tuple[tuple[str, str], ...]
"""The namespaces that a caller may read: (project, namespace), with "" for all namespaces of the project."""


@dataclass(frozen=True, slots=True)
class RunFilter:
    """Filter for listed runs; None accepts any.

    since_ms (inclusive) and until_ms (exclusive) limit the creation time, and `scheduled_ms` the scheduled time in
    the same way. ended_since_ms (inclusive) and `requested_by`, a prefix, leave out only runs of the history.
    """

    project: str | None = None
    namespace: str | None = None
    job: str | None = None
    state: str | None = None
    origin: str | None = None
    since_ms: int | None = None
    until_ms: int | None = None
    within: Namespaces | None = None
    scheduled_ms: range | None = None
    ended_since_ms: int | None = None
    requested_by: str = ""
    job_prefix: str = ""  # such as `load.`, for all members of a family


def within_term(within: Namespaces) -> tuple[str, list[str]]:
    """Return the condition that a run is in one of some namespaces, and its values.

    Every index of lists has both columns. The plus keeps SQLite from reading an index once for each project, and then
    sorting all runs that it found.
    """
    by_project: dict[str, list[str]] = {}
    for project, namespace in within:
        by_project.setdefault(project, []).append(namespace)
    terms = []
    values = []
    for project, names in by_project.items():
        whole = "" in names
        terms.append("+project = ?" if whole else f"+project = ? AND namespace IN ({', '.join('?' * len(names))})")
        values += [project] if whole else [project, *names]
    if len(by_project) == 1:  # the index of this project spares the runs of the others
        return terms[0].removeprefix("+"), values
    return f"({' OR '.join(terms) or 0})", values


def encode_cursor(created_at_ms: int, run_id: str) -> str:
    """Return the cursor for this run. A listing continues with runs created before it."""
    return base64.urlsafe_b64encode(f"{created_at_ms}:{run_id}".encode()).decode("ascii").rstrip("=")


def decode_cursor(cursor: str) -> tuple[int, str]:
    """Return (created_at_ms, run_id) of the run that the cursor names. Raises HistoryError for an invalid one."""
    try:
        padded = cursor.encode("ascii") + b"=" * (-len(cursor) % 4)
        created, colon, run_id = base64.b64decode(padded, altchars=b"-_", validate=True).decode().partition(":")
        created_at_ms = int(created)
    except (ValueError, binascii.Error) as error:
        raise HistoryError(f"{cursor!r} is not a valid cursor; pass next_cursor unchanged") from error
    if not colon or abs(created_at_ms) >= 2**63:
        raise HistoryError(f"{cursor!r} is not a valid cursor; pass next_cursor unchanged")
    return created_at_ms, run_id


def select_columns(
    sql: sqlite3.Connection,
    columns: str,
    filter: RunFilter,  # noqa: A002  the field's word
    limit: int,
    cursor: str | None = None,
    among: Sequence[Position] | None = None,
) -> sqlite3.Cursor:
    """Return some columns of at most `limit` matching runs, newest first. Raises HistoryError for an invalid cursor.

    among: only the runs that ended at these positions, even if they have ended again since.
    """
    table = "finished_run"
    terms = ["latest = 1"]
    values = list[str | int]()
    if among is not None:
        table = "finished_run INDEXED BY by_run"
        terms.append(f"run_id IN (SELECT run_id FROM {AT_POSITIONS})")  # noqa: S608 - constants only
        values.append(json.dumps(among))
    for column in ("project", "namespace", "job", "state", "origin"):
        if (value := getattr(filter, column)) is not None:
            terms.append(f"{column} = ?")
            values.append(value)
    for term, bound in (("created_at_ms >= ?", filter.since_ms), ("created_at_ms < ?", filter.until_ms)):
        if bound is not None:
            terms.append(term)
            values.append(bound)
    if filter.ended_since_ms:
        terms.append("finished_at_ms >= ?")
        values.append(filter.ended_since_ms)
    if filter.job_prefix:
        terms.append("instr(job, ?) = 1")
        values.append(filter.job_prefix)
    if filter.requested_by:
        terms.append("instr(requested_by, ?) = 1")
        values.append(filter.requested_by)
    if filter.scheduled_ms is not None:
        terms.append("scheduled_at_ms >= ? AND scheduled_at_ms < ?")
        values += filter.scheduled_ms.start, filter.scheduled_ms.stop
    if filter.within is not None:
        term, names = within_term(filter.within)
        terms.append(term)
        values += names
    if cursor is not None:
        terms.append("(created_at_ms, run_id) < (?, ?)")
        values.extend(decode_cursor(cursor))
    return sql.execute(
        f"SELECT {columns} FROM {table} WHERE {' AND '.join(terms)} "  # noqa: S608 - constants only
        "ORDER BY created_at_ms DESC, run_id DESC LIMIT ?",
        (*values, limit),
    )
