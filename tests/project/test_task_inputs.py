"""What `validate` reports about files that do not reach the tasks `python`, `sql` and `dbt`."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from agent.jobspec.errors import Problem, Severity
from agent.plugins import shipped, shipped_files
from agent.project.checks.offline_checks import validate
from agent.project.checks.package_files import package_warnings
from agent.project.folder import load_folder
from prime._contract import CALL
from tests.project.trees import write

PROJECT = "version: 1\nproject: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
FILE = "task.config.FILE"
REQUIREMENTS = "task.config.REQUIREMENTS"
UV_PROJECT = "files: [pyproject.toml, ./main.py], task: {name: python, config: {REQUIREMENTS: pyproject.toml}}"


def problems_of(root: Path, job: str, paths: str) -> list[Problem]:
    text = f"{{version: 3, name: load, owner: me, {job}}}"
    write(root, {"optimus.yaml": PROJECT, "jobs/a/job.yaml": text, **dict.fromkeys(paths.split(), "select")})
    return validate(load_folder(root)).problems


@pytest.mark.parametrize(
    ("job", "paths", "key", "hint"),
    [
        ("task: {name: python}", "jobs/a/main.py", FILE, " ./main.py "),
        ("allow: [unsent_file], task: {name: python, config: {FILE: lib/a.py}}", "lib/a.py", FILE, "add lib/a.py "),
        ("files: [./], task: {name: python, config: {FILE: laod.py}}", "jobs/a/load.py", FILE, "'load.py'"),
        ("task: {name: python, config: {REQUIREMENTS: r}}", "jobs/a/assets/main.py", "task.config.REQUIREMENTS", ""),
        ("task: {name: sql}", "jobs/a/query.sql", FILE, "assets/"),
        ("task: {name: dbt, config: {DIR: models}}", "models/dbt_project.yml", "task.config.DIR", "add models "),
        ("task: {name: dbt}", "", "task.config.DIR", "`files`"),
        ("task: {name: shell, config: {SCRIPT: x}}, hooks: [{name: python}]", "", "hooks[0].config.FILE", "main.py"),
        ("task: {name: python, config: {FILE: -m etl.load}}", "src/etl/load.py", FILE, "add src/etl "),
        ("files: [./main.py], task: {name: python}", "jobs/a/main.py jobs/a/main.py.lock", FILE, "main.py.lock"),
        ("files: [./main.py], task: {name: python}", "jobs/a/main.py jobs/a/uv.toml", FILE, "uv.toml"),
        (UV_PROJECT.replace("pyproject.toml", "Pipfile.lock"), "jobs/a/main.py Pipfile.lock", REQUIREMENTS, "pipenv"),
        (UV_PROJECT.replace("pyproject.toml", "poetry.lock"), "jobs/a/main.py poetry.lock", REQUIREMENTS, "export"),
        (UV_PROJECT, "jobs/a/main.py pyproject.toml uv.lock", REQUIREMENTS, "uv.lock"),
        (UV_PROJECT, "jobs/a/main.py pyproject.toml poetry.lock", REQUIREMENTS, "poetry.lock"),
        (
            "files: [m/dbt_project.yml], task: {name: dbt}",
            "m/dbt_project.yml m/package-lock.yml",
            "task.config.DIR",
            "lock",
        ),
    ],
)
def test_a_file_that_does_not_arrive_is_a_warning(tmp_path: Path, job: str, paths: str, key: str, hint: str) -> None:
    (problem,) = problems_of(tmp_path, job, paths)
    assert (problem.key, problem.severity) == (key, Severity.WARNING)
    assert hint in problem.message


def test_checks_outside_the_assets_reject_the_job(tmp_path: Path) -> None:
    (problem,) = problems_of(tmp_path, "task: {name: sql, config: {QUERY: select 1}}", "jobs/a/checks/a.sql")
    assert (problem.key, problem.severity, problem.check) == ("task.name", Severity.ERROR, "ignored_setting")


@pytest.mark.parametrize(
    ("job", "paths"),
    [
        ("files: [lib], task: {name: python, config: {FILE: ./lib/a.py}}", "lib/a.py"),
        ("task: {name: python, config: {FILE: /opt/a.py, REQUIREMENTS: r, INSTALL: false}}", ""),
        ("task: {name: python, config: {FILE: '{{ .START_DATE }}.py'}}", ""),
        ("files: [./checks], task: {name: sql}", "jobs/a/assets/query.sql jobs/a/checks/a.sql"),
        ("files: [models], task: {name: dbt}", "models/dbt_project.yml"),
        ("files: [.], task: {name: dbt}", "dbt_project.yml"),
        ("files: [./], task: {name: python}", "jobs/a/main.py jobs/a/main.py.lock jobs/a/uv.toml"),
        ("files: [./main.py], task: {name: python, config: {INSTALL: false}}", "jobs/a/main.py jobs/a/main.py.lock"),
        ("files: [src], task: {name: python, config: {FILE: -m etl.load}}", "src/etl/load.py"),
        ("task: {name: python, config: {FILE: -m installed}}", ""),
    ],
)
def test_a_file_that_arrives_or_is_known_only_in_a_run_is_no_warning(tmp_path: Path, job: str, paths: str) -> None:
    assert problems_of(tmp_path, job, paths) == []


def test_dbt_packages_that_are_older_than_the_lock_file_are_a_warning(tmp_path: Path) -> None:
    job, paths = "files: [m], task: {name: dbt}", "m/dbt_project.yml m/package-lock.yml m/dbt_packages/a/a.sql"
    assert problems_of(tmp_path, job, paths) == []
    os.utime(tmp_path / "m/dbt_packages", (1, 1))
    (problem,) = problems_of(tmp_path, job, paths)
    assert (problem.severity, "dbt deps" in problem.message) == (Severity.WARNING, True)


@pytest.mark.parametrize(("entry", "path", "meant"), [("main.py", "jobs/a/main.py", "./main.py"), ("./x", "x", "x")])
def test_an_entry_with_the_wrong_start_gets_the_right_one(tmp_path: Path, entry: str, path: str, meant: str) -> None:
    (problem,) = problems_of(tmp_path, f"files: [{entry}], task: {{name: python}}", path)
    assert (problem.key, repr(meant) in problem.message) == ("files", True)


def test_a_copy_of_a_plugin_is_checked_with_its_own_defaults(tmp_path: Path) -> None:
    text = shipped_files()["python"].read_text().replace("name: python", "name: script").replace("main.py", "run.py")
    programs = {f"plugins/script/{path}": "" for path in shipped()["python"].programs}
    write(tmp_path, {"plugins/optimus-plugin-script.yaml": text, **programs})
    (problem,) = problems_of(tmp_path, "task: {name: script}", "jobs/a/run.py")
    assert (problem.key, " ./run.py " in problem.message) == (FILE, True)


CUSTOM = "destination=dlt.destination(print)).run([], incremental=dlt.sources.incremental('id')"
LOADS = """import prime

def pipeline():
    import dlt
    return dlt.pipeline("shop"{more})

@prime.job({keys})
def orders(): pipeline().run([])

@prime.job(needs=[orders], for_each={items})
def report(orders, item): return orders
"""


@pytest.mark.parametrize(
    ("keys", "more", "items", "named"),
    [
        ("", "", "{1}", [".dlt/config.toml", "allow: dlt_folder", "sorted"]),
        ("files=['.dlt/config.toml'], behavior={'max_active_runs': 1}", "", "[1]", []),
        ("files=['.dlt']", ", pipelines_dir='.tmp/dlt'", "[1]", []),
        ("files=['.dlt']", f", pipelines_dir='.tmp/dlt', {CUSTOM}", "[1]", ["allow: dlt_cursor"]),
        ("files=['.dlt'], allow=['dlt_folder']", "", "[1]", []),
        ("files=['.dlt'], behavior={'overlap': 'skip'}", "", "[1]", []),
        ("files=['.dlt']", f", pipelines_dir='/srv/dlt', {CUSTOM}", "[1]", []),
    ],
)
def test_only_the_job_with_dlt_or_a_set_has_problems(
    tmp_path: Path, keys: str, more: str, items: str, named: list[str]
) -> None:
    jobs = LOADS.format(keys=keys, more=more, items=items)
    write(tmp_path, {"optimus.yaml": PROJECT, "jobs/jobs.py": jobs, ".dlt/config.toml": ""})
    problems = validate(load_folder(tmp_path)).problems
    assert len(problems) == len(named), problems
    assert all((problem.severity is Severity.ERROR) == ("allow: dlt_" in problem.message) for problem in problems)
    assert all(any(word in problem.message for problem in problems) for word in named)


@pytest.mark.parametrize(
    ("config", "script", "warns"),
    [
        ("", "import requests", True),
        ("FILE: -m main", "", True),
        ("", "# /// script\n# dependencies = []\n# ///", False),
        ("REQUIREMENTS: r.txt", "", False),
        ("REQUIREMENTS: ''", "", False),
        ("PACKAGES: requests", "", False),
        ("INSTALL: false", "", False),
    ],
)
def test_a_script_is_told_that_it_lacks_the_packages_of_functions(
    tmp_path: Path, config: str, script: str, warns: bool
) -> None:
    task = f"{{name: python, config: {{{config}}}}}"
    job = f"{{version: 3, name: load, owner: me, files: [./main.py, r.txt], task: {task}}}"
    project = PROJECT.replace("path: jobs", "path: jobs, requirements: r.txt")
    write(tmp_path, {"optimus.yaml": project, "jobs/a/job.yaml": job, "jobs/a/main.py": script, "r.txt": ""})
    found = [(one.severity, "REQUIREMENTS" in one.message) for one in validate(load_folder(tmp_path)).problems]
    assert found == ([(Severity.WARNING, True)] if warns else [])


def test_a_function_in_a_poetry_project_is_told_to_name_the_lock_file(tmp_path: Path) -> None:
    write(tmp_path, {"pyproject.toml": "[project]", "poetry.lock": ""})
    config = {"REQUIREMENTS": "pyproject.toml", CALL: "{}"}
    ((_key, message),) = package_warnings("python", config, {"pyproject.toml": tmp_path})
    assert "job.requirements" in message
