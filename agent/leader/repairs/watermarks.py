"""The work that moves in a job. Its earliest tick is the job's *watermark*, at which repairs below the job wait."""

from __future__ import annotations

from collections.abc import Iterator

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import Run
from agent.runtable.rows.tick_rows import FOR_EVER
from agent.runtable.table import Table
from agent.runtable.ticks.claims import time_ahead


class MovingWork:
    """The runs, replays and results that will change ticks without an operator. The table may change between calls."""

    def __init__(self, table: Table, examined: int) -> None:
        """examined: the number of the last result that the stale ticks reflect."""
        self._table = table
        self._listed = examined
        self._unexamined: dict[str, int] = {}  # the earliest tick by `project/job`

    def earliest_ms(self, key: JobKey) -> int:
        """Return the earliest tick of a job with such work, or FOR_EVER."""
        return min((self._of_results(key), *self._of_runs(key), *self._of_replays(key)))

    def _of_results(self, key: JobKey) -> int:
        """Return the earliest tick with a result that may still make others stale."""
        rows = self._table.rows
        for result in filter(None, map(rows.results.get, range(self._listed + 1, rows.results_count + 1))):
            self._unexamined[result.key] = min(result.tick_ms, self._unexamined.get(result.key, FOR_EVER))
        self._listed = rows.results_count
        return self._unexamined.get("/".join(key), FOR_EVER)

    def _of_runs(self, key: JobKey) -> Iterator[int]:
        """Yield the ticks of moving runs. A held run may wait in vain, unless its job works or a replay made it."""
        runs = self._table.rows.runs
        index = self._table.concurrency
        active = [run for run in map(runs.__getitem__, index.active(key)) if _moves(run)]
        held = [run for run in map(runs.__getitem__, index.held(key)) if (active or run.replay) and _moves(run)]
        return (run.scheduled_at_ms for run in (*active, *held) if run.origin in TICK_ORIGINS)

    def _of_replays(self, key: JobKey) -> Iterator[int]:
        """Yield the next time of each plain replay that has a free place or a begun run."""
        rows = self._table.rows
        index = self._table.replaying
        for replay_id, position in index.of_jobs.get(key, {}).items():
            replay = rows.replays[replay_id]
            if replay.plan.repair is not None:
                continue
            if replay_id in index.ready or any(rows.runs[run_id].begun for run_id in index.runs(replay_id)):
                yield max(time_ahead(replay, position)[0], replay.plan.jobs[position].first_ms)


def awaits_ticks(run: Run) -> bool:
    """Return whether a run waits for another tick."""
    return any(gate.waits and gate.plan.kind is not GateKind.HTTP for gate in run.gates)


def _moves(run: Run) -> bool:
    return not run.claimed and not awaits_ticks(run)
