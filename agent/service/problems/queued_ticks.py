"""The ticks without data that a running backfill has yet to load. They are work under way, and no problem."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.runtable.rows.model import NEVER, Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.tick_rows import WITHOUT_RUN, Ranges, Span, TickState
from agent.runtable.runs.repair_ticks import is_wanted, terms_of
from agent.runtable.table import Table
from agent.service.problems.tick_ranges import Ticks, Timelines, job_of

LOOKED_AT_MAX: Final = 5000  # ticks of one range with runs, the newest; older ones stay open (P12)


def is_of_backfill(table: Table, run: Run) -> bool:
    """Return whether an unfinished run is the work of a running backfill, and is not cancelled."""
    replay = table.rows.replays.get(run.replay)
    return replay is not None and replay.kind == "backfill" and not replay.final and run.cancelled_by is None


class Backfills:
    """The running backfills of one job."""

    def __init__(self, table: Table, timelines: Timelines, key: str) -> None:
        self._table = table
        self._timelines = timelines
        self._job = job_of(key)
        replays = ((table.rows.replays[one], at) for one, at in table.replaying.of_jobs.get(self._job, {}).items())
        self._parts = [(one, at) for one, at in replays if one.kind == "backfill" and not one.progress[at].exhausted]

    def latest_ms(self) -> int:
        """Return the latest tick that they run or may run, or NEVER."""
        table = self._table
        index = self._table.concurrency
        runs = map(table.rows.runs.__getitem__, (*index.active(self._job), *index.held(self._job)))
        lasts = ((replay, at, replay.plan.jobs[at].stretches[-1][1]) for replay, at in self._parts)
        coming = (last_ms for replay, at, last_ms in lasts if is_wanted(table, replay, at, last_ms))
        return max((*coming, *(run.scheduled_at_ms for run in runs if is_of_backfill(table, run))), default=NEVER)

    def split(self, ticks: Ticks, before_ms: int = NEVER) -> Iterator[tuple[Ticks, bool]]:
        """Yield some ticks in parts, each with whether it is queued. before_ms: all ticks before it are."""
        queued = Ranges() if before_ms == NEVER else Ranges().put(Span(NEVER, before_ms - 1, TickState.RUNNING))
        for replay, position in self._parts:
            for first_ms, last_ms in self._wanted(replay, position, ticks):
                queued = queued.put(Span(self._timelines.before_ms(ticks.key, first_ms), last_ms, TickState.RUNNING))
        for after_ms, through_ms, state in queued.within(ticks.first_ms - 1, ticks.last_ms):
            if (part := self._timelines.cut(ticks, after_ms + 1, through_ms)) is not None:
                yield part, state is TickState.RUNNING

    def _wanted(self, replay: Replay, position: int, ticks: Ticks) -> Iterator[tuple[int, int]]:
        """Yield the first and the last of successive ticks among some to which a backfill may still give a run."""
        is_alike = ticks.state in WITHOUT_RUN and not terms_of(replay).withheld
        for first_ms, last_ms in replay.plan.jobs[position].stretches:
            part = self._timelines.cut(ticks, first_ms, last_ms)
            if part is not None and is_alike:
                yield part.first_ms, part.last_ms
            elif part is not None:
                times = reversed(self._timelines.newest(part, LOOKED_AT_MAX))
                yield from ((at_ms, at_ms) for at_ms in times if is_wanted(self._table, replay, position, at_ms))
