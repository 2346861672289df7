"""The bundle of a run: everything that its instances need to be rendered, fixed when the run is accepted.

It is stored as one JSON blob, which the run table names by its hash. It contains no secrets, and assets, files and
programs only by their hash.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from graphlib import CycleError, TopologicalSorter
from heapq import heappop, heappush
from typing import Any, Final

import msgspec

from agent.jobspec.errors import PluginError
from agent.jobspec.files.params import Value
from agent.jobspec.files.plugin import BUILTIN, SHELL, Plugin
from agent.jobspec.given import GivenResult
from agent.jobspec.instances import task_called, tasks_of
from agent.jobspec.jobspec import (
    DependencySpec,
    DependencyType,
    HookSpec,
    JobSpec,
    StepSpec,
    TaskSpec,
    TriggerRule,
    WindowSpec,
)
from agent.jobspec.jobspec import SensorSpec as SensorSpec
from agent.jobspec.python_calls import has_sources
from agent.jobspec.timeline import AddedTick, FormerWindow, Part, Timeline
from agent.jobspec.timing.window import Interval
from agent.jobspec.window_lengths import with_window_rules
from agent.jobspec.yaml_document import nearest
from agent.util.stamps import Stamp
from prime._contract import APPROVAL_OF

DEFAULT_EXECUTOR: Final = "docker"
NO_DOCKER: Final = "runs in a container, but Docker is not available"
WITHOUT_DOCKER: Final = "start Docker, or select an environment with `executor: process` to run without the image"
EXECUTOR_KEY: Final = "executor"  # key in a project's config


class Place(StrEnum):
    """The place of an instance in its run."""

    SENSOR = "sensor"
    SETUP = "setup"
    PRE = "pre"
    TASK = "task"
    POST = "post"
    FAIL = "fail"
    TEARDOWN = "teardown"


def variables_of(
    config: Mapping[str, str],
    scope_config: Mapping[str, str],
    variables: Mapping[str, str],
    scope_variables: Mapping[str, str],
) -> dict[str, str]:
    """Return the values of `.GLOBAL__X` and `.proj.X`: config and variables together, as in Optimus (`GetVariables`).

    Optimus stores their names in upper case. Here both spellings are valid, and a name that is written in upper case
    takes precedence over one that is not.

    Args:
        config, variables: those of the project.
        scope_config, scope_variables: those of the namespace, which override them.
    """
    return with_upper_case({**config, **scope_config, **variables, **scope_variables})


def with_upper_case[T](named: Mapping[str, T]) -> dict[str, T]:
    """Return values by their names, and also by these names in upper case. A name as written takes precedence."""
    return {**{name.upper(): value for name, value in named.items()}, **named}


def find_preset[T](presets: Mapping[str, T], name: str) -> T | None:
    """Return the preset with this name, or None. As in Optimus, case and a leading @ do not matter."""
    folded = {known.removeprefix("@").lower(): preset for known, preset in presets.items()}
    return presets.get(name) or folded.get(name.removeprefix("@").lower())


def preset_of(job: JobSpec, presets: Mapping[str, Mapping[str, str]]) -> WindowSpec | None:
    """Return the window of the preset that a job names, or None. presets: as the run table has them."""
    window = job.task.window
    if window is None or (preset := find_preset(presets, window.preset)) is None:
        return None
    return WindowSpec(**{**preset, "location": preset.get("location") or window.location})


def check_asset_names(existing: Collection[str], changed: Iterable[str]) -> None:
    """Raise ValueError if a request changes an asset that the job does not have."""
    for name in changed:
        if name not in existing:
            raise ValueError(f"the job has no asset {name!r}{nearest(name, tuple(existing))}")


@dataclass(frozen=True, slots=True, kw_only=True)
class Bundle:
    """Everything with which a run was accepted.

    Attributes:
        plugins: the plugins that the job names, by name.
        variables: the values of `.GLOBAL__X`, see `variables_of`.
        preset: the window of the preset that the job names.
        assets: {path: hash of the blob}.
        executable: the assets with an execute bit.
        executor: the project's default; "" = prime's default.
        params: the parameters that have a value; in a run all of them have one.
        upstreams: the jobs, as `project/job`, that write what the task reads and that the job's spec does not name.
        interval: the data interval that the run's request has set. None = the job's window at the scheduled time.
        overrides: values that the request has set in the task's config. The job has them already.
        own_assets: the assets whose content the request has set.
        given: of a test: the results of the instances that do nothing, one for each attempt, the last for all further
            ones. Also of HTTP dependencies, as `http:NAME`: no result = it is met. Also of items (`results_of`).
        timetables: those that the job has had and has. Unset, and missing in the blob, if it has never had another one.
        files: {entry of the job's `files`: hash of its archive}. Unset, and missing in the blob, if it has none.
        added_ticks, former_windows: as in `Timeline`. They are unset too if there are none.
        batch: the number of ticks that `interval` combines. Unset, and missing in the blob, unless it is a batch.
        original_names: {file param: the name with which its file was uploaded}, where that is not the safe `name`.
            Only for display. Unset if there are none.
        discards_files: its run never holds changes, because it is an experiment or its job has old defaults.
        files_ms: the modification time of the job's `files`. Unset = the start of each attempt.
        trims_env: the values of `env` and `secrets` lose their outer spaces, like those of `config`. Never stored.
        keeps_host_zone: the job's time zone does not set TZ. Never stored.
        deployment: the one that stored the job. It is not code. Unset, and missing in the blob, if none was recorded.
    """

    job: JobSpec
    project: str
    namespace: str
    plugins: dict[str, Plugin]
    variables: dict[str, str] = field(default_factory=dict)
    preset: WindowSpec | None = None
    assets: dict[str, str] = field(default_factory=dict)
    executor: str = ""
    params: dict[str, Value] = field(default_factory=dict)
    executable: tuple[str, ...] = ()
    upstreams: tuple[str, ...] = ()
    interval: Interval | None = None
    overrides: dict[str, str] = field(default_factory=dict)
    own_assets: tuple[str, ...] = ()
    given: dict[str, tuple[GivenResult, ...]] = field(default_factory=dict)
    timetables: tuple[Part, ...] | msgspec.UnsetType = msgspec.UNSET
    files: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    added_ticks: tuple[AddedTick, ...] | msgspec.UnsetType = msgspec.UNSET
    former_windows: tuple[FormerWindow, ...] | msgspec.UnsetType = msgspec.UNSET
    batch: int | msgspec.UnsetType = msgspec.UNSET
    original_names: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    discards_files: bool | msgspec.UnsetType = msgspec.UNSET
    files_ms: int | msgspec.UnsetType = msgspec.UNSET
    trims_env: bool | msgspec.UnsetType = msgspec.UNSET
    keeps_host_zone: bool | msgspec.UnsetType = msgspec.UNSET
    deployment: Stamp | msgspec.UnsetType = field(default=msgspec.UNSET, compare=False)

    @property
    def unbatched(self) -> Bundle:
        """The bundle in which each tick has its own window."""
        return replace(self, interval=None, batch=msgspec.UNSET) if self.batch else self

    @property
    def blobs(self) -> tuple[str, ...]:
        """The hashes of all blobs that it references."""
        programs = (digest for plugin in self.plugins.values() for digest in (plugin.programs or {}).values())
        return (*self.assets.values(), *(self.files or {}).values(), *programs)

    @property
    def open_params(self) -> set[str]:
        """The params that have no value yet, and will have one in every run."""
        return {name for name, param in self.job.params.items() if param.must_be_set and name not in self.params}

    @property
    def timeline(self) -> Timeline:
        """The ticks of the job."""
        if not self.timetables:
            return Timeline.of(self.job.schedule)
        return Timeline(self.timetables, self.added_ticks or (), self.former_windows or ())

    def with_ticks(self, timeline: Timeline) -> Bundle:
        """Return the bundle with another timeline than that of its job's schedule alone."""
        return replace(
            self,
            timetables=timeline.parts,
            added_ticks=timeline.added or msgspec.UNSET,
            former_windows=timeline.windows or msgspec.UNSET,
        )

    @property
    def dependencies(self) -> tuple[DependencySpec, ...]:
        """What a run can wait for: the dependencies in the job's spec, then the inferred ones, with default values."""
        inferred = (DependencySpec(type=DependencyType.INTER, job=name) for name in self.upstreams)
        return (*self.job.dependencies, *inferred)


_encoder: Final = msgspec.json.Encoder(order="deterministic")


def encode(bundle: Bundle) -> bytes:
    """Return the blob of a bundle. The same bundle gives the same bytes, which `load_bundle` decodes."""
    if bundle.params and has_sources(bundle.job):  # a function gets the keys of a JSON value in their order
        params: dict[str, Any] = {name: msgspec.Raw(msgspec.json.encode(one)) for name, one in bundle.params.items()}
        bundle = replace(bundle, params=params)
    return _encoder.encode(bundle)


@dataclass(frozen=True, slots=True, kw_only=True)
class Planned:
    """One instance of a planned run.

    Attributes:
        name: unique in the run, see `instance_name`.
        after: names of the instances it waits for, by `rule`.
        timeout_s: in seconds; None = it has no time-out of its own.
        needs_approval: a run has a generated instance before it.
    """

    name: str
    place: Place
    plugin: str
    after: tuple[str, ...]
    executor: str
    timeout_s: float | None
    rule: TriggerRule
    allow_failure: bool
    skip_exit_codes: tuple[int, ...]
    latest_only: bool = False
    decides: bool = True
    needs_approval: bool = False


def used_plugins(job: JobSpec, plugins: Mapping[str, Plugin]) -> dict[str, Plugin]:
    """Return the plugins that a job names, built-in ones included. Raises PluginError for an unknown one."""
    used = {}
    specs: list[TaskSpec | HookSpec] = [*tasks_of(job).values(), *job.hooks, *_sensors(job).values()]
    for name in dict.fromkeys(spec.name for spec in specs):
        plugin = plugins.get(name) or BUILTIN.get(name)
        if plugin is None:
            raise PluginError(f"there is no plugin {name!r}; apply it with `prime plugin apply`")
        used[name] = replace(plugin, sources=msgspec.UNSET) if plugin.sources else plugin
    return used


def plan(bundle: Bundle) -> tuple[Planned, ...]:
    """Return the instances of a run, each after all instances it waits for.

    The order is: commands that the job depends on, setup hooks, pre hooks, the task or the steps, post hooks, fail
    hooks, teardown hooks. Steps and hooks of one type are ordered by `after` and `dependson`, then as in the job.
    Every instance waits for the commands and the setup hooks, but `after` does not name them, because the trigger rule
    does not apply to them.
    """
    job = bundle.job
    sensors = [_planned(bundle, sensor, Place.SENSOR, ()) for sensor in _sensors(job).values()]
    setup = _hooks(bundle, Place.SETUP, ())
    pre = _hooks(bundle, Place.PRE, ())
    tasks = _tasks(bundle, tuple(hook.name for hook in pre))
    post = _hooks(bundle, Place.POST, tuple(task.name for task in tasks))
    fail = _hooks(bundle, Place.FAIL, ())
    before = (*setup, *pre, *tasks, *post, *fail)
    teardown = _hooks(bundle, Place.TEARDOWN, tuple(instance.name for instance in before))
    return (*sensors, *before, *teardown)


class Precedence:
    """Which instances of a plan are decided before which others.

    A fail hook runs as soon as one of the instances before it has failed. The others may not have ended then.
    Sets of instances are bit masks, because a chain of 1,000 steps has half a million such pairs.

    Attributes:
        names: the names of all instances and their approvals.
    """

    def __init__(self, planned: Collection[Planned]) -> None:
        self.names = names_of(planned)
        self._bits = {name: 1 << position for position, name in enumerate(self.names)}
        self._places = {instance.name: instance.place for instance in planned}
        others = (Place.SENSOR, Place.FAIL, Place.TEARDOWN)
        self._core = self._mask([instance for instance in planned if instance.place not in others])
        self._setups = self._mask([instance for instance in planned if instance.place is Place.SETUP])
        self._with_ancestors: dict[str, int] = {}
        for instance in planned:
            mask = self._mask([instance])
            for parent in instance.after:
                mask |= self._with_ancestors.get(parent, 0)  # the job's checks report an unknown name
            self._with_ancestors[instance.name] = mask

    def _mask(self, instances: Collection[Planned]) -> int:
        return sum(self._bits[name] for name in names_of(instances))

    def is_before(self, earlier: str, name: str) -> bool:
        """Return whether `earlier` names an instance or approval that is decided before the instance `name`."""
        mask = self._with_ancestors[name]
        if self._places[name] is Place.FAIL:
            mask |= self._core
        elif self._places[name] not in (Place.SENSOR, Place.SETUP):
            mask |= self._setups
        return earlier != name and bool(mask & self._bits.get(earlier, 0))

    def before(self, name: str) -> frozenset[str]:
        """Return the instances and approvals that are decided before an instance."""
        return frozenset(earlier for earlier in self.names if self.is_before(earlier, name))


def before(planned: Collection[Planned], name: str) -> frozenset[str]:
    """Return the instances that are decided before the instance with this name. See `Precedence`."""
    return Precedence(planned).before(name)


def approvals_of(planned: Iterable[Planned]) -> list[str]:
    """Return the names of the generated instances that ask for the approval of these."""
    return [APPROVAL_OF + instance.name for instance in planned if instance.needs_approval]


def names_of(planned: Collection[Planned]) -> frozenset[str]:
    """Return the names of instances and of their approvals."""
    return frozenset((*(instance.name for instance in planned), *approvals_of(planned)))


def place_of(hook: HookSpec, plugin: Plugin) -> Place:
    """Return the place of a hook. The job's `hooktype` overrides that of the plugin."""
    return Place((hook.hooktype or plugin.hook_type).value)


def instance_name(job: JobSpec, hook: HookSpec) -> str:
    """Return the name of a hook's instance. Default: the plugin's, with `-hook` if a task has that name."""
    return hook.instance or (hook.name if task_called(job, hook.name) is None else f"{hook.name}-hook")


def spec_of(job: JobSpec, name: str) -> TaskSpec | HookSpec:
    """Return the task, step or hook whose instance has this name. Raises KeyError for an unknown name."""
    if (task := task_called(job, name)) is not None:
        return task
    for hook in job.hooks:
        if instance_name(job, hook) == name:
            return hook
    return _sensors(job)[name]


def _sensors(job: JobSpec) -> dict[str, SensorSpec]:
    """Return the commands that a job depends on, by the names of their instances."""
    return {
        dependency.command.name: SensorSpec(
            name=SHELL.name,
            instance=dependency.command.name,
            config={SHELL.script_key: dependency.command.run},
            executor=SHELL.executor,
            position=position,
        )
        for position, dependency in enumerate(job.dependencies)
        if dependency.command is not None
    }


def _tasks(bundle: Bundle, pre: tuple[str, ...]) -> list[Planned]:
    """Return the task, or the steps with each after those that it waits for. pre: the hooks before them."""
    tasks = tasks_of(bundle.job)
    after = {name: task.after if isinstance(task, StepSpec) else () for name, task in tasks.items()}
    return [_planned(bundle, tasks[name], Place.TASK, after[name] or pre) for name in _in_order(tasks, after)]


def _hooks(bundle: Bundle, place: Place, first: tuple[str, ...]) -> list[Planned]:
    """Return the hooks of one place, each after those of the same place that it waits for."""
    job = bundle.job
    plugins = bundle.plugins
    hooks = {instance_name(job, hook): hook for hook in job.hooks if place_of(hook, plugins[hook.name]) is place}
    if not hooks:  # the usual case, and sorting nothing is not free
        return []
    waits_for = {name: hooks_before(hooks, hook, plugins[hook.name]) for name, hook in hooks.items()}
    return [_planned(bundle, hooks[name], place, (*first, *waits_for[name])) for name in _in_order(hooks, waits_for)]


def hooks_before(hooks: Mapping[str, HookSpec], hook: HookSpec, plugin: Plugin) -> tuple[str, ...]:
    """Return which of these hooks run before `hook`: those that its plugin names, and those that the job names.

    hooks: by the names of their instances. plugin: that of the hook.
    """
    of_plugin = (name for needed in plugin.depends_on for name, other in hooks.items() if other.name == needed)
    return tuple(dict.fromkeys((*of_plugin, *(name for name in hook.after if name in hooks))))


def _in_order(names: Iterable[str], depends_on: Mapping[str, tuple[str, ...]]) -> list[str]:
    """Sort names so that each comes after those it depends on, else in the given order.

    Raises PluginError on a circle.
    """
    if not any(depends_on.values()):  # the usual case, which needs no sorter
        return list(names)
    places = {name: place for place, name in enumerate(names)}
    sorter = TopologicalSorter({name: [each for each in depends_on[name] if each in places] for name in places})
    try:
        sorter.prepare()
    except CycleError as error:
        circle = ", ".join(sorted({*error.args[1]}, key=places.__getitem__))
        raise PluginError(f"the instances {circle} form a dependency cycle; check `after`, dependson") from None
    free: list[tuple[int, str]] = []
    ordered = []
    while sorter.is_active():
        for name in sorter.get_ready():
            heappush(free, (places[name], name))
        ordered.append(heappop(free)[1])
        sorter.done(ordered[-1])
    return ordered


def executor_of(bundle: Bundle, spec: TaskSpec | HookSpec) -> str:
    """Return the executor that is asked for: that of the job, else of the plugin, else of the project, else docker."""
    return spec.executor or bundle.plugins[spec.name].executor or bundle.executor or DEFAULT_EXECUTOR


def _planned(bundle: Bundle, spec: TaskSpec | HookSpec, place: Place, after: tuple[str, ...]) -> Planned:
    """Return an instance of the task, a step or a hook."""
    name = spec.instance if isinstance(spec, StepSpec) else spec.name
    return Planned(
        name=instance_name(bundle.job, spec) if isinstance(spec, HookSpec) else name,
        place=place,
        plugin=spec.name,
        after=after,
        executor=executor_of(bundle, spec),
        timeout_s=spec.timeout_s,
        rule=_rule(bundle.job, spec, place),
        allow_failure=spec.allow_failure,
        skip_exit_codes=spec.skip_exit_code,
        latest_only=spec.latest_only,
        decides=not isinstance(spec, StepSpec) or spec.decides,
        needs_approval=isinstance(spec, TaskSpec) and bool(spec.approval),
    )


def _rule(job: JobSpec, spec: TaskSpec | HookSpec, place: Place) -> TriggerRule:
    if place is Place.TEARDOWN:
        return TriggerRule.ALL_DONE_SETUP_SUCCESS
    own = spec.trigger_rule if isinstance(spec, HookSpec | StepSpec) else None
    if own is None and job.steps and place is Place.POST:
        return TriggerRule.NONE_FAILED_MIN_ONE_SUCCESS  # a branch that was not taken skips no hook
    return own or TriggerRule.ALL_SUCCESS


def timing_bundle(job: JobSpec, project: str, namespace: str, presets: Mapping[str, Mapping[str, str]]) -> Bundle:
    """Return a bundle with only what decides about a job's ticks and windows. presets: as the run table has them."""
    preset = preset_of(job, presets)
    return Bundle(job=with_window_rules(job), project=project, namespace=namespace, plugins={}, preset=preset)
