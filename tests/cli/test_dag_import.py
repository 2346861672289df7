"""The import of DAG files for a caller who may run nothing on an agent, and results that no reader would give."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.job import parse_job
from agent.project.airflow.dag_folders import DagFolder, read_dags
from agent.project.airflow.imports import DagImport, Imported
from agent.project.sent_files import Packer
from tests.api.harness import in_loop, job_yaml
from tests.api.teams import teams
from tests.api.tokens import BOOTSTRAP
from tests.cli import terminal
from tests.e2e.dags.dag_project import VERSIONS
from tests.e2e.dags.mounted_project import FILES, MOUNTS
from tests.plugins.real_packages import CACHE
from tests.project.trees import write


def project(**keys: object) -> str:
    return json.dumps({"project": {"name": "shop"}, "namespaces": [{"name": "pay", **keys}]})


@pytest.mark.system
@pytest.mark.timeout(900)
@in_loop
async def test_a_viewer_plans_without_a_run_and_learns_which_dags_were_not_checked(tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    write(folder, {"optimus.yaml": project(job={"path": "pay"}), "pay/sales/job.yaml": job_yaml("sales"), **FILES})
    async with teams(tmp_path / "agent") as world:

        async def ask(token: str, *words: str, code: int = 0) -> terminal.Answer:
            env = {"PRIME_TOKEN": token, "PRIME_HOST": str(world.agent.client.make_url(""))}
            env["PRIME_PYTHON_CACHE"] = str(CACHE)
            done = await asyncio.to_thread(terminal.prime, *words, folder=folder, env=env, stdin="value")
            assert done.code == code, done
            return done

        await ask(BOOTSTRAP, "job", "apply")
        await ask(BOOTSTRAP, "secret", "set", "REGIONS")
        viewer = (await ask(BOOTSTRAP, "token", "new", "pulls", "--grant", "viewer@shop")).out.strip()
        env = {"PYTHONPATH": "/opt/shop/lib", "REGIONS": "{{ .secret.REGIONS }}", "AIRFLOW_VAR_STAGE": "live"}
        keys = {"dags": "dags", "requirements": "requirements.txt", "mounts": MOUNTS, "keep": ["data"], "env": env}
        write(folder, {"optimus.yaml": project(airflow=keys), "requirements.txt": f"apache-airflow=={max(VERSIONS)}\n"})
        runs = {*world.agent.replica.table.rows.runs}
        plan = (await ask(viewer, "job", "plan", "--prune", "-o", "json", code=5)).json()
        assert (plan["unchecked"], plan["missing"]) == ({"pay": ["sales"]}, [])
        assert [job["name"] for job in plan["jobs"]] == ["plain"]

        write(folder, {"optimus.yaml": project(airflow={**keys, "image": "shop:1"})})
        assert "billing" in (await ask(viewer, "job", "plan", "--prune", "-o", "markdown")).out
        assert {*world.agent.replica.table.rows.runs} == runs


def order_in(root: Path, env: dict[str, str], defaults: str = "{}") -> DagImport:
    write(root, {"dags/a.py": "", "private.py": ""})
    source = AirflowConfig(dags="/a/dags", requirements="", mounts={"/a/dags": "dags"}, env=env, image="shop:1")
    return DagImport(Packer(root), "pay", source, {"lake": "new"}, (("this.yaml", defaults),))


@pytest.mark.parametrize(
    "wrong",
    [
        {},
        {"file": "../private.py"},
        {"job": "of-another-team"},
        {"tasks": {"{{ .secret.KEY }}": {"step": "one"}}},
        {"tasks": {"one": {"step": "one", "after": ["one"]}}},
        {"tasks": {"one": {"step": "one", "after": ["none"]}}},
        {"tasks": {"one": {"step": "one", "length": ["xcom"]}}},
        {"tasks": 1},
    ],
)
def test_an_invalid_result_gives_no_job(tmp_path: Path, wrong: dict[str, Any]) -> None:
    dag = {"dag_id": "sales", "job": "sales", "file": "a.py", "tasks": {"one": {"step": "one"}}, **wrong}
    result = json.dumps({"version": "3.3.2", "supported": ["3.3"], "dags": [dag]}).encode()
    found = read_dags(order_in(tmp_path, {}), lambda _file: (), lambda order: Imported(order.facts_in(result)), {})
    assert (len(found.jobs), found.unread) == ((0, "dags") if wrong else (1, ""))


def test_the_job_of_an_import_has_the_place_and_the_new_variables_of_the_tasks_and_no_alerts(tmp_path: Path) -> None:
    env = {"LAKE": "s3://{{ .proj.lake }}", "SET": "{{ .secret.SET }}", "UNSET": "{{ .secret.UNSET }}"}
    defaults = "metadata: {scheduler: {queue: big, pool: one}}\nbehavior: {notify: [{on: failure, channels: [a]}]}"
    keys, _assets = order_in(tmp_path, env, defaults).as_job({"SET": ""})
    assert [*map(keys["task"]["config"].get, env)] == ['s3://{{ "new" }}', env["SET"], None]
    assert (keys["task"]["executor"], keys["metadata"]["scheduler"]["queue"]) == ("docker", "big")
    assert {*keys, *keys["behavior"], *keys["metadata"]["scheduler"]}.isdisjoint(("api", "notify", "pool"))


def translated(root: Path, facts: dict[str, Any], parent: str = "{}", hosts: int = 1, **keys: Any) -> DagFolder:
    """Return the result of an import with these facts. parent: a this.yaml. keys: those of `airflow`."""
    write(root, {"dags/a.py": "", "dags/b.py": "", "r.txt": "apache-airflow==2.11.2"})
    source = AirflowConfig(dags="dags", requirements="r.txt", **keys)
    order = DagImport(Packer(root), "pay", source, {}, (("this.yaml", parent),))
    result = json.dumps({"version": "2.11.2", "supported": ["2.11"], **facts}).encode()
    imported = Imported(order.facts_in(result), has_several_hosts=hosts > 1)
    return read_dags(order, lambda _file: order.parents, lambda _order: imported, {})


@pytest.mark.parametrize(
    ("workspace", "parent", "hosts", "is_on_one_agent", "warnings"),
    [
        (None, "{}", 3, False, 1),
        (None, "{}", 1, False, 0),
        (None, "task: {executor: docker}", 3, False, 0),
        (None, "behavior: {workspace: false}", 3, False, 0),
        (None, "behavior: {workspace: true}", 3, True, 0),
        (False, "{}", 3, False, 0),
        (True, "{}", 3, True, 0),
        (True, "behavior: {workspace: false}", 3, False, 0),
    ],
)
def test_local_tasks_on_several_agents_get_one_warning_until_a_file_decides(
    tmp_path: Path, workspace: bool | None, parent: str, hosts: int, is_on_one_agent: bool, warnings: int
) -> None:
    tasks = {name: {"step": name} for name in ("one", "two")}
    dags = [{"dag_id": name, "job": name, "file": "a.py", "tasks": tasks} for name in ("sales", "stock")]
    found = translated(tmp_path, {"dags": dags}, parent, hosts, workspace=workspace)
    jobs = [parse_job(job.text, job.path, parents).job for job, parents in found.jobs]
    assert [job.behavior.workspace is True for job in jobs] == [is_on_one_agent] * 2
    assert len(found.problems) == warnings


def test_a_refused_import_names_the_version_that_the_project_had(tmp_path: Path) -> None:
    errors = {"dags/a.py": "ImportError: cannot import name 'A'", "dags/b.py": "KeyError: Variable a does not exist"}
    found = translated(tmp_path, {"errors": errors}, upgraded_from="2.9.3")
    assert ["2.9.3" in error.message for error in found.errors] == [True, False]


def test_variables_with_defaults_share_one_warning(tmp_path: Path) -> None:
    keys = {"AIRFLOW_VAR_LAKE": "lake", "AIRFLOW_VAR_STAGE": "stage"}
    read = {name: {"dags/a.py": 1, "dags/b.py": 1} for name in keys}
    (warning,) = translated(tmp_path, {"read": read, "lacking": list(keys), "keys": keys}).problems
    assert all(key in warning.message for key in keys.values())


@in_loop
async def test_plan_and_apply_leave_out_the_producers_of_applied_dags_in_a_broken_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def dag(name: str, file: str, condition: str | None = None, **task: object) -> dict[str, Any]:
        schedule = {"on_assets": True, "condition": condition} if condition else {}
        tasks = {"one": {"step": "one", **task}}
        return {"dag_id": name, "job": name, "file": file, "schedule": schedule, "tasks": tasks}

    healthy = [dag("producer", "a.py", outlets=["s3://a/b"]), dag("writer", "a.py", outlets=["s3://a/c"])]
    healthy.append(dag("alone", "a.py", outlets=["s3://a/d"]))
    linked = [dag("consumer", "b.py", "s3://a/b"), dag("historian", "b.py", inlets=["s3://a/c"])]
    facts = {"version": "3.3.2", "supported": ["3.3"], "dags": [*healthy, *linked, dag("unrelated", "b.py")]}
    monkeypatch.setattr(DagImport, "run_here", lambda order, _secrets: order.facts_in(json.dumps(facts).encode()))
    folder = tmp_path / "shop"
    files = {"dags/a.py": "", "dags/b.py": "", "r.txt": "apache-airflow==3.3.2"}
    write(folder, {"optimus.yaml": project(airflow={"dags": "dags", "requirements": "r.txt"}), **files})
    async with teams(tmp_path / "agent") as world:
        env = {"PRIME_TOKEN": BOOTSTRAP, "PRIME_HOST": str(world.agent.client.make_url(""))}
        done = await asyncio.to_thread(terminal.prime, "job", "apply", folder=folder, env=env)
        assert done.code == 0, done
        facts |= {"dags": healthy, "errors": {"dags/b.py": "ImportError: nope"}}
        for command in ("plan", "apply"):
            done = await asyncio.to_thread(terminal.prime, "job", command, folder=folder, env=env)
            errors = [line for line in done.err.splitlines() if "would miss" in line]
            assert [("consumer" in line, "historian" in line) for line in errors] == [(True, False), (False, True)]
            assert (done.code, "alone" in done.err) == (1, False)
