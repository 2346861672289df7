"""Request and response types for schedules. `schema.py` has the conventions."""

from __future__ import annotations

from datetime import date, datetime
from typing import Annotated, Any, Literal

import msgspec

from agent.api.schemas.schema import MetaView, Name, ReadQuery, Request, View, Words
from agent.jobspec.data_windows import DataDays

JobNames = Annotated[list[Name], msgspec.Meta(min_length=1, max_length=200_000)]


class EnableBody(Request, frozen=True):
    """Jobs whose schedules run from now on, all or none.

    - `skip_paused`: leave out the DAGs that were paused in every imported capture of Airflow.
    - `ignore_capture`: also take over the DAGs that the newest imported capture shows unpaused or running.
    - `all`: enable only those of `jobs` that a request with `all` has disabled or, if there are none, those that were
      never enabled. With `reason`, enable those that were disabled with that reason.
    """

    jobs: JobNames
    skip_paused: bool = False
    ignore_capture: bool = False
    all: bool = False
    reason: Words | None = None


class DisableBody(Request, frozen=True):
    """Jobs that get no more runs by their schedules, all or none, and why.

    - `external`: another scheduler runs the jobs from now on. Jobs that depend on them wait for its reports.
    - `all`: skip the jobs that are already disabled.
    - `cancel_queued`: cancel the runs whose work has not begun.
    """

    jobs: JobNames
    reason: Words
    external: bool = False
    all: bool = False
    cancel_queued: bool = False


class RenameBody(Request, frozen=True):
    """The new name of a job."""

    name: Name


class SchedulesQuery(ReadQuery, frozen=True):
    """Which schedules to list.

    - `due_within`: only schedules with a tick that is due, or will be within so many seconds.
    - `cursor`: the `next_cursor` of the previous page.
    """

    project: str | None = None
    namespace: str | None = None
    state: Literal["enabled", "disabled"] | None = None
    due_within: Annotated[float, msgspec.Meta(ge=0, le=366 * 86_400)] | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 100
    cursor: str = ""


class TicksQuery(ReadQuery, frozen=True):
    """How many ticks to show: `limit` past runs and ranges without a run, and `next` future ticks.

    - `day`: also list the ticks with data of this day, in `of_day`.
    """

    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 20
    next: Annotated[int, msgspec.Meta(ge=0, le=1000)] = 5
    day: date | None = None


class ScheduleView(View, frozen=True):
    """The schedule of an applied job.

    - `state`: enabled or disabled.
    - `reason`: why it is disabled: `disabled` (by an operator), `not_taken_over` (another scheduler runs the job),
      `invalid` (no run can be made of the job). Null if it is enabled.
    - `message`: the operator's reason, what is invalid, or the limit for which `due_tick` waits.
    - `last_tick`: the newest tick that has had a run, or a reason for having none. Null if there is none, and after a
      change of the schedule.
    - `last_run`: the run of this tick. Null if it has none, or if it ended long ago.
    - `due_tick`: the oldest tick that is due and waits for its run. `late_s`: since how many seconds.
    - `next_tick`: the next tick from now on, null if the schedule is disabled or has ended.
    - `last_data`, `due_data`, `next_data`: the data of these ticks.
    - `family`, `partition`: as in `JobView`.
    """

    project: str
    namespace: str
    job: str
    interval: str
    location: str | None
    state: str
    reason: str | None
    message: str
    disabled_at: datetime | None
    disabled_by: str
    last_tick: datetime | None
    last_run: str | None
    due_tick: datetime | None
    late_s: float
    next_tick: datetime | None
    last_data: DataDays | None = None
    due_data: DataDays | None = None
    next_data: DataDays | None = None
    family: str | None = None
    partition: str | None = None


class PauseView(View, frozen=True):
    """Why a DAG is paused or a trigger is disabled, since when and by whom.

    - `reason`: `disabled` (by an operator), `not_taken_over` (another scheduler runs it) or `failures`.
    """

    reason: str
    message: str
    disabled_at: datetime
    disabled_by: str


class TriggerView(View, frozen=True):
    """What starts a job without ticks. Exactly one of `continuous`, `success` and `watcher` is set.

    - `success`: the jobs in its `trigger.success`, by their present names.
    - `watcher`: the name of its generated watcher, whose status is in `listWatchers`.
    - `disabled`: null while it is enabled.
    """

    continuous: bool
    success: list[str]
    watcher: str | None
    disabled: PauseView | None


class SchedulesAnswer(View, frozen=True):
    """Schedules by project and job. A page can have fewer than `limit`; the last one has no `next_cursor`."""

    schedules: list[ScheduleView]
    next_cursor: str | None
    meta: MetaView


class TickView(View, frozen=True):
    """A tick with its run, or successive ticks without a run.

    - `first`, `last`, `count`: the ticks. With a run, they are one.
    - `run`: the id of the run, null if there is none or the caller may not read it.
    - `state`: the state of the run, or `missed`.
    - `reason`: of a run as in the run. Of missed ticks: `outage`, `late`, `disabled`, `restored`, `replayed`,
      `imported`, `invalid`, `failures`, `followed_failed`, `followed_skipped`.
    - `asking`: its run is waiting for approval.
    """

    first: datetime
    last: datetime
    count: int
    run: str | None
    state: str
    reason: str | None
    message: str = ""
    asking: bool = False
    data: DataDays | None = None


class DayTickView(View, frozen=True):
    """A tick with data of a day.

    - `due`: its time has come.
    - `run`: the run that stands for it. Null if it has none, if that ended long ago, or if the caller may not read it.
    - `state`: as in the job's tick record.
    """

    scheduled_at: datetime
    data: DataDays | None
    due: bool
    run: str | None
    state: str


class TicksAnswer(View, frozen=True):
    """The ticks of a job: past ones, newest first, and the next ones. `schedule` is null if it has no schedule now.

    - `next_data`: the data of each tick in `next`.
    - `next_params`: what the entries of the job's `cron` set for each tick in `next`. Empty if none has params.
    - `of_day`: at most 1,500 ticks of the requested `day`, oldest first.
    - `on_demand_at`: for a job without a schedule, the `scheduled_at` that gives a run a window with all of `day`.
    """

    schedule: ScheduleView | None
    past: list[TickView]
    next: list[datetime]
    meta: MetaView
    next_data: list[DataDays | None] = []
    of_day: list[DayTickView] = []
    on_demand_at: datetime | None = None
    next_params: list[dict[str, Any]] = []
