"""Folders that last (`airflow.keep`), on one agent and on three."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import Cluster
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject, long
from tests.e2e.dags.kept_project import keep_files, seen_by
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = pytest.mark.timeout(1800)
WAYS = "cwd file home "


@pytest.fixture(scope="module", params=effort(short=[max(VERSIONS)], long=VERSIONS))
def project(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    root = tmp_path_factory.mktemp("kept")
    agent = AgentProcess(root / "agent", "--executors", "process", *OPTIONS, environment={"PRIME_TESTS": "true"})
    agent.start()
    try:
        made = keep_files(DagProject(root, agent, request.param, ["kept.py"]))
        made.apply()
        yield made
    finally:
        agent.leave()


def explained(project: DagProject, run: str) -> str:
    return json.dumps(project.agent.client().get(path("runs", run, "explain")))


def test_files_last_between_tasks_and_runs_and_a_task_waits_while_the_folder_is_gone(project: DagProject) -> None:
    assert seen_by(project, project.start("kept")) == [WAYS, "1+"]
    folder = project.agent.data_dir / "keep/moved@sales"
    away = folder.rename(folder.with_name("away"))
    until(lambda: "keep/moved/sales" not in project.agent.client().get(path("cluster"))["agents"][0]["labels"])
    run = project.start("kept")
    assert "move-keep moved/sales" in explained(project, run)
    assert project.prime("cluster", "move-keep", "shop/sales", "--pods", code=4).endswith(" (unknown_folder)\n")
    away.rename(folder)
    assert seen_by(project, run) == [WAYS * 2, "1++"]


def test_a_task_that_changes_an_applied_file_fails_once_if_tasks_follow_it(project: DagProject) -> None:
    run = project.start("lost")
    assert project.result(run)[1] == {"failed": "first", "success": "last"}, project.logs(run)
    assert [len(one["attempts"]) for one in project.agent.run(run)["instances"]] == [1, 1]
    assert project.marked("lost.failed") == [True]
    assert "dags/fixed.csv" in project.log(run, "first")[-1]
    added, changed = (line for line in project.log(run, "last") if "airflow.keep" in line)
    assert ("report.txt" in added, "notes.tmp" in added, "dags/fixed.csv" in changed) == (True, False, True)


@long
def test_job_exec_keeps_files_between_commands_in_the_project(project: DagProject) -> None:
    project.prime("job", "exec", "kept", "--instance", "write")
    assert WAYS in project.prime("job", "exec", "kept", "--instance", "read")


@long
@pytest.mark.failover
def test_work_follows_the_folder_and_an_admin_replaces_one_whose_agent_is_lost(tmp_path: Path) -> None:
    three = Cluster(tmp_path, short_leases=True)
    for member in three.members:
        member.options = (*member.options, *OPTIONS)
    try:
        three.start()
        project = keep_files(DagProject(tmp_path, three.members[0], max(VERSIONS), ["kept.py"]))
        project.apply()
        assert seen_by(project, project.start("kept")) == [WAYS, "1+"]
        (holder,) = (one for one in three.members if (one.data_dir / "keep/moved@sales").exists())
        name, (project.agent, heir) = holder.id, three.others(holder)
        assert "move-keep" in project.prime("cluster", "leave", name, code=None)
        backup = shutil.copytree(holder.data_dir / "keep", tmp_path / "backup")
        holder.kill()
        until(lambda: three.agent(name, heir)["state"] == "lost")
        run = project.start("kept")
        assert f"{name} (lost)" in explained(project, run)
        shutil.copytree(backup / "moved@sales", heir.data_dir / "keep/moved@sales", ignore=lambda *_: [".prime-mark"])
        project.prime("cluster", "move-keep", "moved/sales", heir.id)
        assert seen_by(project, run) == [WAYS * 2, "1++"]
        holder.start()
        until(lambda: three.agent(name, heir)["state"] == "alive")
        assert "keep/moved/sales" not in three.agent(name, heir)["labels"]
        (project.root / "dags/rates/rate.csv").write_text("2")
        project.prime("job", "apply")
        assert seen_by(project, project.start("kept")) == [WAYS * 3, "2+"]
    finally:
        three.stop()


def test_the_folder_of_a_test_is_its_own_and_ends_with_it(project: DagProject) -> None:
    client, root = project.agent.client(), project.agent.data_dir / "keep"
    name = client.post(path("tests"), {"project": "moved"})["project"]
    task = {"name": "shell", "config": {"SCRIPT": "true", "PRIME_KEEP": "true"}}
    spec = {"path": "job.yaml", "yaml": json.dumps({"version": 3, "name": "job", "owner": "o", "task": task})}
    client.post(path("projects", name, "namespaces", "sales", "jobs"), {"specs": [spec]})
    run = client.post(path("projects", name, "jobs", "job", "runs"), {"given": {"job/shell": "real"}})["run"]["id"]
    assert (project.result(run)[0], (root / f"{name}@sales").is_dir()) == ("success", True)
    client.delete(path("tests", name))
    until(lambda: not (root / f"{name}@sales").exists())
