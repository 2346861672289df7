"""What users see of a schedule: its state and why, its last and next ticks, and how late it is."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from msgspec import structs

from agent.jobspec.jobspec import CONTINUOUS
from agent.jobspec.ticks import latest_tick
from agent.jobspec.timing.schedules import schedule_of
from agent.leader.schedules.due_ticks import Upcoming, next_of, spec_of
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import NEVER, Origin, TableImage, tick_key
from agent.runtable.rows.schedule_rows import OffReason, Schedule, Timetable
from agent.runtable.runs.namespace_room import room, why_no_room
from agent.runtable.table import Table
from agent.runtable.ticks import schedule_ticks
from agent.runtable.ticks.schedules import key_of
from agent.runtable.views.run_progress import ASKING, asking_ticks
from agent.util.timestamps import moment

INVALID: Final = "invalid"  # the reason if no run can be made of the job


class State(StrEnum):
    """Whether a job has a schedule, and whether its ticks get runs."""

    NONE = "none"
    ENABLED = "enabled"
    DISABLED = "disabled"


@dataclass(frozen=True, slots=True)
class ScheduleStatus:
    """The schedule of an applied job.

    Attributes:
        timetable: None = a release without schedules has stored the job, and only its interval is known.
        reason: why it is disabled: a value of `OffReason`, or INVALID; "" = it is enabled.
        message: the operator's words, what is invalid, or why an enabled schedule gives no run.
        since_ms, who: since when it is disabled, and by whom.
        last_ms: the newest tick that has had a run or a reason, None if it is not known.
        run_id: the run of this tick, "" if there is none or if it ended long ago.
        due_ms: the oldest tick that is due and has neither a run nor a reason yet.
        next_ms: the next tick from now on.
    """

    project: str
    name: str
    job: Job
    timetable: Timetable | None = None
    reason: str = ""
    message: str = ""
    since_ms: int | None = None
    who: str = ""
    last_ms: int | None = None
    run_id: str = ""
    due_ms: int | None = None
    next_ms: int | None = None

    @property
    def state(self) -> State:
        """Whether its ticks get runs."""
        return State.DISABLED if self.reason else State.ENABLED


def with_wait(table: Table, status: ScheduleStatus | None) -> ScheduleStatus | None:
    """Return a status with the reason, if its due tick waits for room in its namespace or for an approval (P11)."""
    if status is None or status.due_ms is None:
        return status
    if not room(table, status.project, status.job.namespace, for_ticks=True):
        return replace(status, message=why_no_room(status.project, status.job.namespace))
    if not status.message and asking_ticks(table, status.project, status.name):
        return replace(status, message=f"an earlier run is {ASKING}")
    return status


def of_continuous(rows: TableImage, project: str, name: str) -> ScheduleStatus | None:
    """Return a continuous job's entry in the list of schedules, with its last run for a tick. A watcher has none."""
    row = rows.triggered.get(key_of(project, name))
    if row is None or not row.starts.continuous or row.starts.target:
        return None
    job = structs.replace(rows.jobs[project][name], interval=CONTINUOUS)
    last_ms = None if row.started_ms == NEVER else row.started_ms
    status = ScheduleStatus(project, name, job, last_ms=last_ms, run_id=row.run)
    if row.off is not None:
        return replace(status, reason=row.off.reason, message=row.off.text, since_ms=row.off.at_ms, who=row.off.who)
    return replace(status, message=row.obstacle or ("its last run failed" if row.failures else ""))


def state_of(rows: TableImage, project: str, name: str, job: Job) -> State:
    """Return the state of a job's schedule, without its ticks."""
    if not job.interval:
        return State.NONE
    row = rows.schedules.get(key_of(project, name))
    return State.ENABLED if row is not None and row.off is None and not row.terms.obstacle else State.DISABLED


class TickFinder:
    """Finds the ticks of schedules. It remembers them, because many jobs have the same timetable."""

    def __init__(self) -> None:
        self._next = Upcoming()
        self._last = Upcoming()

    def status(self, rows: TableImage, project: str, name: str, now_ms: int) -> ScheduleStatus | None:
        """Return the status of a job's schedule, or None if the job has none or is not applied."""
        job = rows.jobs.get(project, {}).get(name)
        row = rows.schedules.get(key_of(project, name))
        if job is None or not job.interval:
            return None
        if row is None:
            return ScheduleStatus(project, name, job, reason=OffReason.NOT_TAKEN_OVER)
        try:
            return self._status(rows, project, name, job, row, now_ms)
        except ValueError as error:  # this host does not know the time zone, while that of the apply did
            return ScheduleStatus(project, name, job, row.terms.timetable, INVALID, str(error))

    def _status(
        self, rows: TableImage, project: str, name: str, job: Job, row: Schedule, now_ms: int
    ) -> ScheduleStatus:
        timetable = row.terms.timetable
        off = row.off
        mark_ms = schedule_ticks.mark_ms(rows, project, name)
        last_ms = self._last_ms(row, mark_ms)
        run_id = rows.ticks.get(tick_key(project, name, last_ms, Origin.SCHEDULE), "") if last_ms is not None else ""
        if off is not None:
            why = off.reason, off.text, off.at_ms, off.who
            return ScheduleStatus(project, name, job, timetable, *why, last_ms, run_id)
        if row.terms.obstacle:
            return ScheduleStatus(project, name, job, timetable, INVALID, row.terms.obstacle, None, "", last_ms, run_id)
        due_ms = min(row.pending, default=None)
        next_ms = self.undecided_ms(row, mark_ms)
        if next_ms is not None and next_ms <= now_ms:
            due_ms, next_ms = next_ms, next_of(row, timetable, now_ms, self._next)
        return ScheduleStatus(project, name, job, timetable, "", "", None, "", last_ms, run_id, due_ms, next_ms)

    def _last_ms(self, row: Schedule, mark_ms: int) -> int | None:
        """Return the newest tick up to the mark. The mark is no tick if a change of the schedule has moved it."""
        if row.terms.after:
            if row.followed_ms != NEVER:
                return row.followed_ms
        elif mark_ms > row.since_ms and self._last.next_ms(row.terms.timetable, mark_ms - 1) == mark_ms:
            return mark_ms
        return row.missed[-1].last_ms if row.missed else None

    def undecided_ms(self, row: Schedule, mark_ms: int) -> int | None:
        """Return the oldest tick of an enabled schedule that has neither a run nor a reason yet. None = it has ended.

        It is the next tick, or one that is due.
        """
        after_ms = max(mark_ms, row.skip_ms)
        for stretch in row.earlier:
            found_ms = next_of(row, stretch.timetable, after_ms, self._next)
            if found_ms is not None and found_ms <= stretch.until_ms:
                return found_ms
            after_ms = max(after_ms, stretch.until_ms)
        return next_of(row, row.terms.timetable, after_ms, self._next)

    def first_ms(self, row: Schedule, mark_ms: int) -> int | None:
        """Return the first tick of a schedule that is new, or was just changed or enabled. None = it has none."""
        changed_ms = max((stretch.until_ms for stretch in row.earlier), default=mark_ms)
        return next_of(row, row.terms.timetable, max(mark_ms, row.skip_ms, changed_ms), self._next)


def ticks_after(timetable: Timetable, after_ms: int) -> Iterator[int]:
    """Yield the ticks of a timetable that are later than a time."""
    upcoming = Upcoming()
    at_ms = upcoming.next_ms(timetable, after_ms)
    while at_ms is not None:
        yield at_ms
        at_ms = upcoming.next_ms(timetable, at_ms)


def count_ticks(timetable: Timetable, first_ms: int, until_ms: int) -> int:
    """Return the number of ticks from one tick up to a time."""
    spec = spec_of(timetable)
    latest = latest_tick(spec, moment(until_ms))
    return (
        0
        if latest is None
        else schedule_of(spec.interval, spec.location, spec.start_date).count(moment(first_ms), latest)
    )
