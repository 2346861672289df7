"""Tests with `scope: none`: what they compare, without any agent."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.terminal import Answer, prime
from tests.testing.project import make_project, with_items

GIVEN = "with: {secrets: {PASSWORD: open sesame}}"


def outcome(folder: Path, expect: str, more: str = GIVEN, **how: dict[str, str]) -> dict:
    make_project(folder, f"- name: a\n  scope: none\n  {more}\n  expect: {expect}\n")
    done = prime("test", "-o", "json", folder=folder, **how)
    [test] = done.json()["tests"]
    assert done.code == (0 if test["state"] == "passed" else 1), done.err
    return test


@pytest.mark.parametrize(
    "expect",
    [
        "{window: {start: 2026-03-01T00:00:00Z, end: 2026-03-02}}",
        "{ticks: [2026-03-02T02:00:00Z, 2026-03-03T02:00:00Z]}",
        "{destination: toy://sales.orders}",
        "{sources: null}",
        "{problems: null}",
        "{/load: {config: {TABLE: sales.orders, PASSWORD: '***', GONE: null}}}",
        "{/load: {assets: {query.sql: {has: \"day = '2026-03-01'\"}}}}",
        "{/shell: {config: {SCRIPT: 'echo {{ .tasks.load.outputs.rows }} rows'}}}",
    ],
)
def test_what_a_job_gives_for_a_time(tmp_path: Path, expect: str) -> None:
    test = outcome(tmp_path, expect)
    assert (test["state"], test["differences"], test["reason"]) == ("passed", [], None)


def test_a_difference_has_its_place_and_its_key(tmp_path: Path) -> None:
    test = outcome(tmp_path, "{ticks: 2026-03-02T03:00:00Z, /load: {config: {TABLE: raw.orders}}}")
    assert test["state"] == "failed"
    assert [(found["key"], found["line"]) for found in test["differences"]] == [("ticks", 7), ("/load.config.TABLE", 7)]


def test_outputs_that_a_test_gives_are_read_by_later_instances(tmp_path: Path) -> None:
    more = "given: {/load: {outputs: {rows: 7}}}"
    assert outcome(tmp_path, "{/shell: {config: {SCRIPT: echo 7 rows}}}", f"{GIVEN}\n  {more}")["state"] == "passed"


def test_values_of_a_test_are_over_those_of_job_and_project(tmp_path: Path) -> None:
    more = "with: {secrets: {PASSWORD: x}, variables: {dataset: test}, config: {PASSWORD: none}}"
    test = outcome(tmp_path, "{destination: toy://test.orders, /load: {config: {PASSWORD: none}}}", more)
    assert test["state"] == "passed", test


def test_a_secret_that_the_test_does_not_give_is_an_error(tmp_path: Path) -> None:
    test = outcome(tmp_path, "{/load: {config: {TABLE: sales.orders}}}", "skip: null")
    assert test["state"] == "error"
    assert "PASSWORD" in test["reason"]
    assert "with.secrets" in test["reason"]


def test_a_secret_from_the_environment_is_not_needed_to_compile(tmp_path: Path) -> None:
    more = "with: {secrets: {PASSWORD: {env: SHOP_PASSWORD}}}"
    assert outcome(tmp_path, '{/load: {config: {PASSWORD: "***"}}}', more)["state"] == "passed"


def test_the_ticks_of_upstream_jobs_are_known(tmp_path: Path) -> None:
    make_project(tmp_path)
    (tmp_path / "report.test.yaml").write_text(
        "version: 1\ntests:\n- name: a\n  job: report\n  scope: none\n  at: 2026-03-02T03:00:00Z\n"
        "  expect: {awaits: {orders: 2026-03-02T02:00:00Z}}\n"
        "- {name: b, job: report, scope: none, at: 2026-03-02T03:00:00Z, expect: {awaits: null}}\n"
        "- {name: c, job: orders, scope: none, at: 2026-03-02T03:00:00Z, expect: {awaits: null}}\n"
    )
    tests = prime("test", "-o", "json", folder=tmp_path).json()["tests"]
    assert [test["state"] for test in tests] == ["passed", "failed", "passed"]


def test_a_job_with_errors_is_an_error_of_its_tests(tmp_path: Path) -> None:
    make_project(tmp_path, "- {name: a, scope: none, expect: {problems: null}}\n")
    with (tmp_path / "jobs/orders/job.yaml").open("a") as file:
        file.write("widnow: 1\n")
    done = prime("test", folder=tmp_path)
    assert done.code == 1
    assert "widnow" in done.out


@pytest.mark.parametrize(
    ("more", "word"),
    [
        ("expect: {/laod: {config: {A: b}}}", "load"),
        ("expect: {awaits: {order: null}}", "orders"),
        ("with: {params: {dya: x}}", "day"),
        ("with: {variables: {datasets: x}}", "dataset"),
        ("given: {/laod: {outputs: {rows: 1}}}", "load"),
        ("given: {http:rate: met}", "rates"),
    ],
)
def test_names_that_do_not_exist_are_errors_before_anything_is_tested(tmp_path: Path, more: str, word: str) -> None:
    expect = "" if "expect" in more else "\n  expect: {problems: null}"
    make_project(tmp_path, f"- name: a\n  scope: none\n  {more}{expect}\n")
    for words in (("test",), ("job", "validate")):
        done: Answer = prime(*words, folder=tmp_path)
        assert done.code == (2 if words == ("test",) else 1)
        assert "jobs/orders/job.test.yaml:6:" in done.err
        assert f"did you mean '{word}'" in done.err


def test_an_instance_for_one_value_of_a_list_has_its_number(tmp_path: Path) -> None:
    make_project(
        tmp_path,
        f"- name: a\n  scope: none\n  {GIVEN}\n"
        "  expect: {/load.1: {config: {TABLE: sales.fr}}, /load.0: {config: {TABLE: sales.de}}}\n"
        f"- name: b\n  scope: none\n  {GIVEN}\n  expect: {{/load.2: {{config: {{TABLE: x}}}}}}\n",
    )
    with_items(tmp_path)
    one, two = prime("test", "-o", "json", folder=tmp_path).json()["tests"]
    assert (one["state"], two["state"]) == ("passed", "error"), one
    assert "2 `for_each` values" in two["reason"]


@pytest.mark.parametrize(
    ("more", "keys"),
    [
        ("expect: {/load: {config: {TABLE: {has: sales}}}}", []),
        ("expect: {/load: {config: {TABLE: {lacks: fr}}}}", ["/load.1.config.TABLE"]),
        ("expect: {/load: {config: {TABLE: {has: '{{ .item }}'}}}}", []),
        (
            "given: {/load: {outputs: {rows: 1}}, /load.1: {outputs: {rows: 2}}}\n"
            "  expect: {/shell: {config: {SCRIPT: echo de=1 fr=2 rows}}}",
            [],
        ),
        ("given: {/load.2: {}}\n  expect: {problems: null}", ["given./load.2"]),
        (
            "given: {report/shell: {}, http:rates: met}\n  expect: {problems: null}",
            ["given.report/shell", "given.http:rates"],
        ),
        ("expect: {report/shell: {config: {SCRIPT: {has: echo}}}}", ["report/shell.config"]),
    ],
)
def test_all_that_a_test_names_is_used_also_of_items(tmp_path: Path, more: str, keys: list[str]) -> None:
    with_items(make_project(tmp_path, f"- name: a\n  scope: none\n  {GIVEN}\n  {more}\n"))
    [test] = prime("test", "-o", "json", folder=tmp_path).json()["tests"]
    assert (test["state"], [found["key"] for found in test["differences"]]) == ("failed" if keys else "passed", keys)


def test_an_item_that_cannot_be_rendered_is_a_problem(tmp_path: Path) -> None:
    with_items(make_project(tmp_path, f"- name: a\n  scope: none\n  {GIVEN}\n  expect: {{problems: null}}\n"))
    (tmp_path / "jobs/orders/assets/query.sql").write_text("{{ .item.name }}")
    assert prime("test", "-o", "json", folder=tmp_path).json()["failed"] == 1


@pytest.mark.parametrize("given", ["/load: fails", "/load.0: met", "/load.01: {}", "/shell.0: {}"])
def test_a_given_that_no_instance_can_have_is_an_error_of_the_file(tmp_path: Path, given: str) -> None:
    with_items(make_project(tmp_path, f"- {{name: a, given: {{{given}}}}}\n"))
    [error] = prime("job", "validate", "jobs/orders/job.test.yaml", "-o", "json", folder=tmp_path).json()["errors"]
    assert error["key"] == f"tests[0].given.{given.partition(':')[0]}"


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ('{"version": 3, "name": "my orders!", "owner": "me", "task": {"name": "shell"}}', "job.yaml:1:24: name: "),
        ('{"version": 3, "name": "orders"', "jobs/orders/job.yaml:2:1"),
        ("{version: 3, name: report, owner: me, task: {name: shell}}", "jobs/report/job.yaml"),
    ],
)
def test_a_job_without_a_usable_name_is_reported_with_its_own_error(tmp_path: Path, text: str, place: str) -> None:
    make_project(tmp_path, "- {name: a}\n")
    (tmp_path / "jobs/orders/job.yaml").write_text(text)
    done = prime("test", folder=tmp_path)
    assert (done.code, place in done.err) == (2, True), done.err


@pytest.mark.parametrize(
    ("at", "ticks"), [("0002-01-01T00:00:00Z", "2026-01-02T02:00:00Z"), ("9998-12-31T23:59:59Z", "null")]
)
def test_the_first_and_the_last_year_can_be_tested(tmp_path: Path, at: str, ticks: str) -> None:
    test = outcome(tmp_path, f"{{ticks: {ticks}}}", f"at: {at}")
    assert (test["state"], test["differences"]) == ("passed", []), test
