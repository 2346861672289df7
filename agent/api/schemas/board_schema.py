"""Request and response types for the states of jobs and the overview. `schema.py` has the conventions."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, Literal

import msgspec

from agent.api.schemas.schedule_schema import PauseView, ScheduleView, TriggerView
from agent.api.schemas.schema import GroupedQuery, MetaView, Name, ReadQuery, View
from agent.days.board.job_board import JobState
from agent.days.board.job_search import Order, RecentRunView
from agent.days.last_run_view import LastRunView
from agent.jobspec.data_windows import DataDays
from agent.service.job_groups import KeyCounts


class JobStatesQuery(GroupedQuery, frozen=True):
    """Which jobs to list.

    - `job`: the exact name. `names`: several, with commas between them.
    - `q`: words, each of which is in the name, the description or the owner.
    - `label`: `name=value`, or a name alone.
    - `state`: as in `JobStateView`.
    - `recently_failed`: only jobs of whose newest runs one has failed.
    - `disabled`: only disabled jobs, whatever their `state` is. `slow`: only jobs whose `last_run` is slow.
    - `sort`: `state` (the most urgent first), `name`, `next` (by the next run), `duration` (the usual one, the longest
      first), or by the last run: `last_run` (the latest first), `result` (the worst first) or `last_duration`.
    - `grouped`: return one entry for each job family, with `keys`, instead of its members.
    - `cursor`: the `next_cursor` of the previous page.
    """

    project: str | None = None
    namespace: str | None = None
    job: str | None = None
    names: str | None = None
    q: Annotated[str, msgspec.Meta(max_length=500)] = ""
    label: Annotated[str, msgspec.Meta(min_length=1, max_length=500)] | None = None
    state: JobState | None = None
    recently_failed: bool = False
    disabled: bool = False
    slow: bool = False
    sort: Order = Order.STATE
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 100
    cursor: str = ""


class LackingTickView(View, frozen=True):
    """The first missing tick of a job, or else its first stale one."""

    scheduled_at: datetime
    data: DataDays | None


class LaterRunView(View, frozen=True):
    """A run that was requested to start at a later time. Its params are shown as in `RunView`."""

    id: str
    start_at: datetime
    params: dict[str, Any] | None = None
    params_omitted: list[str] = []
    original_names: dict[str, str] = {}


class JobStateView(View, frozen=True):
    """An applied job with its state and its newest runs.

    - `state`: the most urgent of these. `failed`, `upstream_failed`: the last run ended like this, and its tick has
      not succeeded since. `late`: a tick has had no run for 5 minutes, or a run that can start has not started for 5
      minutes. `blocked`: a tick waits for missing upstream data. `waiting`: a run waits for other dependencies.
      `stale`: a tick is stale. `running`, `queued`. Otherwise the state of the last run, `disabled` for a disabled
      schedule, or `none`. A missing tick of any age sets the state too. A missed or overdue one gives `late`. The
      ended runs of backfills and replays count by their ticks.
    - `open_ticks`, `stale_ticks`: their numbers, as in `GET /api/v1/problems`.
    - `failures`: how many of its last runs have failed in a row, at most 20.
    - `median_seconds`: the usual duration of a successful run, null if there was none lately.
    - `runs`: the 20 with the latest ticks, in that order. They include the last failures.
    - `on_event`: whether a webhook or another trigger starts it. `trigger`, `watcher_of`: as in `JobView`.
      A watcher is listed only if the request names it. Its failures count for the state of the job that it starts.
    - `dag`: whether it is a DAG of Airflow, which can be paused also without a schedule.
    - `paused`: null unless it is a paused DAG.
    - `family`, `partition`: as in `JobView`. `keys`: only for a family, which has its worst key's state and runs.
    - `last_run`: null if it has never run. A family has that of the key with the worst result.
    - `later_runs`: the next 10 of the `later_run_count` runs that start later. They are not among `runs`.
    - `disabled_keys`: for a family, how many of its keys are disabled.
    - `held`: it has held changes, so its tasks fail before they start.
    """

    project: str
    namespace: str
    name: str
    description: str
    owner: str
    task: str
    labels: dict[str, str]
    state: JobState
    schedule: ScheduleView | None
    failures: int
    open_ticks: int
    median_seconds: float | None
    runs: list[RecentRunView]
    stale_ticks: int = 0
    first_lacking: LackingTickView | None = None
    on_event: bool = False
    dag: bool = False
    paused: PauseView | None = None
    family: str | None = None
    partition: str | None = None
    keys: KeyCounts | None = None
    trigger: TriggerView | None = None
    watcher_of: str | None = None
    last_run: LastRunView | None = None
    later_runs: list[LaterRunView] = []
    later_run_count: int = 0
    disabled_keys: int = 0
    held: bool = False


class JobStatesAnswer(View, frozen=True):
    """Jobs with their states.

    - `counts`: the number of jobs by state, whatever `state`, `recently_failed`, `disabled` and `slow` the request has.
    - `recently_failed`: how many of these had a failure among their newest runs.
    - `disabled`, `slow`: how many of them are disabled, and how many had a slow last run.
    - `namespaces`: all that have jobs in the requested project, or in any.
    """

    jobs: list[JobStateView]
    counts: dict[str, int]
    recently_failed: int
    namespaces: list[str]
    next_cursor: str | None
    meta: MetaView
    disabled: int = 0
    slow: int = 0


class OverviewQuery(GroupedQuery, frozen=True):
    """Whose overview. Default: all projects. `grouped`: count each job family as one job."""

    project: str | None = None


class TroubleView(View, frozen=True):
    """A job that needs attention.

    - `kind`: `failed`, `upstream_failed`, `cancelled`, `late`, `blocked`, `waiting`, or `running` again.
    - `run`: null if the tick has no run.
    - `instance`: the instance that failed or cannot start, "" for the run itself.
    - `output`: the last line of the failed attempt's stderr, or of its stdout if stderr is empty. "" if not available.
    - `exception`: the Python exception that ended that attempt, "" if none did. Show it instead of `output`.
    - `since`: the first failed tick, or the late tick. `data`: of that tick.
    - `until`: when the run gives up waiting.
    - `blocks`: names of jobs whose runs wait for this one.
    - `open_ticks`: 0 = it is in no problem of `GET /api/v1/problems`, like a failed manual run.
    - `why_text`: `why` for display.
    """

    kind: JobState
    project: str
    namespace: str
    job: str
    run: str | None
    instance: str
    why: str
    output: str
    since: datetime | None
    until: datetime | None
    failures: int
    blocks: list[str]
    open_ticks: int
    data: DataDays | None = None
    exception: str = ""
    why_text: str = ""


class StepView(View, frozen=True):
    """Half an hour. `ended` counts the runs that were created in it, by state, and `scheduled` the ticks to come."""

    start: datetime
    ended: dict[str, int]
    unfinished: int
    scheduled: int


class ActiveRunView(View, frozen=True):
    """A run that is active. `instance`, `attempt` and `agent` are of its current work, null if there is none now."""

    id: str
    project: str
    namespace: str
    job: str
    scheduled_at: datetime
    started_at: datetime | None
    median_seconds: float | None
    instance: str | None
    attempt: int | None
    agent: str | None
    data: DataDays | None = None


class NextTickView(View, frozen=True):
    """The next run of a job. `run` is null for a tick, and the ID of a run that was requested to start later."""

    project: str
    namespace: str
    job: str
    at: datetime
    data: DataDays | None = None
    run: str | None = None


class FailedJobView(View, frozen=True):
    """The failures of a job in the last 24 hours. `run` is the newest.

    - `output`, `exception`, `why_text`: as in `TroubleView`.
    - `name`, `params`, `params_omitted`, `original_names`, `event_file`, `event_key`, `partition_key`: as in `RunView`.
    - `recovered`: it is well, and none of these ticks is missing or dismissed. The params of on-demand runs and
      events must have succeeded since, and `GET /api/v1/problems` must list none of them as a failed event.
    - `dismissed`: one of these ticks or events was dismissed, and the others need no attention.
    """

    project: str
    namespace: str
    job: str
    run: str
    scheduled_at: datetime
    count: int
    why: str
    output: str
    recovered: bool
    name: str | None = None
    params: dict[str, Any] | None = None
    params_omitted: list[str] = []
    original_names: dict[str, str] = {}
    event_file: str | None = None
    event_key: str | None = None
    partition_key: str | None = None
    dismissed: bool = False
    data: DataDays | None = None
    exception: str = ""
    why_text: str = ""


class FamilyStateView(View, frozen=True):
    """A job family, with its worst key's state."""

    project: str
    namespace: str
    name: str
    state: JobState
    keys: KeyCounts


class OverviewAnswer(View, frozen=True):
    """The state of all jobs at a glance.

    - `counts`, `recently_failed`, `disabled`: as in `JobStatesAnswer`.
    - `attention`: the jobs that need attention, the most urgent first; at most 50 of `attention_count`.
    - `activity`: the last 24 hours and the next 6.
    - `running`, `next`, `failures`: at most 8 each.
    - `failures_by_params`: like `failures`, but on-demand and event runs have an entry for each set of params, which is
      `recovered` once a run with the same values has succeeded.
    - `open_ticks`: their number. Each job that has one needs attention.
    - `outdated`: the same as `meta.outdated`.
    - `families`: with `grouped`, the 50 most urgent job families.
    """

    counts: dict[str, int]
    recently_failed: int
    attention: list[TroubleView]
    attention_count: int
    activity: list[StepView]
    running: list[ActiveRunView]
    next: list[NextTickView]
    failures: list[FailedJobView]
    open_ticks: int
    outdated: bool
    meta: MetaView
    families: list[FamilyStateView] = []
    failures_by_params: list[FailedJobView] = []
    disabled: int = 0


class GridQuery(ReadQuery, frozen=True):
    """Which runs to show: the newest, or those `around` a run. `replays`: also those of replays.

    `items`: whether the items of a `for_each` get rows. If not, their task has the most attempts that one of them has.
    """

    limit: Annotated[int, msgspec.Meta(ge=1, le=200)] = 48
    around: Name | None = None
    replays: bool = False
    items: bool = True


class GridRowView(View, frozen=True):
    """An instance of a job. `hook_type` is null for the task."""

    name: str
    hook_type: str | None


class GridRunView(View, frozen=True):
    """A run as a column of the grid.

    - `state`, `seconds`: as in `RecentRunView`.
    - `why`: why it failed, "" if it did not. `why_text`: the same for display.
    - `cells`: the state of each instance in the order of `GridAnswer.instances`, null if the run does not have it.
      `approval` means that it is waiting for approval.
    - `attempts`: the number of attempts of each.
    - `warnings`: the first few about discarded return values and outputs, and about a function that a step skipped.
    - `name`: as in `RunView`.
    """

    id: str
    scheduled_at: datetime
    origin: str
    state: str
    seconds: float | None
    why: str
    cells: list[str | None]
    attempts: list[int]
    data: DataDays | None = None
    why_text: str = ""
    warnings: list[str] = []
    name: str | None = None


class GridAnswer(View, frozen=True):
    """The runs of a job with the states of their instances, by their ticks. `more`: there are older ones."""

    instances: list[GridRowView]
    runs: list[GridRunView]
    more: bool
    meta: MetaView


class CodeQuery(ReadQuery, frozen=True):
    """The path of the file to return. Default: the one in which the task or the first step begins."""

    file: Annotated[str, msgspec.Meta(max_length=2000)] | None = None


class ChangesQuery(ReadQuery, frozen=True):
    """Whose changes to follow. Default: those of all projects."""

    project: str | None = None


class RunChangeView(View, frozen=True):
    """A run that has changed. `state` is null if the run table has forgotten the run."""

    id: str
    project: str
    job: str
    state: str | None


class ChangeEvent(View, frozen=True):
    """What has changed since the last event.

    - `index`: the log index up to which changes are included. A read with this `min_index` sees them.
    - `what`: some of `runs`, `jobs` (with their schedules), `replays`, `agents` and `events` (notifications).
    - `runs`: at most 100 runs that have changed.
    - `all_runs`: whether `runs` has all of them.
    """

    index: int
    what: list[Literal["runs", "jobs", "replays", "agents", "events"]]
    runs: list[RunChangeView]
    all_runs: bool
