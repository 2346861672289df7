"""A new project folder is right from the start."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from agent.cli.commands.schema import kind_of
from agent.cli.project.init_jobs import DBT_PACKAGES
from agent.plugins.programs.uv_settings import with_pip_settings
from agent.project.folder import load_folder
from tests.cli.project import PLUGIN
from tests.cli.terminal import prime
from tests.plugins.real_packages import CACHE, DBT_DUCKDB

pytestmark = pytest.mark.system


@pytest.mark.e2e
@pytest.mark.timeout(600)  # the first run installs dbt
def test_a_new_project_is_valid_and_its_tests_pass(tmp_path: Path) -> None:
    assert DBT_PACKAGES == DBT_DUCKDB, "all tests share one installation"
    assert prime("init", "my shop", "--with", "python,sql", "--with", "dbt", folder=tmp_path).code == 0
    folder = tmp_path / "my shop"
    validated = prime("job", "validate", "-o", "json", folder=folder)
    assert (validated.code, validated.json()) == (0, {"jobs": 3, "tests": 3, "errors": [], "warnings": []})
    tested = prime("test", "-o", "json", folder=folder, env={"PRIME_PYTHON_CACHE": str(CACHE)})
    assert (tested.code, tested.json()["passed"]) == (0, 3), tested.json()


@pytest.mark.e2e
def test_uv_runs_the_unit_tests_of_a_new_project_without_a_package_prime(tmp_path: Path) -> None:
    assert prime("init", "prime", "--with", "python", folder=tmp_path).code == 0
    project, programs = tmp_path / "prime", Path(sys.executable).parent
    variables = {
        name: value for name, value in os.environ.items() if name not in ("VIRTUAL_ENV", "PYTHONPATH", "PYTEST_ADDOPTS")
    }
    variables = with_pip_settings(variables) | {"PATH": f"{programs}:{os.defpath}"}
    command = ["uv", "run", "--python", sys.executable, "pytest"]
    done = subprocess.run(command, cwd=project, env=variables, capture_output=True, text=True, check=False)
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done
    assert 'name = "prime"' not in (project / "uv.lock").read_text()
    assert str(programs.parent) not in (project / "conftest.py").read_text() + (project / "pyproject.toml").read_text()


def test_a_ci_file_is_made_only_where_servers_read_it(tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    assert "no CI file" in prime("init", "below", folder=tmp_path).err
    assert not (tmp_path / "below" / ".github").exists()
    assert prime("init", "--ci", "none", folder=tmp_path).code == 0
    assert not (tmp_path / ".github").exists()


@pytest.mark.parametrize(
    ("commands", "own"),
    [
        ([], []),
        (["init -b master"], []),
        (["init -b trunk"], ["trunk"]),
        (["init -b add-prime", "symbolic-ref refs/remotes/origin/HEAD refs/remotes/origin/prod/v2"], ["prod/v2"]),
    ],
)
def test_the_workflow_deploys_the_default_branch_whatever_its_name(
    tmp_path: Path, commands: list[str], own: list[str]
) -> None:
    for command in commands:
        subprocess.run(["git", "-C", tmp_path, *command.split()], check=True, capture_output=True)
    assert prime("init", folder=tmp_path).code == 0
    workflow = yaml.load((tmp_path / ".github/workflows/prime.yaml").read_text(), yaml.BaseLoader)
    assert workflow["on"]["push"]["branches"] == ["main", "master", *own]
    is_default = "github.ref == format('refs/heads/{0}', github.event.repository.default_branch)"
    assert is_default in workflow["jobs"]["deploy"]["if"].split(" && ")
    assert "github.actor != 'dependabot[bot]'" in workflow["jobs"]["plan"]["if"].split(" && ")


@pytest.mark.parametrize("options", [(), ("--minimal",), ("--with", "sql")])
@pytest.mark.parametrize("name", ["optimus.yaml", "prime.yaml"])
def test_an_existing_project_file_gets_no_rival(tmp_path: Path, name: str, options: tuple[str, ...]) -> None:
    (tmp_path / name).write_text("mine")
    assert prime("init", *options, folder=tmp_path).code != 0
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {name: "mine"}


@pytest.mark.parametrize(
    ("options", "keys"), [((), ["project", "jobs"]), (("--minimal",), ["project"]), (("--with", "python"), ["project"])]
)
def test_the_project_file_has_only_the_name_and_the_jobs(
    tmp_path: Path, options: tuple[str, ...], keys: list[str]
) -> None:
    assert prime("init", "shop", *options, folder=tmp_path).code == 0
    written = yaml.safe_load((tmp_path / "shop/prime.yaml").read_text())
    assert (list(written), written["project"]) == (keys, "shop")
    validated = prime("job", "validate", "-o", "json", folder=tmp_path / "shop").json()
    assert (validated["jobs"], validated["errors"], validated["warnings"]) == (1, [], [])


def test_editors_find_the_schema_of_each_file(tmp_path: Path) -> None:
    assert prime("init", "--with", "python,sql,dbt", folder=tmp_path).code == 0
    files = [path for path in tmp_path.rglob("*.yaml") if ".github" not in path.parts]
    assert len(files) == 7
    for path in files:
        schema = path.parent / path.read_text().partition("\n")[0].partition("$schema=")[2]
        assert schema.read_text() == prime("schema", kind_of(path)).out
    settings = tmp_path / ".vscode/settings.json"
    assert ".schemas/prime.json" in settings.read_text()
    assert all((tmp_path / name).is_file() for name in json.loads(settings.read_text())["yaml.schemas"])
    settings.write_text("// mine")
    (tmp_path / ".schemas/job.json").write_text("old")
    assert "yaml.schemas" in prime("schema", "--save", folder=tmp_path / "jobs").err
    assert (settings.read_text(), (tmp_path / ".schemas/job.json").read_text()) == ("// mine", prime("schema").out)


def test_jobs_are_added_to_an_existing_project_and_replace_nothing(folder: Path) -> None:
    (folder / "jobs").rename(folder / "sales")
    (folder / "optimus.yaml").write_text((folder / "optimus.yaml").read_text().replace("path: jobs", "path: sales"))
    (folder / "sales/hello-python").mkdir()
    (folder / "sales/hello-python/orders_jobs.py").write_text("mine")
    (folder / "plugins/dbt.yaml").write_text(PLUGIN.replace("say", "dbt"))
    assert prime("init", "--with", "sql", folder=folder / "sales/greet").code == 0
    assert prime("job", "validate", "-o", "json", folder=folder).json()["jobs"] == 2
    assert not (folder / "prime.yaml").exists()
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    assert [prime("init", "--with", task, folder=folder).code for task in ("sql", "python", "dbt", "r")] == [2] * 4
    assert {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()} == before


def test_a_folder_of_dags_joins_the_new_project_with_disabled_schedules(tmp_path: Path) -> None:
    for file in ("dags/orders.py", "include/query.sql", "plugins/settings.yaml"):
        (tmp_path / file).parent.mkdir()
        (tmp_path / file).write_text("- text")
    (tmp_path / "requirements.txt").write_text("apache-airflow==2.11.2")
    assert "try: prime job validate" in prime("init", folder=tmp_path).err
    folder = load_folder(tmp_path)
    assert (folder.problems, folder.project.config) == ([], {"scheduler": "external"})
    assert {*folder.project.namespaces[0].airflow.entries} == {"dags", "requirements.txt", "plugins", "include"}
    assert list(yaml.safe_load((tmp_path / "prime.yaml").read_text())) == ["project", "namespaces"]
    assert not (tmp_path / "jobs").exists()
    steps = yaml.safe_load((tmp_path / ".github/workflows/prime.yaml").read_text())["jobs"]["test"]["steps"]
    assert steps[-1] == {"run": "prime job validate --environment production"}  # `prime test` needs a test


def test_a_folder_with_jobs_gets_no_example(tmp_path: Path) -> None:
    (tmp_path / "jobs").mkdir()
    (tmp_path / "jobs/orders_jobs.py").write_text("import prime")
    assert prime("init", "--ci", "gitlab", folder=tmp_path).code == 0
    assert [path.name for path in (tmp_path / "jobs").iterdir()] == ["orders_jobs.py"]
    assert load_folder(tmp_path).project.namespaces[0].job_path == "jobs"
    assert len(yaml.safe_load((tmp_path / ".gitlab-ci.yml").read_text())["test"]["script"]) == 1


def test_the_last_note_is_the_next_command_and_the_ci_file_explains_its_package(tmp_path: Path) -> None:
    _editors, note = prime("init", "shop", folder=tmp_path).err.splitlines()
    assert note.endswith("cd shop && prime test")
    assert "pip wheel" in (tmp_path / "shop/.github/workflows/prime.yaml").read_text().replace("\n  #", "")


def test_a_new_project_gets_rules_for_assistants_unless_it_has_its_own(tmp_path: Path) -> None:
    assert prime("init", str(tmp_path / "new")).code == 0
    assert "Read the window" in (tmp_path / "new/AGENTS.md").read_text()
    assert "PyPI's `prime` is an unrelated project" in (tmp_path / "new/AGENTS.md").read_text()

    (tmp_path / "own").mkdir()
    (tmp_path / "own/AGENTS.md").write_text("Use tabs.\n")
    assert prime("init", str(tmp_path / "own")).code == 0
    assert (tmp_path / "own/AGENTS.md").read_text() == "Use tabs.\n"
