"""The types of a job: `agent.jobspec.files.job` reads them from `job.yaml`, and a run's bundle stores them as JSON.

They consist only of `str int float bool None tuple dict[str, str]`, dataclasses and `StrEnum`, so msgspec encodes and
decodes them without help. Durations are seconds, in fields named `*_s`; dates are `YYYY-MM-DD`. The keys of the YAML
are the names of the fields without the unit. UNSET is not encoded, so a job without a newer key keeps its hash.

Each field of each type declares what editing it does (`key_roles.py`).
"""

# ruff: noqa: RUF009  `key` returns a `dataclasses.field`

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from enum import StrEnum
from typing import Any, Final

from msgspec import UNSET, UnsetType

from agent.enums import OnAgentLost as OnAgentLost
from agent.enums import OnFailure as OnFailure
from agent.enums import Overlap as Overlap
from agent.enums import TriggerRule as TriggerRule
from agent.enums import WhenDisabled as WhenDisabled
from agent.jobspec import key_roles
from agent.jobspec.key_roles import Edit, key
from agent.jobspec.timing import time_lists, window

RUN_TIMEOUT_S: Final = 72 * 3600.0
QUEUE_TIMEOUT_S: Final = 24 * 3600.0
DEPENDENCY_TIMEOUT_S: Final = 15 * 3600.0
APPROVAL_WITHIN_S: Final = 48 * 3600.0
STEPS_MAX: Final = 1000  # of one job (P12)
RETRY_COUNT: Final = 3
"""Retries if there is a `retry` block without a count, as in Optimus. Without a block there are none."""
RETRY_DELAY_S: Final = 300.0
START_WITHIN_S_MIN: Final = 60.0
CONTINUOUS: Final = "@continuous"
INCREMENTAL: Final = "incremental"
"""The preset that every project has: the time since the previous tick. A project can define another one."""
COMMAND_EVERY_S: Final = 60.0
WAIT_S_MIN: Final = 5.0  # between two tries that use up no retry: each is some entries in the log


class HookType(StrEnum):
    """When a hook runs."""

    SETUP = "setup"
    PRE = "pre"
    POST = "post"
    TEARDOWN = "teardown"
    FAIL = "fail"


class RetryAction(StrEnum):
    """What happens after an exit code."""

    RETRY = "retry"
    FAIL = "fail"
    WAIT = "wait"  # something is not ready yet: as retry, but without using one up


class NeedsTicks(StrEnum):
    """Which ticks of a job must succeed."""

    ALL = "all"  # each run loads its own part of the data
    LATEST = "latest"  # each run replaces everything


class OnStale(StrEnum):
    """What happens to a tick whose input has changed since it ran."""

    WAIT = "wait"  # it is stale until an operator repairs it
    RUN = "run"  # it runs again by itself
    IGNORE = "ignore"  # it keeps its result, and is no problem


class Pull(StrEnum):
    """When the image of an instance is pulled."""

    MISSING = "missing"
    ALWAYS = "always"
    NEVER = "never"


class DependencyType(StrEnum):
    """Where the dependency is: in this project, in another one, or outside of prime."""

    INTRA = "intra"
    INTER = "inter"
    EXTRA = "extra"


class ParamType(StrEnum):
    """The scalar types of JSON Schema, a day as `YYYY-MM-DD`, any JSON value, a time in RFC 3339, and an upload."""

    STRING = "string"
    INTEGER = "integer"
    NUMBER = "number"
    BOOLEAN = "boolean"
    DATE = "date"
    JSON = "json"
    DATETIME = "datetime"
    FILE = "file"


@dataclass(frozen=True, slots=True, kw_only=True)
class CronEntry:
    """One expression of a schedule. params: the name and value of each that it sets, stored like a default."""

    cron: str = key(edit=Edit.NONE)
    params: tuple[tuple[str, str], ...] = key((), edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleSpec:
    """When the job runs automatically; never without `interval` and `after`.

    Attributes:
        interval: also has the keys `except`, `times` and `final` (`timing/cron_sets.py`, `timing/time_lists.py`).
        after: the job whose successful ticks are the ticks of this one, as `name` or `project/name`. In a bundle the
            other fields are then those of that job.
        continuous: True for `interval: "@continuous"`. Such a job has no ticks, so `interval` and `text` are empty.
        entries: all expressions of `interval` if any of them sets params (`cron_entries.py`), else UNSET.
    """

    start_date: str = key("", edit=Edit.NONE)
    end_date: str = key("", edit=Edit.NONE)
    interval: str = key("", edit=Edit.NONE)
    location: str = key("UTC", edit=Edit.NONE)
    after: str = key("", edit=Edit.NONE)
    continuous: bool | UnsetType = key(UNSET, edit=Edit.NONE)
    entries: tuple[CronEntry, ...] | UnsetType = key(UNSET, edit=Edit.NESTED)

    @property
    def text(self) -> str:
        """When the job runs, for people; "" = only on request."""
        return f"after {self.after}" if self.after else time_lists.shown(self.interval)


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryRule:
    """What happens after one exit code; without a delay that of the block applies."""

    exit_code: int = key(edit=Edit.NONE)
    action: RetryAction = key(edit=Edit.NONE)
    delay_s: float | None = key(None, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class RetrySpec:
    """How often and how soon a failed instance is retried."""

    # Always dumped: without them the defaults depend on whether there is a block.
    count: int = key(0, edit=Edit.NONE, always_dumped=True)
    delay_s: float = key(RETRY_DELAY_S, edit=Edit.NONE, always_dumped=True)
    exponential_backoff: bool = key(False, edit=Edit.NONE)
    max_delay_s: float | None = key(None, edit=Edit.NONE)
    rules: tuple[RetryRule, ...] = key((), edit=Edit.NESTED)


@dataclass(frozen=True, slots=True, kw_only=True)
class HookRetrySpec:
    """The keys of `RetrySpec` that one hook has written; None = as for its job."""

    count: int | None = key(None, edit=Edit.NONE)
    delay_s: float | None = key(None, edit=Edit.NONE)
    exponential_backoff: bool | None = key(None, edit=Edit.NONE)
    max_delay_s: float | None = key(None, edit=Edit.NONE)
    rules: tuple[RetryRule, ...] | None = key(None, edit=Edit.NESTED)

    def over(self, job: RetrySpec) -> RetrySpec:
        """Return the retries of the hook. If its job has none, the count is that of a block without one."""
        written = {own.name: value for own in fields(self) if (value := getattr(self, own.name)) is not None}
        return replace(replace(job, count=job.count or RETRY_COUNT), **written)


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifySpec:
    """The channels that are notified of an event; a channel is `scheme://name`."""

    on: str = key(edit=Edit.NONE, watcher=True)
    config: dict[str, str] = key(factory=dict, edit=Edit.NONE, watcher=True)
    channels: tuple[str, ...] = key((), edit=Edit.NONE, watcher=True)
    severity: str = key("", edit=Edit.NONE, watcher=True)
    team: str = key("", edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointSpec:
    """The address of a webhook. body: JSON whose texts are templates; UNSET = the event itself is sent."""

    url: str = key(edit=Edit.NONE, watcher=True)
    headers: dict[str, str] = key(factory=dict, edit=Edit.NONE, watcher=True)
    body: dict[str, Any] | list[Any] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookSpec:
    """The endpoints that an event is sent to."""

    on: str = key(edit=Edit.NONE, watcher=True)
    endpoints: tuple[EndpointSpec, ...] = key((), edit=Edit.NESTED)


@dataclass(frozen=True, slots=True, kw_only=True)
class BehaviorSpec:
    """How runs of the job behave.

    Attributes:
        keep_logs_s: how long agents keep their output; None = as the project says.
        start_within_s: how long after its time a scheduled run may start; None = no limit.
        needs_ticks: as written (`needed_ticks.py` has the default). UNSET is not encoded, so a job without the key
            keeps its hash.
        workspace: True if the instances of a run share a folder, else UNSET.
        wait_for_window: True if a run waits for the rest of a window that ends after its own time, else UNSET.
        starts_disabled: True if a new job waits for `job enable`, else UNSET.
        check_rows: False if no tick of the job is doubtful for its few rows, else UNSET.
        expect_gaps: True if the time that its schedule leaves out is no problem, else UNSET.
        on_stale, lookback: as written. `when_stale` has the default.
        compare_data: True if a run that repeats the data of its tick outdates no reader, else UNSET.
        batch_size: how many ticks a backfill or repair may load in one execution. UNSET means one.
        one_per: the param whose runs with the same value take turns.
    """

    depends_on_past: bool = key(False, edit=Edit.NONE, watcher=False)
    catch_up: bool = key(False, edit=Edit.NONE, watcher=False)
    retry: RetrySpec = key(factory=RetrySpec, edit=Edit.NESTED, watcher=False)
    timeout_s: float = key(RUN_TIMEOUT_S, edit=Edit.NONE, watcher=False)
    queue_timeout_s: float = key(QUEUE_TIMEOUT_S, edit=Edit.NONE, watcher=False)
    on_agent_lost: OnAgentLost = key(OnAgentLost.RERUN, edit=Edit.NONE, watcher=False)
    max_active_runs: int | None = key(None, edit=Edit.NONE, watcher=False)
    overlap: Overlap | None = key(None, edit=Edit.NONE, watcher=False)
    notify: tuple[NotifySpec, ...] = key((), edit=Edit.NESTED, watcher=True)
    webhook: tuple[WebhookSpec, ...] = key((), edit=Edit.NESTED, watcher=True)
    keep_logs_s: float | None = key(None, edit=Edit.NONE, watcher=True)
    start_within_s: float | None = key(None, edit=Edit.NONE, watcher=False)
    disable_after: int | None = key(None, edit=Edit.NONE, watcher=False)
    needs_ticks: NeedsTicks | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    workspace: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    wait_for_window: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    max_active_steps: int | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    starts_disabled: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    check_rows: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    on_stale: OnStale | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    lookback: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    compare_data: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    expect_gaps: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    batch_size: int | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    one_per: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)

    @property
    def when_stale(self) -> OnStale:
        """The `on_stale` that is in force. A lookback implies `run`."""
        if self.lookback:
            return OnStale.RUN
        return self.on_stale or OnStale.WAIT


@dataclass(frozen=True, slots=True, kw_only=True)
class WindowSpec:
    """The data window of a run, as written. The job's version decides which fields apply.

    Versions 1 and 2: `size offset truncate_to`. Version 3: `size shift_by truncate_to location`. In every version a
    `preset` can stand alone, or with the `location` to use if the preset has none.
    """

    size: str = key("", edit=Edit.WORK)
    offset: str = key("", edit=Edit.WORK)
    shift_by: str = key("", edit=Edit.WORK)
    truncate_to: str = key("", edit=Edit.WORK)
    location: str = key("", edit=Edit.WORK)
    preset: str = key("", edit=Edit.WORK)

    def parsed(self, version: int) -> window.Window:
        """Return what computes a window that is not incremental. Raises ValueError."""
        return window.parse(
            version,
            size=self.size,
            offset=self.offset,
            shift_by=self.shift_by,
            truncate_to=self.truncate_to,
            location=self.location,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class SlaMissAlert:
    """A notification if an instance takes longer than a threshold, which is given or learned."""

    duration_threshold_s: float | None = key(None, edit=Edit.NONE)
    auto_threshold: bool = key(False, edit=Edit.NONE)
    severity: str = key("", edit=Edit.NONE)
    team: str = key("", edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class AlertSpec:
    """The alerts of an instance."""

    sla_miss: tuple[SlaMissAlert, ...] = key((), edit=Edit.NESTED)


@dataclass(frozen=True, slots=True, kw_only=True)
class ForEachSpec:
    """The values for each of which the task has an instance.

    Attributes:
        values: texts; a template gives one value or a list.
        at_once: how many of the instances may run at once; None = any number.
    """

    values: tuple[str, ...] = key(edit=Edit.CODE)
    at_once: int | None = key(None, edit=Edit.WORK)


@dataclass(frozen=True, slots=True, kw_only=True)
class ApprovalSpec:
    """What a person is asked before a task starts. by: who may decide; () = every operator."""

    text: str = key("", edit=Edit.NONE)
    by: tuple[str, ...] = key((), edit=Edit.NONE)
    within_s: float = key(APPROVAL_WITHIN_S, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskSpec:
    """The job's task: its plugin, config and window."""

    name: str = key(edit=Edit.CODE, watcher=True)
    """The plugin that runs it."""
    version: str = key("", edit=Edit.CODE, watcher=True)
    """The plugin's version. Empty selects its default version."""
    config: dict[str, str] = key(factory=dict, edit=Edit.CODE, watcher=True)
    """Templates by variable name. They override `env` and the plugin's defaults."""
    env: dict[str, str] | UnsetType = key(UNSET, edit=Edit.CODE, watcher=True)
    """Templates of environment variables, which override the job's."""
    secrets: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    """The secrets that it gets as environment variables, in addition to the job's."""
    requirements: str | UnsetType = key(UNSET, edit=Edit.CODE)
    """The file with the Python packages of a `shell` command, relative to the project file (`requirements.py`)."""
    artifacts: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE)
    """Patterns of the files to save after an attempt."""
    inherits_artifacts: bool | UnsetType = key(UNSET, edit=Edit.NONE, compare=False)
    """True if all `artifacts` come from a `this.yaml`."""
    window: WindowSpec | None = key(None, edit=Edit.WORK)
    """The period of data that a run covers. Steps share the job's window."""
    executor: str = key("", edit=Edit.WORK, watcher=True)
    """Where it runs. Empty selects the plugin's executor, or else the project's."""
    timeout_s: float | None = key(None, edit=Edit.NONE)
    """The time limit of one attempt."""
    allow_failure: bool = key(False, edit=Edit.WORK)
    """Whether the run continues and can succeed after it fails."""
    skip_exit_code: tuple[int, ...] = key((), edit=Edit.WORK)
    """The exit codes that mean it skipped its work."""
    latest_only: bool = key(False, edit=Edit.WORK)
    """Whether it is skipped in runs for any tick but the latest."""
    for_each: ForEachSpec | None = key(None, edit=Edit.CODE)
    """The values for which it runs, with one instance per value."""
    approval: ApprovalSpec | UnsetType = key(UNSET, edit=Edit.NONE)
    """A question that a person must answer before it starts."""
    alert: AlertSpec = key(factory=AlertSpec, edit=Edit.NONE)
    """Notifications for attempts that take too long."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StepSpec(TaskSpec):
    """One of the steps of a job."""

    instance: str = key(edit=Edit.CODE)
    """The name of the step."""
    after: tuple[str, ...] = key((), edit=Edit.WORK)
    """The steps that run before it."""
    trigger_rule: TriggerRule | None = key(None, edit=Edit.WORK)
    """Which results of the instances before it allow it to run."""
    retry: HookRetrySpec | UnsetType = key(UNSET, edit=Edit.NONE)
    """Overrides of the job's retry settings."""
    decides: bool = key(True, edit=Edit.NONE)
    """If False, later steps see its failure, but the run does not."""
    upstream_failed_exit_code: int | None = key(None, edit=Edit.WORK)
    """The exit code with which it reports that an earlier step failed."""
    pool: str = key("", edit=Edit.NONE)
    """The pool that it takes slots from. Empty selects the job's pool."""
    priority_weight: int | None = key(None, edit=Edit.NONE)
    """Overrides the job's priority."""
    pool_slots: int | UnsetType = key(UNSET, edit=Edit.NONE)
    """Overrides the number of pool slots that an attempt takes."""
    queue: str | UnsetType = key(UNSET, edit=Edit.NONE)
    """Overrides the job's queue."""
    max_active: int | UnsetType = key(UNSET, edit=Edit.NONE)
    """The most open attempts of the step and its items, across all runs of the job."""
    memory: str | UnsetType = key(UNSET, edit=Edit.NONE)
    """Overrides the job's memory request."""
    memory_limit: str | UnsetType = key(UNSET, edit=Edit.NONE)
    """Overrides the job's memory limit."""
    when: str | UnsetType = key(UNSET, edit=Edit.CODE)
    """A template that decides whether it runs."""
    reads: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.WORK)
    """Templates of the names of the tables that it reads, which count as the job's."""
    writes: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.WORK)
    """Templates of the names of the tables that it writes, which count as the job's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HookSpec:
    """A hook of the job. Its type and order come from its plugin, unless the job overrides them."""

    name: str = key(edit=Edit.CODE)
    """The plugin that runs it."""
    instance: str = key("", edit=Edit.CODE)
    """The name of its instance. Empty selects the plugin's name."""
    after: tuple[str, ...] = key((), edit=Edit.WORK)
    """The hooks of the same type that run before it."""
    version: str = key("", edit=Edit.CODE)
    """The plugin's version. Empty selects its default version."""
    config: dict[str, str] = key(factory=dict, edit=Edit.CODE)
    """Templates by variable name. They override `env` and the plugin's defaults."""
    env: dict[str, str] | UnsetType = key(UNSET, edit=Edit.CODE)
    """Templates of environment variables, which override the job's."""
    secrets: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE)
    """The secrets that it gets as environment variables, in addition to the job's."""
    requirements: str | UnsetType = key(UNSET, edit=Edit.CODE)
    """The file with the Python packages of a `shell` command, relative to the project file (`requirements.py`)."""
    artifacts: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE)
    """Patterns of the files to save after an attempt."""
    inherits_artifacts: bool | UnsetType = key(UNSET, edit=Edit.NONE, compare=False)
    """True if all `artifacts` come from a `this.yaml`."""
    hooktype: HookType | None = key(None, edit=Edit.CODE)
    """When it runs. It overrides the plugin's type."""
    executor: str = key("", edit=Edit.WORK)
    """Where it runs. Empty selects the plugin's executor, or else the project's."""
    timeout_s: float | None = key(None, edit=Edit.NONE)
    """The time limit of one attempt."""
    trigger_rule: TriggerRule | None = key(None, edit=Edit.WORK)
    """Which results of the instances before it allow it to run."""
    allow_failure: bool = key(False, edit=Edit.WORK)
    """Whether the run continues and can succeed after it fails."""
    skip_exit_code: tuple[int, ...] = key((), edit=Edit.WORK)
    """The exit codes that mean it skipped its work."""
    latest_only: bool = key(False, edit=Edit.WORK)
    """Whether it is skipped in runs for any tick but the latest."""
    alert: AlertSpec = key(factory=AlertSpec, edit=Edit.NONE)
    """Notifications for attempts that take too long."""
    retry: HookRetrySpec | UnsetType = key(UNSET, edit=Edit.NONE)
    """Overrides of the job's retry settings."""
    discards_steps: bool | UnsetType = key(UNSET, edit=Edit.NONE)
    """Whether this teardown hook may remove the output of the steps. UNSET counts as true."""
    when: str | UnsetType = key(UNSET, edit=Edit.CODE)
    """A template that decides whether it runs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SensorSpec(HookSpec):
    """A command that a job depends on, as the hook that runs it. Jobs do not contain it: `bundle.spec_of` makes it.

    position: that of the dependency in the job.
    """

    position: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpDependencySpec:
    """A request that must return 2xx before the job runs."""

    name: str = key(edit=Edit.NONE)
    url: str = key(edit=Edit.NONE)
    headers: dict[str, str] = key(factory=dict, edit=Edit.NONE)
    params: dict[str, str] = key(factory=dict, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandDependencySpec:
    """A shell command that must succeed before the job runs. every_s: from the end of a try to the next."""

    name: str = key(edit=Edit.NONE)
    run: str = key(edit=Edit.NONE)
    every_s: float = key(COMMAND_EVERY_S, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class DependencySpec:
    """What must succeed before the job runs: a job (`name` or `project/name`), an HTTP request or a command.

    disabled: whether to wait for ticks that get no run because the schedule of the job is disabled. If it is
    UNSET, `reads.Link` decides.
    """

    type: DependencyType = key(edit=Edit.NONE)
    job: str = key("", edit=Edit.NONE)
    http: HttpDependencySpec | None = key(None, edit=Edit.NESTED)
    trigger_rule: TriggerRule = key(TriggerRule.ALL_SUCCESS, edit=Edit.NONE)
    on_failure: OnFailure = key(OnFailure.WAIT, edit=Edit.NONE)
    timeout_s: float = key(DEPENDENCY_TIMEOUT_S, edit=Edit.NONE)
    disabled: WhenDisabled | UnsetType = key(UNSET, edit=Edit.NONE)
    command: CommandDependencySpec | None = key(None, edit=Edit.NESTED)


@dataclass(frozen=True, slots=True, kw_only=True)
class QuantitySpec:
    """Kubernetes quantities, as written: `cpu` in cores (`250m`, `1.5`), `memory` in bytes (`512Mi`)."""

    cpu: str = key("", edit=Edit.NONE)
    memory: str = key("", edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class ResourceSpec:
    """The resources of an instance: at least `request`, at most `limit`."""

    request: QuantitySpec = key(factory=QuantitySpec, edit=Edit.NESTED)
    limit: QuantitySpec = key(factory=QuantitySpec, edit=Edit.NESTED)


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulerSpec:
    """Where and when instances are placed; `constraints` are labels that an agent must have."""

    pool: str = key("", edit=Edit.NONE, watcher=False)
    pool_slots: int = key(1, edit=Edit.NONE, watcher=False)
    priority_weight: int = key(1, edit=Edit.NONE, watcher=True)
    queue: str = key("", edit=Edit.NONE, watcher=True)
    constraints: dict[str, str] = key(factory=dict, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class TolerationSpec:
    """A Kubernetes toleration."""

    key: str = key_roles.key("", edit=Edit.NONE, watcher=True)  # it hides the function in this class
    operator: str = key_roles.key("Equal", edit=Edit.NONE, watcher=True)
    value: str = key_roles.key("", edit=Edit.NONE, watcher=True)
    effect: str = key_roles.key("", edit=Edit.NONE, watcher=True)
    toleration_seconds: int | None = key_roles.key(None, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class KubernetesSpec:
    """The settings of the job's pods. pod_template: the name of one that agents offer; UNSET = none."""

    namespace: str = key("", edit=Edit.NONE, watcher=True)
    service_account: str = key("", edit=Edit.NONE, watcher=True)
    node_selector: dict[str, str] = key(factory=dict, edit=Edit.NONE, watcher=True)
    tolerations: tuple[TolerationSpec, ...] = key((), edit=Edit.NESTED)
    image_pull_secrets: tuple[str, ...] = key((), edit=Edit.NONE, watcher=True)
    run_as_user: int | None = key(None, edit=Edit.NONE, watcher=True)
    resources: dict[str, str] = key(factory=dict, edit=Edit.NONE, watcher=True)
    pod_template: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    large_outputs: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class MetadataSpec:
    """How and where instances run. `metadata.airflow` is read into `scheduler`.

    pull: UNSET = as the agent's setting says.
    """

    resource: ResourceSpec = key(factory=ResourceSpec, edit=Edit.NESTED, watcher=False)
    scheduler: SchedulerSpec = key(factory=SchedulerSpec, edit=Edit.NESTED, watcher=True)
    kubernetes: KubernetesSpec = key(factory=KubernetesSpec, edit=Edit.NESTED, watcher=True)
    pull: Pull | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class ParamSpec:
    """A parameter of a run. It is required if it has no default. The default is stored as written.

    pattern: restricts the values of a string (`param_pattern.py`). UNSET = any text.
    choices: the only values that it takes, as written. UNSET = any.
    required: False if a run may have no value for it, else UNSET.
    template_default: what templates read in such a run, as written.
    multiple: True if its value is a list of its type, else UNSET. Its defaults are then JSON.
    timezone: of a datetime, the job's time zone, for values without an offset. It is never written in a file.
    """

    type: ParamType = key(ParamType.STRING, edit=Edit.CODE, watcher=True)
    default: str | None = key(None, edit=Edit.CODE, watcher=True)
    description: str = key("", edit=Edit.NONE, watcher=True)
    pattern: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    choices: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    required: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    template_default: str | UnsetType = key(UNSET, edit=Edit.CODE, watcher=True)
    multiple: bool | UnsetType = key(UNSET, edit=Edit.WORK, watcher=True)
    timezone: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)

    @property
    def must_be_set(self) -> bool:
        """Whether each request for a run must give it a value."""
        return self.default is None and self.required is not False

    @property
    def is_free_text(self) -> bool:
        """Whether a request can give it any text, which a template can put into a script or a query."""
        return self.type in (ParamType.STRING, ParamType.JSON) and not self.pattern and not self.choices


EVENT: Final = "event"  # the param that has the body of a webhook's request, or of a watcher's event
HEADERS: Final = "headers"  # the param that has the headers which the job names


class SignatureEncoding(StrEnum):
    """How a sender writes its signature."""

    HEX = "hex"
    BASE64 = "base64"


@dataclass(frozen=True, slots=True, kw_only=True)
class SignatureSpec:
    """The header in which a sender has the HMAC-SHA256 of the body."""

    header: str = key(edit=Edit.NONE)
    encoding: SignatureEncoding = key(SignatureEncoding.HEX, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookTriggerSpec:
    """A webhook that starts runs.

    Attributes:
        secret: the name of the secret that its sender proves.
        id_header: the header with the id of an event.
        headers: those that its runs can read.
    """

    secret: str = key(edit=Edit.NONE)
    signature: SignatureSpec | None = key(None, edit=Edit.NESTED)
    id_header: str | UnsetType = key(UNSET, edit=Edit.NONE)
    headers: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class WatcherSpec:
    """The keys that `trigger.files` and `trigger.watch` share.

    Attributes:
        every_s: the pause between two checks of the source.
        backlog: the watcher waits while the job has this many unfinished runs.
        ordered: it reads no event until the previous one has succeeded or been dismissed.
        patience_s: how long it may wait to start, be silent or be blocked. None = the default for each.
    """

    every_s: float = key(30.0, edit=Edit.NONE, watcher=True)
    backlog: int = key(100, edit=Edit.NONE, watcher=True)
    ordered: bool = key(False, edit=Edit.NONE, watcher=True)
    patience_s: float | None = key(None, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class FilesTriggerSpec(WatcherSpec):
    """The files that start runs.

    Attributes:
        pattern: a glob pattern or a folder, as a path or an fsspec URL.
        settle_s: how long a file must be unchanged. None = the default for its file system.
        since: files that were modified before this date or time in UTC are ignored. "" = none are.
        exclude: patterns for the files and folders that are ignored.
        host_key: the public keys or fingerprints of which an SFTP server must have one.
    """

    pattern: str = key(edit=Edit.NONE, watcher=True)
    settle_s: float | None = key(None, edit=Edit.NONE, watcher=True)
    since: str = key("", edit=Edit.NONE, watcher=True)
    exclude: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    host_key: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)


class WatchArgument(StrEnum):
    """What an argument of a watcher's function receives."""

    SECRET = "secret"  # noqa: S105  the secret with the argument's name in upper case
    STATE = "state"


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchTriggerSpec(WatcherSpec):
    """The function whose events start runs. function: `module:name`. state: as `JobSpec.state`."""

    function: str = key(edit=Edit.NONE, watcher=True)
    arguments: dict[str, WatchArgument] = key(factory=dict, edit=Edit.NONE, watcher=True)
    state: dict[str, Any] = key(factory=dict, edit=Edit.NONE, watcher=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class FeedSpec(WatcherSpec):
    """What a generated watcher does.

    Attributes:
        job: the job that it starts.
        source: what it watches, for people.
        state: the keys of its state, with their initial values.
        version: changes whenever that job does, which ends the running watcher.
        of_asset: it runs the trigger of an Airflow asset, which acknowledges each event before prime gets it.
        variables: the project variables that its source depends on. Changing one also ends the running watcher.
    """

    job: str = key(edit=Edit.NONE)
    source: str = key(edit=Edit.NONE)
    state: dict[str, Any] = key(factory=dict, edit=Edit.NONE)
    version: str = key("", edit=Edit.NONE)
    of_asset: bool = key(False, edit=Edit.NONE)
    variables: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE)


@dataclass(frozen=True, slots=True, kw_only=True)
class TriggerSpec:
    """What starts runs of a job, other than a schedule. At most one of `files`, `watch` and `success` is set.

    success: the jobs after whose successful runs it starts.
    """

    webhook: WebhookTriggerSpec | UnsetType = key(UNSET, edit=Edit.NESTED)
    files: FilesTriggerSpec | UnsetType = key(UNSET, edit=Edit.NESTED)
    watch: WatchTriggerSpec | UnsetType = key(UNSET, edit=Edit.NESTED)
    success: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE)

    @property
    def watcher(self) -> FilesTriggerSpec | WatchTriggerSpec | None:
        """The trigger that needs a watcher, if there is one."""
        return self.files or self.watch or None

    @property
    def sends_event(self) -> bool:
        """Whether its runs get the param `event`."""
        return bool(self.webhook or self.watcher)


@dataclass(frozen=True, slots=True, kw_only=True)
class JobSpec:
    """A job: a task or steps with hooks, and when and how it runs. `instances.py` serves both forms."""

    version: int = key(edit=Edit.WORK, watcher=True)
    """The version of the file format, which decides how the window is computed."""
    name: str = key(edit=Edit.NONE, watcher=True)
    """The name, which is unique within the project."""
    owner: str = key(edit=Edit.NONE, watcher=True)
    """The person or team that is responsible for the job."""
    description: str = key("", edit=Edit.NONE, watcher=False)
    """What the job does, for people."""
    schedule: ScheduleSpec = key(factory=ScheduleSpec, edit=Edit.NONE, watcher=False)
    """When it runs automatically."""
    behavior: BehaviorSpec = key(factory=BehaviorSpec, edit=Edit.NONE, watcher=False)
    """Retries, time limits, concurrency and notifications. A watcher has its own."""
    task: TaskSpec = key(edit=Edit.NESTED, watcher=False)
    """The single task. With `steps`, it has no name and holds only the window."""
    steps: tuple[StepSpec, ...] | UnsetType = key(UNSET, edit=Edit.NESTED, watcher=False)
    """The steps, in the order of the file."""
    hooks: tuple[HookSpec, ...] = key((), edit=Edit.NESTED, watcher=False)
    """What runs before and after the task or the steps."""
    labels: dict[str, str] = key(factory=dict, edit=Edit.NONE, watcher=True)
    """Labels for selecting jobs. Tasks get them in `JOB_LABELS`."""
    dependencies: tuple[DependencySpec, ...] = key((), edit=Edit.NONE, watcher=False)
    """The jobs, HTTP requests and commands that a run waits for."""
    metadata: MetadataSpec = key(factory=MetadataSpec, edit=Edit.NONE, watcher=True)
    """Resources and placement. A watcher runs in the same place, but reserves nothing."""
    params: dict[str, ParamSpec] = key(factory=dict, edit=Edit.CODE, watcher=True)
    """The parameters of a run. A watcher gets those that are not required."""
    files: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.CODE, watcher=True)
    """The files and folders that are deployed unchanged (`file_entries.py`). Their content is the code."""
    env: dict[str, str] | UnsetType = key(UNSET, edit=Edit.CODE, watcher=True)
    """Templates of environment variables for the task, every step and every hook (`environment.py`)."""
    secrets: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    """The secrets that the same instances get as environment variables."""
    artifacts: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """Patterns of the files to save after an attempt (`artifacts.py`)."""
    inherits_artifacts: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False, compare=False)
    """True if all `artifacts` come from a `this.yaml`."""
    workdir: str | UnsetType = key(UNSET, edit=Edit.CODE, watcher=False)
    """`shared` starts the instances of a run in one folder (`workdir.py`)."""
    inherits_workdir: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False, compare=False)
    """True if a `this.yaml` sets `workdir`."""
    keep: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """The files and folders that last between runs (`keep.py`). "." is all of them."""
    volumes: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.CODE, watcher=True)
    """The volumes that its containers mount, as `NAME:PATH[:ro]` (`volumes.py`)."""
    revision: int | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """Changing this number makes existing data stale, by its own rules (`revisions.py`). UNSET means 1."""
    revision_since: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """The first day that a new `revision` makes stale."""
    trigger: TriggerSpec | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """What starts runs, other than a schedule."""
    inputs: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """The upstream jobs whose outputs its attempts get."""
    api: bool | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """True if its attempts may read and start runs."""
    reads: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """Templates of the names of the tables that it reads, in addition to those that plugins find."""
    writes: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """Templates of the names of the tables that it writes, in addition to those that plugins find."""
    requires_prime: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """The oldest release that can run it. Releases before 0.23 reject the key."""
    state: dict[str, Any] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """The keys that persist between runs, with their initial JSON values."""
    partitions: str | tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """The name of a set of keys, or a fixed list. The job has one member per key."""
    partition: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """A member's key. It comes from `partitions.member_spec`, never from a file."""
    feeds: FeedSpec | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """What a watcher reads and starts. It comes from `watchers.watcher_spec`, never from a file."""
    run_name: str | UnsetType = key(UNSET, edit=Edit.NONE, watcher=False)
    """A template that names each run (`render/run_names.py`)."""
    edition: str | UnsetType = key("2027", edit=Edit.NONE, watcher=True)
    """A format tag. A stored job without it keeps the defaults from before edition 2027 (`agent/migrations`)."""
    level: int | UnsetType = key(27, edit=Edit.NONE, watcher=True)
    """The feature level of the release whose defaults it has. Unset if it was stored by 0.30.0 or earlier."""
    allow: tuple[str, ...] | UnsetType = key(UNSET, edit=Edit.NONE, watcher=True)
    """The named checks that the job silences."""

    def retry_of(self, spec: TaskSpec | HookSpec) -> RetrySpec:
        """Return the retries of the task, a step or a hook."""
        own = spec.retry if isinstance(spec, HookSpec | StepSpec) else None
        return own.over(self.behavior.retry) if isinstance(own, HookRetrySpec) else self.behavior.retry
