"""Runs the checks of this package on a job that can be rendered."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.mistakes.events import ignored_event
from agent.jobspec.checks.mistakes.ignored_failures import ignored_failures
from agent.jobspec.checks.mistakes.job_code import JobCode
from agent.jobspec.checks.mistakes.param_uses import misleading_comparisons, misprinted_params
from agent.jobspec.checks.mistakes.repository import missing_repository
from agent.jobspec.checks.mistakes.shell_scripts import unseen_artifacts
from agent.jobspec.checks.mistakes.shell_syntax import literal_shell_syntax
from agent.jobspec.checks.mistakes.step_order import unordered_steps
from agent.jobspec.checks.mistakes.variables import removed_variables
from agent.jobspec.checks.mistakes.wrong_folder import wrong_folder
from agent.jobspec.errors import Problem
from agent.jobspec.python_calls import is_from_airflow

_PROBLEMS_MAX: Final = 10  # of each check
_CHECKS: Final = (
    misprinted_params,
    misleading_comparisons,
    literal_shell_syntax,
    removed_variables,
    ignored_event,
    ignored_failures,
    wrong_folder,
    missing_repository,
    unseen_artifacts,
)


def likely_mistakes(
    bundle: Bundle, assets: Mapping[str, bytes], archives: Iterable[bytes], written_keys: Container[str] = ()
) -> list[Problem]:
    """Return what the checks find. `relocate` places the problems. archives: those of the job's `files`."""
    if is_from_airflow(bundle.job):
        return []
    code = JobCode(bundle, assets, archives)
    found = [problem for check in _CHECKS for problem in _first_distinct(check(code))]
    return [*found, *unordered_steps(bundle.job, written_keys)]


def _first_distinct(problems: Iterable[Problem]) -> list[Problem]:
    """Stop a check once it has found enough, because placing each problem means reading its file again."""
    found: list[Problem] = []
    for problem in problems:
        if problem not in found:
            found.append(problem)
        if len(found) == _PROBLEMS_MAX:
            break
    return found
