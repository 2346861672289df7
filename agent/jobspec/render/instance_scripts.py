"""Chooses the texts of an instance that are read as commands, and checks the values that are printed into them."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final, NamedTuple

from agent.jobspec.check_names import Check
from agent.jobspec.errors import Code, Problem
from agent.jobspec.files.plugin import Plugin, script_asset
from agent.jobspec.jobspec import JobSpec, ParamType
from agent.jobspec.render.script_values import PLAIN, ChangedValue, Reader, changed_value
from agent.jobspec.render.text_assets import BYTE_ORDER_MARK
from agent.jobspec.template import Budget, Template, TemplateError, join, parse
from agent.jobspec.template.values import Params

ARGS: Final = "ARGS"
READ_ARGS: Final = ("python", "dbt")
"""The origins of the plugins that split ARGS into arguments."""
_IN_CONFIG: Final = "config"  # the name of a template that is not an asset
_CHOICES_MAX: Final = 10  # that are tried before a run (P12)


class CommandText(NamedTuple):
    """A template that becomes a command. It is either the config value `key` or the asset `asset`."""

    text: str
    reader: Reader
    key: str = ""
    asset: str = ""


def command_texts(plugin: Plugin, config: Mapping[str, str], assets: Mapping[str, str]) -> list[CommandText]:
    """Return an instance's ARGS, or its script and the scripts among the assets that it names. config: unrendered."""
    if plugin.origin in READ_ARGS:
        return [CommandText(config.get(ARGS, ""), Reader.ARGUMENTS, key=ARGS)]
    if not plugin.script_key:
        return []
    texts = [CommandText(config.get(plugin.script_key, ""), Reader.SHELL, key=plugin.script_key)]
    others = {path: text for path, text in assets.items() if path.endswith((".sh", ".bash")) or text.startswith("#!")}
    if plugin.is_shell and not texts[0].text.strip() and (own := script_asset(others)):
        texts = [CommandText(others.pop(own), Reader.SHELL, asset=own)]
    for caller in texts:  # grows in the loop
        named = [path for path in others if posixpath.basename(path) in caller.text]
        texts += [CommandText(others.pop(path), Reader.SHELL, asset=path) for path in named]
    return texts


def has_plain_values(job: JobSpec, params: Iterable[object]) -> bool:
    """Return whether a job has no state, and no param's value or choice needs quoting."""
    choices = (choice for param in job.params.values() for choice in param.choices or ())
    return not job.state and all(PLAIN.fullmatch(str(value)) for value in (*params, *choices))


@dataclass(frozen=True, slots=True, kw_only=True)
class ValueCheck:
    """The `changed_value` check for one instance.

    Attributes:
        roots: the keys of the context whose values are real, and must arrive as they are.
        tries_choices: there is no run yet, so every choice of a param is possible.
    """

    job: JobSpec
    context: Mapping[str, object]
    partials: Collection[Template]
    roots: Collection[str]
    tries_choices: bool

    def problem(self, command: CommandText, budget: Budget) -> Problem | None:
        """Return the problem of a text's first changed value. It has a place only if it is in an asset."""
        for context, condition in self._contexts():
            if changed := self._changed(command, context, budget):
                message = f"{changed.message}{condition}"
                problem = Problem("", 1, 1, "", message, code=Code.CHANGED_VALUE, hint=changed.hint)
                if command.asset:
                    line, column = changed.source.place(changed.action.position)
                    problem = replace(problem, file=changed.source.name, line=line, column=column + 1)
                return replace(problem, check=Check.CHANGED_VALUE)
        return None

    def _changed(self, command: CommandText, context: Mapping[str, object], budget: Budget) -> ChangedValue | None:
        try:
            template = parse(command.text.removeprefix(BYTE_ORDER_MARK), command.asset or _IN_CONFIG, budget)
            if command.asset:
                template = replace(join([*self.partials, template]), name=template.name)
            return changed_value(template, context, budget, command.reader, self._is_checked)
        except TemplateError:  # rendering has reported it, or it needs a value that only a run has
            return None

    def _is_checked(self, path: tuple[str, ...]) -> bool:
        return bool(path) and path[0] in self.roots

    def _contexts(self) -> Iterator[tuple[Mapping[str, object], str]]:
        """Yield the context, and then one for each choice that needs quoting, with the words that name it."""
        yield self.context, ""
        params = self.context["params"]
        assert isinstance(params, Params)
        declared = self.job.params.items() if self.tries_choices else ()
        texts = ((name, param) for name, param in declared if param.type is ParamType.STRING)
        choices = ((name, one) for name, param in texts for one in param.choices or () if not PLAIN.fullmatch(one))
        for name, choice in islice(choices, _CHOICES_MAX):
            value = [choice] if self.job.params[name].multiple else choice
            chosen = Params({**params, name: value}, params.omitted)
            yield {**self.context, "params": chosen}, f" when {name} is {choice!r}"
