"""How far back thinning has left a job's runs complete.

Thinning leaves no record, and its holes are copied to new agents and into backups. But it deletes a job's runs in the
order of their creation, and keeps the last one. So whatever it deleted was created before any survivor had finished.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from agent.store.history.listing import RunFilter, within_term

_OLDEST: Final = 20  # survivors to look at: any one gives a true answer, but a retried one finished late


def thinned_until_ms(sql: sqlite3.Connection, selection: RunFilter, requested_by: str) -> int | None:
    """Return the latest time at which a selected run that `History.thin_out` deleted can have been created.

    None: it cannot have deleted any. selection: it must name a job or a family.
    """
    if selection.state not in {None, "success"} or selection.origin not in {None, "event"}:
        return None
    visible, names = ("1", []) if selection.within is None else within_term(selection.within)
    query = (
        "SELECT min(finished_at_ms) FROM (SELECT finished_at_ms FROM finished_run INDEXED BY by_job_state "  # noqa: S608 - constants only
        "WHERE latest = 1 AND project = ? AND job = ? AND state = 'success' AND origin = 'event' "
        f"AND instr(requested_by, ?) = 1 AND {visible} ORDER BY created_at_ms LIMIT {_OLDEST})"
    )
    times = [sql.execute(query, (*job, requested_by, *names)).fetchone()[0] for job in _jobs(sql, selection)]
    return max((at_ms for at_ms in times if at_ms is not None), default=None)


def _jobs(sql: sqlite3.Connection, selection: RunFilter) -> Iterator[tuple[str, str]]:
    """Yield the project and the name of each selected job that may have runs."""
    prefix = selection.job_prefix
    next_project = "SELECT min(project) FROM finished_run WHERE latest = 1 AND project > ?"
    next_job = "SELECT min(job) FROM finished_run WHERE latest = 1 AND job > ? AND project = ?"
    for project in [selection.project] if selection.project else _distinct(sql, next_project, ""):
        members = takewhile(lambda job: job.startswith(prefix), _distinct(sql, next_job, prefix, project))
        for job in [selection.job] if selection.job else members:
            yield project, job


def _distinct(sql: sqlite3.Connection, next_value: str, after: str, *values: str) -> Iterator[str]:
    """Yield a column's values with one index look-up each, whereas DISTINCT would read every run."""
    while (after := sql.execute(next_value, (after, *values)).fetchone()[0]) is not None:
        yield after
