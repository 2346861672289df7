"""Request and response types for projects, plugins, jobs and secrets. `schema.py` has the conventions."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any

import msgspec

from agent.api.schemas.schedule_schema import PauseView, ScheduleView, TriggerView
from agent.api.schemas.schema import (
    AppliedView,
    Config,
    JobChoiceQuery,
    JobSpecFile,
    ProblemView,
    Request,
    SpecFile,
    StampView,
    View,
)
from agent.days.last_run_view import LastRunView
from agent.service.jobs.job_plans import PlannedJobView
from agent.service.jobs.unchanged_jobs import UnchangedJobView
from agent.service.unused_state import UnusedStateView


class JobsBody(Request, frozen=True):
    """Jobs to apply, all or none.

    - `dry_run`: only check them.
    - `move`: they can come from other namespaces of the project.
    - `unchanged`: further jobs of this apply that need no files: the `digest` of each by its name, from
      `findUnchangedJobs`. If one has changed meanwhile, the request is refused with `jobs_changed`.
    - `prune_partitions`: end the keys that are no longer in the fixed `partitions` lists of these jobs.
    - `accept_defaults`: jobs from an earlier release may get the new defaults that `planJobs` lists. Otherwise
      the request is refused with `new_defaults`.
    """

    specs: Annotated[list[JobSpecFile], msgspec.Meta(max_length=10_000)]
    dry_run: bool = False
    move: bool = False
    unchanged: Annotated[dict[str, str], msgspec.Meta(max_length=10_000)] = {}
    prune_partitions: bool = False
    accept_defaults: bool = False


class UnchangedBody(Request, frozen=True):
    """Jobs that may be applied already. `prime job apply` computes the hashes; their form is not specified.

    - `digests`: the hash of each job's files.
    - `plugins`: hashes of plugins. Unless all of them are applied, no job counts as unchanged.
    """

    digests: Annotated[list[str], msgspec.Meta(max_length=10_000)]
    plugins: Annotated[list[str], msgspec.Meta(max_length=1000)] = []


class NamespaceBody(Request, frozen=True):
    """A namespace. Its values override the project's."""

    config: Config = {}
    variables: Config = {}


class PresetBody(Request, frozen=True, omit_defaults=True):
    """A window that jobs can refer to by name."""

    size: str = ""
    shift_by: str = ""
    truncate_to: str = ""
    location: str = ""
    offset: str = ""


PluginFiles = Annotated[list[SpecFile], msgspec.Meta(max_length=1000)]


class SettingsBody(Request, frozen=True, kw_only=True):
    """The settings of a project. Omitted ones stay unchanged."""

    config: Config | None = None
    variables: Config | None = None
    presets: dict[str, PresetBody] | None = None
    namespaces: dict[str, NamespaceBody] | None = None
    schedules: bool | None = None


class PlanBody(SettingsBody, frozen=True):
    """Jobs to compare with the applied ones. The other fields are the settings and plugins of the same apply."""

    specs: Annotated[list[JobSpecFile], msgspec.Meta(max_length=10_000)]
    plugins: PluginFiles = []


class DependencyPlanBody(Request, frozen=True):
    """An apply whose effect on the inferred dependencies is wanted.

    - `drafts`: the `draft` of each planned job, from any number of plans.
    - `deleted`: the names of the jobs that it deletes.
    """

    drafts: list[bytes]
    deleted: list[str] = []


class WarningPlanBody(SettingsBody, frozen=True):
    """Jobs to check together, from any number of plan or apply requests.

    - `previews`: the `preview` of each planned job.
    - `config`, `variables`, `presets`, `namespaces`, `plugins`: the planned ones; null keeps the applied ones.
    - `skipped`: as in `deploy`.
    - `deleted`: the names of jobs that the apply would delete.
    - `applied`: the names of jobs that were just applied.
    - `unchanged`: the names of jobs that `findUnchangedJobs` returned.
    - `downstream_of`: ignored. The 0.30.0 CLI sends it.
    """

    previews: list[bytes] = []
    plugins: PluginFiles = []
    skipped: dict[str, str] = {}
    deleted: list[str] = []
    applied: list[str] = []
    unchanged: list[str] = []
    downstream_of: list[str] = []


class PluginsBody(Request, frozen=True):
    """Plugins to apply, all or none."""

    plugins: PluginFiles


class NamespaceSettingsBody(NamespaceBody, frozen=True):
    """The settings of one namespace. `environment` is the one that they are for, and must be that of the project."""

    environment: str = ""


class ProjectBody(SettingsBody, frozen=True):
    """Changes of a project. Omitted settings stay unchanged.

    - `environment`: the one that the settings are for. A project without one takes it.
    - `schedules`: with false, each apply disables all jobs, and the project sends no notifications.
    - `switch_environment`: the project may have another one so far. Otherwise that is refused with
      `other_environment`, also if `environment` is omitted.
    """

    environment: str = ""
    switch_environment: bool = False


class SecretBody(Request, frozen=True):
    """The value of a secret. With an empty `namespace` it is for the whole project.

    `key`: that of Airflow's Variable in it, or the id of its Connection. Keys such as `a-b` and `a.b` have the
    same secret.
    """

    value: str
    namespace: str = ""
    key: str = ""


class JobsAppliedView(AppliedView, frozen=True):
    """The result of applying or deleting jobs. `jobs` has their names.

    `cross_job_warnings` repeats the `warnings` that depend on other jobs, which a later request may resolve.
    `grouped_notes` is empty unless several jobs got a new revision. It is then `notes` without a line for each job.
    """

    jobs: list[str] = []
    unused_state: list[UnusedStateView] = []
    cross_job_warnings: list[ProblemView] = []
    grouped_notes: list[str] = []


class WarningPlanView(View, frozen=True):
    """The warnings for a set of jobs. `downstreams` is always empty; the 0.30.0 CLI requires it."""

    warnings: list[ProblemView]
    notes: list[str]
    downstreams: dict[str, list[str]] = {}


class PlanView(View, frozen=True):
    """What an apply would change, in the order of the request."""

    jobs: list[PlannedJobView]


class UnchangedView(View, frozen=True):
    """Those of the jobs that are applied with these files, and whose checks still hold."""

    jobs: list[UnchangedJobView]


class ProjectView(View, frozen=True):
    """An applied project. `environment` is the one that it was applied with, or empty, and `schedules` is its key."""

    name: str
    config: Config
    variables: Config
    presets: dict[str, Config]
    namespaces: dict[str, NamespaceBody]
    environment: str = ""
    schedules: bool = True


class ProjectsView(View, frozen=True):
    """All projects."""

    projects: list[ProjectView]


class ProjectJobsQuery(JobChoiceQuery, frozen=True):
    """Which jobs, as in other lists. `zones`: also return their time zones. `last_runs`: also their last runs."""

    zones: bool = False
    last_runs: bool = False


class JobView(View, frozen=True):
    """An applied job in a list. `schedule`: none, enabled or disabled.

    - `dag`: whether it is a DAG of Airflow, which can be paused also without a schedule.
    - `paused`: null unless it is a paused DAG.
    - `zones`: if requested, the time zones of its days of `data`, of a run's `window` and of its `schedule`.
    - `family`, `partition`: the partitioned job that it belongs to, and its key. Both are null for other jobs.
    - `trigger`: null unless it is continuous, or has `trigger.success` or a watcher.
    - `watcher_of`: for a generated watcher, the job that it starts.
    - `last_run`, `median_seconds`, `open_ticks`, `stale_ticks`: with `last_runs`, as in `JobStateView`.
    """

    name: str
    project: str
    namespace: str
    owner: str
    description: str
    interval: str
    task: str
    updated_at: datetime
    schedule: str
    dag: bool = False
    paused: PauseView | None = None
    zones: dict[str, str] = {}
    family: str | None = None
    partition: str | None = None
    trigger: TriggerView | None = None
    watcher_of: str | None = None
    last_run: LastRunView | msgspec.UnsetType | None = msgspec.UNSET
    median_seconds: float | msgspec.UnsetType | None = msgspec.UNSET
    open_ticks: int | msgspec.UnsetType = msgspec.UNSET
    stale_ticks: int | msgspec.UnsetType = msgspec.UNSET


class JobsView(View, frozen=True):
    """Jobs, sorted by name. `notes` name the families that have no keys, and therefore no jobs."""

    jobs: list[JobView]
    notes: list[str] = []


class JobDetailView(View, frozen=True):
    """An applied job with its effective spec, the hashes of its assets by path, and the spec as YAML.

    - `config_names`: names of the task's config values, including the plugin's defaults.
    - `variables`: further names that the task's scripts read. A run can set both kinds with `config`.
    - `schedule`: null if the job has none.
    - `files`: for each entry of the key `files`, the hash of its archive.
    - `peak_memory_bytes`: the highest peak of any attempt in its last 20 finished runs, null if unknown.
    - `deployment`: the one that stored this version; null if none was recorded.
    """

    job: JobView
    spec: dict[str, Any]
    assets: dict[str, str]
    yaml: str
    config_names: list[str] = []
    variables: list[str] = []
    schedule: ScheduleView | None = None
    files: dict[str, str] = {}
    peak_memory_bytes: int | None = None
    memory_request: str | None = None
    deployment: StampView | None = None


class PluginView(View, frozen=True):
    """A plugin that jobs of the project can name.

    - `shipped`: it comes with prime, and the project may replace it.
    - `digest`: for a plugin of the project, the hash of its file. Its form is not specified.
    """

    name: str
    kind: str
    hook_type: str | None
    description: str
    executor: str
    image: str
    built_in: bool
    shipped: bool
    digest: str = ""


class PluginsView(View, frozen=True):
    """Plugins, sorted by name."""

    plugins: list[PluginView]


class SecretView(View, frozen=True):
    """A secret without its value, which the API never returns.

    - `key`: as in `SecretBody`, if it has one.
    - `of_trial`: present if it is a Variable that a DAG has set before it was taken over from Airflow.
    """

    name: str
    namespace: str
    updated_at: datetime
    key: str | msgspec.UnsetType = msgspec.UNSET
    of_trial: bool | msgspec.UnsetType = msgspec.UNSET


class ExternalSecretView(View, frozen=True):
    """A secret whose value is outside prime. `source`: `file`, `env` or `command`."""

    name: str
    namespace: str
    source: str


class SecretsView(View, frozen=True):
    """The secrets of a project. `external`: those for which this agent has a source."""

    secrets: list[SecretView]
    external: list[ExternalSecretView] = []


class SecretQuery(Request, frozen=True):
    """Which secret to delete. An empty `namespace` means the one for the whole project."""

    namespace: str = ""
