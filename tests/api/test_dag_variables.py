"""The tasks of DAGs read and write Airflow's Variables through the API for tasks."""

from pathlib import Path
from typing import Any

import pytest

from agent.service import dag_variables
from tests.api.dags import dag_files
from tests.api.harness import in_loop, prime
from tests.api.tasks import CONFIG, Task, apply, running

OF_A_DAG = {**CONFIG, "PRIME_AIRFLOW": "task a"}


async def write(task: Task, name: str, value: str | None) -> Any:
    status, body = await task.ask(f"variables/{name}", {"value": value})
    return body.get("code", status)


async def read(task: Task, name: str) -> Any:
    return (await task.ask(f"variables/{name}"))[1].get("value", "refused")


@in_loop
async def test_a_variable_is_a_secret_of_the_namespace_and_no_entry_of_the_audit(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "dag", config=OF_A_DAG, api=True)
        await apply(agent, "other", api=True)
        for name in ("AIRFLOW_VAR_STAGE", "AIRFLOW_CONN_DB"):
            await agent.ok("PUT", f"/api/v1/projects/p/secrets/{name}", {"value": "imported"})
        task, other = await running(agent, "dag"), await running(agent, "other")
        rows = agent.replica.table.rows
        changes = list(rows.changes)
        assert [await read(task, name) for name in ("STAGE", "DB", "PAGE")] == ["imported", None, None]
        assert [await write(task, name, value) for name, value in (("STAGE", "own"), ("PAGE", ""))] == [200, 200]
        assert [await read(task, name) for name in ("STAGE", "PAGE")] == ["own", ""]
        assert [await write(task, name, None) for name in ("PAGE", "PAGE", "STAGE")] == [200, 200, "not_allowed"]
        assert [await write(task, name, "1") for name in ("a-b", "..%2FX", "X" * 100)] == ["invalid_name"] * 3
        assert (await write(other, "PAGE", "1"), await read(other, "STAGE")) == ("not_allowed", "refused")
        assert sorted(rows.secrets) == ["p//AIRFLOW_CONN_DB", "p//AIRFLOW_VAR_STAGE", "p/n/AIRFLOW_VAR_STAGE"]
        assert list(rows.changes) == changes


@in_loop
async def test_an_external_source_and_the_limits_refuse_a_value(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dag_variables, "COUNT_MAX", 2)
    monkeypatch.setattr(dag_variables, "BYTES_MAX", 1000)
    monkeypatch.setenv("FROM_OUTSIDE", "external")
    (sources := tmp_path / "sources.toml").write_text('["p/n"]\nAIRFLOW_VAR_ZONE = {env = "FROM_OUTSIDE"}\n')
    async with prime(tmp_path) as agent:
        agent.context.service.context.renderer.external.path = sources
        await apply(agent, "dag", config=OF_A_DAG, api=True)
        task = await running(agent, "dag")
        assert (await write(task, "ZONE", "own"), await read(task, "ZONE")) == ("not_allowed", "external")
        assert [await write(task, name, "1") for name in "ABCA"] == [200, 200, "too_large", 200]
        assert (await write(task, "A", "x" * 1000), await read(task, "A")) == ("too_large", "1")


@in_loop
async def test_a_key_neither_overwrites_nor_deletes_another_one_with_the_same_secret(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "dag", config=OF_A_DAG, api=True)
        task = await running(agent, "dag")
        writes = (("a/b", "1"), ("a/b", "2"), ("a_b", "3"), ("a_b", None))
        assert [(await task.ask("variables/A_B", {"key": key, "value": one}))[0] for key, one in writes] == [
            200,
            200,
            409,
            200,
        ]
        assert (await task.ask("variables/A_B"))[1] == {"value": "2", "key": "a/b"}


@pytest.mark.parametrize("namespace", ["", "n"])
@in_loop
async def test_an_imported_variable_takes_only_writes_with_its_own_key(tmp_path: Path, namespace: str) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "dag", config=OF_A_DAG, api=True)
        imported = {"value": "1", "key": "a/b"}
        await agent.ok("PUT", "/api/v1/projects/p/secrets/AIRFLOW_VAR_A_B", {**imported, "namespace": namespace})
        task = await running(agent, "dag")
        assert (await task.ask("variables/A_B", {"key": "a_b", "value": "2"}))[1]["code"] == "exists"
        assert (await task.ask("variables/A_B"))[1] == imported
        assert (await task.ask("variables/A_B", {"key": "a/b", "value": "3"}))[0] == 200
        assert (await task.ask("variables/C", {"key": "a/b", "value": "3"}))[1]["code"] == "invalid"


@in_loop
async def test_the_task_of_a_dag_lists_the_keys_of_its_own_namespace_and_no_value(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "dag", config=OF_A_DAG, api=True)
        await apply(agent, "other", api=True)
        await agent.ok("PUT", "/api/v1/projects/p/namespaces/pay", {})
        await agent.ok("PUT", "/api/v1/projects/p/pools/db", {"slots": 3})
        secrets = {
            "AIRFLOW_CONN_MY_DB": {"key": "my-db"},
            "AIRFLOW_VAR_STAGE": {"namespace": "n"},
            "AIRFLOW_CONN_BANK": {"namespace": "pay"},
            "PASSWORD": {},
        }
        for name, body in secrets.items():
            await agent.ok("PUT", f"/api/v1/projects/p/secrets/{name}", {"value": "sesame", **body})
        task, other = await running(agent, "dag"), await running(agent, "other")
        keys = {"AIRFLOW_CONN_MY_DB": "my-db", "AIRFLOW_VAR_STAGE": ""}
        assert await task.ask("airflow-names") == (200, {"keys": keys, "pools": {"db": 3}})
        assert (await other.ask("airflow-names"))[0] == 403


@in_loop
async def test_a_variable_is_of_a_trial_until_the_dag_that_set_it_is_enabled(tmp_path: Path) -> None:
    async def of_trial() -> list[bool]:
        return [one.get("of_trial", False) for one in (await agent.ok("GET", "/api/v1/projects/p/secrets"))["secrets"]]

    async with prime(tmp_path) as agent:
        specs = dag_files("dag", config={"MOCK_DURATION_MS": "gate"}, starts_paused=True)
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
        run = (await agent.submit("dag"))["id"]
        attempt = await agent.running(run, "load")
        assert (
            await write(Task(agent, run, attempt, f"/{agent.worker.attempts[attempt].capability}/api/v1"), "PAGE", "1")
            == 200
        )
        assert await of_trial() == [True]
        await agent.ok("POST", "/api/v1/projects/p/schedules/enable", {"jobs": ["dag"]})
        assert await of_trial() == [False]
