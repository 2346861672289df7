"""A DAG across an upgrade from the previous release."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.dags.dag_project import OPTIONS, PATIENCE_S, VERSIONS, DagProject
from tests.framework.waiting import until
from tests.plugins.real_packages import CACHE
from tests.releases.installations import Installation, unpack_earlier

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system]
DAG = """\
import os, time, traceback
from datetime import datetime, timedelta
from shared import DAG, Asset, Variable, mark, task  # of airflow

with DAG("upgraded", schedule=None):

    @task
    def work():
        mark("is_warm", "attempts-servers" in traceback.extract_stack()[1].filename)
        while not os.path.exists(Variable.get("marks") + "/gate"):
            time.sleep(0.2)

    work() >> work()

with DAG("daily", schedule="@daily", start_date=datetime(2026, 1, 1), end_date=datetime(2026, 1, 2), catchup=True):
    task(lambda: None, task_id="load")()

with DAG("edits", schedule=None):
    task(lambda: open(__file__, "a").write("\\n"), task_id="edit")() >> task(lambda: None, task_id="read")()

with DAG("produces", schedule=None):
    options = {"outlets": [Asset("s3://a/b")], "retries": 1, "retry_delay": timedelta(0)}
    task(lambda ti=None: 1 / (mark("tries", ti.try_number) - 1), task_id="write", **options)()

with DAG("consumes", schedule=[Asset("s3://a/b")]):
    task(lambda dag_run=None: mark("is_dated", dag_run.logical_date is not None), task_id="read")()
"""


def test_a_run_of_the_earlier_release_ends_and_its_stored_jobs_still_start_warm(tmp_path: Path) -> None:
    (tmp_path / "earlier").mkdir()
    agent = AgentProcess(tmp_path / "data", "--executors", "process", *OPTIONS)
    agent.prefix = Installation(unpack_earlier(tmp_path / "earlier")).prefix()
    agent.start()
    try:
        project = DagProject(tmp_path, agent, VERSIONS[-1], [])
        (project.root / "dags/upgraded.py").write_text(DAG)
        project.apply()
        assert project.result(project.start("produces"))[0] == project.runs("consumes", 1)[0]["state"] == "success"
        (project.marks / "tries").unlink()
        variables = os.environ | {"PRIME_PYTHON_CACHE": str(CACHE), "PRIME_HOST": agent.url}
        subprocess.run([*agent.prefix, *PROGRAM, "job", "apply"], cwd=project.root, env=variables, check=True)
        run = project.start("upgraded")
        until(lambda: project.marked("is_warm"), "the first task runs", PATIENCE_S)
        agent.kill()
        agent.prefix = []
        agent.start()
        (project.marks / "gate").touch()
        assert project.result(run)[0] == project.result(project.start("upgraded"))[0] == "success"
        assert project.marked("is_warm") == [True] * 4
        assert project.result(project.start("produces"))[0] == project.runs("consumes", 2)[1]["state"] == "success"
        assert project.marked("tries") == [1, 2]
        assert project.marked("is_dated") == [project.version.startswith("2.")] * 2  # with either release's worker
        assert project.result(project.start("edits"))[0] == "success"
        project.prime("job", "apply", "--accept-defaults")
        assert project.result(project.start("edits"))[0] == "failed"
        codes = json.loads(project.prime("job", "code", "daily", "-o", "json"))["codes"]
        assert [code["code"] for code in codes] == [1]
    finally:
        agent.leave()
