"""Patterns of params match as regular expressions do, without backtracking."""

from __future__ import annotations

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from agent.jobspec.files import params
from agent.jobspec.files.job import parse_job
from agent.jobspec.files.param_pattern import VALUE_MAX, matches
from tests.framework.effort import examples

JOB = "version: 3\nname: load\nowner: me\ntask: {name: shell}\nparams:\n  x: "
CHARACTERS = st.sampled_from(["a", "b", ".", r"\.", r"\d", r"\w", r"\s", "[a1]", "[^a]", r"[0-9\]|]"])
TIMES = st.sampled_from(["", "*", "+", "?", "{2}", "{0,2}", "{2,}"])
SEQUENCES = st.lists(st.tuples(CHARACTERS, TIMES).map("".join), min_size=1, max_size=3).map("".join)


@settings(max_examples=examples(600))
@given(st.lists(SEQUENCES, min_size=1, max_size=2).map("|".join), st.text("ab1.\n]é", max_size=4))
def test_a_pattern_matches_what_the_regular_expression_matches(pattern: str, value: str) -> None:
    assert matches(pattern, value) == bool(re.fullmatch(pattern, value, re.ASCII))


def test_a_pattern_on_which_backtracking_never_ends_is_decided() -> None:
    assert not matches(".*" * 49 + "b", "a" * VALUE_MAX)
    assert matches(".*" * 49 + "a", "a" * VALUE_MAX)
    assert not matches(".*", "a" * (VALUE_MAX + 1))


@pytest.mark.parametrize(
    "pattern", ["", "a" * 101, "(a+)+", "^a$", "a**", "[z-a]", "[a", "a{3,2}", r"\b", "[a&&b]", "[[a]", "a\\"]
)
def test_a_pattern_that_cannot_be_used_is_reported_at_its_key(pattern: str) -> None:
    problems = parse_job(f"{JOB}{{pattern: '{pattern}'}}", "job.yaml", ()).problems
    assert [one.key for one in problems] == ["params.x.pattern"]


@pytest.mark.parametrize(
    ("param", "key"), [("{type: integer, pattern: '1'}", "pattern"), ("{pattern: a|b, default: c}", "default")]
)
def test_a_pattern_must_fit_the_type_and_the_default(param: str, key: str) -> None:
    assert [one.key for one in parse_job(JOB + param, "job.yaml", ()).problems] == [f"params.x.{key}"]


def test_a_value_must_match_as_a_whole() -> None:
    job = parse_job(JOB + "{pattern: '[A-Z]{2}|all', default: all}", "job.yaml", ()).job
    assert job is not None
    assert params.values(job.params, {"x": "SG"}) == ({"x": "SG"}, {})
    for value in ("SG\n", "SGall", "", 7):
        assert list(params.values(job.params, {"x": value})[1]) == ["x"]
