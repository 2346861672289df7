"""What `behavior.one_per` accepts, and which values count as the same."""

from __future__ import annotations

import json

import pytest

from agent.jobspec.files import params
from agent.jobspec.files.job import ParsedJob, parse_job
from agent.jobspec.files.one_per import compared_value


def parsed(param: dict | None = None, behavior: dict | None = None, **keys: object) -> ParsedJob:
    job = {"version": 3, "name": "load", "owner": "me", "run": "true", "params": {"school": param or {}}}
    return parse_job(json.dumps(job | {"behavior": {"one_per": "school"} | (behavior or {})} | keys), "job.yaml")


def test_it_replaces_the_default_of_one_run_at_a_time() -> None:
    behavior = parsed({"required": False}, cron="0 3 * * *").job.behavior
    assert (behavior.one_per, behavior.max_active_runs, behavior.overlap) == ("school", None, None)
    assert parsed(behavior={"overlap": "queue", "max_active_runs": 3}).problems == ()


@pytest.mark.parametrize(
    "how",
    [
        {"behavior": {"one_per": "schools"}},
        {"param": {"multiple": True}},
        {"param": {"type": "json"}},
        {"param": {"type": "file"}},
        {"param": {"default": "all"}},
        {"param": {"required": False, "template_default": "all"}},
        {"behavior": {"overlap": "skip"}},
        {"behavior": {"overlap": "allow"}},
        {"behavior": {"depends_on_past": True}},
        {"window": "1d"},
        {"state": {"last": 0}},
        {"keep": ["sent.txt"]},
        {"partitions": ["eu", "us"]},
        {"param": {"required": False}, "cron": "@continuous"},
    ],
    ids=json.dumps,
)
def test_a_combination_that_it_cannot_make_safe_is_rejected_with_an_alternative(how: dict) -> None:
    result = parsed(**how)
    (problem,) = [problem for problem in result.problems if problem.key == "behavior.one_per"]
    assert (result.job, bool(problem.hint)) == (None, True)


@pytest.mark.parametrize(
    ("kind", "one", "same", "other"),
    [
        ("string", "Acme", " ACME ", "Acme Corp"),
        ("string", "caf\u00e9", "CAFE\u0301", "cafe"),
        ("integer", "7", 7, "70"),
        ("number", "1", "1.0", "1.5"),
        ("boolean", "false", False, "true"),
        ("date", "2026-03-01", "2026/3/1", "2026-03-02"),
        ("datetime", "2026-03-01T12:00:00Z", "2026-03-01T13:00:00+01:00", "2026-03-01T13:00:00Z"),
    ],
)
def test_values_are_compared_after_parsing_and_without_case(kind: str, one, same, other) -> None:
    job = parsed({"type": kind}).job
    first, second, third = (
        compared_value(job, {"school": params.checked(job.params["school"], given)}) for given in (one, same, other)
    )
    assert "" != first == second != third


@pytest.mark.parametrize("given", [{}, {"school": ""}, {"school": "  "}])
def test_a_blank_value_is_none_because_a_script_can_read_it_as_all(given: dict) -> None:
    assert compared_value(parsed({"required": False}).job, given) == ""
