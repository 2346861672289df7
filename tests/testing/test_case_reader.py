"""Test files: what they can say, and that a mistake is found with its place before anything runs."""

from __future__ import annotations

import pytest

from agent.jobspec.errors import has_errors
from agent.testing.case import Address, Result, Scope, World
from agent.testing.case_reader import parse_cases

JOBS = frozenset({"sales.orders", "rates"})
AT = "2026-03-02T02:00:00Z"


def read(tests: str, top: str = f"at: {AT}") -> tuple[list, list]:
    return parse_cases(f"version: 1\n{top}\ntests:\n{tests}", "job.test.yaml", JOBS, "sales.orders")


def test_a_test_has_the_defaults_of_its_file_and_its_own_values_win() -> None:
    top = f"at: {AT}\nwith: {{secrets: {{A: a, B: b}}}}\ngiven: {{all: real}}\nexpect: {{/sql: {{attempts: 1}}}}"
    [one, two], problems = read(
        "- {name: one}\n- {name: two, at: 2026-03-03, with: {secrets: {B: own}}, given: {/sql: {exit_code: 1}},"
        " expect: failed}\n",
        top,
    )
    assert problems == []
    assert (one.job, one.scope, one.at.isoformat()) == ("sales.orders", Scope.JOB, "2026-03-02T02:00:00+00:00")
    assert two.at.isoformat() == "2026-03-03T00:00:00+00:00"
    assert two.with_.secrets == {"A": "a", "B": "own"}
    assert two.given == {Address(""): World.REAL, Address("sales.orders", "sql"): (Result(exit_code=1),)}
    assert [(expected.label, expected.key) for expected in two.expect] == [
        ("/sql attempts", "attempts"),
        ("state", "state"),
    ]


def test_a_result_can_differ_from_attempt_to_attempt() -> None:
    [case], problems = read("- {name: a, given: {/sql: [{exit_code: 1}, {outputs: {rows: 7, ok: true}, takes: 2s}]}}\n")
    assert problems == []
    [results] = case.given.values()
    assert results == (Result(exit_code=1), Result(outputs={"rows": 7, "ok": True}, takes_s=2))


@pytest.mark.parametrize(
    ("test", "wrong", "word"),
    [
        ("{name: a, sope: none}", "sope", "scope"),
        ("{name: a, scope: nown}", "nown", "none"),
        ("{name: a, at: soon}", "soon", "2026-03-01T02:00:00Z"),
        ("{name: a, at: yesterday}", "yesterday", "command line"),
        ("{name: a, job: sales.order}", "sales.order", "sales.orders"),
        ("{name: a, expect: sucess}", "sucess", "success"),
        ("{name: a, expect: {}}", "{}", "checks nothing"),
        ("{name: a, expect: {/sql: {}}}", "/sql", "checks nothing"),
        ("{name: a, expect: {/sql: {outputs: {}}}}", "{}", "checks nothing"),
        ("{name: a, expect: {/sql: {exitcode: 1}}}", "exitcode", "exit_code"),
        ("{name: a, expect: {/sql: {exit_code: one}}}", "one", "1..3"),
        ("{name: a, expect: {rate: success}}", "rate", "rates"),
        ("{name: a, expect: {widnow: {}}}", "widnow", "window"),
        ("{name: a, expect: {window: {begin: 2026-01-01}}}", "begin", "start"),
        ("{name: a, expect: {/sql: {output: {haz: x}}}}", "haz", "has"),
        ("{name: a, expect: {'file:../x': y}}", "{name", ".."),
        ("{name: a, scope: none}", "{name", "checks nothing"),
        ("{name: a, scope: none, expect: {state: success}}", "state", "scope: none"),
        ("{name: a, scope: none, expect: {'file:a': x}}", "x}}", "scope: none"),
        ("{name: a, given: {/sql: reel}}", "reel", "real"),
        ("{name: a, given: {rates: fails}}", "fails", "HTTP"),
        ("{name: a, at: 0001-01-01T00:00:00Z}", "0001", "9998"),
        ("{name: a, at: 9999-12-31T23:59:59Z}", "9999", "9998"),
        ("{name: a, expect: {order: []}}", "[]", "checks nothing"),
        ("{name: a, expect: {order: [{has: sql}]}}", "{has", "address"),
        ("{name: a, expect: {notifications: [{}]}}", "{}", "checks nothing"),
        ("{name: a, expect: {notifications: {lacks: {evnt: failure}}}}", "evnt", "event"),
        ("{name: a, expect: {notifications: {lacks: {event: failur}}}}", "failur", "failure"),
        ("{name: a, given: {rates: {exit_code: 1}}}", "{exit", "JOB/INSTANCE"),
        ("{name: a, given: {/sql: {exit_code: 256}}}", "256", "255"),
        ("{name: a, given: {/sql: {files: {/etc/x: y}}}}", "{/etc", "outside"),
        ("{name: a, with: {secrets: {A: {evn: B}}}}", "evn", "env"),
        ("{name: a, timeout: 5}", "5}", "unit"),
        ("{expect: success}", "{expect", "name"),
    ],
)
def test_a_mistake_is_an_error_with_its_place_and_what_is_right(test: str, wrong: str, word: str) -> None:
    _cases, problems = read(f"- {test}\n")
    assert has_errors(problems)
    places = {(problem.line, problem.column) for problem in problems}
    assert (4, f"- {test}".index(wrong) + 1) in places, problems
    assert any(word in problem.message for problem in problems), problems


def test_names_are_unique_in_a_file() -> None:
    _cases, [problem] = read("- {name: a}\n- {name: a}\n")
    assert problem.line == 5
    assert "line 4" in problem.message


def test_a_mistake_in_the_defaults_is_reported_once() -> None:
    _cases, problems = read("- {name: a}\n- {name: b}\n- {name: c}\n", f"at: {AT}\nwith: {{secretz: {{}}}}")
    assert [(problem.line, problem.column) for problem in problems] == [(3, 8)]


@pytest.mark.parametrize("text", ["", "[]", "version: 2\ntests: [{name: a}]", "version: 1", "version: 1\ntests: []"])
def test_a_file_without_tests_is_an_error(text: str) -> None:
    _cases, problems = parse_cases(text, "job.test.yaml", JOBS, "sales.orders")
    assert has_errors(problems)


@pytest.mark.parametrize("expected", ["{lacks: {event: stale}}", "{has: [failure, doubtful]}", "[{event: doubtful}]"])
def test_an_event_that_tests_never_see_gives_a_warning(expected: str) -> None:
    cases, problems = read(f"- {{name: a, expect: {{notifications: {expected}}}}}")
    assert (len(cases), len(problems), has_errors(problems)) == (1, 1, False)
