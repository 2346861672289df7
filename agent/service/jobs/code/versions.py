"""One version of a job, and the code in its spec: config, params, lists of items, and the variables that they name."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from agent.jobspec.bundle import DEFAULT_EXECUTOR, Bundle
from agent.jobspec.environment import env_of
from agent.jobspec.files.plugin import CONTAINER, SHELL, Plugin
from agent.jobspec.instances import SpecTemplate, TemplateSource, condition_of, templates_of
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.jobspec import HookSpec, HookType, JobSpec, TaskSpec
from agent.jobspec.key_roles import Edit, field_names
from agent.jobspec.render.launch import TASK_IMAGE
from agent.jobspec.template.reads import paths_read
from agent.jobspec.volumes import volumes_of
from agent.jobspec.workdir import supports_workdir
from agent.service.jobs.code import prints
from agent.util.kept_names import KEEP
from prime._contract import DAG_INDEX, DAG_ROLE, IMPORTS, MOUNTS, STORE, VALUES, WARM_START

SQL: Final = "sql"
DBT: Final = "dbt"
_OF_PACKAGES: Final = {"IMAGE", "INSTALL", "PACKAGES", "REQUIREMENTS", "PYTHON"}
_GENERATED: Final = {DAG_INDEX, DAG_ROLE, IMPORTS, KEEP, MOUNTS, VALUES}
_NO_CODE: Final = frozenset({*_OF_PACKAGES, *_GENERATED, STORE, WARM_START})
"""The keys in the config of prime's own plugins that say with what a task runs."""
_OF_CHECKS: Final = {SQL: ("CHECKS", "COMPARE"), DBT: ("MODELS", "TABLE_STATS")}
"""By plugin, the keys that say how a result is checked. In another plugin, they are the user's own variables."""
_INSTALLER_PREFIXES: Final = ("UV_", "PIP_")
_SCRIPT_KEYS: Final = (SHELL.script_key, CONTAINER.script_key)
_GLOBAL: Final = "GLOBAL__"
_MAY_NAME_VARIABLES: Final = re.compile(r"\.proj\b|\"proj\"|GLOBAL__")


@dataclass(frozen=True, slots=True)
class Version:
    """A job with all that decides about its code. The fields are those of `Bundle`; `plugins` may lack some."""

    job: JobSpec
    assets: Mapping[str, str]
    files: Mapping[str, str]
    variables: Mapping[str, str]
    plugins: Mapping[str, Plugin]
    edition: str = ""
    """Only set to find the hash under which 0.30.0 recorded the code of a job with an edition."""

    @staticmethod
    def of_blob(blob: JobBlob, variables: Mapping[str, str], plugins: Mapping[str, Plugin]) -> Version:
        """Return the version of a job that is applied, or about to be."""
        return Version(blob.job, blob.assets, blob.files or {}, variables, plugins)

    @staticmethod
    def of_bundle(bundle: Bundle) -> Version:
        """Return the version with which a run was accepted."""
        return Version(bundle.job, bundle.assets, bundle.files or {}, bundle.variables, bundle.plugins)

    @property
    def as_written(self) -> tuple[object, ...]:
        """The fields that contain all its code, apart from its variables."""
        values = (getattr(self.job, name) for name in field_names(JobSpec, Edit.CODE, Edit.NESTED))
        return (*values, self.job.secrets, self.assets, self.files)  # a secret can override an entry of `env`

    def plugin(self, spec: TaskSpec | HookSpec) -> Plugin:
        """Return the plugin of an instance. A plan accepts an unknown one, which is empty."""
        return self.plugins.get(spec.name) or Plugin(name=spec.name)

    @property
    def hooks_before_task(self) -> list[HookSpec]:
        """The hooks that can prepare what the task reads."""
        before = (HookType.SETUP, HookType.PRE)
        return [hook for hook in self.job.hooks if (hook.hooktype or self.plugin(hook).hook_type) in before]

    def written_config(self, spec: TaskSpec | HookSpec) -> dict[str, str]:
        """Return the config that an instance has in the job, without the keys that are no code."""
        origin = self.plugin(spec).origin
        if not origin:
            return spec.config
        return {key: text for key, text in spec.config.items() if not _is_no_code(key, origin)}

    def env(self, spec: TaskSpec | HookSpec) -> dict[str, str]:
        """Return the `env` entries that reach an instance, without those that only configure package installers."""
        origin = self.plugin(spec).origin
        entries = env_of(self.job, spec).items()
        return {name: text for name, text in entries if not (origin and name.startswith(_INSTALLER_PREFIXES))}

    def config(self, spec: TaskSpec | HookSpec) -> dict[str, str]:
        """Return `written_config` and `env` over the defaults of the plugin."""
        return {**self.plugin(spec).default_config, **self.env(spec), **self.written_config(spec)}

    def spec_values(self, spec: TaskSpec | HookSpec) -> Iterator[tuple[str, str]]:
        """Yield each value of an instance that is code, with its name. Scripts and queries lose their comments."""
        plugin = self.plugin(spec)
        yield "plugin", f"{spec.name} {spec.version}".strip()
        for key, text in self.written_config(spec).items():
            if key == plugin.script_key and key in _SCRIPT_KEYS:
                yield f"config {key}", prints.of_shell(text)
            elif key == "QUERY" and plugin.origin == SQL:
                yield f"config {key}", prints.of_sql(text)
            else:
                yield f"config {key}", text
        for name, text in self.env(spec).items():
            yield f"env {name}", text
        if spec.requirements:
            yield "requirements", spec.requirements
        if self.job.workdir and supports_workdir(plugin):
            yield "workdir", self.job.workdir
        if volumes := volumes_of(self.job, spec.executor or plugin.executor or DEFAULT_EXECUTOR):
            yield "volumes", " ".join(sorted(volume.entry for volume in volumes))
        if isinstance(spec, TaskSpec) and spec.for_each:
            yield "for_each", "\n".join(spec.for_each.values)
        if condition := condition_of(spec):
            yield "when", condition
        if self.edition:
            yield "edition", self.edition

    def templates(self, spec: TaskSpec | HookSpec) -> list[str]:
        """Return the templates in the spec of an instance. That of its image is left out: each deploy has a new tag."""
        plugin = self.plugin(spec)
        written_code = {*self.env(spec), *self.written_config(spec)}

        def is_code(template: SpecTemplate) -> bool:
            if not template.name:
                return template.kind.affects_work
            if template.name == plugin.image_key:
                return False
            return template.source is TemplateSource.PLUGIN or template.name in written_code

        return [template.text for template in templates_of(self.job, spec, plugin.default_config) if is_code(template)]

    def param_values(self) -> Iterator[tuple[str, str]]:
        """Yield what a scheduled run gets for each param."""
        for name, param in self.job.params.items():
            default = param.template_default or "" if param.default is None else param.default
            yield f"param {name}", f"{default} ({param.type})"

    def variable_values(self, names: Iterable[str]) -> Iterator[tuple[str, str]]:
        """Yield the values of those of some names that are variables."""
        for name in names:
            if name in self.variables and name != TASK_IMAGE:
                yield f"variable {name}", self.variables[name]

    def variables_in(self, templates: Iterable[str]) -> set[str]:
        """Return names among which are all variables that some templates read."""
        names = set[str]()
        for text in filter(may_name_variables, templates):
            paths = paths_read(text)
            names.update(path[0].removeprefix(_GLOBAL) for path in paths if path[0].startswith(_GLOBAL))
            names.update(path[1] for path in paths if path[0] == "proj" and len(path) > 1)
            if ("proj",) in paths:  # `index .proj "a"` and `with .proj` read some, and `toJson .proj` reads all
                single = {path[0] for path in paths if len(path) == 1}
                names.update(single & self.variables.keys() or self.variables)
        return names


def may_name_variables(template: str) -> bool:
    """Return False if a template certainly reads no variable of its project."""
    return _MAY_NAME_VARIABLES.search(template) is not None


def _is_no_code(key: str, origin: str) -> bool:
    return key in _NO_CODE or key in _OF_CHECKS.get(origin, ()) or key.startswith(_INSTALLER_PREFIXES)
