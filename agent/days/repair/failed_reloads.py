"""Which failed reloads of a job with `lookback` get another try (docs/design/repairs.md).

A source that refuses old days fails one more reload each night. If each new tick retried them all, an hourly job would
reach 744 runs an hour. A *retry* is a run of a tick whose previous run has failed.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from agent.days.stale.lookback import finished_runs
from agent.jobspec.lookback import AGE_MAX_MS
from agent.lineage.changes import finished_run
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.model import RUN_SUCCESSFUL, RunState
from agent.runtable.table import Table
from agent.runtable.ticks.tick_data import ended_at


class FailedReloads:
    """The retries of one job in the last 31 days, as far as the table still has their runs."""

    def __init__(self, table: Table, key: JobKey, planned_index: int, now_ms: int) -> None:
        """planned_index: the log index at which the job's last automatic repair was planned."""
        self._table = table
        self._key = key
        self._planned_index = planned_index
        self._last_failure_index = 0
        self._last_success_index = 0
        for tick_ms in table.past.within(key, now_ms - AGE_MAX_MS, now_ms):
            self._note_retries(tick_ms)

    def to_try(self, failed: Sequence[int], *, has_new_data: bool) -> list[int]:
        """Return those of some failed ticks that get a try now. has_new_data: such as a new tick since the last try.

        While the retries keep failing, only the tick with the oldest try gets one. If that succeeds, the others follow.
        """
        has_recovered = self._last_success_index > self._planned_index
        if not has_new_data:
            passed_over = [tick_ms for tick_ms in failed if self._last_try(tick_ms) <= self._planned_index]
            return passed_over if has_recovered else []
        keeps_failing = self._last_failure_index > self._last_success_index and not has_recovered
        if keeps_failing:
            return sorted(failed, key=self._last_try)[:1]
        return list(failed)

    def _note_retries(self, tick_ms: int) -> None:
        """Note when the retries of one tick have failed and succeeded."""
        runs = finished_runs(self._table, self._key, tick_ms)
        for previous, run in pairwise(sorted(runs, key=ended_at)):
            if previous.state is not RunState.FAILED:
                continue
            if run.state in RUN_SUCCESSFUL:
                self._last_success_index = max(self._last_success_index, ended_at(run))
            elif run.state is RunState.FAILED:
                self._last_failure_index = max(self._last_failure_index, ended_at(run))

    def _last_try(self, tick_ms: int) -> int:
        """Return the log index at which the last run of a tick has ended, or 0 if the table has dropped it."""
        return ended_at(finished_run(self._table, self._key, tick_ms))
