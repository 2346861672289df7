"""The check for `env` values whose leading or trailing spaces and tabs never reach a task without an edition."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.editions import rules_of
from agent.jobspec.environment import environment_of
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances


def padded_values(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each value such as a tab as a separator. Space around a template or a block is layout."""
    if rules_of(code.job).exact_environment:
        return
    for path, spec in written_instances(code.job):
        for variable in environment_of(code.job, spec).values():
            value = variable.template
            is_layout = "\n" in value or "{{" in value
            if value != value.strip(" \t") and not is_layout:
                message = f"prime removes the whitespace around a value, so the task gets {value.strip()!r}"
                hint = "to keep it, export the variable in the script, or set `edition: 2027`"
                yield advisory(Check.IGNORED_SETTING, variable.key(path), message, hint)
