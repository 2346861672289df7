"""The ticks without data that a running backfill has yet to load. They are work under way, and no problem."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.days.problems.tick_ranges import Ticks, Timelines
from agent.lineage.job_keys import job_of, replays_of
from agent.lineage.times import Stretch
from agent.runtable.rows.model import NEVER, Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.tick_rows import WITHOUT_RUN, Ranges, Span, TickState
from agent.runtable.runs.repair_ticks import is_wanted, terms_of
from agent.runtable.table import Table

LOOKED_AT_MAX: Final = 5000  # ticks of one range with runs, the newest; older ones stay open (P12)


def is_of_backfill(table: Table, run: Run) -> bool:
    """Return whether an unfinished run is the work of a running backfill, and is not cancelled."""
    replay = table.rows.replays.get(run.replay)
    if replay is None or run.cancelled_by is not None:
        return False
    return is_running_backfill(replay)


def is_running_backfill(replay: Replay) -> bool:
    """Return whether a row of the replays is a backfill that has not ended."""
    return replay.kind == "backfill" and not replay.final


class Backfills:
    """The running backfills of one job."""

    def __init__(self, table: Table, timelines: Timelines, path: str) -> None:
        """Collect the backfills that still have ticks to start for the job `path`."""
        self._table = table
        self._timelines = timelines
        self._key = job_of(path)
        self._backfills: list[tuple[Replay, int]] = []  # each with the position of the job in its plan
        for replay, position in replays_of(table, self._key):
            if replay.kind == "backfill" and not replay.progress[position].exhausted:
                self._backfills.append((replay, position))

    def latest_ms(self) -> int:
        """Return the latest tick of the job that a backfill is running or may still run, or NEVER."""
        table = self._table
        times = []
        for replay, position in self._backfills:
            _first_ms, last_ms = replay.plan.jobs[position].stretches[-1]
            if is_wanted(table, replay, position, last_ms):
                times.append(last_ms)
        for run_id in (*table.concurrency.active(self._key), *table.concurrency.held(self._key)):
            run = table.rows.runs[run_id]
            if is_of_backfill(table, run):
                times.append(run.scheduled_at_ms)
        return max(times, default=NEVER)

    def split(self, ticks: Ticks, before_ms: int = NEVER) -> Iterator[tuple[Ticks, bool]]:
        """Yield a range in parts, each with whether it is queued in a backfill.

        With a backfill of 3 and 4 March, the range from 1 to 5 March has three parts, and the middle one is queued.
        All ticks before `before_ms` count as queued too.
        """
        queued = Ranges()  # the state RUNNING stands for "queued" here
        if before_ms != NEVER:
            queued = queued.put(Span(NEVER, before_ms - 1, TickState.RUNNING))
        for replay, position in self._backfills:
            for first_ms, last_ms in self._yet_to_run(replay, position, ticks):
                after_ms = self._timelines.span_start_ms(ticks.path, first_ms)
                queued = queued.put(Span(after_ms, last_ms, TickState.RUNNING))

        for span in queued.within(ticks.first_ms - 1, ticks.last_ms):
            part = self._timelines.cut(ticks, span.after_ms + 1, span.through_ms)
            if part is not None:
                yield part, span.state is TickState.RUNNING

    def _yet_to_run(self, replay: Replay, position: int, ticks: Ticks) -> Iterator[Stretch]:
        """Yield the parts of a range to which one backfill may still give runs."""
        # Ticks that never had a run need no check one by one, unless the backfill lists some ticks only to keep them
        # from starting (`withheld`).
        wants_all_planned = ticks.state in WITHOUT_RUN and not terms_of(replay).withheld
        for first_ms, last_ms in replay.plan.jobs[position].stretches:
            planned = self._timelines.cut(ticks, first_ms, last_ms)
            if planned is None:
                continue
            if wants_all_planned:
                yield Stretch(planned.first_ms, planned.last_ms)
                continue
            for tick_ms in reversed(self._timelines.newest(planned, LOOKED_AT_MAX)):
                # It has had no run since the plan, and is not dismissed.
                if is_wanted(self._table, replay, position, tick_ms):
                    yield Stretch(tick_ms, tick_ms)
