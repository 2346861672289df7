"""`optimus.yaml` and the file of window presets."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.files.project import (
    DURATIONS,
    KEEP_LOGS,
    NamespaceConfig,
    ProjectConfig,
    WindowPreset,
    parse_presets,
    parse_project,
    project_positions,
    runs_elsewhere,
    seconds_of,
)
from agent.jobspec.jobspec import WindowSpec
from tests.jobspec.problems import gist

DATA = Path(__file__).parents[1] / "data"


def test_a_project_is_read_whole() -> None:
    project, problems = parse_project((DATA / "optimus.yaml").read_text(), "optimus.yaml")
    assert project == ProjectConfig(
        version=1,
        name="sample-project",
        host="localhost:9100",
        log_level="INFO",
        config={"environment": "integration", "storage_path": "gs://${BUCKET}/assets", "executor": "process"},
        variables={"KAFKA_BROKERS": "10.0.0.1:6668"},
        preset_path="presets.yaml",
        namespaces=(
            NamespaceConfig(
                name="playground",
                job_path="./jobs/playground",
                config={"owner": "play"},
                variables={"BUCKET": "scratch"},
            ),
            NamespaceConfig(name="finance", job_path="jobs/finance"),
        ),
        auth={"client_id": "prime", "client_secret": "not-a-real-one"},
    )
    assert [gist(str(problem)) for problem in problems] == [
        "optimus.yaml:10:19: project.config.storage_path",
        "optimus.yaml:20:5: namespaces[0].datastore",
    ]


def test_every_value_has_its_place_whatever_else_is_wrong() -> None:
    text = "project: {name: p}\nnamespaces:\n  - name: a\n    job: {path: here}\n  - {name: [], job: {path: there}}\n"
    positions = project_positions(text, "optimus.yaml")
    assert positions["namespaces[0].job.path"] == ("optimus.yaml", 4, 17)
    assert positions["namespaces[1].job.path"] == ("optimus.yaml", 5, 28)
    assert project_positions("[", "optimus.yaml") == {}


def test_credentials_do_not_show_in_the_repr() -> None:
    project, _ = parse_project((DATA / "optimus.yaml").read_text(), "optimus.yaml")
    assert "not-a-real-one" not in repr(project)


def test_a_project_needs_no_more_than_a_name() -> None:
    project, problems = parse_project("project: {name: p}\nlog: {format: json}\n", "optimus.yaml")
    assert (project, problems) == (ProjectConfig(version=1, name="p"), ())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("version: 1\n", "1:1: project.name: name is missing"),
        ("project: {name: a/b}\n", "1:17: project.name: expected a name of 1 to 220"),
        ("project: {name: p, confg: {}}\n", "1:20: project.confg: unknown key 'confg'; did you mean 'config'?"),
        (
            "project: {name: p, config: {pools: {a: 1}}}\n",
            "1:36: project.config.pools: expected a string, got a mapping",
        ),
        ("project: {name: p}\nnamespaces: [{name: n}]\n", "2:14: namespaces[0].job.path: path is missing"),
        ("project: {name: p}\nnamespaces: [{job: {path: x}}]\n", "2:14: namespaces[0].name: name is missing"),
        (
            "project: {name: p}\nnamespaces: [{name: n, job: {path: x}}, {name: n, job: {path: y}}]\n",
            "2:48: namespaces[1].name: namespace n is defined twice",
        ),
        ("project: {name: p}\nnamespace: []\n", "2:1: namespace: unknown key 'namespace'; did you mean 'namespaces'?"),
        ("project: {name: p}\nlog: {levl: x}\n", "2:7: log.levl: unknown key 'levl'; did you mean 'level'?"),
    ],
)
def test_a_mistake_is_told_with_place_and_key(text: str, message: str) -> None:
    project, problems = parse_project(text, "optimus.yaml")
    assert project is None
    assert len(problems) == 1
    assert problems[0].severity is Severity.ERROR
    assert str(problems[0]).startswith(f"optimus.yaml:{message}")


def test_presets_are_windows_by_name() -> None:
    presets, problems = parse_presets((DATA / "presets.yaml").read_text(), "presets.yaml")
    assert problems == ()
    assert presets == {
        "yesterday": WindowPreset(
            name="yesterday",
            description="The day before the run's",
            window=WindowSpec(size="1d", shift_by="-1d", truncate_to="d", location="Asia/Jakarta"),
        ),
        "last_month": WindowPreset(name="last_month", window=WindowSpec(size="1M", truncate_to="M")),
    }


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("presets: {a: {description: x}}\n", "1:14: presets.a.window: window is missing: a preset must define"),
        ("presets: {a: }\n", "1:10: presets.a.window: window is missing"),
        ("presets: {a: {window: {preset: b}}}\n", "1:23: presets.a.window: a preset cannot refer to another"),
        ("presets: {a: {window: {size: often}}}\n", "1:30: presets.a.window.size: "),
        ("presets: {a: {window: {size: 1d, offset: 1d}}}\n", "1:42: presets.a.window.offset: "),
        ("presets: {a/b: {window: {size: 1d}}}\n", "1:16: presets.a/b: expected a name of 1 to 220"),
        ("presets: {a: {window: {size: 1d}, desc: x}}\n", "1:35: presets.a.desc: unknown key 'desc'; did you mean"),
        ("preset: {}\n", "1:1: preset: unknown key 'preset'; did you mean 'presets'? Known: presets"),
        ("presets: []\n", "1:10: presets: expected a mapping, got a list"),
    ],
)
def test_a_wrong_preset_is_told_with_place_and_key(text: str, message: str) -> None:
    presets, problems = parse_presets(text, "presets.yaml")
    assert presets is None
    assert len(problems) == 1, problems
    assert str(problems[0]).startswith(f"presets.yaml:{message}")


@pytest.mark.parametrize("key", DURATIONS)
@pytest.mark.parametrize("value", ["15", "0", "-1h", ""])
def test_p11_a_setting_that_is_no_duration_is_told_with_its_place(key: str, value: str) -> None:
    text = f"project:\n  name: p\n  config:\n    {key}: '{value}'\n"
    project, problems = parse_project(text, "optimus.yaml")
    assert project is None
    assert [str(one).startswith(f"optimus.yaml:4:{len(key) + 7}: project.config.{key}: ") for one in problems] == [True]


def test_a_time_to_keep_logs_is_read_in_seconds() -> None:
    project, problems = parse_project("project: {name: p, config: {logs.keep: 720h}}\n", "optimus.yaml")
    assert problems == ()
    assert project is not None
    assert seconds_of(project.config, KEEP_LOGS) == 720 * 3600
    assert seconds_of({}, KEEP_LOGS) is None


def test_p11_another_scheduler_is_named_in_the_config_of_the_project_alone() -> None:
    text = "project: {name: p, config: {scheduler: External}}\nnamespaces: [{name: n, job: {path: j}, config: %s}]\n"
    project, problems = parse_project(text % "{}", "optimus.yaml")
    assert project is not None
    assert (problems, runs_elsewhere(project.config), runs_elsewhere({})) == ((), True, False)
    _project, problems = parse_project(text % "{scheduler: external}", "optimus.yaml")
    assert [(one.key, one.severity) for one in problems] == [("namespaces[0].config.scheduler", Severity.WARNING)]
    project, problems = parse_project("project: {name: p, config: {scheduler: airflow}}\n", "optimus.yaml")
    assert (project, [one.key for one in problems]) == (None, ["project.config.scheduler"])


def test_a_reference_to_a_shell_variable_stays_and_is_a_warning() -> None:
    project, problems = parse_project('project: {name: p, variables: {db: "${DB}", price: $5}}', "optimus.yaml")
    assert project is not None
    assert project.variables["db"] == "${DB}"
    assert [(problem.key, str(problem.severity)) for problem in problems] == [("project.variables.db", "warning")]


@pytest.mark.parametrize(
    ("keys", "entries"),
    [
        ("dags: ./dags/, requirements: dags/r.txt, files: [lib, lib/a]", ("dags", "lib")),
        ("dags: ., requirements: r.txt", (".",)),
        ("dags: ../dags, requirements: r.txt", None),
        ("dags: dags", None),
    ],
)
def test_the_dags_of_a_namespace_get_each_of_its_files_once(keys: str, entries: tuple[str, ...] | None) -> None:
    text = f"project: {{name: p}}\nnamespaces: [{{name: n, airflow: {{{keys}, python: '3.12'}}}}]"
    project, _problems = parse_project(text, "optimus.yaml")
    assert (project and project.namespaces[0].airflow.entries) == entries
    assert project is None or project.namespaces[0].airflow.packages["PYTHON"] == "3.12"
    assert project is None or project.namespaces[0].paths == entries[:1]


@pytest.mark.parametrize(
    ("keys", "keep"),
    [
        ("", None),
        ("keep: []", ()),
        ("keep: [./data/, data/raw, data, database, dags/out]", ("data", "database", "dags/out")),
    ],
)
def test_an_empty_list_of_kept_folders_differs_from_none(keys: str, keep: tuple[str, ...] | None) -> None:
    text = f"project: {{name: p}}\nnamespaces: [{{name: n, airflow: {{dags: dags, requirements: r.txt, {keys}}}}}]"
    project, problems = parse_project(text, "optimus.yaml")
    assert (problems, project.namespaces[0].airflow.keep) == ((), keep)


@pytest.mark.parametrize(
    "keep", ["/opt/airflow/data", "../data", ".", ".cache", "'data/*'", "a", "a/dags", ", ".join("b" * 33)]
)
def test_a_kept_folder_lies_in_the_project_and_does_not_include_its_dags(keep: str) -> None:
    airflow = f"{{dags: a/dags, requirements: r.txt, keep: [{keep}]}}"
    project, problems = parse_project(f"project: {{name: p}}\nnamespaces: [{{name: n, airflow: {airflow}}}]", "o")
    assert (project, [one.key.removesuffix("[0]") for one in problems]) == (None, ["namespaces[0].airflow.keep"])


@pytest.mark.parametrize("key", ["check_passwords", "preset_path", "retry.count", "pool.db", "RETRY.COUNT", "schema"])
def test_a_setting_where_prime_does_not_read_it_is_a_warning(key: str) -> None:
    blocks = f"config: {{{key}: 1}}, variables: {{{key}: 1}}"
    text = f"project: {{name: p, {blocks}}}\nnamespaces: [{{name: n, job: {{path: jobs}}, {blocks}}}]"
    project, problems = parse_project(text, "optimus.yaml")
    assert project is not None
    everywhere = ["project.config", "project.variables", "namespaces[0].config", "namespaces[0].variables"]
    places = {"retry.count": everywhere[1:], "pool.db": everywhere[1:], "schema": []}.get(key, everywhere)
    assert [problem.key for problem in problems] == [f"{place}.{key}" for place in places]


@pytest.mark.parametrize(("value", "keys"), [("true", []), ("false", ["project.check_passwords"])])
def test_the_password_check_cannot_be_turned_off(value: str, keys: list[str]) -> None:
    _project, problems = parse_project(f"project: {{name: shop, check_passwords: {value}}}", "optimus.yaml")
    assert [problem.key for problem in problems] == keys
