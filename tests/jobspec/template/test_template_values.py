"""Values of a context reach the text as they were written: numbers, `join`, `toJson` and `shellQuote`."""

from __future__ import annotations

import json
import math
import subprocess
from collections import UserDict
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.jobspec.template import Budget, TemplateError, render

LONG = 2**64 + 1
CONTEXT = {
    "rows": 42,
    "day": 20260301,
    "id": 2**53 + 1,
    "near": 2**53,
    "long": LONG,
    "sum": 1500000.5,
    "even": 1500000.0,
    "seconds": 1772323200,
    "moment": 1772323200.75,
    "list": ["a b", LONG, 2.5, True],
    "map": {"b": [None, {}], "a": "<é>\n"},
    "time": datetime(2026, 3, 1, tzinfo=UTC),
    "null": None,
    "nan": math.nan,
}


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("{{.day}} {{.id}} {{.long}}", f"20260301 9007199254740993 {LONG}"),
        ("{{.sum}} {{.even}} {{print .sum}} {{printf `%v` .sum}}", "1500000.5 1500000 1500000.5 1500000.5"),
        ("{{.list}}", f"[a b {LONG} 2.5 true]"),
        ("{{printf `%d %05d %x %d` .long .rows .rows .even}}", f"{LONG} 00042 2a 1500000"),
        ("{{printf `%.0f %.2f %f` .long .id .rows}}", f"{LONG} 9007199254740993.00 42.000000"),
        ("{{printf `%+08.1f|%-5.0f|%#.0F` .rows .rows .rows}}", "+00042.0|42   |42."),
        ("{{printf `%g %g %G %.3g` .rows .day .day .day}}", "42 2.0260301e+07 2.0260301E+07 2.03e+07"),
        ("{{printf `%e %.1E %g` .rows .day .sum}}", "4.200000e+01 2.0E+07 1.5000005e+06"),
        ('{{eq "2026-03-01T09:00:00+09:00" "2026-03-01T00:00:00Z"}}', "true"),
        ('{{lt "2026-03-01T08:00:00+09:00" "2026-03-01T00:00:00Z"}}', "true"),
        ('{{lt "2026-02-30T08:00:00+09:00" "2026-02-30T00:00:00Z"}}', "false"),
        (
            "{{gt .rows 0}} {{gt .rows 1.5}} {{eq .rows 42.0}} {{eq .rows 1 42}} {{le 42.5 .rows}}",
            "true " * 4 + "false",
        ),
        ("{{gt .sum 0}} {{eq .even 1500000}} {{lt .rows .sum}} {{lt (len .list) .sum}}", "true true true true"),
        ("{{eq .id .near}} {{gt .id .near}} {{eq .id 9007199254740993}} {{ne .long .id}}", "false true true true"),
        ("{{eq .id 9007199254740993.0}}", "true"),
        ("{{date `2006-01-02` .seconds}} {{date `15:04:05` .moment}}", "2026-03-01 00:00:00"),
        ("{{trunc .rows `ab`}}", "ab"),
        ("{{join `,` .list}}", f"a b,{LONG},2.5,true"),
        ("{{toJson .list}}", f'["a b",{LONG},2.5,true]'),
        ("{{toJson .map}}", '{"a":"<é>\\n","b":[null,{}]}'),
        ("{{toJson .time}} {{toJson .time.Month}} {{toJson 1e6}}", '"2026-03-01T00:00:00Z" 3 1000000'),
        ("{{shellQuote .list}} {{shellQuote ``}}", f"'a b' '{LONG}' '2.5' 'true' ''"),
    ],
)
def test_a_value_of_the_context_gives_this_text(source: str, text: str) -> None:
    assert render(source, CONTEXT) == text


@pytest.mark.parametrize(
    ("source", "function"),
    [
        ("{{eq .rows `42`}}", "eq"),
        ("{{date `2006` .long}}", "date"),
        ("{{date `2006` .nan}}", "date"),
        ("{{join `,` .map.b}}", "join"),
        ("{{toJson .nan}}", "toJson"),
        ("{{shellQuote .null}}", "shellQuote"),
        ("{{shellQuote .map}}", "shellQuote"),
        ('{{shellQuote "a\\x00"}}', "shellQuote"),
    ],
)
def test_a_value_that_a_function_cannot_pass_on_is_refused(source: str, function: str) -> None:
    with pytest.raises(TemplateError) as error:
        render(source, CONTEXT)
    assert error.value.key == function


@given(st.integers(-(10**300), 10**300))
def test_an_integer_keeps_its_digits(number: int) -> None:
    assert render("{{.n}} {{printf `%.0f` .n}} {{toJson .n}}", {"n": number}).split() == [str(number)] * 3


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_a_float_reads_back_and_has_an_exponent_only_if_it_is_extreme(number: float) -> None:
    text = render("{{.n}}", {"n": number})
    assert float(text) == number
    assert ("e" in text) == (number != 0 and not 1e-6 <= abs(number) < 1e21)


@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.floats(-1e15, 1e15) | st.text(),
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
        max_leaves=8,
    )
)
def test_json_reads_back_as_the_value(value: object) -> None:
    assert json.loads(render("{{toJson .v}}", {"v": value})) == value


def test_a_shell_reads_quoted_words_as_they_were() -> None:
    words = ["", " ", "it's", "''", '"$HOME" `id` $(id)', "a\r\nb\n", "\\", "*", "~", "-n", "a;b&c|d #e", "é\t!"]
    script = render("printf '%s\\0' {{shellQuote .words}} {{shellQuote (toJson .words)}}", {"words": words})
    *got, as_json, _ = subprocess.run(["/bin/sh", "-c", script], capture_output=True, check=True).stdout.split(b"\0")
    assert [word.decode() for word in got] == json.loads(as_json) == words


@pytest.mark.parametrize("function", ["toJson", "shellQuote", "join ``"])
def test_p12_each_element_costs_steps(function: str) -> None:
    budget = Budget(1000)
    with pytest.raises(TemplateError):
        render(f"{{{{$x := {function} .v}}}}", {"v": [""] * 2000}, budget=budget)
    assert budget.used_up


@pytest.mark.parametrize("function", ["toJson", "shellQuote"])
def test_p12_quoting_again_and_again_is_stopped(function: str) -> None:
    budget = Budget(5000)
    with pytest.raises(TemplateError):
        render(f"{{{{$x := `'`}}}}{{{{range 99}}}}{{{{$x = {function} $x}}}}{{{{end}}}}", {}, budget=budget)
    assert budget.used_up


def test_p12_a_value_that_contains_itself_is_refused() -> None:
    value: list[object] = []
    value.append(value)
    with pytest.raises(TemplateError) as error:
        render("{{toJson .v}}", {"v": value})
    assert error.value.key == "toJson"


def test_with_prefix_reads_only_the_entries_that_it_returns() -> None:
    read = []

    class Noting(UserDict):
        def __getitem__(self, name: str) -> str:
            read.append(name)
            return super().__getitem__(name)

    context = {"secret": Noting({"DB_A": "1", "OTHER": "2"})}
    assert (render('{{ toJson (withPrefix "DB_" .secret) }}', context), read) == ('{"DB_A":"1"}', ["DB_A"])
    with pytest.raises(TemplateError, match="expected a map"):
        render('{{ withPrefix "a" .rows }}', CONTEXT)
