"""Which ticks of a job are open, by its record, its needs, its deadlines and what its runs wait for.

The rules are in docs/design/problems.md. Nothing here reads the history, a log or a clock.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from functools import cached_property
from itertools import takewhile
from typing import Final

import msgspec
from msgspec.structs import replace

from agent.leader.schedules.due_ticks import Upcoming
from agent.runtable.indexes import sla
from agent.runtable.rows.model import (
    INSTANCE_SUCCESSFUL,
    NEVER,
    RUN_UNSUCCESSFUL,
    SIDE_KINDS,
    AttemptState,
    Instance,
    Origin,
    Run,
)
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.schedule_rows import SETTLED_ELSEWHERE, MissedReason, Schedule
from agent.runtable.rows.tick_rows import FOR_EVER, Ranges, Span, TickRecord, TickState
from agent.runtable.runs.lifecycle import has_failed
from agent.runtable.runs.tick_waits import stopped_at
from agent.runtable.table import Table
from agent.runtable.ticks import job_names, schedule_ticks
from agent.runtable.ticks.awaited_ticks import missed_range
from agent.runtable.ticks.job_names import followed_jobs
from agent.runtable.ticks.replay_ticks import has_had_run, is_ahead, key_of
from agent.service.problems.job_needs import ON_PURPOSE, Needs
from agent.service.problems.queued_ticks import Backfills, is_of_backfill
from agent.service.problems.tick_ranges import UNFINISHED, Ticks, Timelines, job_of, one_tick
from agent.service.problems.waits import holders_of, is_stuck
from agent.service.schedules.undecided_ticks import UNINTENDED, reasons, stopped

UNFINISHED_MAX: Final = 5000  # ticks of one range that are looked at, the newest (P12)


class OpenKind(StrEnum):
    """Why a tick is open, the most urgent first."""

    FAILED = "failed"
    CANCELLED = "cancelled"
    MISSED = "missed"  # it got no run, or its run did not start in time
    UPSTREAM_FAILED = "upstream_failed"  # it has ended because of a tick that it waited for
    OVERDUE = "overdue"  # it is unfinished after its deadline
    BLOCKED = "blocked"  # it waits for an open tick, or for a closed one that has no success
    REPAIRING = "repairing"  # it had no success, and has an unfinished run again


KINDS: Final = {
    TickState.FAILED: OpenKind.FAILED,
    TickState.FAILED_AFTER_TASK: OpenKind.FAILED,
    TickState.FAILED_ELSEWHERE: OpenKind.FAILED,
    TickState.MARKED_FAILED: OpenKind.FAILED,
    TickState.LOST: OpenKind.FAILED,
    TickState.CANCELLED: OpenKind.CANCELLED,
    TickState.CANCELLED_AFTER_TASK: OpenKind.CANCELLED,
    TickState.OVERLAP_CANCELLED: OpenKind.CANCELLED,
    TickState.UPSTREAM_FAILED: OpenKind.UPSTREAM_FAILED,
    TickState.FOLLOWED_FAILED: OpenKind.UPSTREAM_FAILED,
    TickState.STARTED_LATE: OpenKind.MISSED,
    TickState.OUTAGE: OpenKind.MISSED,
    TickState.LATE: OpenKind.MISSED,
    TickState.RESTORED: OpenKind.MISSED,
    TickState.FAILURES: OpenKind.MISSED,
    TickState.INVALID: OpenKind.MISSED,
    TickState.DISABLED: OpenKind.MISSED,
    TickState.OVERLAP_SKIPPED: OpenKind.MISSED,
    TickState.INPUT_SKIPPED: OpenKind.MISSED,
    TickState.BLOCKED: OpenKind.BLOCKED,
}
"""The states of ticks that have ended without their data."""
_CANDIDATES: Final = UNFINISHED | KINDS.keys()
_NONE: Final = TickState.NONE
_ALL: Final = Needs()
_EMPTY: Final = TickRecord()
_WORKED: Final = frozenset({AttemptState.SUCCESS, AttemptState.SKIPPED})


class OpenTicks(Ticks, frozen=True, gc=False):
    """Open ticks.

    Attributes:
        run_id: of the unfinished run of a single tick; "" = there is none.
        older: a later tick of the job has succeeded.
    """

    kind: OpenKind
    run_id: str = ""
    older: bool = False


class Unfinished(msgspec.Struct, gc=False):
    """A tick that runs or waits.

    Attributes:
        run: None for a job with `after`, before the tick gets its run.
        holders: the ticks that it waits for.
        due_ms: its earliest deadline.
        kind: None = it is not open.
        decided: whether `kind` and `held` include what it waits for.
        held: it is blocked, or would be if it were not closed.
        no_tick: a time that it waits for, which is no tick of that job. A repair gives it a run without that wait.
    """

    ticks: Ticks
    run: Run | None
    holders: tuple[Ticks, ...]
    due_ms: int | None
    kind: OpenKind | None
    decided: bool = False
    held: bool = False
    no_tick: Ticks | None = None


_Own = tuple[tuple[OpenTicks, ...], tuple[Ticks, ...]]
"""The ended open ticks of a job, and its unfinished ones. Unlike lists, tuples cost the cycle collector nothing."""


class OpenTickFinder:
    """The open ticks at one time. It remembers what it has found, so it serves one request.

    The table may change between two calls. A result is then as old as the first look at that job or tick.
    """

    def __init__(self, table: Table, needs: Mapping[str, Needs], now_ms: int) -> None:
        """Create a finder. needs: by `project/job`."""
        self.table = table
        self.now_ms = now_ms
        self.timelines = Timelines(table)
        self._needs = needs
        self._upcoming = Upcoming()
        self._succeeded: dict[str, int] = {}
        self._own: dict[str, _Own] = {}
        self._queued: dict[str, list[Ticks]] = {}
        self._claims: dict[str, list[tuple[Replay, int, int]]] = {}  # by job: a replay, its position, the log index
        self._unfinished: dict[tuple[str, int], Unfinished] = {}

    def needs(self, project: str, job: str) -> Needs:
        """Return which ticks a job needs."""
        return self._needs.get(f"{project}/{job}", Needs())

    def open_ticks(self, project: str, job: str) -> list[OpenTicks]:
        """Return the open ticks of a job, oldest first. A job that is not applied has none."""
        key = f"{project}/{job}"
        ended, going = self._look(key)
        if not going and key not in self.table.schedule_changes.catching_up:
            return list(ended)
        found = [*ended, *self._backlog(key)]
        for tick in map(self.unfinished, going):
            if tick.kind is not None:
                tick_ms = tick.ticks.last_ms
                run_id = tick.run.id if tick.run is not None else ""
                older = tick_ms < self.succeeded_ms(key)
                found.append(OpenTicks(key, tick_ms, tick_ms, 1, tick.ticks.state, tick.kind, run_id, older))
        return sorted(found, key=lambda ticks: ticks.first_ms)

    def queued_ticks(self, project: str, job: str) -> Sequence[Ticks]:
        """Return the ticks of a job that would be open, but wait for their turn in a backfill. Oldest first."""
        self._look(f"{project}/{job}")
        return self._queued.get(f"{project}/{job}", ())

    def lacking_ticks(self, project: str, job: str) -> list[Ticks]:
        """Return all ticks of a job that lack fresh data: the open, the queued and the stale ones."""
        return [*self.open_ticks(project, job), *self.queued_ticks(project, job), *self.stale_ticks(project, job)]

    def without_queued(self, ticks: Ticks) -> list[Ticks]:
        """Return those of some ticks that do not wait for their turn in a backfill."""
        if not self._has_backfills:
            return [ticks]
        queued = self.queued_ticks(*job_of(ticks.key))
        first_ms = ticks.first_ms
        parts = []
        for each in queued:
            parts.append(self.timelines.cut(ticks, first_ms, each.first_ms - 1))
            first_ms = max(first_ms, each.last_ms + 1)
        return list(filter(None, (*parts, self.timelines.cut(ticks, first_ms, ticks.last_ms))))

    def stale_ticks(self, project: str, job: str, ranges: Ranges | None = None) -> list[Ticks]:
        """Return the successful ticks of a job that are stale, oldest first. ranges: only those of one cause."""
        key = f"{project}/{job}"
        record = self._record(key)
        if record is None or not record.stale.ends:
            return []
        found = (
            self.timelines.within(key, span.after_ms, span.through_ms, TickState.STALE)
            for stale in (record.stale if ranges is None else ranges).within()
            if stale.state is not TickState.NONE
            for span in record.states.within(stale.after_ms, stale.through_ms)
            if span.state is TickState.SUCCESS
        )
        return [ticks for ticks in found if ticks is not None and not self.is_superseded(key, ticks.last_ms)]

    def ended(self, key: str) -> tuple[OpenTicks, ...]:
        """Return the open ticks of a job that wait for nothing: they have ended, or have no run. Oldest first."""
        return self._look(key)[0]

    def going(self, key: str) -> tuple[Ticks, ...]:
        """Return the unfinished ticks of a job that can be open, one by one."""
        return self._look(key)[1]

    def succeeded_ms(self, key: str) -> int:
        """Return the latest successful tick of a job, or NEVER."""
        if key not in self._succeeded:
            states = self.table.rows.records.get(key, _EMPTY).states
            spans = states.back_from(FOR_EVER) if TickState.SUCCESS in states.states else ()
            found = (self.timelines.within(key, *span) for span in spans if span.state is TickState.SUCCESS)
            self._succeeded[key] = next((ticks.last_ms for ticks in found if ticks is not None), NEVER)
        return self._succeeded[key]

    def is_dismissed(self, key: str, tick_ms: int) -> bool:
        """Return whether an operator has dismissed a tick."""
        dismissed = self.table.rows.records.get(key, _EMPTY).dismissed
        return bool(dismissed.ends) and dismissed.at(tick_ms) is not _NONE

    def is_superseded(self, key: str, tick_ms: int) -> bool:
        """Return whether a later success has closed a tick."""
        needs = self._needs.get(key, _ALL)
        if needs.dated and self.table.rows.records.get(key, _EMPTY).closed.at(tick_ms) is not _NONE:
            return True
        return not needs.all and tick_ms < self.succeeded_ms(key)

    # -- ticks that wait for nothing -----------------------------------------------------------------------------------

    def _record(self, key: str) -> TickRecord | None:
        project, job = job_of(key)
        return self.table.rows.records.get(key) if job in self.table.rows.jobs.get(project, ()) else None

    def _look(self, key: str) -> _Own:
        found = self._own.get(key)
        if found is None:
            record = self._record(key)
            found = self._own[key] = ((), ()) if record is None else self._from_record(key, record)
            for replay_id, position in self.table.replaying.of_jobs.get(job_of(key), {}).items():
                replay = self.table.rows.replays[replay_id]  # read now: it may start a tick that was found as failed
                self._claims.setdefault(key, []).append((replay, position, self.table.rows.index))
        return found

    def _from_record(self, key: str, record: TickRecord) -> _Own:
        ended: list[OpenTicks] = []
        going: list[Ticks] = []
        states = record.states
        needs = self._needs.get(key, _ALL)
        last_success = len(states.states) - 1 - (*states.states[::-1], TickState.SUCCESS).index(TickState.SUCCESS)
        if not _CANDIDATES.isdisjoint(states.states):
            for place, state in enumerate(states.states):
                if state not in _CANDIDATES or (state in ON_PURPOSE and not needs.incremental):
                    continue
                after_ms = states.ends[place - 1] if place else NEVER
                through_ms = states.ends[place]
                older = place < last_success and through_ms < self.succeeded_ms(key)
                now = self._counts_as(key, state)
                if needs.all or not older:
                    for times in _unclosed(record, needs, after_ms, through_ms):
                        ticks = self.timelines.within(key, *times, now)
                        if ticks is not None and now in UNFINISHED:
                            going += (
                                one_tick(key, at, now) for at in self.timelines.newest(ticks, UNFINISHED_MAX)[::-1]
                            )
                        elif ticks is not None:
                            ended.append(
                                OpenTicks(key, ticks.first_ms, ticks.last_ms, ticks.count, now, KINDS[now], "", older)
                            )
        if undecided := self._undecided(key, record):
            ended = sorted([*ended, *undecided], key=lambda ticks: ticks.first_ms)
        return tuple(self._set_queued_aside(key, ended) if ended else ()), tuple(going)

    def _set_queued_aside(self, key: str, ended: list[OpenTicks]) -> list[OpenTicks]:
        """Return the ticks that no backfill is about to run or to close, and remember the others."""
        if not self._has_backfills:
            return ended
        backfills = Backfills(self.table, self.timelines, key)
        left = []
        before_ms = NEVER if self._needs.get(key, _ALL).all else backfills.latest_ms()
        for ticks in ended:
            for part, is_queued in backfills.split(ticks, before_ms):
                if is_queued:
                    self._queued.setdefault(key, []).append(part)
                else:
                    left.append(replace(ticks, first_ms=part.first_ms, last_ms=part.last_ms, count=part.count))
        return left

    @cached_property
    def _has_backfills(self) -> bool:
        return any(replay.kind == "backfill" and not replay.final for replay in self.table.rows.replays.values())

    def _is_queued(self, ticks: Ticks, run: Run | None) -> bool:
        """Return whether an unfinished tick has its run from a backfill, or is about to get it."""
        if run is not None or not self._has_backfills:
            return run is not None and is_of_backfill(self.table, run)
        backfills = Backfills(self.table, self.timelines, ticks.key)
        before_ms = NEVER if self._needs.get(ticks.key, _ALL).all else backfills.latest_ms()
        return all(is_queued for _part, is_queued in backfills.split(ticks, before_ms))

    def _counts_as(self, key: str, state: TickState) -> TickState:
        """Return a recorded state, or why a due tick gets no run if no operator has stopped its schedule."""
        reason = stopped(self.table.rows.schedules[key]) if state is TickState.DUE else None
        return reason if reason is not None and reason in UNINTENDED else state

    def _undecided(self, key: str, record: TickRecord) -> list[OpenTicks]:
        """Return the open ticks that the schedule has not come to. It has none while an operator has stopped it."""
        row = self.table.rows.schedules[key]
        state = stopped(row) or _NONE
        if state is TickState.DISABLED or not record.filled:
            return []
        if row.terms.after and (span := self._while_stopped(key)) is not None:
            return self._without_state(span, key, KINDS[span.state])
        if state is _NONE and not row.terms.deadlines:
            return []
        after_ms = self._decided_ms(key, row)
        through_ms = self._undecided_ms(key, row, after_ms, overdue=state is _NONE)
        return self._without_state(Span(after_ms, through_ms, state), key, KINDS.get(state, OpenKind.OVERDUE))

    def _while_stopped(self, key: str) -> Span | None:
        """Return the time in which a follower lacks ticks because it, or a job that it runs after, has stopped itself.

        Its mark says nothing here, because its ticks get their runs in any order.
        """
        parts = reasons(self.table, key, Span(NEVER, self.now_ms, _NONE))
        return next((Span(after, last, TickState(why)) for after, last, why in parts if why in UNINTENDED), None)

    def _decided_ms(self, key: str, row: Schedule) -> int:
        return max(row.since_ms, row.skip_ms, schedule_ticks.mark_ms(self.table.rows, *job_of(key)))

    def _without_state(self, span: Span, key: str, kind: OpenKind) -> list[OpenTicks]:
        """Return the ticks in a span that have no state and are not closed, with the state of the span."""
        record = self.table.rows.records[key]
        found = (
            self.timelines.within(key, *times, span.state)
            for after_ms, through_ms, state in record.states.within(span.after_ms, span.through_ms)
            if state is TickState.NONE
            for times in _undismissed(record, after_ms, through_ms)
        )
        return [
            OpenTicks(
                key, one.first_ms, one.last_ms, one.count, one.state, kind, "", one.last_ms < self.succeeded_ms(key)
            )
            for one in found
            if one is not None and not self.is_superseded(key, one.last_ms)
        ]

    def catches_up_with(self, key: str) -> Ticks | None:
        """Return the unfinished tick before which a schedule that catches up has stopped, or None."""
        rows = self.table.rows
        run_ids = self.table.schedule_changes.catching_up.get(key)
        row = rows.schedules.get(key) if run_ids and self._record(key) is not None else None
        if not run_ids or row is None or not (row.runs and row.catches_up):
            return None
        last = one_tick(key, max(rows.runs[run_id].scheduled_at_ms for run_id in run_ids), TickState.RUNNING)
        return max((*self.going(key)[-1:], last), key=lambda ticks: ticks.last_ms)  # `going` has no dismissed ones

    def stopped_before(self, ticks: Ticks) -> Ticks | None:
        """Return the tick at which the schedule of undecided ticks has stopped, or that of a job which they follow."""
        keys = (ticks.key, *followed_jobs(self.table, ticks.key)) if ticks.state is _NONE else ()
        found = (self.catches_up_with(key) for key in keys)
        return next((last for last in found if last is not None and last.last_ms < ticks.last_ms), None)

    def _backlog(self, key: str) -> list[OpenTicks]:
        """Return the due ticks that get no run while the schedule, or a followed one, catches up with a blocked one."""
        schedules = self.table.rows.schedules
        chain = (key, *followed_jobs(self.table, key))
        found = map(self.catches_up_with, takewhile(lambda each: each in schedules and schedules[each].runs, chain))
        last = next((each for each in found if each is not None and self.unfinished(each).held), None)
        if last is None:
            return []
        row = schedules[key]
        after_ms = self._decided_ms(last.key, schedules[last.key])
        begun_ms = NEVER if last.key == key else self.table.rows.records[key].begun_ms
        after_ms = max([after_ms, begun_ms, *(one.last_ms for one in self.ended(key) if one.state is _NONE)])
        through_ms = self._undecided_ms(key, row, after_ms, overdue=False)
        return self._without_state(Span(after_ms, through_ms, _NONE), key, OpenKind.BLOCKED)

    def _undecided_ms(self, key: str, row: Schedule, after_ms: int, *, overdue: bool) -> int:
        """Return the latest tick after a time that is due, or whose deadline has passed. NEVER: there is none."""
        try:
            if row.terms.timetable.interval and not row.earlier:  # the usual case costs no timeline
                next_ms = self._upcoming.next_ms(row.terms.timetable, after_ms)
                if next_ms is None or next_ms > self.now_ms:
                    return NEVER
            ticks = self.timelines.of(key).within(after_ms, self.now_ms, reverse=True)
            passed = (at for at in ticks if not overdue or (self.timelines.deadline_ms(key, at) or 0) <= self.now_ms)
            return next(passed, NEVER)
        except ValueError:  # this host does not know the time zone
            return NEVER

    # -- ticks that run or wait ----------------------------------------------------------------------------------------

    def unfinished(self, ticks: Ticks) -> Unfinished:
        """Return a single tick with a state in UNFINISHED, and whether it is open."""
        tick = self.tick(ticks)
        if not tick.decided:
            for _step in self.decide(tick):
                pass
        return tick

    def decide(self, first: Unfinished) -> Iterator[None]:
        """Decide a tick and those that it waits for, one with each step. A chain can be thousands of ticks long."""
        path = [first]
        seen = {id(first)}
        while path:
            tick = path[-1]
            above = [self.tick(ticks) for ticks in tick.holders if ticks.state in UNFINISHED]
            new = [other for other in above if not other.decided and id(other) not in seen]
            if new:
                path += new
                seen.add(id(tick))
            else:
                path.pop()
                if not tick.decided and self._is_held(tick, above):
                    tick.kind = None if self._is_closed(tick.ticks) else OpenKind.BLOCKED
                    tick.held = True
                tick.decided = True
            yield

    def _is_held(self, tick: Unfinished, above: list[Unfinished]) -> bool:
        if tick.no_tick is not None or any(other.kind is not None or other.held for other in above):
            return True
        return any(self.holds(tick.run, ticks) for ticks in tick.holders if ticks.state not in UNFINISHED)

    def holds(self, run: Run | None, ticks: Ticks) -> bool:
        """Return whether awaited ticks without an unfinished run are open, or will never let a run start."""
        if (
            is_stuck(ticks)
            and self.without_queued(ticks)
            and not (run is not None and run.replay and self.replay_of(ticks))
        ):
            return True
        if (before := self.stopped_before(ticks)) is not None and self.unfinished(before).held:
            return True
        return any(one.first_ms <= ticks.last_ms and ticks.first_ms <= one.last_ms for one in self.ended(ticks.key))

    def replay_of(self, ticks: Ticks) -> str | None:
        """Return the replay that runs the last of some ticks, or is about to."""
        run = self.tick(ticks).run if ticks.state in UNFINISHED else None
        if run is not None and run.replay:
            replay = self.table.rows.replays.get(run.replay)
            return run.replay if replay is None else replay.parts[0]
        self._look(ticks.key)
        for replay, position, index in self._claims.get(ticks.key, ()):
            if not (replay.plan.jobs[position].has(ticks.last_ms) and is_ahead(replay, (position, ticks.last_ms))):
                continue
            own = self.table.rows.finished.get(self.table.rows.ticks.get(key_of(replay, position, ticks.last_ms), ""))
            if own is None or own.index > index or not has_had_run(self.table, replay, position, ticks.last_ms):
                return replay.parts[0]
        return None

    def _is_closed(self, ticks: Ticks) -> bool:
        key = ticks.key
        tick_ms = ticks.last_ms
        return self._record(key) is None or self.is_dismissed(key, tick_ms) or self.is_superseded(key, tick_ms)

    def tick(self, ticks: Ticks) -> Unfinished:
        """Return a single unfinished tick, which may not be decided yet."""
        key = ticks.key
        tick_ms = ticks.last_ms
        found = self._unfinished.get((key, tick_ms))
        if found is None:
            runs = self.table.rows.runs
            run = next((runs[one] for one in self.table.awaiting.runs_of(*job_of(key), tick_ms) if one in runs), None)
            holders = holders_of(self.table, run) if run is not None else self._before_its_run(ticks)
            no_ticks = [each for each in holders if self._is_no_tick(each)]
            holders = [
                replace(each, state=self._counts_as(each.key, each.state)) for each in holders if each not in no_ticks
            ]
            due_ms = self._due_ms(key, tick_ms, run)
            kind = OpenKind.OVERDUE if due_ms is not None and due_ms <= self.now_ms else None
            if run is not None and had_no_success(self.table, run):
                kind = OpenKind.REPAIRING
            kind = None if kind is None or self._is_queued(ticks, run) else kind
            if run is not None and run.begun and run.cancelled_by is None and has_failed(run):
                kind = OpenKind.FAILED
            kind = None if kind is None or self._is_closed(ticks) else kind
            found = self._unfinished[key, tick_ms] = Unfinished(ticks, run, tuple(holders), due_ms, kind)
            found.no_tick = next(iter(no_ticks), None)
        return found

    def _is_no_tick(self, ticks: Ticks) -> bool:
        """Return whether an awaited time is in the span of no tick, so that it never gets a state.

        A run waits for its own time if it was created while the awaited job was not applied.
        """
        key = ticks.key
        at_ms = ticks.last_ms
        timelines = self.timelines
        if ticks.state is not _NONE or self._record(key) is None or timelines.within(key, at_ms - 1, at_ms, _NONE):
            return False
        if at_ms > timelines.of(key).through_ms or self.replay_of(ticks):  # a new run would wait for it too
            return False
        next_ms = timelines.of(key).next_ms(at_ms)
        return next_ms is None or timelines.before_ms(key, next_ms) >= at_ms

    def _before_its_run(self, ticks: Ticks) -> list[Ticks]:
        """Return what keeps a tick of a job with `after` from getting its run."""
        earlier = stopped_at(self.table, ticks.key, ticks.last_ms) if ticks.state is TickState.DUE else ()
        return [*self.followed(ticks), *(one_tick(ticks.key, at, TickState.RUNNING) for at in earlier)]

    def followed(self, ticks: Ticks) -> list[Ticks]:
        """Return the same ticks of the job that a job runs after, as far as they have no success."""
        row = self.table.rows.schedules.get(ticks.key)
        key = job_names.meant(self.table, row.terms.after) if row is not None and row.terms.after else ""
        return self.unsuccessful(key, ticks.first_ms, ticks.last_ms)

    def unsuccessful(self, key: str, first_ms: int, last_ms: int) -> list[Ticks]:
        """Return the ticks of a job between two that have no success, open or not. Each unfinished one is alone."""
        found = []
        for span in self.table.rows.records.get(key, _EMPTY).states.within(first_ms - 1, last_ms):
            above = self.timelines.within(key, *span) if span.state in _CANDIDATES else None
            if above is not None and span.state in UNFINISHED:
                found += [one_tick(key, at, span.state) for at in self.timelines.newest(above, UNFINISHED_MAX)]
            elif above is not None:
                found.append(above)
        return found

    def _due_ms(self, key: str, tick_ms: int, run: Run | None) -> int | None:
        """Return the earliest deadline of an unfinished tick. Those of the job count only for its first run."""
        first = run is None or (run.origin is Origin.SCHEDULE and not run.retried and not run.repeats)
        if not first:
            return None
        due_ms = self.timelines.deadline_ms(key, tick_ms)
        if run is None or not run.wants:
            return due_ms
        return min(filter(None, (due_ms, *sla.durations(run))), default=None)


def _unclosed(record: TickRecord, needs: Needs, after_ms: int, through_ms: int) -> list[tuple[int, int]]:
    """Return `_undismissed`, without the ticks of a DAG that a later success had closed before the upgrade."""
    found = _undismissed(record, after_ms, through_ms)
    if not needs.dated:
        return found
    return [span[:2] for times in found for span in record.closed.within(*times) if span.state is TickState.NONE]


def _undismissed(record: TickRecord, after_ms: int, through_ms: int) -> list[tuple[int, int]]:
    if not record.dismissed.ends:
        return [(after_ms, through_ms)]
    spans = record.dismissed.within(after_ms, through_ms)
    return [(span.after_ms, span.through_ms) for span in spans if span.state is TickState.NONE]


def had_no_success(table: Table, run: Run) -> bool:
    """Return whether the tick of an unfinished run had failed, was cancelled or was missed before this run."""
    if run.retried:
        return not all(_had_worked(one) for one in run.instances if one.plan.kind not in SIDE_KINDS and not one.dropped)
    if run.origin is Origin.SCHEDULE and not run.repeats:
        return False
    others = (run.repeats, *table.awaiting.runs_of(run.project, run.job, run.scheduled_at_ms))
    ended = [table.rows.finished[run_id] for run_id in others if run_id in table.rows.finished]
    if ended:
        return max(ended, key=lambda row: row.ended_index or row.index).state in RUN_UNSUCCESSFUL
    row = table.rows.schedules.get(f"{run.project}/{run.job}")
    missed = missed_range(row.missed, run.scheduled_at_ms) if row is not None else None
    return missed is not None and missed.reason not in {*SETTLED_ELSEWHERE, MissedReason.DISABLED}


def _had_worked(instance: Instance) -> bool:
    """Return whether an instance of a run that was brought back had succeeded before."""
    if instance.clears:
        before = instance.attempt(instance.clears)
        return before is not None and before.state in _WORKED
    return instance.plan.at_once is not None or (instance.state in INSTANCE_SUCCESSFUL)
