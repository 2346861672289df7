"""The reader of a job's `params`. `params.py` checks their values."""

from __future__ import annotations

import json
import re
from dataclasses import replace

from msgspec import UNSET

from agent.jobspec.files import param_pattern, params
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import ParamSpec, ParamType
from agent.jobspec.yaml_document import MappingNode, Node, Scalar, Sequence, is_null, shorten

_PARAM_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_JSON_WORD = re.compile(r"true|false|-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")


def read_params(job: Reader) -> dict[str, ParamSpec]:
    """Read the params of a job, in their written order."""
    declared = {}
    for name, reader in job.named("params"):
        if not _PARAM_NAME.fullmatch(name):
            message = f"{shorten(name)} is not a valid param name: use letters, digits and '_', with no leading digit"
            reader.problem("", message)
        kind = reader.choice("type", ParamType, ParamType.STRING)
        pattern = _pattern(reader, kind)
        spec = ParamSpec(type=kind, pattern=pattern or UNSET)
        spec = replace(spec, choices=_choices(reader, spec) or UNSET)
        default, shown = (_checked(reader, spec, key) for key in ("default", "template_default"))
        spec = replace(spec, template_default=UNSET if shown is None else shown)
        spec = replace(spec, required=UNSET if reader.boolean("required", True) else False)
        declared[name] = replace(spec, default=default, description=reader.string("description", ""))
        reader.close()
    return declared


def _checked(param: Reader, spec: ParamSpec, key: str) -> str | None:
    """Return the text of a default if the param allows that value."""
    default = _default(param, spec.type, key)
    if default is None:
        return None
    try:
        params.checked(spec, default)
    except ValueError as error:
        param.problem(key, str(error))
        return None
    return params.normalised(spec.type, default)


def _default(param: Reader, kind: ParamType, key: str) -> str | None:
    """Return the text of the default. That of a JSON value can also be written as a list or mapping of YAML."""
    node = param.find(key)
    if kind is ParamType.JSON and isinstance(node, MappingNode | Sequence):
        param.warn_of_capital_booleans(key, node)
        return as_json(node)
    return None if node is None else param.string(key, None)


def as_json(node: Node) -> str:
    """Return a value of YAML as the text of JSON. A word that JSON has no meaning for is a string."""
    if isinstance(node, Scalar):
        is_word = node.plain and _JSON_WORD.fullmatch(node.text)
        return node.text if is_word else json.dumps(None if is_null(node) else node.text, ensure_ascii=False)
    if isinstance(node, Sequence):
        return f"[{', '.join(map(as_json, node.items))}]"
    pairs = (f"{json.dumps(key, ensure_ascii=False)}: {as_json(entry.value)}" for key, entry in node.entries.items())
    return f"{{{', '.join(pairs)}}}"


def _choices(param: Reader, spec: ParamSpec) -> tuple[str, ...]:
    choices = tuple(dict.fromkeys(param.strings("choices")))
    if not param.has("choices"):
        return ()
    if spec.type is ParamType.BOOLEAN:
        param.problem("choices", "boolean params cannot have choices; remove this key")
        return ()
    if spec.type is ParamType.JSON:
        param.problem("choices", "a json param accepts any value; use `type: string` to limit the choices")
        return ()
    if not 0 < len(choices) <= params.CHOICES_MAX:
        param.problem("choices", f"expected a list of 1 to {params.CHOICES_MAX} values, got {len(choices)}")
        return ()
    if not param.check_items("choices", lambda text: params.checked(spec, text)):
        return ()
    return tuple(dict.fromkeys(params.normalised(spec.type, choice) for choice in choices))


def _pattern(param: Reader, kind: ParamType) -> str | None:
    pattern = param.string("pattern", None)
    if pattern is None:
        return None
    if kind is not ParamType.STRING:
        param.problem("pattern", f"only string params can have a pattern, but this one is {kind}")
        return None
    return pattern if param.converted("pattern", lambda: param_pattern.parse(pattern)) else None
