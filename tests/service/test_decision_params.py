"""The values of a decision's form. The oracle is `jsonschema`, with which Airflow checks them."""

from __future__ import annotations

import json
from typing import Any

import pytest
from jsonschema import Draft202012Validator, FormatChecker

from agent.errors import Refusal
from agent.runtable.rows.question_rows import Question
from agent.service.approvals.answers import checked_params

VALUES = [None, True, 0, 1, 1.0, 2.5, 3, "", "a", "abc", "AB-12", "x AB-1", "2026-02-28", "2026-02-30", "a@b"]
VALUES += [[], [1], [1, 1.0], [1, True], ["a", 1, 2], {}, {"a": 1}, {"a": "b"}]
SCHEMAS = [
    *({"type": one} for one in ("string", "integer", "number", "boolean", "array", "object", ["null", "string"])),
    *({key: 1} for key in ("const", "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum")),
    *({key: 1} for key in ("minLength", "maxLength", "minItems", "maxItems")),
    *({"format": one} for one in ("date", "idn-email", "multiline")),
    *({"pattern": one} for one in (r"^[A-Z]+-\d+$", "b", "^a", r"\d$")),
    {"enum": [True, "a", [1], {"a": 1}]},
    {"uniqueItems": True},
    {"items": {"type": "integer"}, "prefixItems": [{}]},
    {"required": ["a"], "properties": {"a": {"type": "string"}}},
]


def decided(schema: object, default: object = None, option: str = "OK", **given: object) -> Any:
    """Return the params of a decision about a form with the field `x`, or the code of the refusal."""
    form = json.dumps({"x": {"value": default, "description": None, "schema": schema}}).encode()
    try:
        return json.loads(checked_params(Question("?", 1, params=form), given, [option]))
    except Refusal as refusal:
        return refusal.code


@pytest.mark.parametrize("schema", SCHEMAS, ids=str)
def test_a_value_or_a_default_is_refused_if_airflow_would_refuse_it(schema: dict[str, object]) -> None:
    oracle = Draft202012Validator(schema, format_checker=FormatChecker())
    for value in VALUES:
        expected = {"x": value} if oracle.is_valid(value) else "params_invalid"
        assert decided(schema, x=value) == decided(schema, value) == expected, value


@pytest.mark.parametrize(
    ("schema", "default", "text", "value"),
    [
        ({"type": "integer"}, None, "7", 7),
        ({"type": "boolean"}, True, "false", False),
        ({"type": ["null", "number"]}, 1, "null", None),
        ({"type": "array"}, [], '["a"]', ["a"]),
        ({"type": ["null", "string"]}, None, "7", "7"),
        ({"enum": [1, "2"]}, 1, "1", 1),
        ({"enum": [1, "2"]}, 1, "2", "2"),
        ({}, 1, "2.5", 2.5),
        ({}, "a", '"7"', '"7"'),
        ({}, None, "7", "7"),
    ],
)
def test_a_text_gets_the_type_of_its_param(schema: object, default: object, text: str, value: object) -> None:
    assert repr(decided(schema, default, x=text)["x"]) == repr(value)


@pytest.mark.parametrize("schema", [{"pattern": "^(a+)+$"}, {"$ref": "#"}, {"minimum": "a"}])
def test_a_costly_or_invalid_schema_is_left_to_airflow(schema: object) -> None:
    assert decided(schema, x="a" * 99 + "!") == {"x": "a" * 99 + "!"}


def test_unknown_large_and_deep_values_are_refused() -> None:
    refusals = decided({}, y=1), decided({}, x="a" * 65536), decided({"type": "array"}, x="[" * 40 + "]" * 40)
    assert refusals == ("params_invalid",) * 3


def test_a_rejection_needs_no_required_field() -> None:
    assert (decided({"type": "string"}, None, "Reject"), decided({"type": "string"}, "a", "Reject")) == ({}, {"x": "a"})
