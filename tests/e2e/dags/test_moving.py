"""What `validate` and `apply` say about DAG files that do not run as they are."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject
from tests.plugins.attempts import wheel, write
from tests.project.captures import captured

pytestmark = pytest.mark.timeout(1800)
TRIAL = """\
from pathlib import Path
from shared import *  # airflow

with DAG("edits", schedule=None):
    task(lambda: Path(__file__).with_name("rates.csv").write_text("new"), task_id="edit")() >> empty("read")

with DAG("pages", schedule=None, is_paused_upon_creation=True):

    @task
    def load():
        mark("cursor", Variable.get("cursor"))
        Variable.set("cursor", "of-a-trial")

    load()
"""
UNSET = 'from shared import DAG, Variable  # for airflow\n\nVariable.get("my-setting")\n'
FACTORY = {  # `made` is found in two files, and only `twice` is defined twice
    "factory.py": "from shared import *  # airflow\n"
    "def make(name):\n with DAG(name, schedule=None): empty('a')\nmake('made')",
    **dict.fromkeys(("first.py", "second.py"), "from factory import make  # airflow DAG\nmake('twice')"),
}


@pytest.mark.parametrize("version", VERSIONS)
def test_validate_lists_every_refusal_and_warning_and_what_the_dags_need(tmp_path: Path, version: str) -> None:
    project = DagProject(tmp_path, None, version, ["basics.py", "refused.py"])
    (project.root / "dags/unset.py").write_text(UNSET)
    (project.root / "dags/missing.py").write_text("import airflow  # a DAG\nimport unsent\n")
    (project.root / "dags/hook.py").write_text(
        'from shared import *  # airflow DAG\nBaseHook.get_connection("my-lake")'
    )
    (project.root / "unsent.py").touch()
    write(project.root / "dags", FACTORY)
    (project.root / "dags/paths.py").write_text(
        "from airflow import DAG\nfrom airflow.operators.bash import BashOperator\n"
        "with DAG('paths', schedule=None) as dag: BashOperator(task_id='a', bash_command='ls /opt/airflow/dags')\n"
    )
    (project.root / "airflow.cfg").write_text("[core]\ndefault_timezone = Asia/Tokyo\n")
    report = json.loads(project.prime("job", "validate", "-o", "json", code=1))
    errors = {one["key"] or f"{one['file']}:{one['line']}": one["message"] for one in report["errors"]}
    (duplicate,) = (place for place, message in errors.items() if "twice" in message)
    del errors[duplicate]
    report["airflow"]["refused"].remove(duplicate.partition(":")[0])
    assert errors.pop("seconds").startswith(("schedule.interval: ", "the DAG's schedule is not supported"))
    assert errors.pop("dags/missing.py:2").startswith(
        "cannot be imported: ModuleNotFoundError: No module named 'unsent'"
    )
    assert "add my-setting to variables, or set AIRFLOW_VAR_MY_SETTING" in errors.pop("dags/unset.py:3")
    assert "set AIRFLOW_CONN_MY_LAKE in your environment" in errors.pop("dags/hook.py:2")
    if version.startswith("2."):
        assert "SubDagOperator" in errors.pop("operator")
        report["airflow"]["refused"].remove("operator")
    assert errors == {
        "large": "has 1001 tasks, but a job is limited to 1,000 steps",
    }
    warnings = "\n".join(one["message"] for one in report["warnings"] if one["key"] == "warned")
    for option in ("executor_config", "queue"):
        assert f"load: {option} has no effect" in warnings
    assert "load: run_as_user" in warnings
    assert ("is_paused_upon_creation" in warnings, "Variable" in warnings) == (False, False)
    assert ("mark or clear tasks" in warnings, "marker: ExternalTaskMarker has no effect" in warnings) == (True, True)
    config, paths, unset = sorted((one for one in report["warnings"] if not one["key"]), key=lambda one: one["file"])
    assert (config["file"], "Asia/Tokyo" in config["message"]) == ("airflow.cfg", True)
    assert (paths["file"], "AIRFLOW_HOME" in paths["message"]) == ("dags/paths.py", True)
    assert (unset["file"], "add zone to variables" in unset["message"]) == ("dags/refused.py", True)
    assert report["airflow"] == {
        "run": ["basics", "made", "twice"],
        "run_with_warnings": ["alias", "continuous", "lonely", "monthly", "paths", "warned"],
        "refused": [
            "dags/hook.py",
            "dags/missing.py",
            "dags/unset.py",
            "large",
            "seconds",
        ],
        "variables": [f"AIRFLOW_VAR_{name}" for name in ("API_KEY", "MY_SETTING", "REGION", "STAGE", "ZONE")],
        "connections": ["AIRFLOW_CONN_MY_LAKE"],
    }


def test_apply_leaves_out_a_broken_file_and_keeps_its_job(start_agent: Start, tmp_path: Path) -> None:
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), VERSIONS[0], ["basics.py"])
    (project.root / "this.yaml").write_text("metadata: {scheduler: {queue: etl}}\ntask: {executor: docker}\n")
    project.apply()
    (project.root / "dags/basics.py").write_text(UNSET)
    (project.root / "dags/new.py").write_text(
        "from shared import *  # airflow\nwith DAG('new', schedule=None): empty('a')"
    )
    output = project.prime("job", "apply", code=1)
    assert ("applied 1 job to project moved: new" in output, "no longer" in output) == (True, False)
    assert "cannot read dags/basics.py" in project.prime("job", "apply", "--prune", "--yes", code=4)
    spec = project.agent.client().get(["projects", "moved", "jobs", "basics"])["spec"]
    assert (spec["metadata"]["scheduler"]["queue"], {step["executor"] for step in spec["steps"]}) == ("etl", {"docker"})


def test_a_mount_that_primeignore_lists_is_skipped(tmp_path: Path) -> None:
    project = DagProject(tmp_path, None, VERSIONS[-1], [])
    settings = json.loads((file := project.root / "optimus.yaml").read_text())
    mounts = {"/opt/airflow/dags": "dags", "/opt/airflow/start.sh": "start.sh"}
    settings["namespaces"][0]["airflow"] = {"dags": "dags", "requirements": "requirements.txt", "mounts": mounts}
    file.write_text(json.dumps(settings))
    write(project.root, {"start.sh": b"psql postgresql://etl:sesame@db", "dags/none.py": b""})
    assert "list it in .primeignore" in project.prime("job", "validate", code=1)
    write(project.root, {".primeignore": b"/start.sh"})
    project.prime("job", "validate")


@pytest.mark.parametrize(
    ("version", "message"),
    [
        ("", "add apache-airflow==VERSION"),
        ("2.9.3", "Airflow 2.9.3 is not supported; expected 2.10, 2.11, 3.2, 3.3 or"),
    ],
)
def test_an_environment_without_a_supported_airflow_is_refused(tmp_path: Path, version: str, message: str) -> None:
    project = DagProject(tmp_path, None, version, ["basics.py"])
    files = wheel(version, name="apache_airflow", folder="include") if version else {}
    write(project.root, {**files, "requirements.txt": "".join(files).encode()})
    assert message in project.prime("job", "validate", code=1)


def test_a_folder_without_its_requirements_counts_as_no_dag(tmp_path: Path) -> None:
    project = DagProject(tmp_path, None, "", ["basics.py"])
    (project.root / "requirements.txt").unlink()
    report = json.loads(project.prime("job", "validate", "-o", "json", code=1))["airflow"]
    assert (report["refused"], report["unread"]) == ([], ["dags"])


def test_without_keep_an_edit_fails_and_an_import_replaces_a_trials_variable(
    start_agent: Start, tmp_path: Path
) -> None:
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), VERSIONS[0], [])
    (project.root / "dags/rates.csv").write_text("old")
    (project.root / "dags/trial.py").write_text(TRIAL)
    project.apply()
    assert project.result(project.start("edits")) == ("failed", {"failed": "edit", "upstream_failed": "read"})

    (capture := tmp_path / "airflow.capture").touch(0o600)
    capture.write_text(captured(variables={"cursor": "of-airflow"}))
    for _run in range(2):
        project.prime("secret", "import", str(capture))
        assert project.result(project.start("pages"))[0] == "success"
    assert project.marked("cursor") == ["of-airflow"] * 2
