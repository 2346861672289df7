"""Requests for replays, and the period that they mean."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta

from agent.errors import Refusal
from agent.jobspec.jobspec import JobSpec, ScheduleSpec
from agent.jobspec.ticks import schedule_bounds, schedule_dates, schedule_of
from agent.jobspec.timeline import END_MS, Timeline
from agent.jobspec.timing import cron
from agent.jobspec.timing.cron import load_location
from agent.runtable.rows.model import Origin
from agent.runtable.rows.replay_rows import Reprocess
from agent.service.context import RunRequest
from agent.util import dates
from agent.util.timestamps import milliseconds, moment


@dataclass(frozen=True, slots=True)
class ReplayRequest:
    """A request for a replay.

    Args:
        start: an RFC 3339 time, or a date for the whole day in the time zone of the job's schedule.
        end: as `start`; None means the same as `start`.
        downstream: whether all jobs that depend on the job are replayed too.
        check_dependencies: whether the runs also wait for dependencies outside the replay.
        config: values that override the task's config, for the job itself only.
        params: values of the job's parameters, for the job itself only.
        key: as in `RunRequest`.
        body_hash: as in `RunRequest`.
        why: as in `RunRequest`.
    """

    project: str
    job: str
    start: str
    end: str | None = None
    downstream: bool = False
    reverse: bool = False
    parallel: int = 1
    stop_on_failure: bool = False
    reprocess: Reprocess = Reprocess.COMPLETED
    check_dependencies: bool = True
    config: Mapping[str, str] = field(default_factory=dict)
    params: Mapping[str, object] = field(default_factory=dict)
    key: str = ""
    body_hash: str = ""
    why: str = ""

    @property
    def run(self) -> RunRequest:
        """The request for each run of the job."""
        return RunRequest(config=self.config, key=self.key, origin=Origin.REPLAY, params=self.params, why=self.why)


def period_of(request: ReplayRequest, job: JobSpec, now: datetime) -> tuple[datetime, datetime]:
    """Return the first and the last moment, both included. Raises Refusal if they are not in the job's past.

    The period ends now or at the job's last tick, if that is earlier.
    """
    first_tick, last_tick = schedule_bounds(job)
    first, last = _checked_range(request, job.schedule, *schedule_dates(job.schedule), last_tick, now)
    if first_tick is not None and last < first_tick:
        text = f"the job's first tick is {text_of(first_tick)}, as its data interval begins after start_date"
        raise Refusal("no_ticks", text, 422)
    if (
        first_tick is not None
        and first < first_tick
        and schedule_of(job).next(first - timedelta(microseconds=1)) < first_tick
    ):
        first = first_tick  # the tick before it does not belong to the schedule
    return first, min(last, now, last_tick or now)


def past_period_of(
    request: ReplayRequest, job: JobSpec, timeline: Timeline, now: datetime
) -> tuple[datetime, datetime] | None:
    """Return `period_of` for a job that has had other timetables, or None if it had no tick in this period."""
    spec = job.schedule if job.schedule.interval else timeline.parts[-1].spec
    starts = [schedule_dates(each)[0] for each in (spec, *(part.spec for part in timeline.parts))]
    start = None if None in starts else min(filter(None, starts))
    end = schedule_dates(spec)[1]
    last_tick = None
    if job.schedule.interval and end is not None:
        last_tick = max(schedule_bounds(job)[1] or end, moment(timeline.latest_ms(END_MS) or 0))
    first, last = _checked_range(request, spec, start, end, last_tick, now)
    last = min(last, now)
    return (first, last) if timeline.bounds(milliseconds(first) - 1, milliseconds(last)) else None


def _checked_range(
    request: ReplayRequest,
    schedule: ScheduleSpec,
    start: datetime | None,
    end: datetime | None,
    last_tick: datetime | None,
    now: datetime,
) -> tuple[datetime, datetime]:
    """Return the first and the last moment of a request. Raises Refusal if they are beyond the job's dates, or now."""
    first, last, last_from = range_of(request, schedule)
    if first > last:
        raise Refusal("invalid", f"the start {text_of(first)} is after the end {text_of(last)}", 422)
    zone = load_location(schedule.location)
    if start is not None and first < start <= last and first.astimezone(zone).date() == start.astimezone(zone).date():
        first = start  # the start_date has a time, and the request names its day
    if start is not None and first < start:
        text = f"the start {text_of(first)} is before the job's start_date, {text_of(start)}"
        raise Refusal("before_start", text, 422)
    if last_from > now:
        raise Refusal("in_future", f"the end {text_of(last)} is in the future; choose an end in the past", 422)
    if end is not None and last_tick is not None and last_from > max(end, last_tick):
        raise Refusal("after_end", f"the end {text_of(last)} is after the job's end_date, {text_of(end)}", 422)
    return first, last


def range_of(request: ReplayRequest, schedule: ScheduleSpec) -> tuple[datetime, datetime, datetime]:
    """Return the first moment, the last moment, and the beginning of the last day. Raises Refusal("invalid").

    If the end is a time and not a date, the last two are the same.
    """
    end = request.start if request.end is None else request.end
    first = _moment("start", request.start, schedule, last=False)
    last, last_from = (_moment("end", end, schedule, last=is_last) for is_last in (True, False))
    for name, at in (("start", first), ("end", last)):
        if not 1970 <= at.year < 9998:
            raise Refusal("invalid", f"{name}: expected a year from 1970 to 9997, got {at.year}", 422)
    return first, last, last_from


def _moment(name: str, text: str, schedule: ScheduleSpec, *, last: bool) -> datetime:
    """Parse a time. A date gives its first or last moment in the time zone of the schedule."""
    try:
        at = dates.parse(text)
        if not isinstance(at, datetime):
            day = at + timedelta(days=int(last))
            midnight = datetime.combine(day, time(), cron.load_location(schedule.location)).astimezone(UTC)
            return midnight - timedelta(milliseconds=int(last))
        if at.tzinfo is not None:
            return at.astimezone(UTC)
    except ValueError, OverflowError:
        pass
    expected = "expected a time such as 2026-03-08T07:30:00Z or a date such as 2026-03-08"
    raise Refusal("invalid", f"{name} {text!r}: {expected}", 422)


def text_of(at: datetime) -> str:
    """Return a time as users write it."""
    return at.isoformat().replace("+00:00", "Z")
