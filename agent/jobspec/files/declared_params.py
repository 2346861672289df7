"""The reader of a job's `params`. `params.py` checks their values."""

from __future__ import annotations

import json
import re
from dataclasses import replace

from msgspec import UNSET

from agent.jobspec.files import param_pattern, params
from agent.jobspec.files.json_values import literal_of, read_json
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import ParamSpec, ParamType
from agent.jobspec.yaml_document import MappingNode, Scalar, Sequence, shorten

_PARAM_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


def read_params(job: Reader, timezone: str) -> dict[str, ParamSpec]:
    """Read the params of a job, in their written order. timezone: that of the job."""
    declared = {}
    for name, reader in job.named("params"):
        if not _PARAM_NAME.fullmatch(name):
            message = f"{shorten(name)} is not a valid param name: use letters, digits and '_', with no leading digit"
            reader.problem("", message)
        kind = reader.choice("type", ParamType, ParamType.STRING)
        pattern = _pattern(reader, kind)
        spec = ParamSpec(
            type=kind, pattern=pattern or UNSET, timezone=timezone if kind is ParamType.DATETIME else UNSET
        )
        spec = replace(spec, choices=_choices(reader, spec) or UNSET, multiple=_is_multiple(reader, kind) or UNSET)
        default, shown = (read_value(reader, spec, key) for key in ("default", "template_default"))
        spec = replace(spec, template_default=UNSET if shown is None else shown)
        spec = replace(spec, required=UNSET if reader.boolean("required", True) else False)
        declared[name] = replace(spec, default=default, description=reader.string("description", ""))
        reader.close()
    return declared


def read_value(param: Reader, spec: ParamSpec, key: str) -> str | None:
    """Return the text of a default, or of another constant, if the param allows that value."""
    default = _default(param, spec, key)
    if default is None:
        return None
    if spec.type is ParamType.FILE:
        param.problem(key, "a file param cannot have a default; set `required: false` to make it optional")
        return None
    try:
        value = params.checked(spec, default)
    except ValueError as error:
        param.problem(key, str(error))
        return None
    if spec.multiple:
        return json.dumps(value, ensure_ascii=False)
    return str(value) if spec.type is ParamType.DATETIME else params.normalised(spec.type, default)


def _is_multiple(param: Reader, kind: ParamType) -> bool:
    is_multiple = param.boolean("multiple", False)
    if is_multiple and kind is ParamType.JSON:
        param.problem("multiple", "a json param already accepts lists; remove this key")
        return False
    if is_multiple and kind is ParamType.FILE:
        param.problem("multiple", "a file param takes one file; declare one param per file, or upload an archive")
        return False
    return is_multiple


def _default(param: Reader, spec: ParamSpec, key: str) -> str | None:
    """Return the text of the default. That of a list or a JSON value can also be a list or mapping of YAML."""
    node = param.find(key)
    if spec.multiple and isinstance(node, Sequence):
        return json.dumps(param.strings(key))
    if spec.type is ParamType.JSON and isinstance(node, MappingNode | Sequence):
        return read_json(param, key, node)
    if spec.type is ParamType.JSON and isinstance(node, Scalar) and (literal := literal_of(node.text)):
        return literal
    return None if node is None else param.string(key, None)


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
    if spec.type in (ParamType.DATETIME, ParamType.FILE):
        param.problem("choices", f"{spec.type} params cannot have choices; remove this key")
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
