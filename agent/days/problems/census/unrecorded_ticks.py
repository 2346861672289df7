"""The open ticks that no record has, because their schedule has stopped or is behind."""

from __future__ import annotations

from agent.days.problems.census.open_kinds import KIND_BY_ENDED_STATE, OpenKind, OpenTicks, as_open
from agent.days.problems.census.recorded_ticks import RecordedTicks
from agent.days.problems.tick_ranges import Timelines
from agent.days.stale.tick_links import parts
from agent.leader.schedules.due_ticks import Upcoming
from agent.lineage.job_keys import job_of
from agent.runtable.rows.model import NEVER
from agent.runtable.rows.tick_rows import Span, TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.service.schedules.undecided_ticks import UNINTENDED, reasons, stopped


class UnrecordedTicks:
    """The due ticks that the schedules have not decided, at one time."""

    def __init__(self, table: Table, timelines: Timelines, records: RecordedTicks, now_ms: int) -> None:
        self._table = table
        self._timelines = timelines
        self._records = records
        self._now_ms = now_ms
        self._upcoming = Upcoming()

    def missed_or_overdue(self, path: str, record: TickRecord) -> list[OpenTicks]:
        """Return the ticks of a job that are open although its schedule has not come to them.

        If a daily schedule disabled itself on 3 March, then on 5 March the ticks of 4 and 5 March are missed. If it is
        only behind, a tick is open once its deadline has passed. If an operator has disabled it, none is open.
        """
        schedule = self._table.rows.schedules[path]
        stop_reason = stopped(schedule) or TickState.NONE
        # A record is not `filled` while the leader has yet to enter the job's older runs.
        if stop_reason is TickState.DISABLED or not record.filled:
            return []
        if schedule.terms.after:  # it also misses ticks if a job that it runs after has stopped itself
            span = self._span_of_stopped_chain(path)
            if span is not None:
                return self._open_within(path, span, KIND_BY_ENDED_STATE[span.state])

        is_running = stop_reason is TickState.NONE
        if is_running and not schedule.terms.deadlines:
            return []
        after_ms = self.decided_ms(path)
        through_ms = self._last_due_ms(path, after_ms, only_overdue=is_running)
        # They are missed if the schedule has stopped, and else overdue.
        kind = KIND_BY_ENDED_STATE.get(stop_reason, OpenKind.OVERDUE)
        return self._open_within(path, Span(after_ms, through_ms, stop_reason), kind)

    def blocked_after(self, path: str, after_ms: int) -> list[OpenTicks]:
        """Return the due and undecided ticks of a job after a time, as blocked ticks."""
        through_ms = self._last_due_ms(path, after_ms, only_overdue=False)
        return self._open_within(path, Span(after_ms, through_ms, TickState.NONE), OpenKind.BLOCKED)

    def decided_ms(self, path: str) -> int:
        """Return the time up to which the schedule of a job has run or left out every tick.

        That is the schedule's mark, unless the schedule began later (`since_ms`) or skips the ticks up to a later time
        (`skip_ms`).
        """
        rows = self._table.rows
        schedule = rows.schedules[path]
        mark_ms = schedule_ticks.mark_ms(rows, *job_of(path))
        return max(schedule.since_ms, schedule.skip_ms, mark_ms)

    def _span_of_stopped_chain(self, path: str) -> Span | None:
        """Return the time in which a job with `after` lacks runs because it, or a job before it, has stopped itself.

        `decided_ms` is of no use for such a job, because its ticks get their runs in any order.
        """
        until_now = Span(NEVER, self._now_ms, TickState.NONE)
        for after_ms, through_ms, reason in reasons(self._table, path, until_now):
            if reason in UNINTENDED:  # too many failures or an invalid job, and no operator's choice
                return Span(after_ms, through_ms, TickState(reason))
        return None

    def _open_within(self, path: str, span: Span, kind: OpenKind) -> list[OpenTicks]:
        """Return the ticks in a span that have no recorded state and are not closed. They get the span's state."""
        record = self._table.rows.records[path]
        found = []
        for after_ms, through_ms, recorded in record.states.within(span.after_ms, span.through_ms):
            if recorded is not TickState.NONE:
                continue
            for part in parts(record.dismissed, after_ms, through_ms, inside=False):
                ticks = self._timelines.within(path, *part, span.state)
                if ticks is None or self._records.is_superseded(path, ticks.last_ms):
                    continue
                found.append(as_open(ticks, kind))
        return found

    def _last_due_ms(self, path: str, after_ms: int, *, only_overdue: bool) -> int:
        """Return the latest tick between a time and now, or NEVER.

        With `only_overdue`, its deadline must have passed. For a job at 02:00 with a deadline at 07:00, the result at
        06:00 on 5 March is then the tick of 4 March.
        """
        try:
            if self._is_plainly_up_to_date(path, after_ms):
                return NEVER
            for tick_ms in self._timelines.of(path).within(after_ms, self._now_ms, reverse=True):
                if not only_overdue:
                    return tick_ms
                deadline_ms = self._timelines.deadline_ms(path, tick_ms)
                if deadline_ms is None or deadline_ms <= self._now_ms:
                    return tick_ms
        except ValueError:  # this host does not know the time zone
            return NEVER
        return NEVER

    def _is_plainly_up_to_date(self, path: str, after_ms: int) -> bool:
        """Return whether the timetable alone shows that no tick after a time is due. That saves building a timeline."""
        schedule = self._table.rows.schedules[path]
        timetable = schedule.terms.timetable
        # It runs after another job, or ticks of a former timetable may be due.
        if not timetable.interval or schedule.earlier:
            return False
        next_ms = self._upcoming.next_ms(timetable, after_ms)
        return next_ms is None or next_ms > self._now_ms
