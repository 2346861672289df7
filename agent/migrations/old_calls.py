"""The calls of Python functions that 0.22.0 stored, whose arguments were spread over several environment variables.

Only the task needs today's form. The job itself keeps its config, because today's would also change its code version,
its window's time zone and the ticks that it needs.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

import msgspec

from agent.jobspec.files.plugin import Plugin
from agent.jobspec.jobspec import JobSpec, ParamType
from prime._contract import CALL, OUTPUTS_CALL_FILE, VALUES

_ITEM: Final = "PRIME_ITEM"  # in the config of a function that takes the item, as JSON


class _Call(msgspec.Struct, frozen=True):
    """The config CALL of such a job. Its lists and keys hold the names of arguments.

    Attributes:
        args: the constants.
        params: the type of each param.
        inputs: the upstream job or jobs of each argument.
        ticks: the inputs that get a list of ticks.
    """

    function: str
    args: dict[str, Any] = {}
    run: bool = False
    secrets: list[str] = []
    params: dict[str, str] = {}
    inputs: dict[str, Any] = {}
    ticks: list[str] = []


def with_call_file(job: JobSpec, plugins: Mapping[str, Plugin]) -> dict[str, Plugin]:
    """Return plugins that give such a job's task its call in today's form, as a default asset.

    It is part of the stored bundle, so a 0.30.0 worker writes it too. The programs of earlier releases ignore it.
    """
    task = job.task
    if CALL not in task.config or VALUES in task.config or task.name not in plugins:
        return dict(plugins)
    try:
        call = msgspec.json.decode(task.config[CALL], type=_Call)
    except msgspec.DecodeError:  # no release has written it
        return dict(plugins)
    arguments = ", ".join(f"{_constant(name)}: {source}" for name, source in _sources(call, task.config))
    text = f'{{"function": {_constant(call.function)}, "arguments": {{{arguments}}}}}'
    plugin = plugins[task.name]
    return {**plugins, task.name: replace(plugin, default_assets=plugin.default_assets | {OUTPUTS_CALL_FILE: text})}


def _sources(call: _Call, config: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield each argument with its source, as a template that gives JSON."""
    for name, value in call.args.items():
        yield name, _constant({"value": value})
    if call.run:
        yield "run", _constant({"run": True})
    if _ITEM in config:
        yield "item", _source("value", f'or (index .task "{_ITEM}") "null"')  # a hook has no item
    for name in call.secrets:
        yield name, _constant({"secret": name})
    for name, kind in call.params.items():
        reader = kind if kind in (ParamType.DATE, ParamType.NUMBER) else "value"
        yield name, _source(reader, f"toJson (index .params {_constant(name)})")
    for name, jobs in call.inputs.items():
        yield name, _constant({"ticks" if name in call.ticks else "job": jobs})


def _source(reader: str, expression: str) -> str:
    return '{"' + reader + '": {{ ' + expression + " }} }"


def _constant(value: object) -> str:
    """Return a value as JSON that a template leaves as it is."""
    return json.dumps(value).replace("{{", "{\\u007b")
