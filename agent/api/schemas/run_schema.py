"""Request and response types for runs. `schema.py` has the conventions."""

from __future__ import annotations

from datetime import date, datetime
from typing import Annotated, Any, Literal

import msgspec

from agent.api.schemas.schema import (
    AuditView,
    Config,
    EventView,
    JobSpecFile,
    MetaView,
    Moment,
    ReadQuery,
    Request,
    StampView,
    View,
    When,
    Words,
)
from agent.days.problems.problem_views import OutlookView
from agent.jobspec.data_windows import DataDays
from agent.runtable.rows.model import Origin, RunState
from agent.runtable.views.run_progress import Progress
from agent.service.search_reach import SearchLimit

StartTime = Annotated[str, msgspec.Meta(min_length=3, max_length=40)]  # RFC 3339, `+90m` or `now`


class GivenBody(Request, frozen=True):
    """The result of an attempt that does nothing.

    - `output`, `errors`: text for stdout and stderr.
    - `outputs`: values for later instances.
    - `files`: texts by path below the folder of the test.
    - `takes_s`: seconds until its end.
    """

    exit_code: Annotated[int, msgspec.Meta(ge=0, le=255)] = 0
    output: str = ""
    errors: str = ""
    outputs: dict[str, Any] = {}
    files: dict[str, str] = {}
    takes_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 0.0


class RunBody(Request, frozen=True):
    """A request for a run of an applied job.

    - `scheduled_at`: the time that the run stands for. Default: now, or the latest tick of an incremental job.
      One that is more than a minute ahead needs `start_at`.
    - `start_at`: when the run starts: `now`, a time up to 31 days ahead, or a delay such as `+90m`. A pipeline
      can only start `now`.
    - `params`: values of the job's parameters. That of a file param is the response of `uploadFile`.
    - `params_from`: an earlier run of the job, which supplies the params and files that `params` lacks. With it, a
      null in `params` selects the param's default.
    - `config`: values that override the task's config.
    - `check_dependencies`: whether the run waits for the dependencies of its job.
    - `reason`: why, for the audit log of the run.
    - `given`: only for tests: the results of instances that are not executed, by `JOB/INSTANCE`. A list has one result
      for each attempt, and the last one is used for all further attempts. `real` executes the instance. Instances
      without an entry succeed, or get the result of `all`. `JOB/http:NAME` and a command that the job
      depends on can be `met`, `fails` or `real`. An item of `for_each`, `JOB/TASK.0`, takes precedence over its task.
    """

    scheduled_at: Moment | None = None
    params: dict[str, Any] = {}
    config: Config = {}
    check_dependencies: bool = False
    reason: Words = ""
    given: dict[str, list[GivenBody] | Literal["real", "met", "fails"]] = {}
    params_from: Annotated[str, msgspec.Meta(min_length=1, max_length=100)] | None = None
    start_at: StartTime | None = None


class WindowBody(Request, frozen=True):
    """The span of data that a run covers, `end` excluded.

    Times without an offset, such as `2026-03-08T00:00:00`, are in the time zone of the job's window.
    """

    start: datetime
    end: datetime


class JobRunBody(RunBody, frozen=True):
    """A request for a run of one applied job, alone.

    - `window`: the data interval of the run. Default: the job's window at `scheduled_at`.
    - `assets`: new content for assets of the job, in base64, by path.
    - `select`: of a dbt job with `MODELS`, the only models to build, with their tests. Each is the name of a model or
      its table. A `+` before it adds all its parents, and one after it all its children.
    - `full_refresh`: build these models and their children from nothing; without `select`, all models. Snapshots and
      models with `full_refresh: false` keep their rows. It needs the role `user`.
    """

    window: WindowBody | None = None
    assets: dict[str, bytes] = {}
    select: Annotated[list[Annotated[str, msgspec.Meta(max_length=500)]], msgspec.Meta(max_length=100)] = []
    full_refresh: bool = False


class FileRunBody(Request, frozen=True):
    """A request for a run of a job that is not applied. The fields are those of `JobRunBody`."""

    spec: JobSpecFile
    scheduled_at: Moment | None = None
    params: dict[str, Any] = {}
    config: Config = {}
    window: WindowBody | None = None
    reason: Words = ""
    start_at: StartTime | None = None


class CancelBody(Request, frozen=True):
    """How to cancel a run.

    - `assume_stopped`: the client confirms that the run's work on lost agents has ended. prime cannot check that.
    - `teardown`: also cancel the teardown hooks, which otherwise still run.
    - `reason`: why, for the audit log of the run.
    """

    assume_stopped: bool = False
    teardown: bool = False
    reason: Words = ""


class RetryBody(Request, frozen=True):
    """What to retry.

    - `only_failed`: keep the results of instances that succeeded.
    - `assume_stopped`, `reason`: as in `CancelBody`.
    - `downstream`: also retry the runs of the same pipeline that wait for this one. For the run of a tick: repair the
      missing downstream ticks, and without `only_failed` the successful ones too.
    - `latest`: create a new run for the same time, with the job, plugins and variables that are applied now. It takes
      the place of this run, and the ticks that this run has held up follow.
    - `older`: repeat a task although a later tick has run, whose data it may overwrite, or although its remote
      file has been replaced.
    - `params`, `config`: with `latest`, values to change, as in `JobRunBody`. The others are those of this run.
    - `fingerprint`: that of `compareRunSpec`. The request is rejected with `plan_changed` if the job has been changed
      or the run has been rerun or replaced since.
    """

    only_failed: bool = True
    assume_stopped: bool = False
    downstream: bool = False
    latest: bool = False
    older: bool = False
    params: dict[str, Any] = {}
    config: Config = {}
    reason: Words = ""
    fingerprint: Words = ""


class RetryRunsBody(Request, frozen=True):
    """The ids of runs of one job to retry, all or none.

    - `assume_stopped`, `reason`: as in `CancelBody`.
    - `older`: as in `RetryBody`.
    """

    runs: Annotated[list[str], msgspec.Meta(min_length=1, max_length=200)]
    assume_stopped: bool = False
    older: bool = False
    reason: Words = ""


class ClearBody(Request, frozen=True):
    """Which instances of a run to run again.

    - `instances`: their names. Default: all.
    - `downstream`: also the instances that come after them.
    - `assume_stopped`, `reason`: as in `CancelBody`.
    - `task`: also the task, without naming it.
    - `only_failed`: of these instances, only those that failed, were cancelled, or did not start because of that.
    - `latest`: only for one ended run. A new run takes its place, with the job that is applied now. It repeats these
      instances, those after them and those that have not succeeded, and keeps the results of the others.
    - `older`, `fingerprint`: as in `RetryBody`.
    """

    instances: list[str] = []
    older: bool = False
    latest: bool = False
    downstream: bool = False
    assume_stopped: bool = False
    task: bool = False
    only_failed: bool = False
    reason: Words = ""
    fingerprint: Words = ""


class PeriodClearBody(ClearBody, frozen=True, kw_only=True):
    """The runs of a job to run again: those that stand for its ticks from `start` to `end`, both included.

    - `start`, `end`: as in `ReplayBody`.
    - `dry_run`: change nothing, and show what would be done.

    The other fields are those of `ClearBody`, for each run.
    """

    start: When
    end: When | None = None
    dry_run: bool = False


class MarkBody(Request, frozen=True):
    """A result that an operator sets.

    - `instance`: the name of an unfinished instance. Default: all unfinished instances.
    - `assume_stopped`: as in `CancelBody`.
    - `reason`: why, for the audit. With it, a run that has ended can be marked as `success`.
    - `discard_steps`: with `failed`, also fail the steps that have finished, so that a repair or retry reruns them.
    - `fingerprint`: as in `RetryBody`.
    """

    state: Literal["success", "failed"]
    instance: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    assume_stopped: bool = False
    reason: Words = ""
    discard_steps: bool = False
    fingerprint: Words = ""


class NoteBody(Request, frozen=True):
    """A note for the audit log of a run."""

    note: Words


class ReportBody(Request, frozen=True):
    """The result of a run that another scheduler ran. `scheduled_at` is its tick."""

    scheduled_at: Moment
    state: Literal["success", "failed", "skipped"]


class UsageView(View, frozen=True):
    """What an attempt's processes used together. Both memory fields are null if the peak is unknown.

    A source is `kernel` if the kernel counted the figure, or `sampled` if it was read at intervals and may be too low.
    """

    cpu_ms: int
    cpu_source: str
    peak_memory_bytes: int | None
    memory_source: str | None


class AttemptView(View, frozen=True):
    """One try of an instance.

    - `earlier_agents`: agents that were lost while the attempt ran, oldest first. `agent` took it over from them.
    - `stop_wanted`: why the attempt was asked to stop, null if it was not.
    - `facts`: details from the executor, such as the image's digest. `deleted_files` is the task's warning about
      files that were deleted with the attempt's folder or the run's `workdir`. `killed_processes` names the programs
      that were killed because they outlived the task for too long, and `failed_processes` those that failed after its
      end. `missed_window` warns that a batched function did not read its whole window. `warnings` has the warnings
      that are not in its log, one per line.
    - `outputs`: the SHA-256 of the attempt's outputs, null if it has none. `GET .../outputs` returns them.
    - `waited`: whether a failed attempt has only reported that something is not ready yet.
    - `lends_slot`: whether a running attempt only waits, and holds no slot. `lends_pool`: nor one of its pool.
    - `message_text`: `message` for display. Unlike `message`, it may be reworded in a later release.
    """

    number: int
    agent: str
    earlier_agents: list[str]
    state: str
    exit_code: int | None
    reason: str | None
    message: str
    started_at: datetime | None
    finished_at: datetime | None
    stop_wanted: str | None
    facts: dict[str, str]
    outputs: str | None
    waited: bool
    lends_slot: bool
    lends_pool: bool = False
    usage: UsageView | None = None
    message_text: str = ""


class InstanceView(View, frozen=True):
    """The task, a step or a hook of a run. A step has the `type` task.

    - `since`, `until`: when its state began, and when it changes at the latest.
    - `state`, `reason`: up_for_retry with the reason approval means that it is waiting for approval. skipped with
      the reason condition means that its `when` was false.
    - `provisional`: the newest report of its agent, if the run table does not have it yet: running, success or failed.
    - `items`: of a task with `for_each`, how many values it has. null: not known yet, or no `for_each`.
    - `item_of`, `item`: of the instance for one of these values, the name of its task and the value. Otherwise null.
    - `for_each`: whether it is a task with `for_each`.
    - `dropped`: of an item: the list was made again, without its value. It no longer counts for the run.
    - `cleared_attempts`: the number of the last attempt before its last clear.
    - `after`: the instances that it waits for, without setup hooks and commands that the job depends on.
    - `decides`: false for a step with `decides: false` and its items. Their failure does not fail the run.
    - `skip_warning`: set for a job's function that was skipped only because of steps whose results it does not use.
    - `message_text`: as in `AttemptView`.
    """

    name: str
    type: str
    hook_type: str | None
    state: str
    reason: str | None
    message: str
    executor: str
    since: datetime
    until: datetime | None
    attempts: list[AttemptView]
    provisional: str | None = None
    items: int | None = None
    item_of: str | None = None
    item: Any = None
    for_each: bool = False
    dropped: bool = False
    cleared_attempts: int = 0
    after: list[str] = []
    decides: bool = True
    memory_request_bytes: int | None = None
    message_text: str = ""
    skip_warning: str | None = None


class GateView(View, frozen=True):
    """Something that a run waits for before it starts. `state` is waiting, open, failed or skipped.

    `fan_in`: it waits for one of a family's keys, and the run has such a gate for each key.
    """

    kind: str
    what: str
    state: str
    since: datetime
    until: datetime | None
    fan_in: bool = False


class UnsentView(View, frozen=True):
    """A notification of a test, which is not sent. `instance`: null if it is about the run."""

    event: str
    endpoint: str
    instance: str | None


class RunView(View, frozen=True):
    """One execution of a job.

    - `via`: the agent that received the request.
    - `deadline_at`: null until the run begins.
    - `start_at`: the later time at which it was requested to start. Otherwise null.
    - `pipeline`, `replay`: their ids, null if the run belongs to none.
    - `repeats`: the ended run that it replaces, with a newer job. Null if there is none.
    - `notifications`: of a test: what would have been sent.
    - `data`: the days of its window, null if it has none.
    - `replay_kind`: whether `replay` is a `backfill`, a `repair` or a `replay`. Null if that is forgotten.
    - `unchanged`: its job has `compare_data`, and it has left the data of its tick as it was.
    - `family`, `partition`: the partitioned job that it belongs to, and its key. Both are null for other jobs.
    - `batch`: the ID of the run that executes its batch and has the attempts and logs. Null if it ran alone.
    - `batch_size`: in that run, the number of ticks in the batch. Otherwise null.
    - `name`: its job's rendered `run_name`. Null if there is none, or it cannot be rendered.
    - `params`: the values of up to 256 bytes, including defaults. Null if they are unavailable.
    - `params_omitted`: the names of the params with longer values.
    - `original_names`: by param, the name with which a file was uploaded, if that differs from its safe `name`.
    - `event_file`: the path of the file for which `trigger.files` started it. Otherwise null.
    - `event_key`: the key of the event from a webhook or `trigger.watch`. Null if it has none, or only a hash.
    - `partition_key`: the key of the Airflow asset partition for which it was started. Null for scheduled runs.
    """

    id: str
    project: str
    namespace: str
    job: str
    scheduled_at: datetime
    origin: str
    requested_by: str
    via: str
    state: str
    reason: str | None
    created_at: datetime
    started_at: datetime | None
    finished_at: datetime | None
    deadline_at: datetime | None
    cancelled_by: str | None
    instances: list[InstanceView]
    audit: list[AuditView]
    pipeline: str | None = None
    gates: list[GateView] = []
    replay: str | None = None
    repeats: str | None = None
    notifications: list[UnsentView] = []
    data: DataDays | None = None
    replay_kind: str | None = None
    unchanged: bool = False
    family: str | None = None
    partition: str | None = None
    batch: str | None = None
    batch_size: int | None = None
    name: str | None = None
    params: dict[str, Any] | None = None
    params_omitted: list[str] = []
    original_names: dict[str, str] = {}
    event_file: str | None = None
    event_key: str | None = None
    partition_key: str | None = None
    start_at: datetime | None = None


class RunAnswer(View, frozen=True):
    """A run."""

    run: RunView
    meta: MetaView


class RunWaitAnswer(RunAnswer, frozen=True):
    """A run. `error`: why it failed, such as its exception, with secrets masked. Null unless it has failed."""

    error: str | None = None


class ChildRunView(View, frozen=True):
    """An active run that a task of another run started."""

    id: str
    project: str
    job: str
    state: str


class RunWindowView(View, frozen=True):
    """The span of data that a run covers, `end` excluded."""

    start: datetime
    end: datetime


class RunDetailAnswer(RunAnswer, frozen=True):
    """A run in detail.

    - `params`: values of its parameters, null if they are not available now or were deleted.
    - `window`: the span of data that it covers, null if it is not available.
    - `events`: its notifications, newest first.
    - `events_forgotten`: whether there were notifications of its end that are no longer stored.
    - `replaced_by`: the newer run of its tick, null if there is none.
    - `children`: the active runs that its tasks started.
    - `deployment`: the one that stored the job as this run has it; null if none was recorded.
    """

    params: dict[str, Any] | None
    events: list[EventView]
    events_forgotten: bool
    window: RunWindowView | None = None
    replaced_by: str | None = None
    children: list[ChildRunView] = []
    deployment: StampView | None = None


class AcceptedAnswer(View, frozen=True):
    """A run that was accepted or changed.

    - `index`: as in `AppliedView`.
    - `duplicate`: whether an earlier request with the same key created this run.
    - `notes`: hints about the run that are not errors.
    """

    run: RunView
    index: int
    duplicate: bool = False
    notes: list[str] = []


class TickClearView(View, frozen=True):
    """What a clear does with the run of a tick.

    - `state`: of the run before.
    - `instances`: what runs again.
    - `left`: why nothing does, null if something does.
    """

    run: str
    scheduled_at: datetime
    state: str
    instances: list[str]
    left: str | None
    data: DataDays | None = None


class PeriodClearAnswer(View, frozen=True):
    """The runs of a period, by tick. `index` is as in `AppliedView`, null for a dry run."""

    runs: list[TickClearView]
    index: int | None


class SearchedView(View, frozen=True):
    """How far back a search by params reached.

    - `since`: every run that was created at or after this time was searched. Null: back to the job's first run.
    - `limited_by`: why it did not reach further. `request`: its own `since`. `retention`: older runs may have been
      deleted. `gap`: some older runs are missing on this agent.
    """

    since: Moment | None
    limited_by: SearchLimit | None


class RunsAnswer(View, frozen=True):
    """Runs, newest first.

    - `next_cursor`: the `cursor` of the next page, null on the last one.
    - `incomplete`: whether finished runs are missing on this agent. Other agents may have them.
    - `notes`: a hint if no runs match because the job or the param does not exist.
    - `replaced_by`: for each of the runs whose tick has a newer run, the id of that one.
    - `named`: whether the request selects one job that sets `run_name`.
    - `unchecked`: the number of runs that `param` could not be tested on, because their params are unavailable.
    - `searched`: how far back a search by `param` reached. Only its last page has it, and only if that page is empty.
    """

    runs: list[RunView]
    next_cursor: str | None
    meta: MetaView
    incomplete: bool = False
    named: bool = False
    unchecked: int = 0
    searched: SearchedView | None = None
    notes: list[str] = []
    replaced_by: dict[str, str] = {}


class RunEndEvent(View, frozen=True):
    """The run has ended."""

    state: str


class AssetsView(View, frozen=True):
    """Everything that was rendered for an attempt, with `***` for secrets.

    - `assets`: by path; null for an asset that is not text.
    - `left_out`: assets that were not rendered because they read outputs of a later instance, with the reason.
    - `files`: for each entry of the job's key `files`, the hash of its archive. These are not rendered.
    """

    instance: str
    attempt: int
    window: dict[str, str]
    envs: Config
    secrets: Config
    assets: dict[str, str | None]
    params: dict[str, Any] = {}
    left_out: dict[str, str] = {}
    files: dict[str, str] = {}


class AssetsAnswer(View, frozen=True):
    """What was rendered for each instance."""

    assets: list[AssetsView]


class ExplanationView(View, frozen=True):
    """Why an instance is in its state (P11).

    - `stalled`: the state of its running attempt cannot be seen, because of its agent or its engine.
    - `exception`: if it made the run fail: its Python exception, or its cause if that is not its last line of output.
    - `error`: if it exited with an error: the exception or line of output that best says why, as far as it is recorded.
    """

    instance: str
    state: str
    why: str
    since: datetime
    until: datetime | None
    stalled: bool = False
    exception: str = ""
    error: str = ""


class AwaitedView(View, frozen=True):
    """A run or a tick that a run waits for.

    `state` is the state of that run, or why the tick has none: `missing` = it has no run yet, `missed` = only a replay
    gives it one. For `disabled` and `earlier` (than its schedule began here) nothing waits.
    `asking`: that run is waiting for approval.
    """

    job: str
    run: str | None
    scheduled_at: datetime | None
    state: str
    data: DataDays | None = None
    asking: bool = False


class GateExplanationView(GateView, frozen=True, kw_only=True):
    """Why a gate is in its state.

    - `count`: how many runs or ticks it waits for.
    - `awaited`: at most 1000 of them. Those that have not succeeded come first.
    - `command`: runs the awaited ticks that have no run yet, once they are due. "" if there are none.
    """

    why: str
    count: int
    awaited: list[AwaitedView]
    command: str = ""


class ExplainAnswer(View, frozen=True):
    """Why a run is in its state.

    - `explanations`: one for each instance.
    - `events`, `events_forgotten`: as in `RunDetailAnswer`.
    - `gates`: what the run waits for before it starts.
    - `grouped_gates`: for a fan-in, `gates` with a summary and the three worst gates of each family. Otherwise empty.
    - `progress`: what the run does now, like `state` in `RecentRunView`. Null if it has ended.
    - `outlook`: its root cause and expected end. Null if it has succeeded.
    - `trigger`: the event that has started it, with its key and the beginning of its body. Null for other runs.
    - `error`: as in `RunWaitAnswer`. `error_text`: the same for display.
    """

    run: RunView
    explanations: list[ExplanationView]
    events: list[EventView]
    events_forgotten: bool
    gates: list[GateExplanationView] = []
    progress: Progress | None = None
    outlook: OutlookView | None = None
    trigger: str | None = None
    grouped_gates: list[GateExplanationView] = []
    error: str | None = None
    error_text: str | None = None


class RunsQuery(ReadQuery, frozen=True):
    """Which runs to list.

    - `since`, `until`: limits for the time of creation.
    - `from`, `to`: only runs with data of these days, both included. Without a window, the day of its time counts.
    - `replay`: the id of the replay that created the runs.
    - `id`: the beginning of the id of one run. The other filters do not count then.
    - `param`: `NAME=VALUE`, with `job`. It can be repeated, and also matches file names and list elements. A request
      searches at most 2,000 runs, so follow `next_cursor` even if a page is empty.
    """

    project: str | None = None
    namespace: str | None = None
    job: str | None = None
    state: RunState | None = None
    origin: Origin | None = None
    since: Moment | None = None
    until: Moment | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 50
    cursor: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    replay: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    id: Annotated[str, msgspec.Meta(min_length=1, max_length=100)] | None = None
    first: date | None = msgspec.field(default=None, name="from")
    last: date | None = msgspec.field(default=None, name="to")
    param: Annotated[tuple[str, ...], msgspec.Meta(max_length=20)] = ()


class AssetsQuery(ReadQuery, frozen=True):
    """Which attempts. Default: the last attempt of each instance."""

    instance: str | None = None
    attempt: Annotated[int, msgspec.Meta(ge=1, le=2**31)] | None = None


class DiffQuery(ReadQuery, frozen=True):
    """The run to compare with. Default: the previous run of the same job, or with `success` its last successful one."""

    against: str | None = None
    success: bool = False
