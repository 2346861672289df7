"""Params of the type json: their values and their defaults."""

from __future__ import annotations

import pytest

from agent.jobspec.files import params
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import ParamSpec, ParamType

JOB = "version: 3\nname: orders\nowner: me\ntask: {name: shell}\nparams:\n  conf: "
SPEC = ParamSpec(type=ParamType.JSON)


@pytest.mark.parametrize("value", [None, "a", "7", 2**70, 0.5, True, [], {"a": [1, {"b": "{{ x }}"}]}])
def test_a_value_is_the_same_when_it_is_given_again(value: params.Value) -> None:
    assert params.checked(SPEC, params.as_given(SPEC, value)) == value


@pytest.mark.parametrize(
    "text",
    ["", "CHF", "{'a': 1}", "NaN", "1e999", '"\\ud800"', "\ud800", f"[{'9' * 400}]", "[" * 65 + "]" * 65],
    ids=range(9),
)
def test_what_is_not_json_or_beyond_a_limit_is_refused(text: str) -> None:
    assert list(params.values({"conf": SPEC}, {"conf": text})[1]) == ["conf"]


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("{a: [1, '1', 007, true, 'no', ~, 0.5]}", {"a": [1, "1", "007", True, "no", None, 0.5]}),
        ("""'{"a": 1}'""", {"a": 1}),
        ("'null'", None),
    ],
)
def test_a_default_is_yaml_or_the_text_of_json(written: str, value: object) -> None:
    job = parse_job(f"{JOB}{{type: json, default: {written}}}", "job.yaml").job
    assert job is not None
    assert params.defaults(job.params) == {"conf": value}
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize(("key", "text"), [("default", "CHF"), ("choices", "['1']"), ("pattern", "a")])
def test_a_key_that_does_not_fit_json_is_an_error(key: str, text: str) -> None:
    parsed = parse_job(f"{JOB}{{type: json, {key}: {text}}}", "job.yaml")
    assert [problem.key for problem in parsed.problems] == [f"params.conf.{key}"]
