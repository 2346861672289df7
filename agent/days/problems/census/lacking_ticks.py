"""The ticks that each job lacks, before any wait is followed: those that have ended, are unfinished or are queued."""

from __future__ import annotations

from functools import cached_property

import msgspec
from msgspec.structs import replace

from agent.days.problems.census.open_kinds import OpenTicks
from agent.days.problems.census.queued_ticks import Backfills, is_of_backfill, is_running_backfill
from agent.days.problems.census.recorded_ticks import RecordedTicks
from agent.days.problems.census.unrecorded_ticks import UnrecordedTicks
from agent.days.problems.tick_ranges import FIRST_MS, Ticks, Timelines
from agent.lineage.job_keys import job_of, replays_of
from agent.runtable.rows.model import NEVER, Run
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.table import Table
from agent.runtable.ticks.replay_ticks import has_had_run, is_ahead, key_of


class Lacking(msgspec.Struct, frozen=True, gc=False):
    """What one job lacks, oldest first. Unlike lists, tuples cost the cycle collector nothing.

    Attributes:
        ended: the open ticks that wait for nothing, because their run has ended or they got none.
        unfinished: the ticks that run or wait, one by one. Whether they are open is not decided here.
        queued: the ticks that would be in `ended`, but wait for their turn in a backfill.
        replays: the job's replays. They are read with the ticks, because one may soon start a tick that is failed here.
        index: the log index at which all this was read.
    """

    ended: tuple[OpenTicks, ...]
    unfinished: tuple[Ticks, ...]
    queued: tuple[Ticks, ...]
    replays: tuple[tuple[Replay, int], ...]
    index: int


class LackingTicks:
    """The ticks that all jobs lack, for one request. Each job is read once."""

    def __init__(self, table: Table, timelines: Timelines, records: RecordedTicks, unrecorded: UnrecordedTicks) -> None:
        self._table = table
        self._timelines = timelines
        self._records = records
        self._unrecorded = unrecorded
        self._known: dict[str, Lacking] = {}

    def of(self, path: str) -> Lacking:
        """Return the ticks that a job lacks: ended, unfinished or queued. Later calls return the first result."""
        lacking = self._known.get(path)
        if lacking is None:
            lacking = self._read(path)
            self._known[path] = lacking
        return lacking

    def _read(self, path: str) -> Lacking:
        """Collect the ticks that a job lacks, from its record and its schedule. A deleted job lacks none."""
        replays = tuple(replays_of(self._table, job_of(path)))
        index = self._table.rows.index
        record = self._records.of_applied_job(path)
        if record is None:
            return Lacking((), (), (), replays, index)

        ended, unfinished = self._records.still_needed(path, record)
        unrecorded = self._unrecorded.missed_or_overdue(path, record)  # its schedule has stopped or is behind
        if unrecorded:
            ended = sorted(ended + unrecorded, key=FIRST_MS)
        queued: list[Ticks] = []
        if ended and self._has_backfills:  # ticks that wait for their turn in a backfill are not open
            ended, queued = self._set_queued_aside(path, ended)
        return Lacking(tuple(ended), tuple(unfinished), tuple(queued), replays, index)

    def coming_replay(self, path: str, tick_ms: int) -> str | None:
        """Return the id of a replay that had yet to run a tick when the ticks of its job were read."""
        lacking = self.of(path)
        rows = self._table.rows
        for replay, position in lacking.replays:
            if not replay.plan.jobs[position].has(tick_ms) or not is_ahead(replay, (position, tick_ms)):
                continue
            # A repair has no cursor, so all its ticks seem ahead until it is done with the job.
            finished = rows.finished.get(rows.ticks.get(key_of(replay, position, tick_ms), ""))
            had_ended = finished is not None and finished.index <= lacking.index
            # A resumed replay may run the tick once more.
            if not (had_ended and has_had_run(self._table, replay, position, tick_ms)):
                return replay.public_id
        return None

    def without_queued(self, ticks: Ticks) -> list[Ticks]:
        """Return the parts of a range that do not wait for their turn in a backfill."""
        if not self._has_backfills:
            return [ticks]
        parts = []
        first_ms = ticks.first_ms
        for queued in self.of(ticks.path).queued:
            parts.append(self._timelines.cut(ticks, first_ms, queued.first_ms - 1))
            first_ms = max(first_ms, queued.last_ms + 1)
        parts.append(self._timelines.cut(ticks, first_ms, ticks.last_ms))
        return [part for part in parts if part is not None]

    def is_backfilled(self, tick: Ticks, run: Run | None) -> bool:
        """Return whether an unfinished tick has its run from a backfill, or is about to get it from one."""
        if run is not None:
            return is_of_backfill(self._table, run)
        if not self._has_backfills:
            return False
        backfills = Backfills(self._table, self._timelines, tick.path)
        parts = backfills.split(tick, self._superseding_ms(tick.path, backfills))
        return all(is_queued for _part, is_queued in parts)

    def _set_queued_aside(self, path: str, ended: list[OpenTicks]) -> tuple[list[OpenTicks], list[Ticks]]:
        """Divide ended ticks into those that stay open, and those that a backfill is about to run or to supersede."""
        backfills = Backfills(self._table, self._timelines, path)
        superseding_ms = self._superseding_ms(path, backfills)
        still_open = []
        queued = []
        for ticks in ended:
            for part, is_queued in backfills.split(ticks, superseding_ms):
                if is_queued:
                    queued.append(part)
                else:
                    still_open.append(replace(ticks, first_ms=part.first_ms, last_ms=part.last_ms, count=part.count))
        return still_open, queued

    def _superseding_ms(self, path: str, backfills: Backfills) -> int:
        """Return the backfilled tick whose success will close all earlier ones. NEVER if the job needs every tick."""
        if not self._records.needs(path).kind.closes_earlier:
            return NEVER
        return backfills.latest_ms()

    @cached_property
    def _has_backfills(self) -> bool:
        """Whether any backfill is running in the cluster."""
        return any(map(is_running_backfill, self._table.rows.replays.values()))
