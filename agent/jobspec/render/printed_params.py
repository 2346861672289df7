"""The params whose text a job's templates print without quoting it. Such a text can become a command or a query."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.render.compile import STEPS_MAX
from agent.jobspec.template import Budget, join, parse_or_empty
from agent.jobspec.template.flow import printed
from prime._contract import PARAMS_JSON

_QUOTES: Final = frozenset({"shellQuote", "sqlQuote"})
_VALUE: Final = ""  # the name of a template that is no asset


def unquoted(job: JobSpec, assets: Mapping[str, bytes], names: Collection[str]) -> list[str]:
    """Return those of some params that a value or an asset of the job prints without `shellQuote` or `sqlQuote`."""
    files = {
        path: parse_or_empty(data.decode(errors="replace"), path, Budget(STEPS_MAX))
        for path, data in assets.items()
        if b"{{" in data
    }
    shared = join(files.values())
    templates = [(shared, path) for path in files]
    templates += [
        (join([shared, parse_or_empty(text, _VALUE, Budget(STEPS_MAX))]), _VALUE)
        for text in _texts(msgspec.to_builtins(_without_conditions(replace(job, run_name=msgspec.UNSET))))
    ]
    paths = {path for each, name in templates for action in printed(each.trees, name, _QUOTES) for path in action.paths}
    return [name for name in sorted(names) if any(path[:2] == ("params", name)[: len(path)] for path in paths)]


def _without_conditions(job: JobSpec) -> JobSpec:
    """Return a job without its `when` templates, whose text never reaches a task."""
    steps = tuple(replace(step, when=msgspec.UNSET) for step in job.steps or ())
    return replace(job, steps=steps, hooks=tuple(replace(hook, when=msgspec.UNSET) for hook in job.hooks))


def _texts(value: object) -> Iterator[str]:
    """Yield the texts with actions in a part of a job."""
    if isinstance(value, dict):
        value = [inner for key, inner in value.items() if key != PARAMS_JSON]
    if isinstance(value, list | tuple):
        for inner in value:
            yield from _texts(inner)
    elif isinstance(value, str) and "{{" in value:
        yield value
