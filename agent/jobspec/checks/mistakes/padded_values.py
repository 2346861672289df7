"""The check for `env` values whose leading or trailing spaces and tabs never reach a task."""

from __future__ import annotations

from collections.abc import Iterator

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.environment import environment_of
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances


def padded_values(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each value such as a tab as a separator. Space around a template or a block is layout."""
    for path, spec in written_instances(code.job):
        for variable in environment_of(code.job, spec).values():
            value = variable.template
            is_layout = "\n" in value or "{{" in value
            if value != value.strip(" \t") and not is_layout:
                message = f"prime removes the whitespace around a value, so the task gets {value.strip()!r}"
                hint = "remove the whitespace, or export the variable in the script"
                yield advisory(Check.IGNORED_SETTING, variable.key(path), message, hint)
