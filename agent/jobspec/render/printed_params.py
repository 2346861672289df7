"""The params that a job's templates print: texts without quotes, which can become commands, and files as a whole."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from agent.jobspec.errors import Problem
from agent.jobspec.jobspec import JobSpec, ParamType
from agent.jobspec.render.compile import STEPS_MAX, spec_file
from agent.jobspec.template import Budget, join, parse_or_empty
from agent.jobspec.template.flow import printed
from agent.jobspec.template.functions import FUNCTIONS
from prime._contract import PARAMS_JSON

_QUOTES: Final = frozenset({"shellQuote", "sqlQuote"})
_FILE_FIELDS: Final = frozenset({"path", "name", "size", "upload"})
_VALUE: Final = ""  # the name of a template that is no asset


def unquoted(job: JobSpec, assets: Mapping[str, bytes], names: Collection[str]) -> list[str]:
    """Return those of some params that a value or an asset of the job prints without `shellQuote` or `sqlQuote`."""
    paths = _printed_paths(replace(job, run_name=msgspec.UNSET), assets, _QUOTES)
    return [name for name in sorted(names) if any(path[:2] == ("params", name)[: len(path)] for path in paths)]


def misread_files(job: JobSpec, assets: Mapping[str, bytes]) -> Iterator[Problem]:
    """Yield an error for each file param that a template prints as a whole, or by a field that files do not have."""
    names = [name for name, param in job.params.items() if param.type is ParamType.FILE]
    paths = _printed_paths(job, assets, FUNCTIONS.keys() - _QUOTES - {"index", "quote"}) if names else ()
    for path in sorted(paths):
        is_file = path[:1] == ("params",) and any(name in names for name in path[1:2])
        if is_file and _FILE_FIELDS.isdisjoint(path[2:3]):
            message = f"a template prints .{'.'.join(path)}, but a file param has only the fields path, name and size"
            hint = f"write {{{{ .params.{path[1]}.path }}}} for the file's location"
            yield Problem(spec_file(job), 1, 1, f"params.{path[1]}", message, hint=hint)


def _printed_paths(job: JobSpec, assets: Mapping[str, bytes], opaque: Collection[str]) -> set[tuple[str, ...]]:
    """Return the values that a job's templates print. opaque: see `printed`."""
    files = {
        path: parse_or_empty(data.decode(errors="replace"), path, Budget(STEPS_MAX))
        for path, data in assets.items()
        if b"{{" in data
    }
    shared = join(files.values())
    templates = [(shared, path) for path in files]
    templates += [
        (join([shared, parse_or_empty(text, _VALUE, Budget(STEPS_MAX))]), _VALUE)
        for text in _texts(msgspec.to_builtins(_without_conditions(job)))
    ]
    return {path for each, name in templates for action in printed(each.trees, name, opaque) for path in action.paths}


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
