"""The checks of a job that need its plugins, presets or assets."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final, Protocol

from agent.jobspec.bundle import find_preset, hooks_before, instance_name, place_of
from agent.jobspec.check_names import Check
from agent.jobspec.checks.argument_checks import argument_problems
from agent.jobspec.checks.config_names import miswritten_names
from agent.jobspec.checks.dbt_checks import dbt2_problems
from agent.jobspec.checks.environment_checks import environment_problems
from agent.jobspec.checks.literal_config import literal_config
from agent.jobspec.checks.memory_checks import memory_problems
from agent.jobspec.errors import PluginError, Position, Problem, Severity
from agent.jobspec.file_archive import Listing, files_problems
from agent.jobspec.files.asset_parsers import IN_FOLDER
from agent.jobspec.files.plugin import BUILTIN, CONTAINER, SHELL, Plugin, PluginKind, script_asset
from agent.jobspec.files.pools import DEFAULT_QUEUE, QUEUE_LABEL, of_step, pool_of
from agent.jobspec.files.unexpanded import IN_JOB, unexpanded
from agent.jobspec.instances import item_of, plugin_key, task_path, tasks_of, written_instances
from agent.jobspec.jobspec import (
    INCREMENTAL,
    BehaviorSpec,
    HookSpec,
    HookType,
    JobSpec,
    NeedsTicks,
    Overlap,
    ParamType,
    SchedulerSpec,
    TaskSpec,
    TriggerRule,
)
from agent.jobspec.limits import argument_problem, asset_problems
from agent.jobspec.plugin_copies import Feature, why_too_old
from agent.jobspec.project_files import asset_path
from agent.jobspec.python_calls import converts_items, has_typed_arguments, is_dag
from agent.jobspec.render import notifications, text_assets
from agent.jobspec.render.launch import OWN_VARIABLES
from agent.jobspec.watchers import function_plugin
from agent.jobspec.yaml_document import Problems, nearest
from agent.util.graphs import circle
from prime._contract import PLUGIN_FOLDER, STORE

_START: Final = (1, 1)
_LASTING_STORE: Final = re.compile(r"[/~]|\{\{|[\w+.-]+://")  # an absolute path, a template or a URL
HOOKS_MAX: Final = 100  # each hook gets all variables and assets of the job (P12)
COMMANDS_MAX: Final = 20  # each is an instance of every run, and runs again and again


class _Report(Protocol):
    """Reports a problem at a key."""

    def __call__(
        self, key: str, message: str, severity: Severity = Severity.ERROR, check: str = "", *, only_warns: bool = False
    ) -> None: ...


def check_job(
    job: JobSpec,
    plugins: Mapping[str, Plugin],
    file: str,
    *,
    positions: Mapping[str, Position] | None = None,
    presets: Collection[str] | None = None,
    assets: Collection[str] | None = None,
    executors: Collection[str] | None = None,
    pools: Mapping[str, int] | None = None,
    queues: Collection[str] | None = None,
) -> tuple[Problem, ...]:
    """Check a job against everything that it names. Return all problems; raises nothing.

    Args:
        plugins: the project's plugins by name, with the shipped ones. The built-in ones are always known.
        file: the job's file, for problems.
        positions: those of `ParsedJob`, so that problems name the right line.
        presets: the names of the project's window presets.
        assets: the paths of the job's assets.
        executors: the names of the available executors.
        pools: the slots of the project's pools, by name.
        queues: the queues that agents listen to.

    For presets, assets, executors, pools and queues, None means unknown: the job is not checked against them.
    """
    problems = Problems()
    known = {**BUILTIN, **plugins}

    def report(
        key: str, message: str, severity: Severity = Severity.ERROR, check: str = "", *, only_warns: bool = False
    ) -> None:
        alias = key.replace("metadata.scheduler.", "metadata.airflow.")  # the key as the author wrote it
        if positions and key not in positions and alias in positions:
            key = alias
        place = _place(key, file, positions or {})
        problems.extend([Problem(*place, key, message, severity, check=check, only_warns=only_warns)])

    _check_for_each(job, report)
    if len(job.hooks) > HOOKS_MAX:
        report("hooks", f"found {len(job.hooks)} hooks, but a job can have at most {HOOKS_MAX}")
    for path, instance in written_instances(job):
        _check_instance(instance, path, known, assets, report)
    unplaced = (*environment_problems(job, known), *memory_problems(job), *argument_problems(job, known))
    problems.extend(relocate(problem, file, positions or {}) for problem in unplaced)
    seen = set(tasks_of(job))
    for index, hook in enumerate(job.hooks):
        name = instance_name(job, hook)
        if name in seen:
            message = f"the instance name {name} is taken; give this hook a unique name, such as `instance: {name}-2`"
            report(f"hooks[{index}].{'instance' if hook.instance else 'name'}", message)
        seen.add(name)
        _check_rule(hook, f"hooks[{index}]", known.get(hook.name), report)
    _check_order(job, known, report)
    _check_limits(job.behavior, report)
    _check_schedule(job, report)
    _check_needs_ticks(job, presets, report)
    _check_schedulers(job, pools, queues, report)
    _check_scheduled_params(job, report)
    _check_plugin_copies(job, known, report)
    _check_dependencies(job, positions or {}, report)
    _check_inputs(job, report)
    _check_store(job, report)
    for problem in notifications.problems(job):
        report(problem.key, problem.message, problem.severity, problem.check, only_warns=problem.only_warns)
    if cycle := _cycle(job, known):
        remedy = "break it in `after` or in a plugin's dependson"
        report("hooks", f"the hooks form a dependency cycle: {' -> '.join(cycle)}; {remedy}")
    _check_tasks(job, known, assets, report)
    for path, instance in written_instances(job):
        if executors is not None and instance.executor and instance.executor not in executors:
            message = f"unknown executor {instance.executor!r}{nearest(instance.executor, executors)}"
            report(f"{path}.executor", message, Severity.WARNING)
    if presets is not None and job.task.window is not None:
        _check_preset("window" if job.steps else "task.window", job.task.window.preset, presets, report)
    return problems.listed()


def _check_for_each(job: JobSpec, report: _Report) -> None:
    for task in tasks_of(job).values():
        if task.for_each is not None and not task.for_each.values:
            message = "is empty, so the task would always be skipped"
            report(f"{task_path(task)}.for_each.values", message, Severity.WARNING)
    for index, hook in enumerate(job.hooks):
        name = instance_name(job, hook)
        if item_of(job, name) is not None:
            key = "instance" if hook.instance else "name"
            report(f"hooks[{index}].{key}", f"{name} is already the name of a for_each instance; rename the hook")


def _check_order(job: JobSpec, known: Mapping[str, Plugin], report: _Report) -> None:
    """Check that `after` names hooks of the same type: the others run before or after it anyway."""
    places = {
        instance_name(job, hook): place_of(hook, known[hook.name]) if hook.name in known else None for hook in job.hooks
    }
    for index, hook in enumerate(job.hooks):
        own = places[instance_name(job, hook)]
        for name in hook.after:
            if name not in places:
                report(f"hooks[{index}].after", f"unknown hook {name!r}{nearest(name, places)}")
            elif None not in (own, places[name]) and own is not places[name]:
                message = (
                    f"{name} is a {places[name]} hook, but this is a {own} hook; "
                    "`after` only orders hooks of the same type"
                )
                report(f"hooks[{index}].after", message)


def _check_scheduled_params(job: JobSpec, report: _Report) -> None:
    if not job.schedule.text:
        return
    for name, declared in job.params.items():
        if declared.must_be_set and declared.type is ParamType.FILE:
            message = "a scheduled run cannot upload a file; make the param optional, or remove the schedule"
            report(f"params.{name}", message)
        elif declared.must_be_set and not job.schedule.entries:  # each entry must set it
            message = "has no default, so scheduled runs would have no value"
            report(f"params.{name}", message, Severity.WARNING)


def _check_plugin_copies(job: JobSpec, plugins: Mapping[str, Plugin], report: _Report) -> None:
    """Reject the keys that a project's copy of the `python` plugin is too old for."""
    of_tasks = {task.name for task in tasks_of(job).values()}
    uses: list[tuple[str, Feature, set[str]]] = []
    if job.behavior.batch_size:
        uses.append(("behavior.batch_size", Feature.BATCHES, of_tasks))
    if has_typed_arguments(job):
        uses.append(("params", Feature.TYPED_PARAMS, of_tasks))
    if converts_items(job):
        uses.append(("", Feature.TYPED_ITEMS, of_tasks))
    if job.workdir:
        uses.append(("workdir", Feature.WORKDIR, {spec.name for _path, spec in written_instances(job)}))
    if job.trigger and job.trigger.files:
        uses.append(("trigger.files", Feature.FILE_TRIGGERS, {function_plugin(job)}))
    for key, feature, names in uses:
        for name in sorted(names & plugins.keys()):
            if plugins[name].origin == "python" and (message := why_too_old(plugins[name], feature)):
                report(key, message)


def _check_schedule(job: JobSpec, report: _Report) -> None:
    """Warn about what has no effect without a schedule."""
    if job.schedule.text or job.schedule.continuous:
        return
    if job.behavior.disable_after is not None:
        report("behavior.disable_after", "has no effect: the job has no schedule", Severity.WARNING)
    is_switchable = is_dag(job) or (job.trigger and (job.trigger.success or job.trigger.watcher))
    if job.behavior.starts_disabled and not is_switchable:
        report("behavior.starts_disabled", "has no effect: the job has no schedule", Severity.WARNING)


def _check_needs_ticks(job: JobSpec, presets: Collection[str] | None, report: _Report) -> None:
    """Warn about `latest` with the incremental window. A job without a schedule may inherit the key from its folder."""
    if job.behavior.needs_ticks is not NeedsTicks.LATEST or job.task.window is None:
        return
    known = {INCREMENTAL: "built in", **dict.fromkeys(presets or (), "own")}
    if find_preset(known, job.task.window.preset) == "built in":
        message = "with the incremental window, later runs do not cover a failed tick"
        message += "; track the last window end in `state`" if job.state else "; use `all` or a different window"
        report("behavior.needs_ticks", message, Severity.WARNING, Check.LOST_TICKS)


def _check_preset(path: str, preset: str, presets: Collection[str], report: _Report) -> None:
    known = {name: name for name in (INCREMENTAL, *presets)}
    if preset and find_preset(known, preset) is None:
        report(f"{path}.preset", f"there is no preset {preset!r}{nearest(preset, known)}")


def _check_assets(task: str, known: Mapping[str, Plugin], assets: Collection[str] | None, report: _Report) -> None:
    """Check the names of the assets, with those that the task's plugin adds."""
    if assets is None:
        return
    plugin = known.get(task)
    default_assets = plugin.default_assets if plugin is not None else ()
    for message in asset_problems({*assets, *default_assets}):
        report("assets", message)
    if plugin is None:
        return
    for asset, right in _misnamed_assets(assets, plugin):
        message = f"the {task} plugin reads {right}, not {asset}; rename the asset"
        report("assets", message, Severity.WARNING, Check.IGNORED_SETTING, only_warns=not plugin.is_primes)


def _misnamed_assets(assets: Collection[str], plugin: Plugin) -> Iterator[tuple[str, str]]:
    """Yield each asset whose name is almost that of a file that the plugin reads, and the right name.

    Without the right one, the task gets the plugin's default.
    """
    read = {*plugin.default_assets, *(parser.filepath.removeprefix(IN_FOLDER) for parser in plugin.asset_parsers)}
    missing = {name.lower(): name for name in read.difference(assets) if name}
    if not missing:
        return
    for asset in sorted(assets):
        if right := missing.get(asset.lower().removesuffix(".txt")):
            yield asset, right


def _check_limits(behavior: BehaviorSpec, report: _Report) -> None:
    if behavior.overlap is Overlap.ALLOW and behavior.max_active_runs is not None:
        message = "has no effect with `overlap: allow`, which starts every run; use `overlap: queue` or remove this key"
        report("behavior.max_active_runs", message, Severity.WARNING)


def _check_tasks(job: JobSpec, known: Mapping[str, Plugin], assets: Collection[str] | None, report: _Report) -> None:
    """Check the assets and partitions against the plugins of the task or the steps."""
    for plugin in dict.fromkeys(task.name for task in tasks_of(job).values()):
        _check_assets(plugin, known, assets, report)
        if job.partitions and plugin in known and known[plugin].origin == "dbt":
            report("partitions", "a dbt task cannot be partitioned; remove this key, and the job waits for all keys")
    for key, message in dbt2_problems(job, known):
        report(key, message)


def _check_schedulers(
    job: JobSpec, pools: Mapping[str, int] | None, queues: Collection[str] | None, report: _Report
) -> None:
    """Check the pools and queues of a job and its steps. The project's config and the agents may still change."""
    scheduler = job.metadata.scheduler
    of_job = dict(_waits(scheduler, pools, queues))
    for key, message in of_job.items():
        report(f"metadata.scheduler.{key}", message, Severity.WARNING)
    for step in job.steps or ():
        for key, message in _waits(of_step(scheduler, step), pools, queues):
            if of_job.get(key) != message:
                report(f"{task_path(step)}.{key}", message, Severity.WARNING)
        if step.queue and job.behavior.workspace:
            message = "a workspace keeps all steps on one agent; set metadata.scheduler.queue instead"
            report(f"{task_path(step)}.queue", message, Severity.ERROR)


def _waits(
    scheduler: SchedulerSpec, pools: Mapping[str, int] | None, queues: Collection[str] | None
) -> Iterator[tuple[str, str]]:
    """Yield each key that has no effect, or for which work would wait, with a message."""
    if scheduler.pool_slots != 1 and not scheduler.pool:
        yield "pool_slots", "has no effect without a pool"
    name = pool_of(scheduler, pools) if pools is not None else ""
    if pools is not None and name and name not in pools:
        hint = nearest(name, pools)
        advice = f"tasks will wait until you add `pool.{name}: SLOTS` to project.config in the project file"
        yield "pool", f"the project has no pool {name!r}{hint}; {advice}"
    elif pools is not None and name and pools[name] < scheduler.pool_slots:
        yield "pool_slots", f"exceeds the size of the {name} pool ({pools[name]}); tasks will wait until you add slots"
    queue = scheduler.queue if scheduler.queue != DEFAULT_QUEUE else ""
    if queues is not None and queue and queue not in queues:
        yield (
            "queue",
            f"no agent has the label {QUEUE_LABEL}={queue}; tasks in this queue will wait until one does",
        )


def _check_instance(
    instance: TaskSpec | HookSpec,
    path: str,
    known: Mapping[str, Plugin],
    assets: Collection[str] | None,
    report: _Report,
) -> None:
    plugin = known.get(instance.name)
    is_foreign = plugin is None or not plugin.is_primes
    _check_config(instance, path, report, only_warns=is_foreign)
    if plugin is None:
        if instance.name:  # otherwise the reader has reported the cause
            report(plugin_key(path), f"there is no plugin {instance.name!r}{nearest(instance.name, known)}")
        return
    kind = PluginKind.TASK if isinstance(instance, TaskSpec) else PluginKind.HOOK
    if plugin.kind not in (kind, PluginKind.ANY):
        report(plugin_key(path), f"{plugin.name} is a {plugin.kind} plugin, but a {kind} plugin is required here")
    try:
        plugin.version(instance.version)
    except PluginError as error:
        report(f"{path}.version", str(error))
    _warn_of_unexpanded(f"{path}.config", literal_config(instance, plugin), report, only_warns=is_foreign)
    for name, message in miswritten_names(instance.config, plugin):
        report(f"{path}.config.{name}", message, Severity.WARNING, Check.IGNORED_SETTING)
    if plugin.origin == "sql" and instance.config.get("KEEP_PERCENT", "").strip().lower() == "false":
        message = "cannot be false, because %% is always sent verbatim; remove this key, and write % where you mean it"
        report(f"{path}.config.KEEP_PERCENT", message)
    config = {**plugin.default_config, **instance.config}
    if plugin is CONTAINER and not config.get(CONTAINER.image_key, "").strip():
        report(f"{path}.config", "the container plugin requires IMAGE in its config; set it to the image to run")
    if (plugin.programs or instance.requirements) and any(
        path.partition("/")[0] == PLUGIN_FOLDER for path in assets or ()
    ):
        report("assets", f"{PLUGIN_FOLDER} is reserved for the {plugin.name} plugin's programs; rename the asset")
    if plugin.executor == "process" and not instance.executor and instance.config.get(plugin.image_key):
        message = "has no effect, because the plugin runs as a local process; set executor to docker or kubernetes"
        report(f"{path}.config.{plugin.image_key}", message, Severity.WARNING)
    has_script = bool(config.get(SHELL.script_key, "").strip()) or assets is None or script_asset(assets) is not None
    if plugin is SHELL and not has_script:
        report(f"{path}.config", "the shell plugin requires SCRIPT in its config, or a script.sh asset")


def _warn_of_unexpanded(path: str, values: Mapping[str, str], report: _Report, *, only_warns: bool = False) -> None:
    for key, value in values.items():
        if message := unexpanded(value, IN_JOB):
            report(f"{path}.{key}", message, Severity.WARNING, Check.NOT_EXPANDED, only_warns=only_warns)


def _check_rule(hook: HookSpec, path: str, plugin: Plugin | None, report: _Report) -> None:
    """Check that fail and teardown hooks have no trigger rule: theirs is fixed, as that of a teardown is in Airflow."""
    kind = hook.hooktype or (plugin.hook_type if plugin is not None else None)
    if hook.trigger_rule is None:
        return
    if kind is HookType.FAIL:
        message = "a fail hook runs only on failure; use `hooktype: post` to set a different trigger rule"
        report(f"{path}.trigger_rule", message)
    elif kind is HookType.TEARDOWN:
        message = (
            f"a teardown hook always uses {TriggerRule.ALL_DONE_SETUP_SUCCESS}; "
            "use `hooktype: post` to set a different trigger rule"
        )
        report(f"{path}.trigger_rule", message)


def _check_inputs(job: JobSpec, report: _Report) -> None:
    upstreams = {dependency.job for dependency in job.dependencies if dependency.job}
    for name in job.inputs or ():
        if "/" in name:
            report("inputs", f"expected a job in the same namespace, without a project prefix, got {name!r}")
        elif name not in upstreams:
            remedy = nearest(name, upstreams) or "; add it to `dependencies` or `schedule.after`"
            report("inputs", f"{name!r} is not upstream of this job{remedy}")


def _check_store(job: JobSpec, report: _Report) -> None:
    for store, path in {one.config.get(STORE, ""): path for path, one in written_instances(job)}.items():
        place = re.sub("^(file|local):(//)?", "", store)
        if store and not _LASTING_STORE.match(place):
            message = (
                f"the store {store!r} is relative to the task's own folder, "
                "so downstream tasks cannot read large return values; "
                "use a URL, or an absolute path that all agents share"
            )
            report(f"{path}.config.{STORE}", message)


def _check_dependencies(job: JobSpec, positions: Mapping[str, Position], report: _Report) -> None:
    """Check that each dependency is named once. The name identifies an http request, and the instance of a command."""
    commands = sum(dependency.command is not None for dependency in job.dependencies)
    if commands > COMMANDS_MAX:
        report("dependencies", f"found {commands} command dependencies, but a job can have at most {COMMANDS_MAX}")
    seen: set[str] = set()
    instances = {*tasks_of(job), *(instance_name(job, hook) for hook in job.hooks)}
    for index, dependency in enumerate(job.dependencies):
        key = "job"
        name = dependency.job
        if dependency.http is not None:
            key = "http.name"
            name = f"http {dependency.http.name}"
            http = dependency.http
            path = f"dependencies[{index}].http"
            _warn_of_unexpanded(path, {"url": http.url}, report)
            _warn_of_unexpanded(f"{path}.headers", http.headers, report)
            _warn_of_unexpanded(f"{path}.params", http.params, report)
        elif dependency.command is not None:
            key = "command.name"
            name = f"command {dependency.command.name}"
            if dependency.command.name in instances:
                message = f"the task or a hook is already named {dependency.command.name}; choose another name"
                report(f"dependencies[{index}].{key}", message)
        if name and name in seen:
            report(f"dependencies[{index}].{key}", f"{name} is already a dependency; remove the duplicate")
        seen.add(name)
        if dependency.job and dependency.job == job.name:
            report(dependency_key(job, index, positions), f"a job cannot depend on itself: {job.name} -> {job.name}")


def dependency_key(job: JobSpec, index: int, positions: Mapping[str, Position]) -> str:
    """Return the key that names the job of a dependency. `schedule.after` adds a dependency that has no key itself."""
    key = f"dependencies[{index}].job"
    return "schedule.after" if key not in positions and job.dependencies[index].job == job.schedule.after else key


def without_schedule(name: str) -> str:
    """Return why a job without a schedule starts none of the jobs that run after it, and what to do."""
    remedy = f"give it a schedule, or run them together with `prime job run {name} --downstream`"
    return f"{name} has no schedule, and manual runs do not trigger downstream jobs; {remedy}"


def _check_config(instance: TaskSpec | HookSpec, path: str, report: _Report, *, only_warns: bool) -> None:
    """Check the config values. Templates are checked when they are rendered."""
    for name, text in instance.config.items():
        key = f"{path}.config.{name}"
        if "{{" not in text and (message := argument_problem(text.strip(), name)) is not None:
            report(key, message)
    for name, message in ignored_variables(instance).items():
        report(f"{path}.config.{name}", message, Severity.WARNING, Check.IGNORED_SETTING, only_warns=only_warns)


def ignored_variables(instance: TaskSpec | HookSpec) -> dict[str, str]:
    """Return the config values that do not become the environment variable of their name, each with a warning."""
    return {
        name: f"has no effect; {name} is a reserved environment variable that prime sets for each attempt"
        for name in instance.config
        if name in OWN_VARIABLES
    }


def _cycle(job: JobSpec, known: Mapping[str, Plugin]) -> list[str]:
    """Return a circle among the job's hooks, with the same name first and last, or an empty list."""
    hooks = {instance_name(job, hook): hook for hook in job.hooks}
    waits = {name: hooks_before(hooks, hook, known[hook.name]) for name, hook in hooks.items() if hook.name in known}
    return circle(lambda name: waits.get(name, ()), sorted(waits)) or []


def relocate(problem: Problem, file: str, positions: Mapping[str, Position], assets: Collection[str] = ()) -> Problem:
    """Move a problem of rendering to its place in the author's files: a value in the job's file, or an asset.

    A value that is not in the file, such as a plugin's default, gets the place of the nearest key above it.
    """
    if problem.file in assets:
        return replace(problem, file=asset_path(file, problem.file))
    place = _place(problem.key, file, positions)
    return replace(problem, file=place.file, line=place.line, column=place.column)


def check_files(
    job: JobSpec,
    plugins: Mapping[str, Plugin],
    listings: Mapping[str, Listing],
    assets: Collection[str],
) -> Iterator[str]:
    """Yield a message for each reason why the archives of a job's `files` cannot be in `in/`. listings: by entry."""
    used = (plugins[task.name] for task in tasks_of(job).values() if task.name in plugins)
    return files_problems(listings, {*assets, *(path for plugin in used for path in plugin.default_assets)})


def encoding_problems(assets: Mapping[str, bytes], file: str) -> list[Problem]:
    """Return the problems of the assets' encodings and line endings. file: the job's file."""
    return [relocate(problem, file, {}, assets) for problem in text_assets.encoding_problems(assets)]


def _place(key: str, file: str, positions: Mapping[str, Position]) -> Position:
    """Return the place of a key, or of the nearest existing key above it, or the start of the file."""
    while key and key not in positions:
        key = key.rpartition(".")[0]
    return positions.get(key, Position(file, *_START))
