"""The replays that can continue, and their unfinished runs: an index of `Table`."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Final

from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import Replay
from agent.util.groups import discard_member

if TYPE_CHECKING:
    from agent.runtable.rows.model import Run, TableImage

_NONE: Final[frozenset[str]] = frozenset()


class Replaying:
    """The index.

    Attributes:
        ready: replays that can get more runs now. After it got some, a replay goes to the end.
        repairs: the replays of repairs that have ticks left. They are never `ready`.
        of_jobs: by job, the replays that have ticks left, each with the job's position in it.
        going: the replays that have ticks left, with those of repairs.
        jobs_with_runs: by job, the unfinished runs that replays and repairs have created.
    """

    def __init__(self, rows: TableImage) -> None:
        """Create an empty index. rows: the table's rows, which are only read here."""
        self._rows = rows
        self.ready: dict[str, None] = {}
        self.repairs: dict[str, None] = {}
        self.of_jobs: dict[JobKey, dict[str, int]] = {}
        self.going: set[str] = set()
        self.jobs_with_runs: dict[JobKey, set[str]] = {}
        self._runs: dict[str, set[str]] = {}
        self._passengers: dict[str, set[str]] = {}

    def runs(self, replay_id: str) -> Collection[str]:
        """Return the ids of the replay's unfinished runs. The lead stands for its batch, throughout this index."""
        return self._runs.get(replay_id, _NONE)

    def passengers(self, lead: Run) -> list[Run]:
        """Return the other runs of an unfinished batch, oldest tick first."""
        runs = (self._rows.runs[run_id] for run_id in self._passengers.get(lead.id, _NONE))
        return sorted(runs, key=lambda run: run.scheduled_at_ms)

    def of_repairs(self) -> Iterator[str]:
        """Yield the ids of the unfinished runs of repairs."""
        for replay_id, runs in self._runs.items():
            yield from runs if self._is_repair(replay_id) else ()

    def of_repairs_of(self, job: JobKey) -> list[Run]:
        """Return the unfinished runs that repairs have created for one job."""
        runs = (self._rows.runs[run_id] for run_id in self.jobs_with_runs.get(job, _NONE))
        return [run for run in runs if self._is_repair(run.replay)]

    def _is_repair(self, replay_id: str) -> bool:
        replay = self._rows.replays.get(replay_id)
        return replay is not None and replay.plan.repair is not None

    def without_gates(self) -> Iterator[str]:
        """Yield the ids of the unfinished runs that may lack gates for the dependencies of their jobs."""
        for replay_id, runs in self._runs.items():
            replay = self._rows.replays.get(replay_id)
            yield from runs if replay is None or not replay.plan.gated else ()

    def add_run(self, run: Run) -> None:
        """Add a run to the index."""
        if run.is_passenger:
            self._passengers.setdefault(run.batch, set()).add(run.id)
        elif run.replay:
            self._runs.setdefault(run.replay, set()).add(run.id)
            self.jobs_with_runs.setdefault((run.project, run.job), set()).add(run.id)
            self._update(run.replay)

    def remove_run(self, run: Run) -> None:
        """Remove a run that has left the table, or is about to get another name of its job."""
        if run.is_passenger:
            discard_member(self._passengers, run.batch, run.id)
        elif run.replay in self._runs:
            discard_member(self._runs, run.replay, run.id)
            discard_member(self.jobs_with_runs, (run.project, run.job), run.id)
            self._update(run.replay)

    def index(self, replay: Replay) -> None:
        """Update the index for a replay that was added or changed."""
        if replay.goes_on != (replay.id in self.going):
            (self._begin if replay.goes_on else self._stop)(replay)
        self._update(replay.id)

    def _begin(self, replay: Replay) -> None:
        self.going.add(replay.id)
        if replay.plan.repair is not None:
            self.repairs[replay.id] = None
        for position, job in enumerate(replay.plan.jobs):
            self.of_jobs.setdefault((job.project, job.job), {})[replay.id] = position

    def _stop(self, replay: Replay) -> None:
        self.going.remove(replay.id)
        self.repairs.pop(replay.id, None)
        for job in replay.plan.jobs:
            discard_member(self.of_jobs, (job.project, job.job), replay.id)

    def drop(self, replay: Replay) -> None:
        """Remove a replay that has left the table."""
        self.ready.pop(replay.id, None)

    def _update(self, replay_id: str) -> None:
        self.ready.pop(replay_id, None)
        replay = self._rows.replays.get(replay_id)
        plain = replay_id in self.going and replay_id not in self.repairs
        if replay is not None and plain and len(self.runs(replay_id)) < replay.plan.parallel:
            self.ready[replay_id] = None
