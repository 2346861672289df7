"""Params with `choices`, and dates."""

from __future__ import annotations

import pytest

from agent.jobspec.files import params
from agent.jobspec.files.job import dump_job, parse_job

JOB = "version: 3\nname: load\nowner: me\ntask: {name: shell}\nparams:\n  x: "


@pytest.mark.parametrize(
    ("declared", "good", "bad"),
    [
        ("{choices: [append, '']}", {"append": "append", "": ""}, ["Append", "append ", 1]),
        ("{type: integer, choices: [1, 7]}", {"+7": 7, 1: 1}, ["2", True]),
        ("{type: number, choices: [0.5, 1]}", {"0.50": 0.5, 1.0: 1}, [0.25]),
        (
            "{type: date}",
            {"2024-02-29": "2024-02-29"},
            ["2026-02-29", "01/03/2026", "2026-03-01T00:00:00Z", "", 20260301],
        ),
    ],
)
def test_a_param_takes_only_the_values_that_it_allows(
    declared: str, good: dict[object, object], bad: list[object]
) -> None:
    job = parse_job(JOB + declared, "job.yaml").job
    assert job is not None
    assert parse_job(dump_job(job), "job.yaml").job == job
    assert not job.params["x"].is_free_text
    for given, value in good.items():
        assert params.values(job.params, {"x": given}) == ({"x": value}, {})
    for wrong in ({}, *({"x": given} for given in bad)):
        assert list(params.values(job.params, wrong)[1]) == ["x"]


@pytest.mark.parametrize(
    ("declared", "key"),
    [
        ("{choices: [a, b], default: c}", "default"),
        ("{type: date, default: yesterday}", "default"),
        ("{choices: []}", "choices"),
        ("{type: boolean, choices: [true]}", "choices"),
        ("{type: integer, choices: [1, many], default: 1}", "choices[1]"),
        ("{pattern: '[a-z]+', choices: [A]}", "choices[0]"),
    ],
)
def test_a_declaration_that_contradicts_itself_is_an_error(declared: str, key: str) -> None:
    assert [one.key for one in parse_job(JOB + declared, "job.yaml").problems] == [f"params.x.{key}"]
