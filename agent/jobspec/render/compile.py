"""The rendering of an instance: from a bundle to its environment, secrets, files and command.

The order is that of Optimus. The task's config comes first, then that of a hook, which can read the task's values as
`.TASK__X`. The assets come last and can read everything. A missing key is an error with file, line and key.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice
from typing import Final

import msgspec

from agent.jobspec import state
from agent.jobspec.bundle import Bundle, Place, Precedence, SensorSpec, place_of, plan, spec_of
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.environment import Variable, environment_of, written_config
from agent.jobspec.errors import Code, PluginError, Problem, SecretsNeeded, Severity, SpecError
from agent.jobspec.file_params import with_paths
from agent.jobspec.files.params import Value
from agent.jobspec.instances import has_items, plugin_key, task_called, task_path
from agent.jobspec.instances import spec_path as spec_path
from agent.jobspec.intervals import interval_of, rule_at
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.limits import ENVIRONMENT_BYTES_MAX, JOB_ASSETS_BYTES_MAX, argument_problem, asset_problems
from agent.jobspec.partitions import secret_suffix
from agent.jobspec.python_calls import Kind, call_file, step_kind
from agent.jobspec.render.instance_scripts import CommandText, ValueCheck, command_texts, has_plain_values
from agent.jobspec.render.launch import (
    LABELS,
    OWN_VARIABLES,
    exported_variables,
    job_labels,
    script_file,
    starts_beside_files,
)
from agent.jobspec.render.template_context import fixed_context, params_context, reads_params, system_variables
from agent.jobspec.render.text_assets import BYTE_ORDER_MARK, UNRENDERED, as_tasks_read, not_included
from agent.jobspec.requirements import archives_for
from agent.jobspec.template import Budget, Template, TemplateError, join, parse
from agent.jobspec.template.dialects import ENVIRONMENT, GO, STRICT, TRIMMED_ENVIRONMENT, Dialect
from agent.jobspec.template.errors import PRINTS_NIL
from agent.jobspec.template.literals import WHITE_SPACE, go_quote
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template.values import Params
from agent.jobspec.template_lookups import SECRET_ROOTS, Masked, Secrets, TaskOutputs, Tasks, TemplateAccessLog
from agent.jobspec.timing import window
from agent.jobspec.timing.cron import load_location
from agent.jobspec.timing.window import Interval
from agent.jobspec.watchers import is_rejecting
from agent.jobspec.yaml_document import nearest
from agent.util.timestamps import milliseconds
from prime._contract import BATCH, CALL, CALL_FILE, STATE_FILE
from prime._habits import equivalent

BREAK_MARKER: Final = "\n--*--optimus-break-marker--*--\n"
QUERY_ASSET: Final = "query.sql"
IN_CONTAINER: Final = "/data"  # the $JOB_DIR of containers and pods
STEPS_MAX: Final = 2_000_000  # of all templates of an instance, or of all instances of a dry run (P12)
DAY: Final = timedelta(days=1)
DAYS_MAX: Final = 10_000  # a query is rendered once for each day
PROJECT_NAME: Final = "PROJECT_NAME"  # a value that only the default config of a plugin can read
_PLACEHOLDER: Final = re.compile(r"<(\w+)>")  # in a plugin's destination_urn_template
_OF_ONE_STEP: Final = re.compile(r"task|TASK__|item|inst|JOB_DESTINATION|template|\\|[\s({|][.$][\s)}|]")
"""Matches each template that may read something which differs between steps, and some others."""
_START: Final = (1, 1)  # line and column in a file if no better place is known
_CONSTANTS_MAX: Final = 10  # warnings about the actions of one text that are only a constant
_AS_TEXT: Final = (
    '; if the braces are not meant for prime, write {{ "{{" }}, or end the name of the file with .tpl. Code such as a '
    "dbt project belongs outside assets: name its folder in the job's key `files`, and it arrives unchanged"
)
ITEM: Final = "item"  # the value of `task.for_each` that an instance is for
UNKNOWN_ITEM: Final = "{{ .item }}"
DAILY_QUERIES: Final = frozenset({"bq2bq", "mc2mc"})
"""The plugins that expect one query for each day, see `_Compiler._daily`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Compiled:
    """A rendered instance.

    Variables that the worker sets for each attempt (`instance_environment`, OWN_VARIABLES) are not included.

    Attributes:
        environment: config values without secrets, and the system's variables.
        secrets: config values with secrets, see `with_secrets_apart`.
        files: {path below in/: bytes}.
        executable: the files that the task can execute.
        script: the config's script if it needs a file, else empty. See `launch.script_file`.
        programs: those of the instance's plugin, by path. They are not rendered, and only an agent adds them.
        reads_secrets: whether any of it may depend on a secret.
        secret_values: the secrets that its texts have read, by name. Only an agent adds them.
        params: the parameters of the run.
        left_out: {asset: reason} for assets that are not in `files`, because they read outputs of a later instance.
        archives: {entry of `files` or of its `requirements`: hash of its archive}. They are unpacked, never rendered.
        files_ms: the modification time of their files, None = now.
        omitted: {name: reason} for the job's environment variables that a fail or teardown hook runs without.
        beside_files: whether it is a shell script that starts in `in/`.
    """

    instance: str
    window: Interval
    environment: dict[str, str]
    secrets: dict[str, str] = field(repr=False)
    files: dict[str, bytes] = field(repr=False)
    params: dict[str, Value] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    executable: frozenset[str] = frozenset()
    reads_secrets: bool = True
    secret_values: Mapping[str, str] = field(default_factory=dict, repr=False)
    script: bytes = field(default=b"", repr=False)
    programs: dict[str, bytes] = field(default_factory=dict, repr=False)
    archives: dict[str, str] = field(default_factory=dict)
    files_ms: int | None = None
    omitted: dict[str, str] = field(default_factory=dict)
    beside_files: bool = False


def compile_instance(
    bundle: Bundle,
    name: str,
    *,
    scheduled_at: datetime,
    started_at: datetime,
    secrets: Mapping[str, str],
    assets: Mapping[str, bytes],
    outputs: Mapping[str, TaskOutputs] | None = None,
    item: str | None = None,
    job_dir: str = IN_CONTAINER,
) -> Compiled:
    """Render one instance of a run.

    Args:
        name: the name of the instance.
        scheduled_at: the scheduled time of the run, aware.
        started_at: when the run was requested, aware.
        secrets: by name, or `Masked`.
        assets: {path: raw bytes}.
        outputs: of every instance of the run. None = there is no run yet: in a text that reads outputs, the action that
            reads them stays in their place, or the whole text stays unrendered.
        item: the value of `task.for_each` to render the task for, as JSON. None = it is not known, and texts that need
            it stay as they are.
        job_dir: the attempt's $JOB_DIR, which begins the paths of file params.

    Raises:
        SpecError: with every text that cannot be rendered.
        SecretsNeeded: only secrets are missing.
    """
    made = render_instance(
        bundle,
        name,
        scheduled_at=scheduled_at,
        started_at=started_at,
        secrets=secrets,
        assets=assets,
        outputs=outputs,
        item=item,
        job_dir=job_dir,
    )
    if made.problems or made.param_problems:
        raise SpecError([*made.problems, *made.missing, *made.param_problems])
    if made.missing:
        raise SecretsNeeded(made.missing)
    if made.changed_values:
        raise SpecError([replace(one, message=f"{one.message} [allow: {one.check}]") for one in made.changed_values])
    return made.compiled


@dataclass(frozen=True, slots=True)
class Rendering:
    """The result of rendering an instance, with all problems.

    Attributes:
        compiled: with "" for texts that cannot be rendered.
        problems: all problems except those below.
        missing: places that read a secret that does not exist.
        param_problems: problems that may exist only because a parameter has no value before the run.
        output_problems: problems that may exist only because an output has no value before the run.
        left_out: {asset: problem} for assets that cannot be rendered for this instance, but perhaps for a later one.
        warnings: actions that are only a constant, and defaults of plugins that cannot be rendered. The config does not
            contain such defaults.
        changed_values: values that the instance's script or ARGS would not get as they are.
    """

    compiled: Compiled
    problems: tuple[Problem, ...]
    missing: tuple[Problem, ...]
    param_problems: tuple[Problem, ...]
    output_problems: tuple[Problem, ...]
    left_out: dict[str, Problem]
    warnings: tuple[Problem, ...]
    changed_values: tuple[Problem, ...]


@dataclass(frozen=True, slots=True)
class _Common:
    """The parts of a rendering that are the same for all instances, and the steps that they have cost."""

    interval: Interval
    system: dict[str, str]
    task_config: dict[str, str]
    files: dict[str, bytes]
    config_steps: int
    files_steps: int


class _Sources:
    """The assets of a job and the default assets of a plugin, decoded and sorted by what rendering does with them.

    Attributes:
        defaults: the assets that come from the plugin.
        problems: the limits that the assets exceed.
        verbatim: binary files, and templates that no asset includes.
        texts: all other assets.
        partials: the texts that any asset can include.
        literal: the content of the texts that need no rendering.
    """

    def __init__(self, assets: Mapping[str, bytes], of_plugin: Mapping[str, str]) -> None:
        self.defaults = {path: text.encode() for path, text in of_plugin.items() if path not in assets}
        merged = {**self.defaults, **assets}
        self.problems = list(asset_problems(merged))
        self.verbatim: dict[str, bytes] = {}
        texts: dict[str, str] = {}
        for path, data in merged.items():
            try:
                texts[path] = data.decode()
            except UnicodeDecodeError:
                self.verbatim[path] = data
        for path in sorted(not_included(texts)):
            self.verbatim[path] = texts.pop(path).encode()
        self.texts = {path: as_tasks_read(text, path) for path, text in texts.items()}
        self.partials = {path: text for path, text in self.texts.items() if path.endswith(UNRENDERED) or "{{" in text}
        self.literal = {
            path: text.encode() for path, text in self.texts.items() if path.endswith(UNRENDERED) or "{{" not in text
        }


@dataclass(slots=True)
class Siblings:
    """The instances of one dry run. If the task's config and the assets are the same for all, one renders them.

    Only that one has their warnings. The others pay the same steps, so the limit does not depend on this.

    Attributes:
        sources: the decoded assets, by the plugin whose default assets they include.
        partials: of a job with steps, the parsed assets, by the texts that a plugin adds to them.
        assets: of such a job, the rendered assets that are the same for all steps, by path and text. They cost once.
        values: the same for config values, by key, text and dialect, each with the steps that it costs.
        system: the system variables, before a plugin adds its destination.
        commands: the scripts and ARGS whose values have been checked, each with its item.
    """

    common: _Common | None = None
    precedence: Precedence | None = None
    sources: dict[str, _Sources] = field(default_factory=dict)
    partials: dict[tuple[str, ...], dict[str, Template]] = field(default_factory=dict)
    assets: dict[tuple[str, str], str] = field(default_factory=dict)
    values: dict[tuple[str, str, Dialect], tuple[str, int]] = field(default_factory=dict)
    system: dict[str, str] = field(default_factory=dict)
    commands: set[tuple[CommandText, str | None]] = field(default_factory=set)


def render_instance(
    bundle: Bundle,
    name: str,
    *,
    scheduled_at: datetime,
    started_at: datetime,
    secrets: Mapping[str, str],
    assets: Mapping[str, bytes],
    outputs: Mapping[str, TaskOutputs] | None = None,
    item: str | None = None,
    budget: Budget | None = None,
    siblings: Siblings | None = None,
    job_dir: str = IN_CONTAINER,
) -> Rendering:
    """Render an instance and return it with all problems. For the arguments see `compile_instance`.

    Args:
        budget: shared with other instances; None = a budget for this instance alone.
        siblings: shared with other instances that are rendered with the same arguments.

    Raises:
        SpecError: the window has no interval, or the texts exceed the limits on size or time.
    """
    budget = budget or Budget(STEPS_MAX)
    siblings = siblings or Siblings()
    compiler = _Compiler(bundle, name, scheduled_at, started_at, secrets, outputs, item, budget, siblings)
    optional = (key for key, param in bundle.job.params.items() if param.required is False)
    compiler.context["params"] = Params(with_paths(bundle.job.params, params_context(bundle), job_dir), optional)
    compiled = compiler.compile(spec_of(bundle.job, name), name, assets)
    return Rendering(
        compiled,
        tuple(compiler.problems),
        tuple(compiler.missing),
        tuple(compiler.param_problems),
        tuple(compiler.output_problems),
        {} if compiler.borrows_assets else compiler.left_out,
        tuple(compiler.warnings),
        tuple(compiler.changed_values(spec_of(bundle.job, name), item, has_run=outputs is not None)),
    )


def spec_file(job: JobSpec) -> str:
    """Return the file name in problems of a spec. Its path is unknown here; `job_checks.relocate` inserts it."""
    return f"{job.name}/job.yaml"


def _config_path(path: str, name: str, variable: Variable | None = None) -> str:
    """Return the path of a config value of the instance at `path`. A command has one value, its text.

    variable: the entry of `env` or `secrets` that sets the value.
    """
    if variable is not None:
        return variable.key(path)
    return f"{path}.run" if path.startswith("dependencies") else f"{path}.config.{name}"


class _Order:
    """The order of a run's instances. Few templates need it, so the job is planned at the first use."""

    def __init__(self, bundle: Bundle, siblings: Siblings) -> None:
        self._bundle = bundle
        self._siblings = siblings
        self.is_used = False

    def precedence(self) -> Precedence:
        """Return the order. Raises SpecError."""
        self.is_used = True
        try:
            self._siblings.precedence = self._siblings.precedence or Precedence(plan(self._bundle))
        except PluginError as error:
            raise SpecError([Problem(spec_file(self._bundle.job), *_START, "hooks", str(error))]) from error
        return self._siblings.precedence


class _Compiler:
    """Renders one instance and collects all problems, see `Rendering`.

    Attributes:
        too_early: {key: reason} for config values of the task that a hook cannot read, because it comes before the
            instance whose outputs they read.
        borrows_assets: the job is generated from another one and has its assets, as a watcher does. Assets that only
            the other job can render, such as a query that reads the event, are left out without a problem.
    """

    def __init__(
        self,
        bundle: Bundle,
        name: str,
        scheduled_at: datetime,
        started_at: datetime,
        secrets: Mapping[str, str],
        outputs: Mapping[str, TaskOutputs] | None,
        item: str | None,
        budget: Budget,
        siblings: Siblings,
    ) -> None:
        self.budget = budget
        self.siblings = siblings
        self.partials: dict[str, Template] = {}  # what assets can include
        self.partial_texts: Collection[str] = ()
        self._partial_paths: set[tuple[str, ...]] | None = None
        self.bundle = bundle
        self.job = bundle.job
        self.scheduled_at = scheduled_at.astimezone(UTC)
        self.started_at = started_at.astimezone(UTC)
        self.problems: list[Problem] = []
        self.missing: list[Problem] = []
        self.secrets = Secrets(secrets)
        self.has_real_secrets = not isinstance(secrets, Masked)
        self.open_params = bundle.open_params
        self.param_problems: list[Problem] = []
        self.output_problems: list[Problem] = []
        self.left_out: dict[str, Problem] = {}
        self.warnings: list[Problem] = []
        self.too_early: dict[str, str] = {}
        self.omitted: dict[str, str] = {}
        self.omits = False  # whether a job-level variable was left out of any config
        task = task_called(bundle.job, name)
        self.is_task = task is not None
        self.borrows_assets = bool(self.job.feeds) or is_rejecting(self.job)
        self.task = task or bundle.job.task  # beside steps, a hook has an empty one
        self.plugin_key = plugin_key(task_path(self.task))
        self.order = _Order(bundle, siblings)
        for_each = self.task.for_each is not None
        self.tasks = Tasks(name, self.order.precedence, outputs, partial(has_items, bundle.job))
        self.open_item = for_each and self.is_task and item is None
        self.defaults: Collection[str] = ()  # assets that come from the plugin
        try:
            self.interval = siblings.common.interval if siblings.common else interval_of(bundle, self.scheduled_at)
        except ValueError as error:
            raise SpecError([Problem(spec_file(self.job), *_START, "task.window", str(error))]) from error
        self.context = {**fixed_context(bundle, self.secrets), "tasks": self.tasks}
        is_sensor = bool(self.job.state) and isinstance(spec_of(self.job, name), SensorSpec)
        self.state = {} if is_sensor else state.for_templates(self.job, outputs)
        self.context |= self.state
        if for_each and self.is_task:
            self.context[ITEM] = UNKNOWN_ITEM if item is None else msgspec.json.decode(item)

    def read_by_partials(self) -> Collection[tuple[str, ...]]:
        """Return the paths that the texts in `partials` may read."""
        if self._partial_paths is None:
            self._partial_paths = {path for text in self.partial_texts for path in paths_read(text)}
        return self._partial_paths

    def compile(self, spec: TaskSpec | HookSpec, name: str, assets: Mapping[str, bytes]) -> Compiled:
        """Render the instance. The result is valid only if `problems` and `missing` are empty afterwards."""
        common = self.siblings.common
        left = self.budget.left
        if common is not None and self._pays(common.config_steps):
            system = common.system
            task_config = common.task_config
            self._use(system)
        else:
            self.siblings.system = self.siblings.system or self._system(self.interval)
            system = dict(self.siblings.system)
            self._use(system)
            task_config = self._config(self.task, task_path(self.task), system) if self.task.name else {}
        config_steps = left - self.budget.left
        self.context |= {"task": task_config, **{f"TASK__{key}": value for key, value in task_config.items()}}
        path = spec_path(self.job, spec)
        config = self._config(spec, path, system) if isinstance(spec, HookSpec) else task_config
        left = self.budget.left
        files = (
            common.files if common is not None and self._pays(common.files_steps) else self._files(assets, task_config)
        )
        if common is None and self._is_like_siblings():
            self.siblings.common = _Common(
                self.interval, system, task_config, files, config_steps, left - self.budget.left
            )
        if config.get(CALL) and step_kind(config).values is not None:
            files = {**files, CALL_FILE: self._call(config[CALL], path)}
        if self.state:
            files = {**files, STATE_FILE: state.encoded(self.state["state"])}
        labels = job_labels(self.bundle)
        self._check_environment(spec, config, system, labels, path)
        system = exported_variables(self.bundle, spec, system, config)
        given = {key: value for key, value in config.items() if key not in system and key not in OWN_VARIABLES}
        if LABELS in given:
            given[LABELS] = ",".join(filter(None, (given[LABELS], labels)))
        hidden = _names_secret(self.bundle, spec)
        secret = {key: value for key, value in given.items() if key in hidden}
        environment = {key: value for key, value in given.items() if key not in hidden}
        return Compiled(
            instance=name,
            window=self.interval,
            environment=environment | system,
            secrets=secret,
            files=files,
            params=self.bundle.params,
            left_out={path: problem.message for path, problem in self.left_out.items()},
            executable=frozenset(self.bundle.executable) & files.keys(),
            archives=archives_for(spec, self.bundle.files or {}),
            files_ms=self.bundle.files_ms or None,
            omitted=self.omitted,
            beside_files=starts_beside_files(self.bundle, spec),
            script=script_file(self.bundle.plugins[spec.name], given),
        )

    def changed_values(self, spec: TaskSpec | HookSpec, item: str | None, *, has_run: bool) -> Iterator[Problem]:
        """Yield a problem for each command of the instance that would change a value. Call it after `compile`."""
        if is_allowed(self.job, Check.CHANGED_VALUE):
            return
        roots: list[str] = [ITEM] if item is not None else []
        roots += ["tasks"] if has_run else []
        roots += SECRET_ROOTS if self.has_real_secrets else ()
        if not roots and has_plain_values(self.job, params_context(self.bundle).values()):
            return  # as most dry runs do, which saves rendering each script twice
        roots += ["params", "state"]
        partials = self.partials.values()
        check = ValueCheck(
            job=self.job, context=self.context, partials=partials, roots=roots, tries_choices=not has_run
        )
        assets = self.siblings.sources[self.task.name].texts
        for command in command_texts(self.bundle.plugins[spec.name], raw_config(self.bundle, spec), assets):
            if "{{" not in command.text or (command, item) in self.siblings.commands:
                continue
            self.siblings.commands.add((command, item))
            if problem := check.problem(command, Budget(STEPS_MAX)):
                variable = environment_of(self.job, spec).get(command.key)
                key = _config_path(spec_path(self.job, spec), command.key, variable)
                yield problem if command.asset else replace(problem, file=spec_file(self.job), key=key)

    def _call(self, text: str, path: str) -> bytes:
        """Return the call of a Python function for this run and item."""
        is_imitated_batch = BATCH in self.bundle.overrides  # as in a `with.batch` test
        ticks = None if is_imitated_batch else self.bundle.batch or 1
        try:
            return call_file(text, self.job, self.bundle.params, self.context.get(ITEM), ticks)
        except ValueError as error:
            self._problem(_config_path(path, CALL), f"is not the call that `prime job apply` writes: {error}")
            return b""

    def _pays(self, steps: int) -> bool:
        """Spend steps if the budget has them. If not, rendering finds the place where it is used up."""
        if can_pay := steps <= self.budget.left:
            self.budget.spend(steps=steps)
        return can_pay

    def _is_like_siblings(self) -> bool:
        """Return whether no text so far has had a problem, or could read anything that differs between instances."""
        found = self.problems, self.missing, self.param_problems, self.output_problems, self.left_out, self.too_early
        return not (any(found) or self.omits or self.order.is_used or self.job.steps or self.task.for_each is not None)

    def _check_environment(
        self, spec: TaskSpec | HookSpec, config: Mapping[str, str], system: Mapping[str, str], labels: str, path: str
    ) -> None:
        """Report values with which no program could be started. The messages do not contain the values."""
        environment = environment_of(self.job, spec)
        variables = [
            *((_config_path(path, name, environment.get(name)), name, value) for name, value in config.items()),
            (self.plugin_key, "JOB_DESTINATION", system["JOB_DESTINATION"]),
            ("labels", LABELS, labels),
        ]
        for key, name, value in variables:
            if (message := argument_problem(value, name)) is not None:
                self._problem(key, f"{name}: {message}")
        total = sum(len(name.encode()) + len(value.encode()) + 2 for _key, name, value in variables)
        if total > ENVIRONMENT_BYTES_MAX:
            message = f"its values have {total} bytes, and an environment can have {ENVIRONMENT_BYTES_MAX}; use assets"
            self._problem(f"{path}.config", message)

    def _problem(self, key: str, message: str) -> None:
        self.problems.append(Problem(spec_file(self.job), *_START, key, message))

    def _use(self, system: Mapping[str, str]) -> None:
        self.context |= {**system, "inst": dict(system)}

    def _system(self, interval: Interval) -> dict[str, str]:
        return system_variables(self.job.version, interval, scheduled_at=self.scheduled_at, started_at=self.started_at)

    def _config(self, spec: TaskSpec | HookSpec, path: str, system: dict[str, str]) -> dict[str, str]:
        """Render a config.

        Values that name JOB_DESTINATION come last, because it is rendered from the task's other values.
        """
        raw = raw_config(self.bundle, spec)
        late = {key: text for key, text in raw.items() if "JOB_DESTINATION" in text}
        config = self._values(spec, path, {key: text for key, text in raw.items() if key not in late})
        if isinstance(spec, TaskSpec):
            urn = self.bundle.plugins[spec.name].destination_urn_template
            if urn:
                whole = self.context
                known = {key: value for key, value in config.items() if key not in self.too_early}
                self.context = {**whole, **known}
                urn = self._text(urn, self.plugin_key, name=f"{spec.name}: destination_urn_template")
                system["JOB_DESTINATION"] = _with_values(urn, known)
                self.context = whole
                self._use(system)
        config |= self._values(spec, path, late)
        skipped = self.too_early if spec is self.task else ()
        return {key: config[key] for key in raw if key in config and key not in skipped}

    def _values(self, spec: TaskSpec | HookSpec, path: str, raw: Mapping[str, str]) -> dict[str, str]:
        """Render values of a config, without defaults of the plugin that cannot be rendered.

        Optimus writes defaults into a job when it is created, and does not render them for a run.
        """
        values: dict[str, str] = {}
        environment = environment_of(self.job, spec)
        for key, text in raw.items():
            if key in environment:
                values |= self._variable(spec, path, environment[key])
                continue
            before = len(self.problems)
            whole = self.context
            if key not in spec.config and PROJECT_NAME in text:
                self.context = {**whole, PROJECT_NAME: self.bundle.project}
            values[key] = self._value(_config_path(path, key), key, text, STRICT if key in spec.config else GO)
            self.context = whole
            if key in spec.config or len(self.problems) == before:
                continue
            del values[key]
            for problem in self.problems[before:]:
                message = f"the plugin's default for {key} is left out: {problem.message}"
                self.warnings.append(replace(problem, message=message, severity=Severity.WARNING))
            del self.problems[before:]
        return values

    def _variable(self, spec: TaskSpec | HookSpec, path: str, variable: Variable) -> dict[str, str]:
        """Render an entry of `env` or `secrets`. The result is empty if the instance runs without it.

        A job-level entry that cannot be rendered must not stop the hooks that report the failure or clean up after it.
        Nor does it matter to a generated step, or to the task's config as a hook reads it.
        """
        problems_before = len(self.problems)
        missing_before = len(self.missing)
        dialect = TRIMMED_ENVIRONMENT if self.bundle.trims_env else ENVIRONMENT
        value = self._value(variable.key(path), variable.name, variable.template, dialect)
        found = [*self.problems[problems_before:], *self.missing[missing_before:]]
        if not (found and variable.of_job):
            return {variable.name: value}
        if isinstance(spec, HookSpec):
            if place_of(spec, self.bundle.plugins[spec.name]) not in (Place.FAIL, Place.TEARDOWN):
                return {variable.name: value}
            self.omitted[variable.name] = found[0].message
        elif self.is_task and step_kind(spec.config).kind is not Kind.SPLIT:
            return {variable.name: value}
        del self.problems[problems_before:]
        del self.missing[missing_before:]
        self.omits = True
        return {}

    def _value(self, place: str, key: str, text: str, dialect: Dialect) -> str:
        """Render a config value, unless an earlier step has rendered the same one without any finding."""
        is_step = self.is_task and bool(self.job.steps)
        if not is_step or PROJECT_NAME in text or _OF_ONE_STEP.search(text):
            return self._text(text, place, dialect=dialect)
        if (known := self.siblings.values.get((key, text, dialect))) and self._pays(known[1]):
            return known[0]
        left = self.budget.left
        value = self._text(text, place, dialect=dialect)
        if not any((self.problems, self.missing, self.param_problems, self.output_problems, self.warnings)):
            self.siblings.values[key, text, dialect] = value, left - self.budget.left
        return value

    def _text(self, text: str, key: str, *, asset: str = "", name: str = "", dialect: Dialect = GO) -> str:
        """Render one text. Return "" if it cannot be rendered. Raises SpecError if the budget is used up.

        Args:
            key: the key in the spec to which the text belongs.
            asset: the path, if the text is an asset.
            name: the name in the template's own messages.
            dialect: a plugin's templates follow Go's rules, while a job's templates follow stricter ones.
        """
        if "{{" not in text:
            return text.strip(dialect.trimmed)
        self.secrets.assumed.clear()
        self.secrets.missed()
        self.tasks.reads = TemplateAccessLog()
        file = asset if asset not in self.defaults else ""  # an asset of the plugin is reported at the plugin's name
        while True:
            try:
                template = parse(text, name or file or key, self.budget)
                if not asset:
                    self._warn_of_constants(template, "", key)
                return template.render(self.context, self.partials, self.budget, dialect)
            except TemplateError as error:
                problem = self._placed(error, file, key)
                secret = self.secrets.missed()
                if secret is None or not self._is_secret_at(error, secret) or self._has_open_param(text):
                    return self._classify(problem, error.key, text, asset, key)
                place = replace(problem, key=f"secret.{secret}" if file else key)
                self.missing.append(missing_secret(place, secret, self.bundle.namespace))
                self.secrets.assumed.add(secret)  # to find the other problems of the text too

    def _is_secret_at(self, error: TemplateError, secret: str) -> bool:
        """Return whether rendering stopped at this secret, under `.secret` or `.partition_secret`."""
        suffix = secret_suffix(self.job.partition) if self.job.partition else ""
        is_from_index = error.message == PRINTS_NIL  # `index` gives nil for a missing secret
        return is_from_index or error.key in (secret, secret.removesuffix(suffix))

    def _warn_of_constants(self, template: Template, file: str, key: str) -> None:
        """Add a warning for actions such as `{{8}}`. They come from other languages, and their braces are lost."""
        for constant, line, column in islice(template.bare_constants(), _CONSTANTS_MAX):
            action = f"{{{{{constant}}}}}"
            within = "" if file else f" on line {line} of the value"
            cure = f"to keep the braces, write {{{{ {go_quote(action)} }}}}"
            message = f"{action}{within} is a template action and loses its braces; {cure}"
            place = (file, line, column + 1, "") if file else (spec_file(self.job), *_START, key)
            self.warnings.append(Problem(*place, message, Severity.WARNING, check=Check.LOST_BRACES))

    def _placed(self, error: TemplateError, file: str, key: str) -> Problem:
        """Return a template's error as a problem, in its file or at its key.

        Raises SpecError if the budget is used up.
        """
        # A line in a value is not a line of the spec's file. `job_checks.relocate` finds the place of the value.
        place = (file, error.line, error.column + 1) if file else (spec_file(self.job), *_START)
        hint = nearest(error.key, error.known) if error.key is not None and error.known else error.hint
        if own := equivalent("template", error.key or ""):
            hint += f"; {own}"
        elif error.key and error.key.isupper() and "printf" in error.known:  # it was read as a function
            hint = f"; write {{{{ .{error.key} }}}}, because variables start with a dot"
        problem = Problem(*place, (error.key or "") if file else key, f"{error}{hint}")
        if self.budget.used_up:
            raise SpecError([*self.problems, problem])
        return problem

    def _classify(self, problem: Problem, missed: str | None, text: str, asset: str, key: str) -> str:
        """Add a problem to the list it belongs to. Return what replaces the text.

        Args:
            missed: the key at which rendering stopped.
        """
        if asset and self.borrows_assets:
            self.left_out[asset] = problem
            return ""
        if self._has_open_param(text):
            self.param_problems.append(problem)
            return ""
        early = self.tasks.later_instance_reason(missed) or self.too_early.get((missed or "").removeprefix("TASK__"))
        if missed == ITEM and self.task.for_each is not None and not self.is_task:
            early = "only the instances of the task have an item; use .tasks.TASK.results"
        if missed == "state" and self.job.state and not self.state:
            early = "the run has not loaded its state; it does so after the commands that it depends on"
        if asset and (other := self._step_with(missed)):
            early = f"it reads {missed}, which the step {other} has"
        if early is not None and asset:
            self.left_out[asset] = replace(problem, message=early)
        elif early is not None and key.startswith("task.") and not self.is_task:
            self.too_early[key.rpartition(".")[2]] = early
        elif early is None and self._is_guess(text):
            self.output_problems.append(problem)
            return text.strip()
        else:
            why = f"; {early}" if early is not None else self.tasks.why(missed)
            self.problems.append(replace(problem, message=problem.message + why, code=self.tasks.code(missed)))
        return ""

    def _step_with(self, missed: str | None) -> str:
        """Return another step for which an asset can read a key that this instance lacks; "" = there is none."""
        key = (missed or "").removeprefix("TASK__")
        steps = (step for step in self.job.steps or () if step is not self.task)
        having = (step for step in steps if key in raw_config(self.bundle, step) or (key == ITEM and step.for_each))
        return next((step.instance for step in having), "")

    def _is_guess(self, text: str) -> bool:
        """Return whether an error may exist only because a value is not known before the run."""
        if self.open_item and any(path[0] == ITEM for path in (*paths_read(text), *self.read_by_partials())):
            return True
        return self.tasks.reads.guessed and self.tasks.reads.instance is None

    def _has_open_param(self, text: str) -> bool:
        """Return whether an error may exist only because a parameter has no value.

        That cannot be judged before the run.
        """
        paths = (*paths_read(text), *self.read_by_partials()) if self.open_params else ()
        return reads_params(paths, self.open_params)

    def _files(self, assets: Mapping[str, bytes], task_config: Mapping[str, str]) -> dict[str, bytes]:
        plugin = self.task.name
        if plugin not in self.siblings.sources:
            defaults = self.bundle.plugins[plugin].default_assets if plugin else {}
            self.siblings.sources[plugin] = _Sources(assets, defaults)
        sources = self.siblings.sources[plugin]
        for message in sources.problems:
            self._problem("assets", message)
        self.defaults = sources.defaults.keys()
        if not self._take_partials(sources.partials):
            return {}
        files = dict(sources.verbatim)
        for path, text in sources.texts.items():
            if path == QUERY_ASSET and self._one_query_a_day(task_config):
                files[path] = _with_end_of(text, self._daily(text, path)).encode()
            elif path in sources.literal:
                files[path] = sources.literal[path]
            else:
                files[path] = _with_end_of(text, self._asset(text, path)).encode()
        return {path: data for path, data in files.items() if path not in self.left_out}

    def _take_partials(self, texts: Mapping[str, str]) -> bool:
        """Parse the texts that any asset can include, once for all assets. Return whether all of them can be parsed."""
        self.partial_texts = tuple(texts.values())
        self._partial_paths = None
        added = tuple(text for path, text in texts.items() if path in self.defaults)
        if added in self.siblings.partials:
            self.partials = self.siblings.partials[added]
            return True
        parsed = []
        wrong = len(self.problems)
        for path, text in texts.items():
            file = "" if path in self.defaults else path
            try:
                parsed.append(parse(text.removeprefix(BYTE_ORDER_MARK), path, self.budget))
            except TemplateError as error:
                problem = self._placed(error, file, self.plugin_key)
                foreign = error.known and not path.endswith(UNRENDERED)  # it calls a function of another program
                self.problems.append(replace(problem, message=problem.message + (_AS_TEXT if foreign else "")))
            else:
                self._warn_of_constants(parsed[-1], file, self.plugin_key)
        self.partials = {"": join(parsed)}
        if self.job.steps and len(self.problems) == wrong:
            self.siblings.partials[added] = self.partials
        return len(self.problems) == wrong

    def _asset(self, text: str, path: str) -> str:
        if path in self.defaults:
            return self._text(text, self.plugin_key, asset=path, name=f"{self.task.name}: {path}")
        if not self.job.steps or self.task.name in DAILY_QUERIES or _OF_ONE_STEP.search(text):
            return self._text(text, path, asset=path, dialect=STRICT)
        rendered = self.siblings.assets.get((path, text)) or self._text(text, path, asset=path, dialect=STRICT)
        self.siblings.assets[path, text] = rendered  # "" after a problem, which each step must find for itself
        return rendered

    def _one_query_a_day(self, task_config: Mapping[str, str]) -> bool:
        """Return whether `query.sql` is rendered once for each day, as Optimus does for some plugins."""
        return (
            self.task.name in DAILY_QUERIES
            and task_config.get("LOAD_METHOD") == "REPLACE"
            and task_config.get("DISABLE_MULTI_QUERY_GENERATION", "").lower() != "true"
            and self.interval.end - self.interval.start > DAY
        )

    def _daily(self, text: str, path: str) -> str:
        """Render a query once for each day and join the results.

        Optimus' bq2bq expects this for `LOAD_METHOD=REPLACE` over more than a day. Only DSTART and DEND are those of
        the day. As in Optimus, each day has 24 hours, also when the clocks change.
        """
        days = (self.interval.end - self.interval.start) // DAY
        if days > DAYS_MAX or days * len(text) > JOB_ASSETS_BYTES_MAX:
            self._problem("task.window", f"{path} is rendered once a day: {days} times are too much of it")
            return ""
        whole = dict(self.context)
        system = {**self._system(self.interval), "JOB_DESTINATION": str(whole["JOB_DESTINATION"])}
        zone = load_location(rule_at(self.bundle, milliseconds(self.scheduled_at)).spec.location)
        parts = []
        start = self.interval.start
        while start < self.interval.end:
            day = self._system(Interval(window.on_clock(start, zone), window.on_clock(start + DAY, zone)))
            self._use({**system, "DSTART": day["DSTART"], "DEND": day["DEND"]})
            parts.append(self._asset(text, path))
            start += DAY
        self.context = whole
        return BREAK_MARKER.join(parts)


def _with_values(urn: str, config: Mapping[str, str]) -> str:
    """Replace each `<NAME>` in a resource name by the config value NAME. Return "" if one of them does not exist."""
    known = all(name in config for name in _PLACEHOLDER.findall(urn))
    return _PLACEHOLDER.sub(lambda found: config[found[1]], urn) if known else ""


def _with_end_of(text: str, rendered: str) -> str:
    """Return a rendered asset that ends as its file does. Rendering has removed the white space around it.

    Without its last line end, a list loses its last line in `while read`, and an SSH key is invalid.
    """
    return rendered + text[len(text.rstrip(WHITE_SPACE)) :] if rendered else ""


def missing_secret(place: Problem, name: str, namespace: str) -> Problem:
    """Return the problem of a text that reads a secret that does not exist. A team may set only its own."""
    own = f" (for this namespace alone, add --namespace {namespace})" if namespace else ""
    message = f"there is no secret {name}; set it with: prime secret set {name}{own}"
    return replace(place, message=message, code=Code.NO_SECRET, name=name)


def raw_config(bundle: Bundle, spec: TaskSpec | HookSpec) -> dict[str, str]:
    """Return the unrendered config of an instance: the job's values, with `env` and `secrets`, over the defaults."""
    return {**bundle.plugins[spec.name].default_config, **written_config(bundle.job, spec)}


def _names_secret(bundle: Bundle, spec: TaskSpec | HookSpec) -> frozenset[str]:
    """Return the keys of an instance's config whose templates name a secret, or a value of the task that does.

    This is for displaying masked values. `with_secrets_apart` finds the values that contain a secret.
    """
    task = spec if isinstance(spec, TaskSpec) else bundle.job.task
    tainted = frozenset(
        key for key, text in (raw_config(bundle, task) if task.name else {}).items() if _reads(text, frozenset())
    )
    return frozenset(key for key, text in raw_config(bundle, spec).items() if _reads(text, tainted))


def _reads(text: str, tainted: frozenset[str]) -> bool:
    """Return whether a template reads `.secret`, or a value of the task in `tainted`.

    `.task` alone reads all of them.
    """
    if not tainted and "secret" not in text and "\\" not in text:  # a string can spell the word with escapes
        return False
    for first, *rest in paths_read(text):
        if first in SECRET_ROOTS or (first.removeprefix("TASK__") in tainted and first.startswith("TASK__")):
            return True
        if first == "task" and tainted and (not rest or rest[0] in tainted):
            return True
    return False


def with_secrets_apart(made: Compiled, masked: Compiled) -> Compiled:
    """Return `made` with exactly those values among its secrets that differ from the masked ones.

    A value that is the same for any secrets contains none. The names in a template's text do not show that: `{{ . }}`
    prints every secret.
    """
    known = {**masked.environment, **masked.secrets}
    values = {**made.environment, **made.secrets}
    secrets = {key: value for key, value in values.items() if value != known.get(key)}
    environment = {key: value for key, value in values.items() if key not in secrets}
    return replace(made, environment=environment, secrets=secrets)
