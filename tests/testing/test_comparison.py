"""What counts as equal in a test file, and what a difference tells."""

from __future__ import annotations

import pytest

from agent.jobspec.yaml_document import Problems, compose
from agent.testing.comparison import Comparison, Difference


def differences(expected: str, actual: object) -> list[Difference]:
    problems = Problems()
    node = compose(expected, "job.test.yaml", problems)
    assert node is not None, problems.listed()
    comparison = Comparison("/tmp/test")
    comparison.compare(node, actual, "key")
    return comparison.differences


@pytest.mark.parametrize(
    ("expected", "actual"),
    [
        ("sales.orders", "sales.orders"),
        ('"0"', "0\n"),
        ("42", 42),
        ("42.0", 42),
        ("true", True),
        ("null", None),
        ("null", ""),
        ("null", []),
        ("1..3", 3),
        ("..3", 0),
        ("3..", 3),
        ("1m..2h", "90m"),
        ("2026-03-01T07:00:00+07:00", "2026-03-01T00:00:00Z"),
        ("2026-03-01..2026-03-02", "2026-03-01T12:00:00Z"),
        ("{has: orders}", "sales.orders"),
        ("{has: [sales, orders], lacks: raw}", "sales.orders"),
        ("{text: select  1}", "select\n  1\n"),
        ("'{{ .test.dir }}/out'", "/tmp/test/out"),
        ("{rows: 42}", {"rows": 42, "other": 1}),
        ("{gone: null}", {"rows": 42}),
        ("[1, 2]", [1, 2]),
        ("one", ["one"]),
        ("{has: one}", ["one", "two"]),
        ("{has: orders}", ["raw.orders"]),
        ("{has: alerts}", [{"endpoint": "slack://#alerts"}]),
        ("{has: 100, lacks: 10}", [100, 200]),
        ("{has: 404, lacks: 40}", ["status 404."]),
        ("{has: {event: failure}, lacks: {event: retry}}", [{"event": "success"}, {"event": "failure"}]),
        ("{}", {}),
        ("0.1", 0.1),
        ("0.10000000000000001", 0.1),
        ("1e3", 1000),
        ("1234567890123456789", 1234567890123456789),
        (str(10**40 + 1), 10**40 + 1),
        ("9007199254740993..9007199254740993", 9007199254740993),
    ],
)
def test_equal(expected: str, actual: object) -> None:
    assert differences(expected, actual) == []


@pytest.mark.parametrize(
    ("expected", "actual"),
    [
        ("sales.orders", "sales.order"),
        ('"42"', 42),
        ("42", "43"),
        ("true", "yes"),
        ("true", 1),
        ("null", "x"),
        ("null", 0),
        ("x", None),
        ("1..3", 4),
        ("'1..3'", 2),
        ("2026-03-01T00:00:00Z", "2026-03-01T00:00:01Z"),
        ("{has: raw}", "sales.orders"),
        ("{lacks: orders}", "sales.orders"),
        ("{lacks: orders}", None),
        ("{text: select 1}", "select 2"),
        ("{rows: 42}", {"row": 42}),
        ("{rows: 42}", "42"),
        ("[1, 2]", [1]),
        ("[1]", [1, 2]),
        ("[1]", 1),
        ("one", ["one", "two"]),
        ("{has: on}", {"one": 1}),
        ("{has: 10}", [100, 200]),
        ("{has: 10}", ["100", "1.10", "10.5"]),
        ("{has: 10}", 100),
        ("{has: {event: failure}}", [{"event": "success"}]),
        ("{has: event}", [{"event": "success"}]),
        ("{has: {a: b}}", "text"),
        ("{has: ''}", "text"),
        ("{has: []}", [1]),
        ("{lacks: []}", [1]),
        ("{lacks: {event: failure}}", [{"event": "failure"}]),
        ("{lacks: 404}", ["status 404"]),
        ("{lacks: middle}", ["x" * 500 + "middle" + "x" * 500]),
        ("{lacks: 'a \"b\"'}", ['it has a "b"']),
        ("{text: {a: b}}", ""),
        ("{}", {"rows": 1}),
        ("{}", [1]),
        ("9007199254740993", 9007199254740992),
        ("9007199254740993", 9007199254740992.0),
        ("9007199254740993.0", 9007199254740992),
        ("..9007199254740992", 9007199254740993),
        (str(10**40), 10**40 + 1),
        ("1e99999999999999999999", 1),
    ],
)
def test_different(expected: str, actual: object) -> None:
    assert differences(expected, actual) != []


def test_a_difference_names_the_field_and_its_place() -> None:
    [found] = differences("rows: 42\nday:\n  first: 1\n  last: 31\n", {"rows": 42, "day": {"first": 1, "last": 30}})
    assert (found.key, found.position.line, found.position.column) == ("key.day.last", 4, 9)
    assert "31" in found.message
    assert "30" in found.message


def test_of_two_long_texts_only_the_different_lines_are_shown() -> None:
    lines = [f"line {number}" for number in range(100)]
    text = "\n".join([*lines[:50], "new", *lines[50:]])
    [found] = differences("text: |\n  " + "\n  ".join(lines), text)
    assert "+ new" in found.message
    assert "line 3\n" not in found.message
