"""Numbers and booleans in JSON values arrive with the type that their author meant, or are rejected."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.files import params
from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.jobspec import JobSpec
from tests.jobspec.written_values import job_text

READERS = {
    "json default": lambda job: params.defaults(job.params)["x"],
    "json state": lambda job: job.state,
    "json body": lambda job: job.behavior.webhook[0].endpoints[0].body,
}
VALUES = {
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    "1e-3": 0.001,
    "1E+3": 1000.0,
    "4.0": 4.0,
    "1.10": 1.1,
    ".5": 0.5,
    "-.5": -0.5,
    "5.": 5.0,
    "0": 0,
    "1234567890123456789": 1234567890123456789,
    "9999999999999999999": 9999999999999999999,
    **{text: text for text in ("007", "+4915112345678", "1_000", "1.2.3", ".", "e3", "0x1F", "y", "nO")},
    **{f"'{text}'": text for text in ("False", "no", "1e-3", "-.5", "4.0", "NULL")},
}


def accepted(key: str, text: str) -> JobSpec:
    parsed = parse_job(job_text(key, text), "job.yaml")
    assert (parsed.job is not None, parsed.problems) == (True, ())
    return parsed.job


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(("text", "value"), VALUES.items())
def test_a_value_keeps_its_type_and_survives_a_dump(key: str, text: str, value: object) -> None:
    job = accepted(key, f"{{a: [{text}]}}")
    for read in (job, parse_job(dump_job(job), "job.yaml").job):
        assert json.dumps(READERS[key](read)) == json.dumps({"a": [value]})


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(("word", "boolean"), [("no", "false"), ("NO", "false"), ("Off", "false"), ("yes", "true")])
def test_a_word_that_could_be_a_boolean_is_rejected_at_its_place(key: str, word: str, boolean: str) -> None:
    parsed = parse_job(job_text(key, f"{{a: [1,\n    {word}]}}"), "job.yaml")
    (problem,) = parsed.problems
    assert (parsed.job, problem.key.endswith(".a[1]"), problem.column) == (None, True, 5)
    assert f"write {boolean}" in problem.message


@pytest.mark.parametrize(("text", "value"), [("False", False), (".5", 0.5), ("1e-3", 0.001)])
def test_a_whole_default_can_be_such_a_value(text: str, value: object) -> None:
    assert json.dumps(params.defaults(accepted("json default", text).params)["x"]) == json.dumps(value)
