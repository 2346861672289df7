"""Which ticks of a job are open. This file adds to the ticks that each job lacks what its unfinished ticks wait for.

The rules are in docs/design/repairs.md. Nothing here reads the history, a log or a clock.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.days.problems.census.job_needs import Needs
from agent.days.problems.census.lacking_ticks import LackingTicks
from agent.days.problems.census.open_kinds import OpenKind, OpenTicks, as_open
from agent.days.problems.census.recorded_ticks import RecordedTicks
from agent.days.problems.census.unrecorded_ticks import UnrecordedTicks
from agent.days.problems.census.waits import awaited_by, ended_without_success
from agent.days.problems.tick_ranges import FIRST_MS, UNFINISHED, Ticks, Timelines, one_tick
from agent.lineage.job_keys import path_in, replays_of
from agent.runtable.indexes import sla
from agent.runtable.rows.model import (
    INSTANCE_SUCCESSFUL,
    RUN_UNSUCCESSFUL,
    SIDE_KINDS,
    AttemptState,
    Instance,
    Origin,
    Run,
)
from agent.runtable.rows.schedule_rows import SETTLED_ELSEWHERE, MissedReason
from agent.runtable.rows.tick_rows import Ranges, TickState
from agent.runtable.runs.lifecycle import has_failed
from agent.runtable.runs.repair_ticks import is_wanted
from agent.runtable.runs.tick_waits import stopped_at
from agent.runtable.table import Table
from agent.runtable.ticks.awaited_ticks import missed_range
from agent.runtable.ticks.job_names import followed_jobs

_WORKED: Final = frozenset({AttemptState.SUCCESS, AttemptState.SKIPPED})
_NOT_OWED: Final = frozenset({*SETTLED_ELSEWHERE, MissedReason.DISABLED})  # such a missed tick was no problem


class Unfinished(msgspec.Struct, gc=False):
    """A tick that runs or waits.

    Attributes:
        run: None for a job with `after`, before the tick gets its run.
        awaited_ticks: the ticks that it waits for.
        due_ms: its earliest deadline.
        why_open: None = it is not open.
        is_traced: whether `why_open` and `is_blocked` include what it waits for.
        is_blocked: it is blocked, or would be if it were not closed.
        awaited_non_tick: an awaited time that is no tick of its job. A repair gives it a run without that wait.
    """

    ticks: Ticks
    run: Run | None
    awaited_ticks: tuple[Ticks, ...]
    due_ms: int | None
    why_open: OpenKind | None
    is_traced: bool = False
    is_blocked: bool = False
    awaited_non_tick: Ticks | None = None


class OpenTickFinder:
    """The open ticks at one time. It remembers what it has found, so it serves one request.

    The table may change between two calls. A result is then as old as the first look at that job or tick.
    """

    def __init__(self, table: Table, needs: Mapping[str, Needs], now_ms: int) -> None:
        """Create a finder. `needs` has the needs of the jobs by `project/job`."""
        self.table = table
        self.now_ms = now_ms
        self.timelines = Timelines(table)
        self.records = RecordedTicks(table, self.timelines, needs)
        self._unrecorded = UnrecordedTicks(table, self.timelines, self.records, now_ms)
        self.lacking = LackingTicks(table, self.timelines, self.records, self._unrecorded)
        self._unfinished: dict[tuple[str, int], Unfinished] = {}

    def needs(self, path: str) -> Needs:
        """Return whether a job needs a success of each tick or only of its latest, and what in its spec says so."""
        return self.records.needs(path)

    def open_ticks(self, path: str) -> list[OpenTicks]:
        """Return the open ticks of a job, oldest first. A job that is not applied has none."""
        lacking = self.lacking.of(path)
        found = list(lacking.ended)
        # No tick runs or waits, and the schedule is not catching up.
        if not lacking.unfinished and path not in self.table.schedule_changes.catching_up:
            return found

        found += self._backlog(path)  # due ticks behind a blocked catch-up
        for tick in map(self.traced_tick, lacking.unfinished):
            if tick.why_open is None:
                continue
            run_id = tick.run.id if tick.run is not None else ""
            found.append(as_open(tick.ticks, tick.why_open, run_id))
        return sorted(found, key=FIRST_MS)

    def queued_ticks(self, path: str) -> Sequence[Ticks]:
        """Return the ticks of a job that would be open, but wait for their turn in a backfill. Oldest first."""
        return self.lacking.of(path).queued

    def stale_ticks(self, path: str, ranges: Ranges | None = None) -> list[Ticks]:
        """Return the successful ticks of a job that are stale, oldest first. `ranges` limits them to one cause."""
        record = self.records.of_applied_job(path)
        if record is None or record.stale.is_empty:
            return []
        marks = record.stale if ranges is None else ranges
        return self.records.successes_within(path, record, marks)

    def lacking_ticks(self, path: str) -> list[Ticks]:
        """Return all ticks of a job that lack fresh data: the open, the queued and the stale ones."""
        return [
            *self.open_ticks(path),
            *self.queued_ticks(path),
            *self.stale_ticks(path),
        ]

    def ended(self, path: str) -> tuple[OpenTicks, ...]:
        """Return the open ticks of a job that wait for nothing: they have ended, or have no run. Oldest first."""
        return self.lacking.of(path).ended

    def unfinished_ticks(self, path: str) -> tuple[Ticks, ...]:
        """Return the unfinished ticks of a job that are not closed, one by one."""
        return self.lacking.of(path).unfinished

    def succeeded_ms(self, path: str) -> int:
        """Return the latest successful tick of a job, or NEVER."""
        return self.records.succeeded_ms(path)

    def replay_of(self, ticks: Ticks) -> str | None:
        """Return the id of the replay or repair that runs the last tick of a range, or is about to."""
        run = self.run_of(ticks)
        if run is None or not run.replay:
            return self.lacking.coming_replay(ticks.path, ticks.last_ms)
        replay = self.table.rows.replays.get(run.replay)
        if replay is None:
            return run.replay
        return replay.public_id

    def superseding_repair(self, ticks: Ticks) -> str | None:
        """Return the id of a repair whose run of a later tick will close some ended ticks, if it succeeds."""
        if not ended_without_success(ticks) or not self.needs(ticks.path).kind.closes_earlier:
            return None
        table = self.table
        for run in table.replaying.of_repairs_of(ticks.key):
            if run.scheduled_at_ms > ticks.last_ms and run.cancelled_by is None:
                return table.rows.replays[run.replay].public_id
        for replay, position in replays_of(table, ticks.key):
            if replay.plan.repair is None or replay.progress[position].exhausted:
                continue
            _first_ms, last_ms = replay.plan.jobs[position].stretches[-1]
            if last_ms > ticks.last_ms and is_wanted(table, replay, position, last_ms):
                return replay.public_id
        return None

    def run_of(self, ticks: Ticks) -> Run | None:
        """Return the unfinished run of a tick, if it has one."""
        return self.tick(ticks).run if ticks.state in UNFINISHED else None

    # -- schedules that catch up ---------------------------------------------------------------------------------------

    def tick_reached_by_catch_up(self, path: str) -> Ticks | None:
        """Return the newest unfinished tick of a schedule that is catching up. Later ticks have no run yet."""
        run_ids = self.table.schedule_changes.catching_up.get(path)
        if not run_ids or self.records.of_applied_job(path) is None:  # no run catches up, or the job is deleted
            return None
        rows = self.table.rows
        schedule = rows.schedules.get(path)
        # The schedule has stopped, or has lost `catch_up` since.
        if schedule is None or not (schedule.runs and schedule.catches_up):
            return None

        newest_run_ms = max(rows.runs[run_id].scheduled_at_ms for run_id in run_ids)
        unfinished = self.unfinished_ticks(path)  # it lacks dismissed ticks, whose runs hold up the schedule too
        if unfinished and unfinished[-1].last_ms >= newest_run_ms:
            return unfinished[-1]
        return one_tick(path, newest_run_ms, TickState.RUNNING)

    def catch_up_tick_before(self, ticks: Ticks) -> Ticks | None:
        """Return the earlier tick that a catch-up must finish before some undecided ticks get their runs.

        It belongs to their own job, or to one that this job runs after.
        """
        if ticks.state is not TickState.NONE:  # they have a state, so the schedule has come to them
            return None
        for path in (ticks.path, *followed_jobs(self.table, ticks.path)):
            reached = self.tick_reached_by_catch_up(path)
            if reached is not None and reached.last_ms < ticks.last_ms:
                return reached
        return None

    def _backlog(self, path: str) -> list[OpenTicks]:
        """Return the due ticks of a job that get no run, because a catch-up has come to a blocked tick.

        If the run of 3 March waits for a failed load, and today is 9 March, these are the ticks of 4 to 9 March.
        """
        blocked = self._blocked_catch_up(path)
        if blocked is None:
            return []
        after_ms = self._unrecorded.decided_ms(blocked.path)
        if blocked.path != path:  # the job has the ticks of the other one only since it runs after it
            after_ms = max(after_ms, self.table.rows.records[path].begun_ms)
        for ticks in self.ended(path):
            if ticks.state is TickState.NONE:  # these are already open as overdue
                after_ms = max(after_ms, ticks.last_ms)
        return self._unrecorded.blocked_after(path, after_ms)

    def _blocked_catch_up(self, path: str) -> Ticks | None:
        """Return the blocked tick at which the catch-up of a job stands, or that of a job which it runs after.

        If the run of 3 March waits for a failed load, the catch-up never reaches 4 March, and no follower does either.
        """
        for job in (path, *followed_jobs(self.table, path)):
            schedule = self.table.rows.schedules.get(job)
            if schedule is None or not schedule.runs:  # this job starts no tick, whatever happens above it
                return None
            reached = self.tick_reached_by_catch_up(job)
            if reached is not None and self.traced_tick(reached).is_blocked:
                return reached
        return None

    # -- whether an unfinished tick is blocked -------------------------------------------------------------------------

    def traced_tick(self, ticks: Ticks) -> Unfinished:
        """Return a single tick that runs or waits, after deciding whether it is blocked."""
        tick = self.tick(ticks)
        if not tick.is_traced:
            for _step in self.trace(tick):
                pass
        return tick

    def trace(self, first: Unfinished) -> Iterator[None]:
        """Decide whether a tick is blocked, after the unfinished ticks that it waits for.

        A chain of waits can be thousands of ticks long, so the search uses a stack and yields after each step.
        """
        stack = [first]
        entered = {id(first)}  # ends the search if ticks wait in a circle
        while stack:
            tick = stack[-1]
            awaited = [self.tick(ticks) for ticks in tick.awaited_ticks if ticks.state in UNFINISHED]
            untraced = [other for other in awaited if not other.is_traced and id(other) not in entered]
            if untraced:
                stack += untraced
                entered.add(id(tick))
            else:
                stack.pop()
                if not tick.is_traced and self._is_blocked(tick, awaited):
                    # A dismissed or superseded tick is not open, but still blocks those below it.
                    is_closed = self.records.is_closed(tick.ticks.path, tick.ticks.last_ms)
                    tick.why_open = None if is_closed else OpenKind.BLOCKED
                    tick.is_blocked = True
                tick.is_traced = True
            yield

    def _is_blocked(self, tick: Unfinished, awaited: list[Unfinished]) -> bool:
        """Return whether a tick is blocked by what it waits for. `awaited` has the unfinished ticks among that."""
        if tick.awaited_non_tick is not None:  # it waits for a time that is no tick of the upstream job
            return True
        for other in awaited:
            if other.why_open is not None or other.is_blocked:
                return True
        # The awaited ticks that have ended or have no run.
        return any(self.is_blocked_by(tick.run, ticks) for ticks in tick.awaited_ticks if ticks.state not in UNFINISHED)

    def is_blocked_by(self, run: Run | None, ticks: Ticks) -> bool:
        """Return whether awaited ticks that have no unfinished run block the run that waits for them.

        They do if they need an operator, if they are behind a blocked catch-up, or if they are open.
        """
        # Ticks that a backfill is about to run do not count.
        if ended_without_success(ticks) and self.lacking.without_queued(ticks):
            waits_in_replay = run is not None and run.replay
            # The run of a replay is not blocked by a tick that a replay is about to run.
            if not (waits_in_replay and self.replay_of(ticks)):
                return True
        earlier = self.catch_up_tick_before(ticks)
        if earlier is not None and self.traced_tick(earlier).is_blocked:
            return True
        return any(ticks.overlaps(open_ticks) for open_ticks in self.ended(ticks.path))

    # -- one unfinished tick -------------------------------------------------------------------------------------------

    def tick(self, ticks: Ticks) -> Unfinished:
        """Return a single tick that runs or waits. Whether it is blocked may not be decided yet."""
        name = (ticks.path, ticks.last_ms)
        tick = self._unfinished.get(name)
        if tick is None:
            tick = self._read_tick(ticks)
            self._unfinished[name] = tick
        return tick

    def _read_tick(self, ticks: Ticks) -> Unfinished:
        """Read the run of an unfinished tick from the table, with its deadline and the ticks that it waits for."""
        run = _unfinished_run(self.table, ticks)
        awaited = self._awaited_without_run(ticks) if run is None else awaited_by(self.table, run)
        awaited_ticks = []
        awaited_non_tick = None
        for other in awaited:
            if self._is_no_tick(other):  # that time is no tick of its job, and never gets a result
                awaited_non_tick = awaited_non_tick or other
            else:
                state = self.records.effective_state(other.path, other.state)
                awaited_ticks.append(replace(other, state=state))

        due_ms = self._deadline_ms(ticks, run)
        kind = self._own_trouble(ticks, run, due_ms)  # it is failing, being repaired, or overdue
        # A dismissed or superseded tick is not open.
        if kind is not None and self.records.is_closed(ticks.path, ticks.last_ms):
            kind = None
        return Unfinished(ticks, run, tuple(awaited_ticks), due_ms, kind, awaited_non_tick=awaited_non_tick)

    def _own_trouble(self, ticks: Ticks, run: Run | None, due_ms: int | None) -> OpenKind | None:
        """Return why an unfinished tick is open whatever it waits for, or None."""
        if run is not None and _is_failing(run):  # a part has failed, and the rest goes on
            return OpenKind.FAILED
        if run is not None and had_no_success(self.table, run):  # it runs again after a failure or a miss
            kind = OpenKind.REPAIRING
        elif due_ms is not None and due_ms <= self.now_ms:
            kind = OpenKind.OVERDUE
        else:
            return None
        return None if self.lacking.is_backfilled(ticks, run) else kind  # the work of a backfill is no problem

    def _is_no_tick(self, awaited: Ticks) -> bool:
        """Return whether an awaited time belongs to no tick of its job, so that it never gets a state.

        A run of 1 March that was created before its upstream job was applied waits for its own time. If that job then
        begins on 5 March, no tick ever stands for 1 March.
        """
        path = awaited.path
        at_ms = awaited.last_ms
        # It has a state, or its job is not applied.
        if awaited.state is not TickState.NONE or self.records.of_applied_job(path) is None:
            return False
        if self.timelines.within(path, at_ms - 1, at_ms, TickState.NONE):  # it is a tick
            return False
        timeline = self.timelines.of(path)
        # It is after the end of the schedule, or a replay runs it. A new run would wait for it too.
        if at_ms > timeline.through_ms or self.replay_of(awaited):
            return False
        next_ms = timeline.next_ms(at_ms)
        if next_ms is None:
            return True
        next_span_begins_ms = self.timelines.span_start_ms(path, next_ms)
        return next_span_begins_ms >= at_ms  # else the state of the next tick covers that time too

    def _awaited_without_run(self, ticks: Ticks) -> list[Ticks]:
        """Return what keeps a tick of a job with `after` from getting its run: the followed tick, or earlier runs."""
        awaited = self.records.followed(ticks)
        if ticks.state is TickState.DUE:  # the followed tick has succeeded, but waiting runs can hold up the job
            for earlier_ms in stopped_at(self.table, ticks.path, ticks.last_ms):
                awaited.append(one_tick(ticks.path, earlier_ms, TickState.RUNNING))
        return awaited

    def _deadline_ms(self, ticks: Ticks, run: Run | None) -> int | None:
        """Return the earliest deadline of an unfinished tick.

        Only its first run has one, so a replay of 1 March is not overdue on 20 March.
        """
        if run is not None and not _is_first_run(run):
            return None
        of_job_ms = self.timelines.deadline_ms(ticks.path, ticks.last_ms)
        if run is None or not run.wants:  # without notification rules, a run has no deadline of its own
            return of_job_ms
        deadlines = (of_job_ms, *sla.durations(run))  # when its limits on durations end
        return min(filter(None, deadlines), default=None)


def _unfinished_run(table: Table, tick: Ticks) -> Run | None:
    """Return the run of a tick that has not ended, if there is one."""
    for run_id in table.awaiting.runs_of(*tick.key, tick.last_ms):
        if run_id in table.rows.runs:
            return table.rows.runs[run_id]
    return None


def _is_first_run(run: Run) -> bool:
    """Return whether the schedule has created a run, and it is neither retried nor a repetition."""
    return run.origin is Origin.SCHEDULE and not run.retried and not run.repeats


def _is_failing(run: Run) -> bool:
    """Return whether an unfinished run will end as failed, although some of its instances go on."""
    return run.begun and run.cancelled_by is None and has_failed(run)


def had_no_success(table: Table, run: Run) -> bool:
    """Return whether the tick of an unfinished run had failed, was cancelled or was missed before this run."""
    if run.retried:  # the same run had ended before. Its fail hooks, teardowns and dropped items do not count
        deciding = (one for one in run.instances if one.plan.kind not in SIDE_KINDS and not one.dropped)
        return not all(map(_had_worked, deciding))

    finished = table.rows.finished
    # The run that it has replaced, and all runs of its tick.
    run_ids = (run.repeats, *table.awaiting.runs_of(run.project, run.job, run.scheduled_at_ms))
    earlier_runs = [finished[run_id] for run_id in run_ids if run_id in finished]
    if earlier_runs:  # a backfill can also precede a follower's first scheduled run
        last = max(earlier_runs, key=lambda row: row.ended_index or row.index)  # the one that ended last
        return last.state in RUN_UNSUCCESSFUL

    schedule = table.rows.schedules.get(path_in(run))
    if schedule is None or _is_first_run(run):
        return False
    missed = missed_range(schedule.missed, run.scheduled_at_ms)  # no earlier run is known
    # A miss does not count if the schedule was disabled, or the tick was settled elsewhere.
    return missed is not None and missed.reason not in _NOT_OWED


def _had_worked(instance: Instance) -> bool:
    """Return whether an instance of a retried or cleared run had succeeded before that."""
    if instance.clears:  # the number of its last attempt before it was cleared; 0 = none
        before = instance.attempt(instance.clears)
        return before is not None and before.state in _WORKED
    has_items = instance.plan.at_once is not None  # the items are instances too, and are judged instead
    return has_items or instance.state in INSTANCE_SUCCESSFUL
