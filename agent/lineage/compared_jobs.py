"""The jobs with `compare_data`, and the jobs below them (docs/design/unchanged.md)."""

from __future__ import annotations

from agent.lineage import job_links
from agent.lineage.changes import depends_on_past
from agent.lineage.job_keys import schedule_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.table import Table


def compares_data(table: Table, key: JobKey) -> bool:
    """Return whether a job has `compare_data`."""
    schedule = schedule_of(table, key)
    return schedule is not None and schedule.terms.compare_data


class JobsBelowCompared:
    """The jobs whose stale ticks an unchanged run can clear. It caches what it finds, and misses later applies."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._known: dict[JobKey, bool] = {}

    def __contains__(self, key: JobKey) -> bool:
        table = self._table
        if key not in self._known:
            self._known[key] = self._has_compared_above(key)
        reads_itself = compares_data(table, key) and depends_on_past(table, key)
        return self._known[key] or reads_itself

    def _has_compared_above(self, key: JobKey) -> bool:
        searched = [key]
        seen = {key}
        for job in searched:  # grows in the loop
            for above in job_links.upstreams(self._table, job):
                if self._known.get(above) or compares_data(self._table, above):
                    return True
                if above not in seen and above not in self._known:
                    seen.add(above)
                    searched.append(above)
        self._known |= dict.fromkeys(searched, False)
        return False
