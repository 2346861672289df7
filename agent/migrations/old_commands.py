"""Finds the stored jobs that the rules for failures and values in commands could stop. Assets are not read."""

from __future__ import annotations

import posixpath
import re
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.environment import written_config
from agent.jobspec.files.plugin import CONTAINER
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import ParamType
from agent.jobspec.render.instance_scripts import command_texts
from agent.jobspec.render.launch import may_substitute
from agent.jobspec.render.script_values import PLAIN
from agent.jobspec.template import Budget, parse_or_empty
from agent.jobspec.template.flow import printed
from agent.jobspec.template_lookups import SECRET_ROOTS

_SEVERAL_COMMANDS: Final = re.compile(r"[\n;(`]|\{\{|(^|[\s&|])(\.|eval)\s")
_OF_A_RUN: Final = ("item", "tasks", "state", *SECRET_ROOTS)


def may_have_inner_failure(bundle: Bundle) -> bool:
    """Return whether a job has a container with several commands, or a strict script with a substitution."""
    if is_allowed(bundle.job, Check.INNER_FAILURE):
        return False
    for _path, spec in written_instances(bundle.job):
        plugin = bundle.plugins[spec.name]
        text = written_config(bundle.job, spec).get(plugin.script_key, "").strip()
        if text.startswith("#!"):
            continue
        if plugin.script_key == CONTAINER.script_key and _SEVERAL_COMMANDS.search(text):
            return True
        if plugin.is_shell and bundle.job.edition and (not text or may_substitute(text)):
            return True
    return False


def may_change_a_value(bundle: Bundle) -> bool:
    """Return whether a job has a script among its assets, or may print a value into a command with the wrong quotes."""
    if is_allowed(bundle.job, Check.CHANGED_VALUE):
        return False
    assets = {path: "#!" for path in bundle.assets if posixpath.splitext(path)[1] in (".sh", ".bash", "")}
    for _path, spec in written_instances(bundle.job):
        for command in command_texts(bundle.plugins[spec.name], written_config(bundle.job, spec), assets):
            if command.asset or _prints_free_text(bundle, command.text):
                return True
    return False


def _prints_free_text(bundle: Bundle, text: str) -> bool:
    if "{{" not in text:
        return False
    in_quotes = "'" in text or '"' in text or "<<" in text or "`" in text
    if in_quotes and "shellQuote" in text:
        return True
    actions = printed(parse_or_empty(text, "", Budget()).trees, "", ("shellQuote",))
    return any(_is_free_text(bundle, path) for action in actions for path in action.paths)


def _is_free_text(bundle: Bundle, path: tuple[str, ...]) -> bool:
    root, name, *_rest = *path, "", ""
    if root != "params":
        return root in _OF_A_RUN
    param = bundle.job.params.get(name)
    if param is None:
        return True
    if param.choices:
        return not all(PLAIN.fullmatch(text) for text in (*param.choices, param.default or ""))
    return param.type in (ParamType.STRING, ParamType.JSON, ParamType.FILE)
