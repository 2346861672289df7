"""The check for `$NAME`, `$(...)` and `~/` in values that no shell reads. `files/unexpanded.py` covers `${NAME}`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.literal_config import literal_config
from agent.jobspec.checks.mistakes.job_code import JobCode, without_actions
from agent.jobspec.environment import environment_of, written_config
from agent.jobspec.errors import Problem
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.files.unexpanded import IN_JOB, TEMPLATE_VARIABLES, shell_syntax, unexpanded
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from prime._contract import CALL, STORE, VALUES

_OTHER_LANGUAGES: Final = frozenset({"QUERY", "COMPARE", CALL, VALUES, STORE})  # which give $ or ~ their own meaning


def literal_shell_syntax(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each value of `env` or `config` that a shell would have expanded."""
    job = code.job
    for path, spec in written_instances(job):
        plugin = code.bundle.plugins[spec.name]
        values = {variable.key(path): variable.template for variable in environment_of(job, spec).values()}
        values |= {f"{path}.config.{name}": text for name, text in _plain_config(spec, plugin).items()}
        own = written_config(job, spec)
        for key, value in values.items():
            text = without_actions(value)
            words = text.split() if key.endswith(".config.ARGS") else []
            found = next(filter(None, (shell_syntax(part, own) for part in (text, *words))), "")
            is_path_of_tool = found == "~/" and plugin.origin in ("sql", "dbt")  # DuckDB and dbt expand it
            if found and not is_path_of_tool and not unexpanded(value, IN_JOB):
                message = f"prime does not expand {found} here, so it is used literally"
                yield warning_of(Check.NOT_EXPANDED, key, message, _advice(job, spec, found))


def _plain_config(spec: TaskSpec | HookSpec, plugin: Plugin) -> dict[str, str]:
    """Return the config values that are used as they are. A project's own plugin may pass any key to a shell."""
    if not plugin.is_primes:
        return {}
    return {name: text for name, text in literal_config(spec, plugin).items() if name not in _OTHER_LANGUAGES}


def _advice(job: JobSpec, spec: TaskSpec | HookSpec, found: str) -> str:
    name = found.removeprefix("$")
    variable = environment_of(job, spec).get(name)
    if variable is not None and variable.is_secret:
        return f"write {variable.template}"
    if name in written_config(job, spec):
        return f"write out the value, or make {name} a project variable and write {{{{ .proj.{name} }}}} in both places"
    if name in TEMPLATE_VARIABLES:
        return f"write {{{{ .{name} }}}}"
    if found == "~/":
        return "write the absolute path"
    return "write out the value, or compute it in the script of a `shell` task"
