"""The templates and scripts of a job, as the checks of this package read them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.mistakes.script_files import ScriptFiles, parts_of
from agent.jobspec.checks.mistakes.script_parts import Part
from agent.jobspec.checks.script_reads import SCRIPT_BYTES_MAX, scripts_in
from agent.jobspec.errors import Problem
from agent.jobspec.file_archive import Unpacker
from agent.jobspec.files.plugin import SHELL, script_asset
from agent.jobspec.instances import TemplateKind, condition_of, has_conditions, templates_of, written_instances
from agent.jobspec.jobspec import HookSpec, TaskSpec
from agent.jobspec.python_calls import module_files, step_kind
from agent.jobspec.render.compile import STEPS_MAX
from agent.jobspec.render.text_assets import UNRENDERED, as_tasks_read
from agent.jobspec.template import Budget, Template, join, parse_or_empty
from agent.jobspec.template.known_values import Use, uses

ACTION: Final = re.compile(r"\{\{(?:(?!\{\{).)*?\}\}", re.DOTALL)
STAND_IN: Final = "0"
"""What the checks read in place of a template's action. It is valid in a shell and in Python."""
_VALUE: Final = "config"  # the name of a template that is not an asset


class Text(NamedTuple):
    """A template of a job.

    Attributes:
        key: its place in the job's file, or "" for an asset.
        name: the name of the config value or variable, or the path of the asset.
        is_conditional: a `when` may keep it from being rendered.
    """

    kind: TemplateKind
    key: str
    name: str
    source: str
    is_conditional: bool


class JobCode:
    """A job with its assets and files. Each is parsed at most once, and only if a check needs it."""

    def __init__(self, bundle: Bundle, assets: Mapping[str, bytes], archives: Iterable[bytes]) -> None:
        self.bundle = bundle
        self.job = bundle.job
        self.asset_paths = assets.keys()
        self._raw_assets = assets
        self._archives = list(archives)
        self._budget = Budget(STEPS_MAX)

    @cached_property
    def assets(self) -> dict[str, str]:
        """The text assets, by path."""
        texts = {path: data.decode(errors="replace") for path, data in self._raw_assets.items() if b"\0" not in data}
        return {path: as_tasks_read(text, path) for path, text in texts.items()}

    @cached_property
    def file_paths(self) -> set[str]:
        """The paths of the job's `files`."""
        return {path for archive in self._archives for path in Unpacker.of(archive).listing.files}

    @cached_property
    def scripts(self) -> ScriptFiles:
        """The assets and the scripts in `files`."""
        assets = {path: without_actions(text) for path, text in self.assets.items() if len(text) <= SCRIPT_BYTES_MAX}
        return ScriptFiles(scripts_in(self._archives) | assets)

    @cached_property
    def templates(self) -> list[Text]:
        """The templates that decide what the job's instances do. An asset has the kind of a config value."""
        texts = [
            Text(template.kind, template.key, template.name, template.text, bool(condition_of(spec)))
            for _path, spec in written_instances(self.job)
            for template in templates_of(self.job, spec)
            if template.kind.affects_work and "{{" in template.text
        ]
        for path, source in sorted(self.assets.items()):
            if "{{" in source and not path.endswith(UNRENDERED):
                texts.append(Text(TemplateKind.CONFIG, "", path, source, has_conditions(self.job)))
        return list(dict.fromkeys(texts))

    def uses(self, text: Text) -> Iterator[Use]:
        """Yield the pipelines of a template and of the assets that it includes."""
        if not text.key:
            return uses(self._partials.trees, text.name)
        return uses(join([self._partials, parse_or_empty(text.source, _VALUE, self._budget)]).trees, _VALUE)

    @cached_property
    def _partials(self) -> Template:
        return join(parse_or_empty(text, path, self._budget) for path, text in self.assets.items() if "{{" in text)

    def own_script(self, spec: TaskSpec | HookSpec, config: Mapping[str, str] | None = None) -> tuple[str, str]:
        """Return what messages call an instance's script, and its text without actions. config: in place of its own."""
        key = self.bundle.plugins[spec.name].script_key
        text = (config or spec.config).get(key, "").strip()
        if not text and key == SHELL.script_key and (asset := script_asset(self.assets)):
            return asset, without_actions(self.assets[asset])
        return "the script", without_actions(text)

    def may_mention(self, spec: TaskSpec | HookSpec, *words: str) -> bool:
        """Return whether an instance's code may contain any of the words. This is much faster than `parts_run_by`."""
        _name, script = self.own_script(spec)
        return any(word in script or self.scripts.mention(word) for word in words)

    def parts_run_by(self, spec: TaskSpec | HookSpec) -> list[Part]:
        """Return the code that a shell, container or Python instance runs, as far as its scripts name it."""
        if self.bundle.plugins[spec.name].origin != "python":
            return self.scripts.reached(parts_of(*self.own_script(spec), is_entry=True))
        if modules := module_files(spec) if isinstance(spec, TaskSpec) else ():
            function = step_kind(spec.config).function.partition(":")[2]
            return self.scripts.reached([Part("FILE", names=frozenset({function}), imports=frozenset(modules))])
        return self.scripts.reached(parts_of("FILE", f"python {spec.config.get('FILE') or 'main.py'}", is_entry=True))


def without_actions(text: str) -> str:
    """Return a template with STAND_IN in place of each action."""
    return ACTION.sub(STAND_IN, text) if "{{" in text else text


def at_use(problem: Problem, use: Use) -> Problem:
    """Move a problem to the line of a pipeline if that is in an asset. Otherwise the problem's key places it."""
    if use.source.name == _VALUE:
        return problem
    line, column = use.source.place(use.pipeline.position)
    return replace(problem, file=use.source.name, line=line, column=column + 1, key="")
