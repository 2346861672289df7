"""Reads of the history that need no records: the newest runs of many jobs, and how many runs there were."""

from __future__ import annotations

import json
import sqlite3
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Final, NamedTuple

from agent.store.history.listing import Namespaces, RunFilter, select_columns, within_term
from agent.store.history.rows import Position

_COLUMNS: Final = (
    "run_id, project, job, origin, state, scheduled_at_ms, created_at_ms, started_at_ms, finished_at_ms, "
    "log_index, ordinal"
)


class RunSummary(NamedTuple):
    """A finished run without its instances."""

    run_id: str
    project: str
    job: str
    origin: str
    state: str
    scheduled_at_ms: int
    created_at_ms: int
    started_at_ms: int | None
    finished_at_ms: int | None
    log_index: int = 0
    ordinal: int = 0


class SummaryReader(ABC):
    """The part of `History` that answers these reads."""

    @abstractmethod
    def _read(self) -> AbstractContextManager[sqlite3.Connection]:
        """Provide one consistent snapshot for all statements of the block."""

    def newest(self, jobs: Iterable[tuple[str, str]], limit: int, before_ms: int | None = None) -> list[RunSummary]:
        """Return the last `limit` runs of each job that no replay has created, the newest first.

        Of the runs that replays have created since, the `limit` with the latest ticks are among them.
        With `before_ms`, return the `limit` runs of any origin that were created last before that time.
        """
        select = f"SELECT {_COLUMNS} FROM finished_run WHERE latest = 1 AND project = ? AND job = ?"  # noqa: S608 - constants only
        order = "created_at_ms DESC, run_id DESC LIMIT ?"
        any_origin = f"{select} AND created_at_ms < ? ORDER BY {order}"
        own = f"{select} AND origin <> 'replay' ORDER BY {order}"
        replayed = f"{select} AND +origin = 'replay' AND created_at_ms >= ? ORDER BY scheduled_at_ms DESC, {order}"
        end_ms = 2**62 if before_ms is None else before_ms
        found = []
        with self._read() as sql:
            for key in jobs:
                runs = [RunSummary(*row) for row in sql.execute(any_origin, (*key, end_ms, limit))]
                if before_ms is None and len(runs) == limit and any(run.origin == "replay" for run in runs):
                    runs = [RunSummary(*row) for row in sql.execute(own, (*key, limit))]
                    since_ms = runs[-1].created_at_ms if len(runs) == limit else 0  # no index has the times of ticks
                    runs += [RunSummary(*row) for row in sql.execute(replayed, (*key, since_ms, limit))]
                found += runs
        return found

    def summaries(self, selection: RunFilter, limit: int) -> list[RunSummary]:
        """Return at most `limit` runs that match a filter, newest first."""
        with self._read() as sql:
            return [RunSummary(*row) for row in select_columns(sql, _COLUMNS, selection, limit)]

    def durations(self, jobs: Iterable[tuple[str, str]], limit: int) -> Sequence[Sequence[int]]:
        """Return how many milliseconds the newest successful runs of each job took, `limit` of each.

        Batches are left out. Their runs are neighbours in one log entry, and share their start time.
        """
        statement = (
            "SELECT finished_at_ms - started_at_ms FROM finished_run run WHERE latest = 1 AND project = ? AND job = ? "
            "AND state = 'success' AND NOT (origin = 'replay' AND EXISTS (SELECT 1 FROM finished_run "
            "WHERE log_index = run.log_index AND ordinal IN (run.ordinal - 1, run.ordinal + 1) "
            "AND started_at_ms = run.started_at_ms)) ORDER BY created_at_ms DESC, run_id DESC LIMIT ?"
        )
        with self._read() as sql:
            return [[took for (took,) in sql.execute(statement, (*key, limit)) if took is not None] for key in jobs]

    def run_of_tick(self, project: str, job: str, tick_ms: int, state: str) -> str | None:
        """Return the id of the newest run of a tick that has ended in a state, or None."""
        with self._read() as sql:
            row = sql.execute(
                "SELECT run_id FROM finished_run WHERE latest = 1 AND project = ? AND job = ? AND state = ? "
                "AND scheduled_at_ms = ? AND origin IN ('schedule', 'replay') "
                "ORDER BY created_at_ms DESC, run_id DESC LIMIT 1",
                (project, job, state, tick_ms),
            ).fetchone()
            return None if row is None else str(row[0])

    def runs_of_ticks(self, project: str, job: str, times: Collection[int], state: str) -> list[tuple[int, str]]:
        """Return the tick and the ID of each run of some ticks that ended in a state, newest first."""
        with self._read() as sql:
            rows = sql.execute(
                "SELECT scheduled_at_ms, run_id FROM finished_run WHERE latest = 1 AND project = ? AND job = ? "
                "AND state = ? AND scheduled_at_ms BETWEEN ? AND ? AND origin IN ('schedule', 'replay') "
                "ORDER BY created_at_ms DESC, run_id DESC",
                (project, job, state, min(times), max(times)),
            )
            wanted = set(times)
            return [(tick_ms, run_id) for tick_ms, run_id in rows if tick_ms in wanted]

    def summaries_after(self, position: Position, limit: int) -> list[RunSummary]:
        """Return the runs that ended after a position, in order."""
        with self._read() as sql:
            rows = sql.execute(
                f"SELECT {_COLUMNS} FROM finished_run WHERE (log_index, ordinal) > (?, ?) "  # noqa: S608 - constants only
                "ORDER BY log_index, ordinal LIMIT ?",
                (*position, limit),
            )
            return [RunSummary(*row) for row in rows]

    def among(self, run_ids: Iterable[str], within: Namespaces) -> list[str]:
        """Return those of some runs that are in one of these namespaces."""
        term, names = within_term(within)
        with self._read() as sql:
            rows = sql.execute(
                "SELECT DISTINCT run_id FROM finished_run INDEXED BY by_run "  # noqa: S608 - constants only
                f"WHERE run_id IN (SELECT value FROM json_each(?)) AND {term}",
                (json.dumps(list(run_ids)), *names),
            )
            return [run_id for (run_id,) in rows]

    def counts(
        self, since_ms: int, step_ms: int, project: str | None = None, within: Namespaces | None = None
    ) -> list[tuple[int, str, int]]:
        """Return (number of the step, state, number of runs) for the runs created since a time."""
        scope, values = ("", []) if project is None else ("AND project = ? ", [project])
        if within is not None:
            term, names = within_term(within)
            scope = f"{scope}AND {term} "
            values = [*values, *names]
        with self._read() as sql:
            return sql.execute(
                "SELECT (created_at_ms - ?) / ? AS step, state, count(*) FROM finished_run "  # noqa: S608 - constants only
                f"WHERE latest = 1 AND created_at_ms >= ? {scope}GROUP BY step, state",
                (since_ms, step_ms, since_ms, *values),
            ).fetchall()
