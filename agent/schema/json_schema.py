"""The JSON Schema of each kind of file, for editors. It accepts whatever the parsers accept, and no unknown key.

No key is required: a `this.yaml` has only some of them, and supplies them to the jobs below it.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from agent.jobspec.files import edition_key
from agent.schema.keys import NAME, TEXT, TEXT_OR_TEXTS, TEXTS_BY_NAME, Schema, descriptions_of, keys_of
from agent.schema.keywords import add_keywords
from agent.testing.case import World
from agent.testing.expected_values import OF_INSTANCE, OF_TEST

DIALECT: Final = "http://json-schema.org/draft-07/schema#"  # the one that all editors know
NO_EFFECT: Final = "no effect"
_LINK: Final = re.compile(r"\[([^\[\]]+)\]\([^()]+\)")
_STEP: Final = re.compile(r"\[\]|[^.\[]+")
_ITEM: Final = "[]"
EDITION: Final[Schema] = {"enum": [int(edition_key.ACCEPTED), edition_key.ACCEPTED, None]}


def _mapping(properties: Mapping[str, Any] | None = None) -> Schema:
    return {"type": ["object", "null"], "properties": dict(properties or {}), "additionalProperties": False}


def _or_text(schema: Schema) -> Schema:
    return {**schema, "type": ["object", *TEXT["type"]]}


_SECRETS: Final = {"type": ["object", "null"], "additionalProperties": _or_text(_mapping({"env": TEXT}))}


def schema_of(kind: str) -> Schema:
    """Return the schema of one of `keys.KINDS`."""
    root = _mapping()
    for path in keys_of(kind):
        _at(root, path).update(copy.deepcopy(dict(keys_of(kind)[path].schema)))
    if kind in _SPECIAL:
        for path, schema in _SPECIAL[kind](root):
            _at(root, path).update(copy.deepcopy(schema))
    for path, description in descriptions_of(kind).items():
        key = keys_of(kind).get(path)
        text = _LINK.sub(r"\1", description.text)
        if key is not None and key.default and not text.startswith(NO_EFFECT):
            text += f". Default: `{key.default}`"
        _at(root, path).update(description=text.replace("`", ""), markdownDescription=text)
        if text.startswith(NO_EFFECT):
            _at(root, path)["doNotSuggest"] = True
    if kind == "job":
        add_keywords(root)
    if kind == "test":
        _share_with_all_tests(root)
    root["patternProperties"] = {"^x-": {"description": "holds YAML anchors for the rest of the file"}}
    return {"$schema": DIALECT, "title": f"prime: {kind}", **root}


def _at(root: Schema, path: str) -> Schema:
    """Return the schema of a path, and create the lists and mappings above it."""
    schema = root
    for step in _STEP.findall(path):
        if step == _ITEM:
            schema.setdefault("type", ["array", "null"])
            schema = schema.setdefault("items", {})
            continue
        for name, value in _mapping().items():
            schema.setdefault(name, value)
        if step == NAME:
            schema["additionalProperties"] = schema["additionalProperties"] or {}
        schema = schema["additionalProperties"] if step == NAME else schema["properties"].setdefault(step, {})
    return schema


# -- keys with several forms, whose parsers look at the value themselves -----------------------------------------------


def _of_job(root: Schema) -> Iterator[tuple[str, Schema]]:
    yield "edition", EDITION
    yield "schedule.interval[]", _or_text(_at(root, "schedule.interval[]"))
    for path in ("trigger.files", "trigger.watch"):
        yield path, _or_text(_at(root, path))


def _of_project(_root: Schema) -> Iterator[tuple[str, Schema]]:
    yield "edition", EDITION


def _of_plugin(root: Schema) -> Iterator[tuple[str, Schema]]:
    yield "command", TEXT_OR_TEXTS
    yield "hooktype", {"enum": [*_at(root, "hooktype")["enum"], ""]}
    for path in ("entrypoint", f"plugin_versions.{NAME}.entrypoint"):
        yield path, _or_text(_at(root, path))
    for path in ("defaultconfig", "defaultassets", "default_config", "default_assets"):
        yield path, {**TEXTS_BY_NAME, "type": ["object", "array", "null"]}


def _of_test(root: Schema) -> Iterator[tuple[str, Schema]]:
    yield "tests[].with.secrets", _SECRETS
    yield f"tests[].given.{NAME}.outputs", {"type": ["object", "null"]}
    result = _at(root, f"tests[].given.{NAME}")
    words = {"pattern": f"^({'|'.join(World)})$", "examples": [word.value for word in World]}
    yield f"tests[].given.{NAME}", {"type": ["object", "array", "string", "null"], "items": result, **words}
    of_address = _or_text(_mapping({name: {} for name in OF_INSTANCE}))
    expected = _or_text(_mapping({name: {} for name in OF_TEST}))
    yield "tests[].expect", {**expected, "patternProperties": {"^file:": {}}, "additionalProperties": of_address}


def _of_environments(_root: Schema) -> Iterator[tuple[str, Schema]]:
    yield f"{NAME}.secrets", _SECRETS


_SPECIAL: Final = {
    "job": _of_job,
    "project": _of_project,
    "plugin": _of_plugin,
    "test": _of_test,
    "environments": _of_environments,
}


def _share_with_all_tests(root: Schema) -> None:
    """Allow the keys of a test at the top of the file, where they are defaults."""
    root["properties"] |= {key: one for key, one in _at(root, "tests[]")["properties"].items() if key != "name"}
