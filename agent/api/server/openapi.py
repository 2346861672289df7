"""The OpenAPI 3.1 document, generated from the table of routes and the types in `schema.py`."""

from __future__ import annotations

import pkgutil
import re
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from agent.api.schemas import schema as s
from agent.api.server.routing import Route

REF: Final = "#/components/schemas/{name}"
EVERY_ROUTE: Final = (400, 401, 403, 404, 429, 500, 503)  # error statuses that every route can return
_PARAMETER = re.compile(r"\{(\w+)\}")


def document(routes: Iterable[Route], version: str) -> dict[str, Any]:
    """Return the whole document."""
    routes = tuple(routes)
    kinds: list[type] = [s.ProblemDetails]
    for route in routes:
        kinds += [kind for _name, kind in route.events]
        kinds += [kind for kind in (route.response, route.body) if kind not in (None, msgspec.Raw)]
    _schemas, components = msgspec.json.schema_components(kinds, ref_template=REF)
    # The fields of a query are parameters; only their types are schemas.
    for query in {route.query for route in routes}:
        _schemas, query_components = msgspec.json.schema_components([query], ref_template=REF)
        components |= {name: schema for name, schema in query_components.items() if name != query.__name__}
    paths: dict[str, dict[str, Any]] = {}
    examples = read_examples()
    for route in routes:
        operation = _operation(route)
        if route.name in examples:
            _add_example(operation, route, examples[route.name])
        paths.setdefault(route.path, {})[route.method.lower()] = operation
    return {
        "openapi": "3.1.0",
        "info": {"title": "prime", "version": version, "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"}},
        "paths": paths,
        "components": {"schemas": components, "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}}},
        "security": [{}, {"token": []}],  # an agent on loopback may need no token
    }


def read_examples() -> dict[str, dict[str, Any]]:
    """Return the example request and response of each main operation, by its name."""
    import yaml

    examples: dict[str, dict[str, Any]] = yaml.safe_load(pkgutil.get_data(__package__, "openapi_examples.yaml") or b"")
    return examples


def _add_example(operation: dict[str, Any], route: Route, example: dict[str, Any]) -> None:
    parameters = {parameter["name"]: parameter for parameter in operation["parameters"]}
    for name, value in example["parameters"].items():
        parameters[name]["example"] = value
    if "request" in example:
        operation["requestBody"]["content"]["application/json"]["example"] = example["request"]
    content = operation["responses"][str(route.status)]["content"]
    content[route.media if route.response is None else "application/json"]["example"] = example["response"]


def _operation(route: Route) -> dict[str, Any]:
    operation: dict[str, Any] = {
        "operationId": route.name,
        "summary": route.summary,
        "x-role": route.role,
        "x-scope": route.scope,
        "parameters": [*_path_parameters(route), *_query_parameters(route)],
        "responses": {str(route.status): _success(route), **_problems(route)},
    }
    if route.idempotency_key:
        operation["parameters"].append(
            {
                "name": "Idempotency-Key",
                "in": "header",
                "description": "a repeated request with the same key and body has the same result",  # P2
                "schema": {"type": "string", "maxLength": 256},
            }
        )
    if route.ranges:
        description = "one byte range, such as `bytes=1000-`, to resume a download"
        operation["parameters"].append(
            {"name": "Range", "in": "header", "description": description, "schema": {"type": "string"}}
        )
        # No schema: a range keeps the media type of the whole, but a piece of JSON is not JSON.
        operation["responses"]["206"] = {"description": "the requested range", "content": {route.media: {}}}
    if route.any_body:
        operation["requestBody"] = {"required": True, "content": {"application/json": {"schema": {}}}}
    if route.binary_body:
        content = {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
        operation["requestBody"] = {"required": True, "content": content}
    if route.body is not None:
        operation["requestBody"] = {
            "required": not route.body_optional,
            "content": {"application/json": {"schema": {"$ref": REF.format(name=route.body.__name__)}}},
        }
    return operation


def _path_parameters(route: Route) -> list[dict[str, Any]]:
    return [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}
        for name in _PARAMETER.findall(route.path)
    ]


def _query_parameters(route: Route) -> list[dict[str, Any]]:
    _schemas, components = msgspec.json.schema_components([route.query], ref_template=REF)
    query = components[route.query.__name__]
    return [
        {"name": name, "in": "query", **({"required": True} if name in query["required"] else {}), "schema": _plain(of)}
        for name, of in query["properties"].items()
    ]


def _plain(schema: dict[str, Any]) -> dict[str, Any]:
    """Remove null from the schema of a query parameter: a query can omit a parameter, but not set it to null."""
    if "anyOf" not in schema:
        return schema
    kinds = [kind for kind in schema["anyOf"] if kind.get("type") != "null"]
    return kinds[0] if len(kinds) == 1 else {"anyOf": kinds}


def _success(route: Route) -> dict[str, Any]:
    if route.response is msgspec.Raw:
        content: dict[str, Any] = {"application/json": {"schema": {"type": "object"}}}
    elif route.response is not None:
        content = {"application/json": {"schema": {"$ref": REF.format(name=route.response.__name__)}}}
    else:
        kinds = ["object", "array", "string", "number", "boolean", "null"] if route.media == "*/*" else "string"
        content = {route.media: {"schema": {"type": kinds}}} if route.media else {}
    if route.events:
        content["text/event-stream"] = {"schema": {"oneOf": [_event(name, kind) for name, kind in route.events]}}
    return {"description": route.summary, "content": content}


def _event(name: str, kind: type) -> dict[str, Any]:
    data = {
        "type": "string",
        "contentMediaType": "application/json",
        "contentSchema": {"$ref": REF.format(name=kind.__name__)},
    }
    return {"type": "object", "required": ["event", "data"], "properties": {"event": {"const": name}, "data": data}}


def _problems(route: Route) -> dict[str, Any]:
    statuses = {*EVERY_ROUTE, *route.refusals}
    if route.body is not None:
        statuses |= {408, 413, 415}
    if route.ranges:
        statuses |= {416}
    if route.method != "GET":
        statuses |= {507}
    if issubclass(route.query, s.ReadQuery):
        statuses |= {504}
    problem = {
        "description": "an error (RFC 9457)",
        "content": {"application/problem+json": {"schema": {"$ref": REF.format(name="ProblemDetails")}}},
    }
    responses: dict[str, Any] = {str(status): problem for status in sorted(statuses)}
    if route.name == "ready":
        responses["503"] = _success(route)
    return responses
