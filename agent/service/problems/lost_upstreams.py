"""Notes about jobs that run after one that was deleted or has lost its schedule. They get no ticks, so none is open."""

from __future__ import annotations

from typing import Final

from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.service.jobs.followed_jobs import all_stranded
from agent.service.problems.scopes import Scope
from agent.util.pacing import Steps
from agent.util.text import listed

NOTES_MAX: Final = 10  # (P12)


def upstream_notes(table: Table, scope: Scope, reach: Reach) -> Steps[list[str]]:
    """Return a note for each cause, with the selected jobs that it has stopped."""
    jobs: dict[str, list[str]] = {}
    for one in (yield from all_stranded(table, reach)):
        source = table.rows.jobs.get(one.source[0], {}).get(one.source[1])
        key = "/".join(one.job)
        if (source is None or not source.interval) and scope.has(table, key):
            jobs.setdefault(one.cause, []).append(key)
    return [f"no more runs of {listed(keys)}: {cause}" for cause, keys in jobs.items()][:NOTES_MAX]
