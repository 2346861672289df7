"""The jobs for which the run table has changed since the reconciler's last pass (docs/design/repairs.md)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from agent.days.reconciler.watermarks import MovingWork, is_stuck
from agent.lineage.job_keys import job_of
from agent.runtable.indexes.change_list import Follower
from agent.runtable.indexes.dependencies import JobKey
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.table import Table


class _SeenReplay(NamedTuple):
    """A replay with ticks left. is_stuck: as in `watermarks.is_stuck`; False for a part of a repair."""

    row: Replay
    is_stuck: bool


class Changes:
    """The reconciler's place in the changes of the table."""

    def __init__(self) -> None:
        self._work = Follower()
        self._schedules = Follower()
        self._replays: dict[str, _SeenReplay] = {}
        self._last_moving: MovingWork | None = None

    def take(self, table: Table, moving: MovingWork) -> set[JobKey] | None:
        """Return the jobs whose runs, ticks, schedules, replays or queued results have changed. None: any may have.

        `moving` is that of the pass which begins now.
        """
        of_work = self._work.take(table.work_changes)
        of_schedules = self._schedules.take(table.schedule_changes)
        of_replays = self._of_replays(table)
        of_results = self._of_results(moving)
        if of_work is None or of_schedules is None:
            return None
        return of_replays.union(map(job_of, of_work | of_schedules | of_results))

    def _of_results(self, moving: MovingWork) -> set[str]:
        """Return the jobs that have a result which is not examined, or had one in the last pass."""
        moving.note_results()
        found = set(moving.unexamined_ms)
        if self._last_moving is not None:
            found.update(self._last_moving.unexamined_ms)
        self._last_moving = moving
        return found

    def _of_replays(self, table: Table) -> set[JobKey]:
        """Return the jobs of the replays and repairs that have begun or stopped, or that have advanced in one."""
        found: set[JobKey] = set()
        for replay_id in self._replays.keys() - table.replaying.going:
            found.update(_jobs_of(self._replays.pop(replay_id).row))
        for replay_id in table.replaying.going:
            replay = table.rows.replays[replay_id]
            old = self._replays.get(replay_id)
            is_stuck_now = replay.plan.repair is None and is_stuck(table, replay_id)
            if old is None or old.row is not replay or old.is_stuck != is_stuck_now:
                self._replays[replay_id] = _SeenReplay(replay, is_stuck_now)
                found.update(_changed_jobs(old, self._replays[replay_id]))
        return found


def _changed_jobs(old: _SeenReplay | None, new: _SeenReplay) -> Iterator[JobKey]:
    """Yield the jobs for which a replay has changed. Its rows are replaced, so an unchanged part is the same object."""
    if old is None or old.is_stuck != new.is_stuck or old.row.round != new.row.round:
        yield from _jobs_of(new.row)
    else:
        for job, old_progress, new_progress in zip(new.row.plan.jobs, old.row.progress, new.row.progress, strict=True):
            if old_progress is not new_progress:
                yield job.project, job.job


def _jobs_of(replay: Replay) -> list[JobKey]:
    return [(job.project, job.job) for job in replay.plan.jobs]
