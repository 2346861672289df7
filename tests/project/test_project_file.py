"""Which file makes a folder a project."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from agent.project.folder import load_folder
from agent.project.layout import find_folder
from tests.cli.terminal import UNUSED_URL, prime
from tests.e2e.dags.dag_project import VERSIONS
from tests.plugins.real_packages import CACHE
from tests.project.trees import write

FIRST = '# The shop\nproject: shop\njobs:\n  export:\n    cron: "30 2 * * *"\n    run: |\n      echo é\n      true\n'
OPTIMUS = "project: {name: old}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
JOB = "version: 3\nname: {}\nowner: me\ntask: {{name: shell, config: {{SCRIPT: x}}}}\n"


@pytest.mark.parametrize(
    "text",
    [
        "\ufeff" + FIRST,
        FIRST.replace("\n", "\r\n"),
        f"---\n# the shop\n{FIRST}",
        f"edition: '2027'  # optional\n{FIRST}",
        "".join(f"  {line}" for line in FIRST.splitlines(keepends=True)),
        json.dumps({"project": "shop", "jobs": {"export": {"cron": "30 2 * * *", "run": "echo é\ntrue\n"}}}),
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
        "edition: 2027",
        "tool:\n  project: shop",
        "[",
        "",
        "on: push\njobs: {build: {steps: []}}",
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


@pytest.mark.parametrize(
    "content",
    [
        FIRST.encode("utf-16"),
        FIRST.replace("project:", "projct:"),
        FIRST.replace("project:", "# project:"),
        FIRST.replace("project:", "project"),
        '{"project": "shop", "jobs": {',
    ],
)
def test_a_project_file_whose_name_cannot_be_read_is_reported_too(tmp_path: Path, content: str | bytes) -> None:
    write(tmp_path, {"prime.yaml": FIRST, "inner/prime.yaml": content})
    refused = prime("job", "run", "export", "--local", folder=tmp_path / "inner")
    assert (refused.code, "prime.yaml:" in refused.err) == (2, True)
    assert find_folder(tmp_path / "inner") == tmp_path / "inner"

    write(tmp_path, {"inner/optimus.yaml": OPTIMUS})
    assert load_folder(tmp_path / "inner").problems == []


@pytest.mark.parametrize("command", ["job list", "job apply", "job run export --local", "test"])
def test_both_project_files_in_one_folder_are_an_error(tmp_path: Path, command: str) -> None:
    write(tmp_path, {"optimus.yaml": OPTIMUS, "prime.yaml": FIRST})
    refused = prime("--host", UNUSED_URL, *command.split(), folder=tmp_path)
    assert (refused.code, "prime.yaml:1:1: error" in refused.err) == (2, True)


@pytest.mark.parametrize(
    ("file", "text", "is_passed_on"),
    [("optimus.yaml", "", False), ("optimus.yaml", "edition: 2027", True), ("prime.yaml", "", True)],
)
def test_the_edition_of_a_project_reaches_an_agent_of_0_30_0(
    tmp_path: Path, file: str, text: str, is_passed_on: bool
) -> None:
    write(tmp_path, {file: OPTIMUS + text, "jobs/load/job.yaml": JOB.format("load")})
    [job] = load_folder(tmp_path).jobs()
    assert job.file.parents == ((file, "edition: 2027\n"),) * is_passed_on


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
    assert len([*load_folder(tmp_path).jobs()]) == 2


@pytest.mark.parametrize(("file", "text"), [("prime.yaml", FIRST), ("optimus.yaml", OPTIMUS)])
def test_only_a_prime_yaml_project_gets_its_schema(tmp_path: Path, file: str, text: str) -> None:
    write(tmp_path, {file: text})
    assert prime("schema", "--save", folder=tmp_path).code == 0
    schemas = json.loads((tmp_path / ".vscode/settings.json").read_text())["yaml.schemas"]
    assert (".schemas/prime.json" in schemas) is (tmp_path / ".schemas/prime.json").exists() is (file == "prime.yaml")


def test_a_test_needs_a_time_only_if_its_job_has_a_window(tmp_path: Path) -> None:
    jobs = "  daily: {run: x, window: 1d}\n"
    tests = "".join(f"- {{name: {job}, job: {job}, expect: success}}\n" for job in ("export", "daily"))
    write(tmp_path, {"prime.yaml": FIRST + jobs, "shop.test.yaml": f"version: 1\ntests:\n{tests}"})
    errors = prime("job", "validate", "-o", "json", folder=tmp_path).json()["errors"]
    assert [error["key"] for error in errors] == ["tests[1].at"]


def test_a_test_reports_a_template_error_at_its_line_in_prime_yaml(tmp_path: Path) -> None:
    job = "  late:\n    params: {full: {type: boolean, default: false}}\n"
    job += "    run: echo {{ if .params.full }}{{ .nope }}{{ end }}\n"
    test = "{name: full, job: late, scope: none, with: {params: {full: true}}, expect: {/shell: {config: {SCRIPT: x}}}}"
    write(tmp_path, {"prime.yaml": FIRST + job, "shop.test.yaml": f"version: 1\ntests: [{test}]"})
    assert "prime.yaml:11:5: jobs.late.run: " in prime("test", folder=tmp_path).out


@pytest.mark.system
@pytest.mark.timeout(900)  # the first import installs Airflow
def test_a_dag_is_the_same_job_in_a_prime_yaml_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
    dag = "from airflow.sdk import DAG, task\nwith DAG('sales'):\n    task(lambda: 1, task_id='load')()\n"
    files = {"dags/sales.py": dag, "requirements.txt": f"apache-airflow=={max(VERSIONS)}\n"}
    namespaces = "namespaces: [{name: main, airflow: {dags: dags, requirements: requirements.txt}}]\n"
    write(tmp_path / "old", {**files, "optimus.yaml": f"project: {{name: shop}}\n{namespaces}"})
    write(tmp_path / "new", {**files, "prime.yaml": FIRST + namespaces})
    [before], [_export, after] = (load_folder(tmp_path / name).jobs() for name in ("old", "new"))
    assert after.file == before.file


@pytest.mark.parametrize("file", ["prime.yaml", "optimus.yaml"])
@pytest.mark.parametrize("edition", ["none", "2099"])
def test_any_edition_but_2027_is_rejected_at_its_line(tmp_path: Path, file: str, edition: str) -> None:
    write(tmp_path, {file: f"{OPTIMUS}edition: {edition}"})
    [problem] = load_folder(tmp_path).problems
    assert (problem.file, problem.line, problem.key) == (file, 3, "edition")


@pytest.mark.parametrize("word", ["NULL", "null", "~"])
def test_an_inline_job_rejects_an_unquoted_null_word_and_accepts_an_empty_value(tmp_path: Path, word: str) -> None:
    write(tmp_path, {"prime.yaml": f"project: shop\njobs:\n  export: {{run: echo, env: {{A: {word}, EMPTY: }}}}\n"})
    [job] = load_folder(tmp_path).jobs()
    assert [problem.key for problem in job.file.parsed.problems] == ["env.A"]
