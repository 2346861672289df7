"""Tests that run jobs, on the real engine: what they replace, what they compare, and what they leave."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.client.client import Client
from agent.project.folder import load_folder
from agent.testing.case_files import read_tests
from agent.testing.comparison import OPERATORS
from agent.testing.expected_values import OF_INSTANCE, OF_RUN, OF_TEST
from agent.testing.sandbox import NotPossible, Sandbox
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.framework.packages import need
from tests.framework.waiting import until
from tests.project.trees import write
from tests.testing.project import make_project, with_items

pytestmark = [pytest.mark.system, pytest.mark.e2e]
SECRET = "with: {secrets: {PASSWORD: open sesame}}"


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    one = AgentProcess(tmp_path_factory.mktemp("agent") / "data", "--executors", "process", "--tests")
    one.start()
    yield one
    one.leave()


@pytest.fixture
def folder(tmp_path: Path, agent: AgentProcess) -> Path:
    """A project whose tests run on one agent for all of this file."""
    make_project(tmp_path)
    (tmp_path / "environments.yaml").write_text(f"test: {{host: '{agent.url}', tests: allowed}}\n")
    return tmp_path


def outcomes(folder: Path, tests: str, *words: str, **how: Any) -> list[dict[str, Any]]:
    make_project(folder, tests)
    done = prime("test", "-o", "json", *words, folder=folder, **how)
    found: list[dict[str, Any]] = done.json()["tests"]
    assert done.code == (1 if {test["state"] for test in found} & {"failed", "error"} else 0), done.err
    return found


def keys(test: dict[str, Any]) -> list[str]:
    return [found["key"] for found in test["differences"]]


def test_what_is_not_named_succeeds_without_doing_anything(folder: Path) -> None:
    test = f"""
- name: a
  job: report
  {SECRET}
  expect: {{/shell: {{state: success, attempts: 1, exit_code: 0, output: null, outputs: null}}}}
"""
    [found] = outcomes(folder, test)
    assert (found["state"], found["differences"], found["engine"]) == ("passed", [], None)


def test_a_secret_that_the_test_does_not_give_is_an_error_with_its_place(folder: Path) -> None:
    [found] = outcomes(folder, "- name: a\n")
    assert found["state"] == "error"
    assert found["reason"].startswith("jobs/orders/job.yaml:8:62: task.config.PASSWORD: ")
    assert "with.secrets" in found["reason"]


def test_an_output_that_the_test_does_not_give_is_an_error(folder: Path) -> None:
    [found] = outcomes(folder, f"- name: a\n  {SECRET}\n")
    assert (found["state"], keys(found)) == ("failed", ["state"])
    assert "load has no output 'rows'" in found["notes"][0]


def test_results_are_given_for_each_attempt_and_read_by_later_instances(folder: Path) -> None:
    test = f"""
- name: a
  {SECRET}
  given:
    /load: [{{exit_code: 3, errors: not yet}}, {{outputs: {{rows: 7}}, output: loaded}}]
    /shell: real
  expect:
    state: success
    /load: {{attempts: 2, output: loaded, errors: null, outputs: {{rows: 7}}}}
    /shell: {{output: 7 rows, config: {{SCRIPT: echo 7 rows}}}}
    order: [/load, /shell]
"""
    make_project(folder, test)
    job = folder / "jobs/orders/job.yaml"
    job.write_text(job.read_text() + "behavior: {retry: {count: 1, delay: 1h}}\n")
    done = prime("test", "-o", "json", folder=folder)
    [found] = done.json()["tests"]
    assert (found["state"], found["differences"], found["engine"]) == ("passed", [], "process"), found


def test_the_local_agent_lets_a_test_see_a_secret_that_its_task_prints(tmp_path: Path) -> None:
    given = "given: {/load: {output: open sesame, outputs: {rows: 7}}}"
    [found] = outcomes(tmp_path, f"- name: a\n  {SECRET}\n  {given}\n  expect: {{/load: {{output: open sesame}}}}\n")
    assert found["state"] == "passed", found


def test_a_real_instance_runs_as_in_production(folder: Path) -> None:
    test = f"""
- name: a
  {SECRET}
  given: {{/load: real, /shell: {{}}}}
  expect:
    /load: {{output: "select * from toy://sales.orders where day = '2026-03-01'", config: {{PASSWORD: '***'}}}}
"""
    [found] = outcomes(folder, test)
    assert found["state"] == "passed", found


def test_a_failure_shows_what_differs_and_why(folder: Path) -> None:
    test = f"""
- name: a
  {SECRET}
  given: {{/load: {{exit_code: 3, errors: the warehouse said no}}}}
  expect: {{state: success, /shell: upstream_failed}}
"""
    [found] = outcomes(folder, test)
    assert (found["state"], keys(found)) == ("failed", ["state"])
    assert "the warehouse said no" in "".join(found["notes"])


def test_a_pipeline_waits_for_its_jobs_and_http_dependencies(folder: Path) -> None:
    tests = f"""
- name: met
  job: report
  scope: upstream
  {SECRET}
  given: {{orders/load: {{outputs: {{rows: 1}}}}}}
  expect: {{state: success, orders: success, order: [orders, report], awaits: {{orders: 2026-03-02T02:00:00Z}}}}
- name: not met
  job: report
  scope: upstream
  {SECRET}
  given: {{orders/load: {{outputs: {{rows: 1}}}}, http:rates: fails}}
  expect: {{state: failed, report: upstream_failed}}
"""
    found = outcomes(folder, tests)
    assert [(test["state"], test["differences"], test["notes"]) for test in found] == [("passed", [], [])] * 2


def test_a_test_that_takes_too_long_says_what_it_waits_for(folder: Path) -> None:
    test = f"- name: a\n  timeout: 1s\n  {SECRET}\n  given: {{/load: {{takes: 1m}}}}\n"
    begin_s = time.monotonic()
    [found] = outcomes(folder, test)
    assert (found["state"], "load" in found["reason"]) == ("failed", True), found
    assert time.monotonic() - begin_s < 30


def test_notifications_are_kept_instead_of_sent(folder: Path) -> None:
    test = f"""
- name: a
  job: report
  {SECRET}
  given: {{/shell: {{exit_code: 1}}}}
  expect: {{state: failed, notifications: [{{event: failure, endpoint: {{has: alerts}}}}]}}
"""
    make_project(folder, test)
    job = folder / "jobs/report/job.yaml"
    job.write_text(job.read_text() + "behavior: {notify: [{on: failure, channels: ['slack://#alerts']}]}\n")
    done = prime("test", "-o", "json", folder=folder)
    assert done.json()["passed"] == 1, done.out


def test_only_a_condition_that_names_the_problem_event_sees_it(tmp_path: Path) -> None:
    cases = [  # the job, the exit code of its task, the expected notifications, and whether the test passes
        ("daily", 1, "{has: {event: problem, endpoint: {has: oncall}}}", True),
        ("daily", 1, "{has: {event: problem, endpoint: {has: alerts}}}", False),
        ("daily", 1, "{has: failure, lacks: {event: problem}}", False),
        ("daily", 1, "{has: failure, lacks: [success, problem]}", False),
        ("daily", 1, "{has: [problem, failure], lacks: oncall}", True),
        ("daily", 1, "[{event: failure}]", True),
        ("daily", 0, "{lacks: {event: problem}}", True),
        ("manual", 1, "{has: failure, lacks: {event: problem}}", True),
    ]
    notify = "[{on: failure, channels: ['slack://#alerts']}, {on: problem, channels: ['slack://#oncall']}]"
    common = f"version: 3\nowner: me\ntask: {{name: shell, config: {{SCRIPT: ls}}}}\nbehavior: {{notify: {notify}}}\n"
    for name, schedule in (("daily", "schedule: {start_date: 2026-01-01, interval: 0 2 * * *}"), ("manual", "")):
        (tmp_path / "jobs" / name).mkdir(parents=True)
        (tmp_path / "jobs" / name / "job.yaml").write_text(f"name: {name}\n{common}{schedule}")
    (tmp_path / "optimus.yaml").write_text("project: {name: shop}\nnamespaces: [{name: a, job: {path: jobs}}]")
    tests = "".join(
        f"- {{name: t{n}, job: {job}, given: {{/shell: {{exit_code: {code}}}}}, expect: {{notifications: {value}}}}}\n"
        for n, (job, code, value, _passes) in enumerate(cases)
    )
    (tmp_path / "jobs/a.test.yaml").write_text(f"version: 1\nat: 2026-03-02T02:00:00Z\ntests:\n{tests}")
    states = {test["name"]: test["state"] for test in prime("test", "-o", "json", folder=tmp_path).json()["tests"]}
    assert states == {f"t{n}": "passed" if case[-1] else "failed" for n, case in enumerate(cases)}


def test_a_job_that_the_agent_cannot_run_is_an_error_and_no_failure(folder: Path) -> None:
    test = f"- name: a\n  job: report\n  {SECRET}\n  given: {{/shell: real}}\n"
    make_project(folder, test)
    job = folder / "jobs/report/job.yaml"
    job.write_text(job.read_text().replace("name: shell", "name: shell, executor: docker"))
    done = prime("test", "-o", "json", folder=folder)
    assert (done.code, done.json()["errors"]) == (1, 1), done.out


def test_the_folder_of_the_test_is_known_in_given_outputs(folder: Path) -> None:
    rows = "outputs: {rows: 1, paths: ['{{ .test.dir }}/a']}"
    [found] = outcomes(
        folder, f"- {{name: a, {SECRET}, given: {{/load: {{{rows}}}}}, expect: {{/load: {{{rows}}}}}}}\n"
    )
    assert (found["state"], found["differences"]) == ("passed", [])


def test_a_breakdown_is_not_the_failure_that_a_test_expects(folder: Path) -> None:
    tests = {"any": "expect: failed", "named": "expect: {state: failed, reason: queue_timeout}"}
    write_tests(folder, tests, "given: {/load: real}")
    append_to_job(folder, "behavior: {queue_timeout: 1s}\nmetadata: {scheduler: {constraints: {place: moon}}}\n")
    assert results(folder) == {"any": ("error", []), "named": ("passed", [])}


def test_a_secret_from_the_environment_is_used_and_never_shown(folder: Path) -> None:
    test = """
- name: a
  with: {secrets: {PASSWORD: {env: SHOP_PASSWORD}}}
  given: {/load: real}
  expect: {/load: {output: x}}
"""
    make_project(folder, test)
    plugin = folder / "plugins/load.yaml"
    plugin.write_text(plugin.read_text().replace("cat ", 'echo "as $PASSWORD"; cat '))
    for env, state in (({"SHOP_PASSWORD": "open sesame"}, "failed"), ({}, "error")):
        done = prime("test", "-o", "json", folder=folder, env=env)
        [found] = done.json()["tests"]
        assert (found["state"], "open sesame" in done.out) == (state, False), found


def test_nothing_is_left_of_a_test(folder: Path, agent: AgentProcess) -> None:
    outcomes(folder, f"- name: a\n  {SECRET}\n")
    projects = agent.client().get("/api/v1/projects")["projects"]
    assert [project["name"] for project in projects if project["name"].startswith("shop.")] == []


def test_an_agent_that_allows_no_tests_refuses_them(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    agent = AgentProcess(tmp_path_factory.mktemp("strict") / "data", "--executors", "process")
    agent.start()
    try:
        make_project(tmp_path, f"- name: a\n  {SECRET}\n")
        (tmp_path / "environments.yaml").write_text(f"test: {{host: '{agent.url}', tests: allowed}}\n")
        done = prime("test", folder=tmp_path)
        assert (done.code, "tests_not_allowed" in done.err) == (4, True), done.err
    finally:
        agent.leave()


# -- no test passes by accident ----------------------------------------------------------------------------------------

RIGHT_AND_WRONG = {
    "state": ("failed", "success"),
    "reason": ("exit_code", "timeout"),
    "window": ("{start: 2026-03-01}", "{start: 2026-03-02}"),
    "ticks": ("2026-03-02T02:00:00Z", "2026-03-03T02:00:00Z"),
    "awaits": ("null", "{report: 2026-03-02}"),
    "sources": ("null", "[toy://raw]"),
    "destination": ("toy://sales.orders", "toy://raw.orders"),
    "problems": ("null", "{has: secret}"),
    "order": ("[/load, /shell]", "[/shell, /load]"),
    "notifications": ("{has: {event: failure}}", "{has: {event: success}}"),
    "file:out": ("done", "undone"),
    "orders.state": ("failed", "success"),
    "orders.reason": ("exit_code", "null"),
    "/load.state": ("success", "skipped"),
    "/load.reason": ("null", "oom"),
    "/load.exit_code": ("0", "1.."),
    "/load.attempts": ("1", "2"),
    "/load.outputs": (f"{{id: {10**30 + 1}}}", f"{{id: {10**30}}}"),
    "/load.output": ("{has: loaded}", "{has: lost}"),
    "/load.errors": ("{lacks: fatal}", "{lacks: slow}"),
    "/load.artifacts": ("{lacks: report.txt}", "[report.txt]"),
    "/load.config": ("{TABLE: {text: ' sales.orders'}}", "{TABLE: {text: orders}}"),
    "/load.assets": ("{query.sql: {has: select}}", "{query.sql: null}"),
}
"""A value that holds and one that does not, for each key of `expect`."""


def results(folder: Path) -> dict[str, tuple[str, list[str]]]:
    """Return the state and the keys of the differences of all tests, by name."""
    tests = prime("test", "-o", "json", folder=folder).json()["tests"]
    return {test["name"]: (test["state"], keys(test)) for test in tests}


def write_tests(folder: Path, tests: dict[str, str], defaults: str = "") -> None:
    lines = "".join(f"- {{name: {name}, {text}}}\n" for name, text in tests.items())
    make_project(folder, f"{lines}{SECRET}\n{defaults}\n")


def append_to_job(folder: Path, text: str) -> None:
    with (folder / "jobs/orders/job.yaml").open("a") as file:
        file.write(text)


def test_each_key_and_each_operator_has_a_wrong_value_here() -> None:
    named = {*OF_TEST, *(f"orders.{key}" for key in OF_RUN), *(f"/load.{key}" for key in OF_INSTANCE), "file:out"}
    assert {*RIGHT_AND_WRONG, "new_state"} == named  # that key needs a successful run, and has its own test
    assert [
        name for name in OPERATORS if not any(f"{{{name}: " in wrong for _, wrong in RIGHT_AND_WRONG.values())
    ] == []


def test_each_key_and_each_operator_fails_for_a_wrong_value(folder: Path) -> None:
    def expect(side: int) -> str:
        found: dict[str, list[str]] = {"": [], "orders": [], "/load": []}
        for path, values in RIGHT_AND_WRONG.items():
            subject, _dot, key = path.rpartition(".")
            found[subject].append(f"'{key}': {values[side]}")
        own = found.pop("") + [f"{subject}: {{{', '.join(parts)}}}" for subject, parts in found.items()]
        return f"expect: {{{', '.join(own)}}}"

    load = f"{{output: loaded, errors: slow, outputs: {{rows: 1, id: {10**30 + 1}}}, files: {{out: done}}, takes: 5ms}}"
    write_tests(folder, {"right": expect(0), "wrong": expect(1)}, f"given: {{/load: {load}, /shell: {{exit_code: 3}}}}")
    append_to_job(folder, "behavior: {notify: [{on: failure, channels: ['slack://#alerts']}]}\n")
    found = results(folder)
    state, different = found["wrong"]
    assert (found["right"], state) == (("passed", []), "failed")
    assert [path for path in RIGHT_AND_WRONG if not any(key.startswith(path) for key in different)] == []


def test_the_new_state_is_that_of_the_run(folder: Path) -> None:
    tests = {name: f"expect: {{new_state: {{last: {last}}}}}" for name, last in (("right", 7), ("wrong", 0))}
    write_tests(folder, tests, "given: {/load: {outputs: {rows: 1, _state: {last: 7}}}}")
    append_to_job(folder, "state: {last: 0}\n")
    assert results(folder) == {"right": ("passed", []), "wrong": ("failed", ["new_state.last"])}


def test_a_failed_run_fails_a_test_that_expects_no_failure_anywhere(folder: Path) -> None:
    silent = ["/load: {output: loaded}", "/load: {exit_code: 0..3}", "notifications: {lacks: {event: success}}"]
    aware = ["/load: failed", "/shell: upstream_failed", "/load: {exit_code: 3}", "reason: exit_code", "orders: failed"]
    tests = {f"t{number}": f"expect: {{{text}}}" for number, text in enumerate(silent + aware)}
    write_tests(folder, tests, "given: {/load: {output: loaded, exit_code: 3}}")
    assert list(results(folder).values()) == [("failed", ["state"])] * len(silent) + [("passed", [])] * len(aware)


def test_what_is_outside_the_scope_fails_a_test_unless_it_is_a_default(folder: Path) -> None:
    tests = {
        "default": "given: {all: real}",
        "instance": "given: {report/shell: {exit_code: 1}}",
        "request": "given: {http:rates: fails}",
        "expectation": "expect: {report: {reason: null}, report/shell: {output: null}}",
    }
    write_tests(folder, tests, "given: {/load: {outputs: {rows: 1}}, report/shell: {}, http:rates: met}")
    assert results(folder) == {
        "default": ("passed", []),
        "instance": ("failed", ["given.report/shell"]),
        "request": ("failed", ["given.http:rates"]),
        "expectation": ("failed", ["report.reason", "report/shell.output"]),
    }


def test_of_a_refused_job_only_what_needs_no_run_is_compared(folder: Path) -> None:
    make_project(
        folder,
        """
- {name: refused, expect: {problems: {has: PASSWORD}, ticks: 2026-03-02T02:00:00Z}}
- {name: more, expect: {problems: {has: PASSWORD}, ticks: 2026-03-03, /load: {output: x}}}
- {name: unaware, expect: {problems: {lacks: TABLE}}}
""",
    )
    assert results(folder) == {
        "refused": ("passed", []),
        "more": ("failed", ["ticks", "/load.output"]),
        "unaware": ("error", []),
    }


def test_items_are_given_and_expected_one_by_one_or_through_their_task(folder: Path) -> None:
    real, replaced = "{output: {has: sales.de}}", "{output: replaced, outputs: {rows: 9}}"
    tests = {
        "one replaced": f"given: {{/load: real, /shell: real, /load.1: {replaced}}},"
        f" expect: {{/load.0: {real}, /load.1: {replaced},"
        " /shell: {output: de=3 fr=9 rows}, /load: {attempts: 1, exit_code: 0}, order: [/load, /shell]}",
        "one real": f"given: {{/load.0: real}}, expect: {{/load.0: {real}, /load.1: {{output: usual}}}}",
        "one fails": "given: {/load.1: {exit_code: 4}},"
        " expect: {/load: failed, /load.0: success, /load.1: {exit_code: 4}, /load.2: {state: null}}",
        "each": "given: {/load.1: {output: odd, outputs: {rows: 1}}}, expect: {/load: {output: {lacks: odd}}}",
        "beyond": "given: {/load.2: {exit_code: 1}}, expect: {/load.3: {output: null}}",
    }
    write_tests(folder, tests, "given: {/load: {output: usual, outputs: {rows: 3}}}")
    with_items(folder)
    assert results(folder) == {
        "one replaced": ("passed", []),
        "one real": ("passed", []),
        "one fails": ("passed", []),
        "each": ("failed", ["/load.1.output"]),
        "beyond": ("failed", ["given./load.2", "/load.3.output"]),
    }


def test_a_task_with_an_empty_list_has_done_nothing(folder: Path) -> None:
    tests = {"a": "expect: {/load: {state: skipped, attempts: 0}}", "b": "expect: {/load: {output: {lacks: x}}}"}
    write_tests(folder, tests)
    with_items(folder, """'{{ "" }}'""")
    assert results(folder) == {"a": ("passed", []), "b": ("failed", ["/load.output"])}


def test_a_command_that_is_never_met_times_out_after_its_given_results(folder: Path) -> None:
    tests = {
        "fails": "given: {/export: fails}, expect: {state: skipped, /export: {reason: timeout, attempts: 1}}",
        "twice": "given: {/export: [{exit_code: 1}, {exit_code: 2}]}, expect: {/export: {attempts: 2, exit_code: 2}}",
        "late": "given: {/export: [{exit_code: 1}, {}]}, expect: {state: success, /export: {attempts: 2}}",
        "met": "given: {/export: met}",
    }
    write_tests(folder, tests, "given: {/load: {outputs: {rows: 1}}}")
    append_to_job(folder, "dependencies: [{command: {name: export, run: 'false'}, timeout: 6h, on_failure: skip}]\n")
    assert results(folder) == dict.fromkeys(tests, ("passed", []))


class Cluster:
    """A client of a cluster of several agents, where a test has no folder."""

    def post(self, _path: str, _body: object) -> dict[str, Any]:
        return {"project": "shop.t-00000000", "dir": None}

    def delete(self, _path: str) -> None:
        """Accept the end of the test."""


@pytest.mark.parametrize("values", ["variables: {dataset: '{{ .test.dir }}'}", "files: {a: b}"])
def test_without_a_folder_no_task_gets_a_path_in_its_place(tmp_path: Path, values: str) -> None:
    folder = make_project(tmp_path, f"- {{name: a, with: {{{values}}}}}\n")
    suite = read_tests(load_folder(folder))
    with Sandbox(Cluster(), suite.index, suite.cases[0]) as sandbox, pytest.raises(NotPossible):  # type: ignore[arg-type]
        sandbox.apply()


# -- the agent that the command starts ---------------------------------------------------------------------------------


def own_folders(place: Path) -> list[Path]:
    return list(place.glob("prime-test-*"))


def test_files_are_below_a_folder_of_the_test(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", None)
    test = """
- name: a
  with: {secrets: {PASSWORD: x}, files: {in/day: monday}, config: {TABLE: '{{ .test.dir }}'}}
  given: {/load: real, /shell: {files: {out/result: "42"}}}
  expect: {'file:in/copy': monday, 'file:out/result': "42", 'file:gone': null}
"""
    folder = make_project(tmp_path / "project", test)
    plugin = folder / "plugins/load.yaml"
    plugin.write_text(plugin.read_text().replace('cat "$JOB_DIR/in/query.sql"', 'cp "$TABLE/in/day" "$TABLE/in/copy"'))
    [found] = prime("test", "-o", "json", folder=folder).json()["tests"]
    assert (found["state"], found["differences"]) == ("passed", []), found
    assert own_folders(tmp_path) == []


def test_settings_of_other_agents_on_this_host_do_not_count(tmp_path: Path) -> None:
    """Such as those of an image. Its agents belong to a cluster, and report to a database."""
    folder = make_project(tmp_path / "project", f"- name: a\n  job: report\n  {SECRET}\n")
    database = tmp_path / "runs.db"
    done = prime("test", folder=folder, env={"PRIME_DATABASE": f"sqlite:///{database}", "PRIME_SLOTS": "none"})
    assert (done.code, database.exists()) == (0, False), done.err


def test_modules_in_the_project_folder_do_not_replace_those_of_prime(tmp_path: Path) -> None:
    folder = make_project(tmp_path / "project", f"- name: a\n  job: report\n  {SECRET}\n")
    (folder / "executors").mkdir()
    for name in ("agent.py", "transport.py", "executors/__init__.py", "calendar.py"):
        (folder / name).write_text("raise SystemExit(9)\n")
    done = prime("test", folder=folder, is_cold=True)
    assert done.code == 0, done.err


def test_an_agent_that_does_not_start_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    folder = make_project(tmp_path / "project", f"- name: a\n  {SECRET}\n")
    (folder / "environments.yaml").write_text("test: {executor: dokcer}\n")
    done = prime("test", folder=folder)
    assert (done.code, "dokcer" in done.err) == (3, True), done.err
    assert own_folders(tmp_path) == []


def test_nothing_is_left_of_a_command_that_is_killed(tmp_path: Path) -> None:
    need("pgrep", "procps")
    mark = f"sleep 61{os.getpid()}"
    folder = make_project(tmp_path / "project", f"- name: a\n  {SECRET}\n  given: {{/load: real}}\n")
    (folder / "plugins/load.yaml").write_text(f"name: load\nplugintype: task\nexecutor: process\ncommand: {mark}\n")
    command = subprocess.Popen(
        [*PROGRAM, "test"], cwd=folder, env={**os.environ, "TMPDIR": str(tmp_path)}, stdout=subprocess.DEVNULL
    )

    def sleeps() -> bool:
        return subprocess.run(["pgrep", "-f", f"^{mark}"], capture_output=True, check=False).returncode == 0

    until(sleeps)
    command.send_signal(signal.SIGKILL)
    command.wait()
    until(lambda: not sleeps() and own_folders(tmp_path) == [])


def test_a_failed_test_can_be_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    folder = make_project(tmp_path / "project", f"- name: a\n  {SECRET}\n  given: {{/load: {{exit_code: 1}}}}\n")
    done = prime("test", "--keep", folder=folder)
    pid = int(done.err.partition("kill ")[2].partition(" ")[0])
    try:
        url = done.err.partition("--host ")[2].partition(" ")[0]
        [run] = Client([url]).get("/api/v1/runs")["runs"]
        assert (run["job"], run["state"], run["origin"]) == ("orders", "failed", "test")
        assert len(own_folders(tmp_path)) == 1
    finally:
        os.kill(pid, signal.SIGTERM)
    until(lambda: not Path(f"/proc/{pid}").exists())


def test_a_real_task_finds_its_files(folder: Path) -> None:
    write(folder, {"this.yaml": "files: [lib]", "lib/name": "{{ from lib }}"})
    job = "version: 3\nname: reader\nowner: me\ntask: {name: shell, config: {SCRIPT: grep -q from lib/name}}\n"
    test = "version: 1\ntests: [{name: reads, at: 2026-03-02, given: {all: real}, expect: {state: success}}]\n"
    write(folder, {"jobs/reader/job.yaml": job, "jobs/reader/job.test.yaml": test})
    done = prime("test", "reader", folder=folder)
    assert done.code == 0, done.out + done.err
