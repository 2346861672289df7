"""The reader of the `body` of a webhook's endpoint. `render/webhook_body.py` renders it."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET, UnsetType

from agent.jobspec.files import params
from agent.jobspec.files.declared_params import as_json
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import ParamType
from agent.jobspec.yaml_document import Scalar


def read_body(endpoint: Reader) -> dict[str, Any] | list[Any] | UnsetType:
    """Return the body as a JSON value; UNSET if it is absent or invalid."""
    node = endpoint.find("body")
    if node is None:
        return UNSET
    if isinstance(node, Scalar):
        endpoint.problem("body", 'expected a mapping or a list, such as {text: "{{ .event.text }}"}, got a string')
        return UNSET
    endpoint.warn_of_capital_booleans("body", node)
    body = endpoint.converted("body", lambda: params.read(ParamType.JSON, as_json(node)))
    return body if isinstance(body, dict | list) else UNSET
