"""The *moving work* of a job: what will change its ticks without an operator.

The earliest tick with such work is the job's *watermark*. While the load of 5 March runs, a repair can start the report
of 4 March, but the reports from 5 March on wait.
"""

from __future__ import annotations

from collections.abc import Iterator

from agent.lineage.job_keys import replays_of
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.runtable.table import Table
from agent.runtable.ticks import job_names
from agent.runtable.ticks.claims import time_ahead


class MovingWork:
    """The runs, replays and results that will change ticks without an operator. The table may change between calls.

    Attributes:
        unexamined_ms: by `project/job`, the earliest tick whose queued result may yet make others stale.
    """

    def __init__(self, table: Table, examined: int) -> None:
        """`examined` is the number of the last queued result that the stale ticks reflect."""
        self._table = table
        self._listed_through = examined
        self.unexamined_ms: dict[str, int] = {}

    def earliest_ms(self, key: JobKey) -> int:
        """Return the earliest tick of a job that a run, a replay or a queued result will change, or FOR_EVER."""
        self.note_results()
        ticks = [self.unexamined_ms.get("/".join(key), FOR_EVER)]
        ticks += self._ticks_of_runs(key)
        ticks += self._next_ticks_of_replays(key)
        return min(ticks)

    def note_results(self) -> None:
        """Add the results to `unexamined_ms` that were queued since the last call, and are still in the queue."""
        rows = self._table.rows
        for number in range(self._listed_through + 1, rows.results_count + 1):
            result = rows.results.get(number)
            if result is not None:
                present_key = job_names.known_as(self._table, result.key, result.at_ms)
                known_ms = self.unexamined_ms.get(present_key, FOR_EVER)
                self.unexamined_ms[present_key] = min(known_ms, result.tick_ms)
        self._listed_through = rows.results_count

    def _ticks_of_runs(self, key: JobKey) -> list[int]:
        """Return the ticks of a job's unfinished runs that will end by themselves.

        A run that the job's concurrency limit holds back may be stuck behind one that waits in vain. So it counts only
        if another run of the job makes progress, or if a replay has created it.
        """
        runs = self._table.rows.runs
        concurrency = self._table.concurrency
        moving = [runs[run_id] for run_id in concurrency.active(key) if _moves(runs[run_id])]
        is_job_at_work = bool(moving)
        for run_id in concurrency.held(key):
            run = runs[run_id]
            gets_its_turn = is_job_at_work or run.replay
            if gets_its_turn and _moves(run):
                moving.append(run)
        return [run.first_tick_ms for run in moving if run.origin in TICK_ORIGINS]  # a manual run is of no tick

    def _next_ticks_of_replays(self, key: JobKey) -> Iterator[int]:
        """Yield the earliest time that each replay of a job has yet to run. Repairs and stuck replays are left out."""
        table = self._table
        for replay, position in replays_of(table, key):
            if replay.plan.repair is None and not is_stuck(table, replay.id):
                remaining_from_ms, _remaining_to_ms = time_ahead(replay, position)
                yield max(remaining_from_ms, replay.plan.jobs[position].first_ms)


def is_stuck(table: Table, replay_id: str) -> bool:
    """Return whether a plain replay may create no further run, and none of its runs has begun."""
    has_free_place = replay_id in table.replaying.ready
    return not has_free_place and not any(table.rows.runs[run_id].begun for run_id in table.replaying.runs(replay_id))


def awaits_ticks(run: Run) -> bool:
    """Return whether a run waits for another tick. Waiting for an HTTP dependency does not count."""
    return any(gate.waits and gate.plan.kind is not GateKind.HTTP for gate in run.gates)


def _moves(run: Run) -> bool:
    """Return whether a run can proceed: no repair is about to replace it, and it waits for no other tick."""
    return not run.claimed and not awaits_ticks(run)
