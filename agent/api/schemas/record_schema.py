"""Request and response types for the states of past ticks. `schema.py` has the conventions."""

from __future__ import annotations

from datetime import date, datetime
from typing import Annotated, Literal

import msgspec

from agent.api.schemas.schema import GroupedQuery, MetaView, Moment, ReadQuery, View
from agent.days.board.day_views import Day, JobDays
from agent.jobspec.data_windows import DataDays


class RecordQuery(ReadQuery, frozen=True):
    """Which ticks to show: from `since` to `until`, both included, in at most `limit` ranges. Default: all."""

    since: Moment | None = None
    until: Moment | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 100


class TickRangeView(View, frozen=True):
    """Successive ticks with one state.

    - `state`: `success` if the data of these ticks is there. `why` explains the others.
    - `stale`: they have read data that has changed since.
    - `dismissed`: an operator or an upgrade has decided that they need no repair.
    - `run`: the newest run of a single tick. Null for several ticks, without a run, or if it ended long ago.
    - `asking`: how many of them are waiting for approval.
    """

    first: datetime
    last: datetime
    count: int
    state: str
    why: str
    stale: bool
    dismissed: bool
    run: str | None
    asking: int = 0
    data: DataDays | None = None


class TimetableView(View, frozen=True):
    """What gave a job its ticks, since the timetable before. `after`: the job it followed. `until`: null = in force."""

    interval: str
    location: str
    start_date: str
    end_date: str
    after: str
    until: datetime | None


class FormerNameView(View, frozen=True):
    """A name that a job had until it was renamed."""

    name: str
    until: datetime


class RecordAnswer(View, frozen=True):
    """The tick record of a job.

    - `ranges`: newest first. `more`: there are older ones.
    - `complete`: false while the results from before an upgrade are still being entered.
    - `timetables`, `former_names`: oldest first.
    """

    ranges: list[TickRangeView]
    more: bool
    complete: bool
    timetables: list[TimetableView]
    former_names: list[FormerNameView]
    meta: MetaView


class DaysQuery(GroupedQuery, frozen=True):
    """Which jobs and days to show.

    - `search`: words, each of which is in the name of the job. `names`: exact names, with commas between them.
    - `only_problems`: only jobs with an open or stale tick on these days.
    - `until`: the last day; default: today. `zone`: the time zone in which days begin.
    - `by`: `tick` puts a tick on the day of its time. `data` puts it on each day that its window overlaps, in the time
      zone of the window, as a backfill does.
    - `grouped`: return one entry for each job family, with `keys`, instead of its members.
    - `family`: only this family's members, worst first. `search` and `names` then apply to their keys.
    - `partitions`: only the members with these keys, with commas between them.
    - `cursor`: the `next_cursor` of the previous page.
    """

    project: str | None = None
    namespace: str | None = None
    search: Annotated[str, msgspec.Meta(max_length=200)] = ""
    names: str | None = None
    family: str | None = None
    partitions: str = ""
    only_problems: bool = False
    until: date | None = None
    days: Annotated[int, msgspec.Meta(ge=1, le=100)] = 14
    zone: str = "UTC"
    by: Literal["tick", "data"] = "tick"
    limit: Annotated[int, msgspec.Meta(ge=1, le=500)] = 100
    cursor: str = ""


class ReplayDaysQuery(GroupedQuery, frozen=True):
    """Which part of the grid to show: at most 100 jobs and 100 days, after skipping so many. `grouped`: by family."""

    job_offset: Annotated[int, msgspec.Meta(ge=0)] = 0
    day_offset: Annotated[int, msgspec.Meta(ge=0)] = 0


class DaysAnswer(View, frozen=True):
    """Days, oldest first, and the jobs with a schedule: by project, each after its upstream jobs.

    A page can be short; the last one has no `next_cursor`.
    """

    days: list[Day]
    jobs: list[JobDays]
    next_cursor: str | None
    meta: MetaView
