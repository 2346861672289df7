"""Parameters: typed, with defaults, and told of when they do not fit."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.files.params import DIGITS_MAX, Value, defaults, read, values
from agent.jobspec.jobspec import ParamSpec, ParamType

DECLARED = {
    "day": ParamSpec(default="monday"),
    "count": ParamSpec(type=ParamType.INTEGER),
    "share": ParamSpec(type=ParamType.NUMBER, default="0.5"),
    "dry": ParamSpec(type=ParamType.BOOLEAN, default="true"),
}


@pytest.mark.parametrize(
    ("kind", "given_value", "value"),
    [
        (ParamType.STRING, "", ""),
        (ParamType.STRING, "a\nb", "a\nb"),
        (ParamType.INTEGER, "+007", 7),
        (ParamType.INTEGER, -3, -3),
        (ParamType.NUMBER, ".5", 0.5),
        (ParamType.NUMBER, "3", 3),
        (ParamType.NUMBER, "3.0", 3.0),
        (ParamType.NUMBER, "-18446744073709551617", -(2**64) - 1),
        (ParamType.INTEGER, "18446744073709551617", 2**64 + 1),
        (ParamType.INTEGER, 2**64 + 1, 2**64 + 1),
        pytest.param(ParamType.INTEGER, "0" * 5000 + "7", 7, id="zeros"),
        (ParamType.NUMBER, 3, 3),
        (ParamType.NUMBER, 2.5, 2.5),
        (ParamType.BOOLEAN, "false", False),
        (ParamType.BOOLEAN, True, True),
    ],
)
def test_a_value_is_read_by_its_type(kind: ParamType, given_value: object, value: Value) -> None:
    found = read(kind, given_value)
    assert (found, type(found)) == (value, type(value))


@pytest.mark.parametrize(
    ("kind", "given_value", "words"),
    [
        (ParamType.STRING, 7, "expected a string, got 7"),
        (ParamType.STRING, None, "expected a string, got None"),
        (ParamType.INTEGER, "7.0", "expected a whole number, got '7.0'"),
        (ParamType.INTEGER, 7.0, "expected a whole number, got 7.0"),
        (ParamType.INTEGER, True, "expected a whole number, got True"),
        pytest.param(ParamType.INTEGER, 10**DIGITS_MAX, "too large", id="long"),
        pytest.param(ParamType.INTEGER, "9" * 5000, "too large", id="long text"),
        (ParamType.NUMBER, "1e999", "too large"),
        (ParamType.NUMBER, math.inf, "expected a number"),
        (ParamType.NUMBER, True, "expected a number, got True"),
        (ParamType.BOOLEAN, "maybe", "expected true or false, got 'maybe'"),
        (ParamType.BOOLEAN, 1, "expected true or false, got 1"),
        (ParamType.BOOLEAN, ["x" * 500], "expected true or false, got "),
    ],
)
def test_what_is_not_of_the_type_is_refused(kind: ParamType, given_value: object, words: str) -> None:
    with pytest.raises(ValueError, match=words.replace(".", "[.]")) as caught:
        read(kind, given_value)
    assert len(str(caught.value)) < 200


def test_a_run_has_the_defaults_and_what_it_is_given() -> None:
    assert defaults(DECLARED) == {"day": "monday", "share": 0.5, "dry": True}
    assert values(DECLARED, {"count": 3, "day": "x"}) == ({"day": "x", "count": 3, "share": 0.5, "dry": True}, {})


def test_all_that_is_wrong_is_told() -> None:
    _made, wrong = values(DECLARED, {"cuont": 1, "share": "x"})
    assert wrong == {
        "cuont": "the job has no such parameter; did you mean 'count'? Known: count, day, dry, share",
        "share": "expected a number, got 'x'",
        "count": "a whole number is required because the param has no default: --param count=VALUE",
    }


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda some: st.lists(some, max_size=2) | st.dictionaries(st.text(), some, max_size=2),
    max_leaves=4,
)


@given(st.sampled_from([kind for kind in ParamType if kind is not ParamType.JSON]), JSON)
def test_whatever_is_sent_is_read_or_refused(kind: ParamType, sent: object) -> None:
    kinds: dict[ParamType, type | tuple[type, ...]] = {
        ParamType.STRING: str,
        ParamType.INTEGER: int,
        ParamType.NUMBER: (int, float),
        ParamType.BOOLEAN: bool,
        ParamType.DATE: str,
        ParamType.DATETIME: str,
        ParamType.FILE: dict,
    }
    try:
        found = read(kind, sent)
    except ValueError:
        return
    assert isinstance(found, kinds[kind])
    assert read(kind, found) == found


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        (ParamType.INTEGER, " 5", 5),
        (ParamType.NUMBER, "1.5\r\n", 1.5),
        (ParamType.BOOLEAN, "yes ", True),
        (ParamType.DATE, " 2026-03-08", "2026-03-08"),
        (ParamType.STRING, " a ", " a "),
        (ParamType.DATETIME, " 2026-03-08 7:30pm", "2026-03-08T19:30:00Z"),
        (ParamType.DATETIME, "2026-03-08 12:05 AM", "2026-03-08T00:05:00Z"),
        (ParamType.DATETIME, "8 Mar 2026 12pm", "2026-03-08T12:00:00Z"),
        (ParamType.DATETIME, "March 8, 2026 7:30:15 p.m. +01:00", "2026-03-08T19:30:15+01:00"),
        (ParamType.DATETIME, "2026-03-08 07:30 UTC", "2026-03-08T07:30:00Z"),
    ],
)
def test_ordinary_spellings_are_accepted(kind, text, value):
    assert read(kind, text) == value


@pytest.mark.parametrize("clock", ["13:30pm", "0:30am", "7:30 CET", "7:30 pmx"])
def test_a_time_that_would_need_a_guess_is_rejected(clock):
    with pytest.raises(ValueError, match="is not a time"):
        read(ParamType.DATETIME, f"2026-03-08 {clock}")


@pytest.mark.parametrize(
    ("kind", "given_value", "value"),
    [
        (ParamType.INTEGER, "1,000", None),
        (ParamType.INTEGER, "100,050", None),
        (ParamType.NUMBER, "1,5", None),
        (ParamType.STRING, "eu\nus", None),
        (ParamType.INTEGER, "1,5", [1, 5]),
        (ParamType.INTEGER, "101,102,103", [101, 102, 103]),
        (ParamType.NUMBER, "101,102", [101, 102]),
        (ParamType.INTEGER, "1, 200", [1, 200]),
        (ParamType.STRING, '[\n"eu"]', ["eu"]),
        (ParamType.STRING, ["a\nb"], ["a\nb"]),
    ],
)
def test_a_list_that_could_be_split_in_two_ways_is_rejected(kind, given_value, value):
    found, errors = values({"ids": ParamSpec(type=kind, multiple=True)}, {"ids": given_value})
    assert (found.get("ids"), bool(errors)) == (value, value is None)
