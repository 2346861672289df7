"""All that a program outside of prime can name: one line each.

The lines of every release stand in `interface.txt`. A line may come at any time; none may go.
"""

from __future__ import annotations

import dataclasses
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import click

from agent.api import metric_definitions
from agent.api.all_routes import ROUTES
from agent.api.server.openapi import document
from agent.cli.main import cli
from agent.cluster.rpc import Request
from agent.config.sources import BY_KEY
from agent.daemon import main as _whole_agent  # noqa: F401  loads every message
from agent.runtable.commands import Command
from agent.store.mirror import tables as mirror_tables
from executors import base
from tests.reference import api, keys
from tests.reference.cli import walk

RELEASED: Final = Path(__file__).parent / "interface.txt"
_DEPTH_MAX: Final = 12  # of JSON keys: some types hold themselves


def offered() -> set[str]:
    """The lines of this checkout."""
    return {*_commands(), *_routes(), *_settings(), *_metrics(), *_files(), *_columns(), *_executors(), *_messages()}


def released() -> set[str]:
    """The lines of all releases."""
    return set(RELEASED.read_text().splitlines())


def _commands() -> Iterator[str]:
    for command, context in walk(cli, click.Context(cli, info_name="prime")):
        yield f"command {context.command_path}"
        for option in command.get_params(context):
            if not isinstance(option, click.Option):
                continue
            for flag in (*option.opts, *option.secondary_opts):
                yield f"option {context.command_path} {flag}"
            if isinstance(option.type, click.Choice):
                yield from (f"option {context.command_path} {option.opts[0]} {one}" for one in option.type.choices)


def _routes() -> Iterator[str]:
    whole = document(ROUTES, "")
    schemas = whole["components"]["schemas"]
    yield from (f"schema {name}" for name in schemas)  # generated clients name their types after them
    for path, operations in whole["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            success = min(operation["responses"])
            yield f"route {route} {success}"
            yield from (f"{one['in']} {route} {one['name']}" for one in operation["parameters"])
            for schema in _contents(operation.get("requestBody", {})):
                needed = _resolve(schema, schemas).get("required", ())
                for key in _keys(schema, schemas):
                    yield f"request {route} {key}"
                    if key.removeprefix(".") not in needed:
                        yield f"request {route} {key} may be left out"
            for schema in _contents(operation["responses"][success]):
                yield from (f"response {route} {key}" for key in _keys(schema, schemas))
    for line in api.codes("").splitlines()[2:]:
        code, statuses = line.split("|")[1:3]
        yield from (f"refusal {code.strip(' `')} {status.strip()}" for status in statuses.split(","))


def _contents(part: dict[str, Any]) -> Iterator[dict[str, Any]]:
    for content in part.get("content", {}).values():
        yield content.get("schema", {})


def _resolve(schema: dict[str, Any], schemas: dict[str, Any]) -> dict[str, Any]:
    found: dict[str, Any] = schemas[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema
    return found


def _keys(schema: dict[str, Any], schemas: dict[str, Any], at: str = "", depth: int = 0) -> set[str]:
    """Each key of the JSON that a schema describes, with its path."""
    if depth > _DEPTH_MAX:
        return set()
    schema = _resolve(schema, schemas)
    found: set[str] = set()
    for one in (*schema.get("anyOf", ()), *schema.get("oneOf", ())):
        found |= _keys(one, schemas, at, depth + 1)
    for key, one in schema.get("properties", {}).items():
        found |= {f"{at}.{key}"} | _keys(one, schemas, f"{at}.{key}", depth + 1)
    for name, mark in (("items", "[]"), ("additionalProperties", ".*")):
        if isinstance(schema.get(name), dict):
            found |= _keys(schema[name], schemas, at + mark, depth + 1)
    return found


def _settings() -> Iterator[str]:
    for setting in BY_KEY.values():
        yield f"setting {setting.key} {setting.variable}"
        yield from (f"setting {setting.key} {choice}" for choice in setting.kind.choices)


def _metrics() -> Iterator[str]:
    for group in metric_definitions.GROUPS.values():
        yield from (f"metric {one.name} {one.kind}{{{','.join(sorted(one.labels))}}}" for one in group)


def _files() -> Iterator[str]:
    yield from (f"job.yaml {key}" for key in keys.JOB)
    yield from (f"optimus.yaml {key}" for key in keys.PROJECT)


def _columns() -> Iterator[str]:
    """Of the mirror's tables."""
    database = sqlite3.connect(":memory:")
    for statements in mirror_tables.MIGRATIONS:
        for statement in statements:
            database.execute(statement.replace("{id}", "INTEGER PRIMARY KEY"))
    for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        columns = database.execute("SELECT name FROM pragma_table_info(?)", [table]).fetchall()
        yield from (f"column {table}.{column}" for (column,) in columns)
    database.close()


def _executors() -> Iterator[str]:
    """What a plugged-in executor imports: the contract's types with their fields, methods and attributes."""
    for name, kind in vars(base).items():
        if name.startswith("_") or getattr(kind, "__module__", "") != base.__name__:
            continue
        yield f"executors.base.{name}"
        if dataclasses.is_dataclass(kind):
            yield from (f"executors.base.{name}.{one.name}" for one in dataclasses.fields(kind))
        else:
            members = {*vars(kind), *getattr(kind, "__annotations__", ())}
            yield from (f"executors.base.{name}.{one}" for one in members if not one.startswith("_"))


def _messages() -> Iterator[str]:
    """What agents of different releases send each other by name: requests, and the commands of the log."""
    for kind in (Request, Command):
        yield from (f"{kind.__name__.lower()} between agents {one.__name__}" for one in _subclasses(kind))


def _subclasses(kind: type) -> Iterator[type]:
    for one in kind.__subclasses__():
        if one.__module__.startswith("agent."):
            yield one
            yield from _subclasses(one)
