"""Which file makes a folder a project, and how its jobs get their edition."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.jobspec.errors import Problem
from agent.project.folder import load_folder
from agent.project.layout import find_folder
from tests.cli.terminal import UNUSED_URL, prime
from tests.e2e.dags.dag_project import VERSIONS
from tests.plugins.real_packages import CACHE
from tests.project.trees import write

FIRST = 'edition: 2027\nproject: shop\njobs:\n  export:\n    cron: "30 2 * * *"\n    run: |\n      echo é\n      true\n'
OPTIMUS = "project: {name: old}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
JOB = "version: 3\nname: {}\nowner: me\ntask: {{name: shell, config: {{SCRIPT: x}}}}\n"


def editions(root: Path) -> dict[str, str]:
    return {job.file.parsed.job.name: job.file.parsed.job.edition or "" for job in load_folder(root).jobs()}


@pytest.mark.parametrize(
    "text",
    [
        "\ufeff" + FIRST,
        FIRST.replace("\n", "\r\n"),
        f"---\n# the shop\n{FIRST}",
        FIRST.replace("2027", "'2027'  # the newest"),
        "".join(f"  {line}" for line in FIRST.splitlines(keepends=True)),
        json.dumps(
            {"edition": 2027, "project": "shop", "jobs": {"export": {"cron": "30 2 * * *", "run": "echo é\ntrue\n"}}}
        ),
    ],
)
def test_a_file_as_people_save_it_gives_the_same_job(tmp_path: Path, text: str) -> None:
    write(tmp_path, {"plain/prime.yaml": FIRST, "saved/prime.yaml": text})
    [plain], [saved] = (load_folder(tmp_path / name).jobs() for name in ("plain", "saved"))
    assert saved.file == plain.file


@pytest.mark.parametrize(
    "content",
    [
        "name: CI\njobs: {}",
        "project: shop",
        "edition: 2027",
        "edition: none\nproject: shop",
        "edition: 2021\nproject: shop",
        "{edition: 2021, project: shop}",
        "[",
        "",
        FIRST.encode("utf-16"),
    ],
)
def test_another_prime_yaml_is_ignored_but_mentioned_if_there_is_no_project(tmp_path: Path, content: str) -> None:
    write(tmp_path, {"inner/prime.yaml": content})
    refused = prime("--host", UNUSED_URL, "job", "apply", folder=tmp_path / "inner")
    assert (refused.code, str(tmp_path / "inner/prime.yaml") in refused.err) == (2, True)
    write(tmp_path, {"optimus.yaml": OPTIMUS, "prime.yaml": content})
    assert find_folder(tmp_path / "inner") == tmp_path
    assert (load_folder(tmp_path).project.name, load_folder(tmp_path).problems) == ("old", [])


@pytest.mark.parametrize("content", [FIRST + "  broken: [\n", FIRST.encode("latin-1")])
def test_a_damaged_project_file_is_an_error_instead_of_falling_back_to_the_project_above(
    tmp_path: Path, content: str | bytes
) -> None:
    write(tmp_path, {"optimus.yaml": OPTIMUS, "inner/prime.yaml": content})
    [problem] = load_folder(tmp_path / "inner").problems
    assert (problem.file, problem.line > 6) == ("prime.yaml", True)


@pytest.mark.parametrize("command", ["job list", "job apply", "job run export --local", "test"])
def test_both_project_files_in_one_folder_are_an_error(tmp_path: Path, command: str) -> None:
    write(tmp_path, {"optimus.yaml": OPTIMUS, "prime.yaml": FIRST})
    refused = prime("--host", UNUSED_URL, *command.split(), folder=tmp_path)
    assert (refused.code, "prime.yaml:1:1: error" in refused.err) == (2, True)


@pytest.mark.parametrize("file", ["optimus.yaml", "prime.yaml"])
def test_the_nearest_edition_applies(tmp_path: Path, file: str) -> None:
    files = {f"jobs/{path}/job.yaml": JOB.format(Path(path).name) for path in ("new", "old/kept", "old/moved", "own")}
    files["jobs/old/this.yaml"] = "edition: none"
    files["jobs/old/moved/job.yaml"] += "edition: 2027"
    files["jobs/own/job.yaml"] += "edition: none"
    write(tmp_path, {**files, file: OPTIMUS + "edition: 2027"})
    assert editions(tmp_path) == {"new": "2027", "kept": "", "moved": "2027", "own": ""}


def test_inline_jobs_inherit_only_from_the_this_yaml_beside_them(tmp_path: Path) -> None:
    defaults = {"this.yaml": "owner: team", "jobs/this.yaml": "description: other"}
    write(tmp_path, {"prime.yaml": FIRST, "jobs/load/job.yaml": JOB.format("load"), **defaults})
    export, load = (job.file.parsed.job for job in load_folder(tmp_path).jobs())
    assert (export.owner, export.description, load.description) == ("team", "", "other")


@pytest.mark.parametrize(("path", "jobs"), [(".", 2), ("prime.yaml", 1), ("jobs", 1)])
def test_a_path_selects_the_jobs_that_it_defines(tmp_path: Path, path: str, jobs: int) -> None:
    write(tmp_path, {"prime.yaml": FIRST, "jobs/load/job.yaml": JOB.format("load")})
    assert prime("job", "validate", path, "-o", "json", folder=tmp_path).json()["jobs"] == jobs


def test_a_name_cannot_be_both_inline_and_in_a_folder(tmp_path: Path) -> None:
    write(tmp_path, {"prime.yaml": FIRST, "jobs/load/job.yaml": JOB.format("export")})
    [error] = prime("job", "validate", "-o", "json", folder=tmp_path).json()["errors"]
    assert (error["file"], error["key"]) == ("jobs/load/job.yaml", "name")


def test_init_adds_to_a_prime_yaml_project_but_does_not_start_another(tmp_path: Path) -> None:
    write(tmp_path, {"prime.yaml": FIRST})
    assert [prime("init", *options, folder=tmp_path).code for options in ((), ("--minimal",))] == [2, 2]
    assert [path.name for path in tmp_path.iterdir()] == ["prime.yaml"]
    assert prime("init", "--with", "sql", folder=tmp_path).code == 0
    assert not (tmp_path / "optimus.yaml").exists()
    assert prime("job", "validate", "-o", "json", folder=tmp_path).json()["errors"] == []
    assert len(editions(tmp_path)) == 2


@pytest.mark.parametrize(("file", "text"), [("prime.yaml", FIRST), ("optimus.yaml", OPTIMUS)])
def test_only_a_prime_yaml_project_gets_its_schema(tmp_path: Path, file: str, text: str) -> None:
    write(tmp_path, {file: text})
    assert prime("schema", "--save", folder=tmp_path).code == 0
    schemas = json.loads((tmp_path / ".vscode/settings.json").read_text())["yaml.schemas"]
    assert (".schemas/prime.json" in schemas) is (tmp_path / ".schemas/prime.json").exists() is (file == "prime.yaml")


def test_a_test_needs_a_time_only_if_its_job_has_a_window_or_no_edition(tmp_path: Path) -> None:
    jobs = "  daily: {run: x, window: 1d}\n  older: {run: x, edition: none}\n"
    tests = "".join(f"- {{name: {job}, job: {job}, expect: success}}\n" for job in ("export", "daily", "older"))
    write(tmp_path, {"prime.yaml": FIRST + jobs, "shop.test.yaml": f"version: 1\ntests:\n{tests}"})
    errors = prime("job", "validate", "-o", "json", folder=tmp_path).json()["errors"]
    assert [error["key"] for error in errors] == ["tests[1].at", "tests[2].at"]


def test_a_test_reports_a_template_error_at_its_line_in_prime_yaml(tmp_path: Path) -> None:
    job = "  late:\n    params: {full: {type: boolean, default: false}}\n"
    job += "    run: echo {{ if .params.full }}{{ .nope }}{{ end }}\n"
    test = "{name: full, job: late, scope: none, with: {params: {full: true}}, expect: {/shell: {config: {SCRIPT: x}}}}"
    write(tmp_path, {"prime.yaml": FIRST + job, "shop.test.yaml": f"version: 1\ntests: [{test}]"})
    assert "prime.yaml:11:5: jobs.late.run: " in prime("test", folder=tmp_path).out


@pytest.mark.system
@pytest.mark.timeout(900)  # the first import installs Airflow
def test_a_dag_is_the_same_job_in_a_project_with_an_edition(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
    dag = "from airflow.sdk import DAG, task\nwith DAG('sales'):\n    task(lambda: 1, task_id='load')()\n"
    files = {"dags/sales.py": dag, "requirements.txt": f"apache-airflow=={max(VERSIONS)}\n"}
    namespaces = "namespaces: [{name: main, airflow: {dags: dags, requirements: requirements.txt}}]\n"
    write(tmp_path / "old", {**files, "optimus.yaml": f"project: {{name: shop}}\n{namespaces}"})
    write(tmp_path / "new", {**files, "prime.yaml": FIRST + namespaces})
    [before], [export, after] = (load_folder(tmp_path / name).jobs() for name in ("old", "new"))
    assert (after.file, export.file.parsed.job.edition) == (before.file, "2027")


def test_a_problem_with_the_inherited_edition_is_at_its_line(tmp_path: Path) -> None:
    write(tmp_path, {"optimus.yaml": OPTIMUS + "edition: 2027", "jobs/load/job.yaml": JOB.format("load")})
    folder = load_folder(tmp_path)
    [job] = folder.jobs()
    problem = folder.at_origin(Problem(*job.file.parsed.positions["edition"], "edition", "an agent is too old"))
    assert (problem.file, problem.line, problem.column) == ("optimus.yaml", 3, 10)


@pytest.mark.parametrize(("file", "accepts_none"), [("prime.yaml", False), ("optimus.yaml", True)])
def test_an_unknown_edition_suggests_none_only_where_it_works(tmp_path: Path, file: str, accepts_none: bool) -> None:
    write(tmp_path, {file: OPTIMUS + "edition: 2099"})
    [problem] = load_folder(tmp_path).problems
    assert (problem.key, "none" in problem.message) == ("edition", accepts_none)
