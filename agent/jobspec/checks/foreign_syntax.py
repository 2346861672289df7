"""The checks for text that was pasted from elsewhere: GitHub Actions' `${{ ... }}`, and curly quotes.

A project's own plugin may come from Optimus, which accepts both, so its config and assets only get warnings.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final

from agent.jobspec.errors import Code, Problem, Severity
from agent.jobspec.files.plugin import BUILTIN, Plugin
from agent.jobspec.instances import task_path, tasks_of, written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.template import Budget, nodes, parse_or_empty

_CODE_SUFFIXES: Final = (".sh", ".bash", ".sql")  # in a mail or a report, `${{ .total }}` is an amount
_MESSAGE: Final = "${{ ... }} is GitHub Actions syntax, and prime would keep the $ in the value"
_HINT: Final = 'remove the $; for a literal dollar sign before a template, write {{ "$" }}'


def kept_dollars(job: JobSpec, plugins: Mapping[str, Plugin], assets: Mapping[str, bytes]) -> Iterator[Problem]:
    """Yield a problem for each config value, list of items, script or query with a `$` before an action."""
    if is_from_airflow(job):
        return
    for path, spec in written_instances(job):
        for name, text in spec.config.items():
            if _dollar_in(text) is not None:
                yield Problem("", 1, 1, f"{path}.config.{name}", _MESSAGE, _severity([spec], plugins), hint=_HINT)
    tasks = tasks_of(job).values()
    for task in tasks:
        if task.for_each and any(_dollar_in(text) is not None for text in task.for_each.values):
            yield Problem("", 1, 1, f"{task_path(task)}.for_each", _MESSAGE, hint=_HINT)
    for path, data in sorted(assets.items()):
        text = data.decode(errors="replace") if path.endswith(_CODE_SUFFIXES) else ""
        if (offset := _dollar_in(text)) is not None:
            line, column = text.count("\n", 0, offset) + 1, offset - text.rfind("\n", 0, offset)
            yield Problem(path, line, column, "", _MESSAGE, _severity(tasks, plugins), hint=_HINT)


def _dollar_in(text: str) -> int | None:
    r"""Return the offset of the first `$` that stays before an action. `\$`, and SQL's `$$`, are deliberate."""
    if "${{" not in text:
        return None
    trees = parse_or_empty(text, "", Budget()).trees.values()
    pieces = (node for tree in trees for node in nodes.walk(tree.nodes) if isinstance(node, nodes.Text))
    ends = (piece.position + len(piece.text) - 1 for piece in pieces if not piece.text.endswith(("$$", "\\$")))
    return next((end for end in ends if text.startswith("${{", end)), None)


def rejecting_curly_quotes(job: JobSpec, plugins: Mapping[str, Plugin], found: Iterable[Problem]) -> Iterator[Problem]:
    """Yield the problems that parsing found, with those about curly quotes as errors."""
    for problem in found:
        if problem.code is Code.CURLY_QUOTES:
            owners = [spec for path, spec in written_instances(job) if problem.key.startswith(f"{path}.config.")]
            yield replace(problem, severity=_severity(owners, plugins))
        else:
            yield problem


def _severity(instances: Iterable[TaskSpec | HookSpec], plugins: Mapping[str, Plugin]) -> Severity:
    used = (plugins.get(spec.name) or BUILTIN.get(spec.name) for spec in instances)
    return Severity.ERROR if all(plugin and plugin.is_primes for plugin in used) else Severity.WARNING
