"""The example DAG's own code against a real agent. Tiny modules stand for Airflow; `make airflow` has a real one."""

from __future__ import annotations

import importlib.util
import socket
import sys
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest

from agent.client.client import Client, path
from tests.e2e.agents import JOB, AgentProcess
from tests.e2e.ports import free_ports
from tests.framework.times import time_at
from tests.framework.waiting import until

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(120)]

DAG_FILE = Path(__file__).parents[2] / "examples" / "airflow" / "prime_dag.py"
AT = datetime(2026, 3, 2, tzinfo=UTC)


class DAG:
    """As Airflow's, as far as the file goes."""

    def __init__(self, dag_id: str, **_options: Any) -> None:
        self.dag_id = dag_id

    def __enter__(self) -> DAG:
        return self

    def __exit__(self, *_error: object) -> None:
        return None


class Deferred(BaseException):
    """What Airflow's `defer` leaves a task by."""

    def __init__(self, *, trigger: Any, method_name: str, kwargs: dict[str, Any]) -> None:
        super().__init__(method_name)
        self.trigger, self.method_name, self.kwargs = trigger, method_name, kwargs


class Operator:
    """As Airflow's, as far as the file goes."""

    def __init__(self, *, task_id: str, retries: int = 1, **options: Any) -> None:
        self.task_id, self.retries, self.options = task_id, retries, options
        self.after: list[Any] = []

    def __rshift__(self, other: Any) -> Any:
        other.after.append(self)
        return other

    def defer(self, **where: Any) -> None:
        raise Deferred(**where)


class AirflowException(Exception):
    """As Airflow's."""


class AirflowSkipException(AirflowException):
    """As Airflow's."""


STAND_INS: dict[str, dict[str, Any]] = {
    "airflow": {"DAG": DAG},
    "airflow.exceptions": {"AirflowException": AirflowException, "AirflowSkipException": AirflowSkipException},
    "airflow.models": {"BaseOperator": Operator},
    "airflow.operators": {},
    "airflow.operators.python": {"PythonOperator": Operator},
    "airflow.triggers": {},
    "airflow.triggers.temporal": {"TimeDeltaTrigger": timedelta.total_seconds},
}


@pytest.fixture(scope="module")
def dag() -> Iterator[ModuleType]:
    with pytest.MonkeyPatch.context() as patch:
        for name, names in STAND_INS.items():
            module = ModuleType(name)
            vars(module).update(names)
            patch.setitem(sys.modules, name, module)
        patch.setattr(sys, "dont_write_bytecode", True)  # other tests copy the examples meanwhile
        spec = importlib.util.spec_from_file_location("prime_dag", DAG_FILE)
        assert spec is not None
        assert spec.loader is not None
        loaded = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(loaded)
        patch.setattr(loaded, "PAUSE_S", 0.05)
        yield loaded


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    one = AgentProcess(tmp_path_factory.mktemp("airflow") / "data", "--executors", "process")
    one.start()
    Client([one.url]).put(path("projects", "shop"), {})
    yield one
    one.leave()


@pytest.fixture
def client(agent: AgentProcess) -> Client:
    return Client([agent.url])


def apply(client: Client, name: str, script: str, task: str = "name: shell") -> None:
    text = JOB.format(name=name, script=f"      {script}").replace("name: shell", task)
    client.post(
        path("projects", "shop", "namespaces", "n", "jobs"), {"specs": [{"path": f"{name}/job.yaml", "yaml": text}]}
    )


def waits(gate: Path) -> str:
    return f"while [ ! -e {gate} ]; do sleep 0.2; done"


def context(
    client: Client, task_id: str = "", *, max_tries: int = 1, run_id: str = "scheduled__1", first: str = ""
) -> dict[str, Any]:
    """What Airflow gives a task. first: an agent that its connection names before the real one."""
    (nobody,) = free_ports(1)
    hosts = f"{first or f'http://127.0.0.1:{nobody}'}, {client.hosts[0]}/"
    return {
        "data_interval_end": AT,
        "conn": SimpleNamespace(prime=SimpleNamespace(host=hosts, password=None)),
        "ti": SimpleNamespace(dag_id="d", run_id=run_id, task_id=task_id, map_index=-1, max_tries=max_tries),
    }


def runs(client: Client, **wanted: Any) -> list[dict[str, Any]]:
    """Oldest first."""
    found: list[dict[str, Any]] = client.get(path("runs"), **wanted)["runs"]
    return found[::-1]


def test_the_file_is_a_dag_that_runs_jobs_behind_its_own_work_and_tells_of_that(dag: ModuleType) -> None:
    assert (dag.after.task_id, dag.after.job) == (dag.JOBS[-1], dag.JOBS[-1])
    assert [one.task_id for one in dag.after.after] == [dag.REPORTED]


def test_a_task_runs_a_job_once_however_often_it_is_tried(dag: ModuleType, client: Client) -> None:
    apply(client, "once", "true")
    task = dag.PrimeJob(task_id="once", job="once")
    run_id = task.execute(context(client, "once"))
    assert task.execute(context(client, "once")) == run_id
    (run,) = runs(client, job="once")
    assert (run["id"], run["scheduled_at"], run["requested_by"]) == (run_id, "2026-03-02T00:00:00Z", "airflow")
    assert task.execute(context(client, "once", run_id="scheduled__2")) != run_id
    assert task.execute(context(client, "once", max_tries=2)) != run_id  # it was cleared: it is to run again


def test_a_failure_fails_the_task_and_its_next_try_runs_again_what_failed(
    dag: ModuleType, client: Client, tmp_path: Path
) -> None:
    mended = tmp_path / "mended"
    apply(client, "breaks", f"test -e {mended}")
    task = dag.PrimeJob(task_id="breaks", job="breaks")
    for _try in range(2):
        with pytest.raises(dag.PrimeError, match=r"failed \(exit_code\)"):
            task.execute(context(client, "breaks"))
    mended.touch()
    run_id = task.execute(context(client, "breaks"))
    (run,) = runs(client, job="breaks")
    assert (run["id"], len(run["instances"][0]["attempts"])) == (run_id, 3)


def test_no_worker_waits_for_a_long_run(
    dag: ModuleType, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dag, "HOLD_S", 0.1)
    apply(client, "long", waits(tmp_path / "gate"))
    task = dag.PrimeJob(task_id="long", job="long")
    with pytest.raises(Deferred) as first:
        task.execute(context(client, "long"))
    with pytest.raises(Deferred) as second:
        task.look(context(client, "long"), **first.value.kwargs, event=AT)
    assert (second.value.method_name, second.value.trigger) == ("look", 60)
    (tmp_path / "gate").touch()
    held = dag.PrimeJob(task_id="long", job="long", deferrable=False)
    assert held.execute(context(client, "long")) == second.value.kwargs["run_id"]
    assert task.look(context(client, "long"), **second.value.kwargs, event=AT) == second.value.kwargs["run_id"]


def test_a_task_that_is_killed_takes_its_run_with_it(
    dag: ModuleType, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dag, "HOLD_S", 0.1)
    apply(client, "killed", waits(tmp_path / "never"))
    task = dag.PrimeJob(task_id="killed", job="killed")
    task.on_kill()  # before it has asked for anything
    with pytest.raises(Deferred):
        task.execute(context(client, "killed"))
    task.on_kill()
    until(lambda: runs(client, job="killed")[0]["state"] == "cancelled", "it is cancelled")
    task.on_kill()  # once more is no error


def test_a_task_that_is_cleared_ends_its_earlier_run_before_it_asks_for_another(
    dag: ModuleType, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dag, "HOLD_S", 0.1)
    apply(client, "cleared", waits(tmp_path / "gate"))
    task = dag.PrimeJob(task_id="cleared", job="cleared")
    for max_tries in (1, 4):
        with pytest.raises(Deferred):
            task.execute(context(client, "cleared", max_tries=max_tries))
    first, second = runs(client, job="cleared")
    assert (first["state"], second["finished_at"]) == ("cancelled", None)
    assert time_at(first, "finished_at") <= time_at(second, "created_at")
    (tmp_path / "gate").touch()
    until(lambda: runs(client, job="cleared")[1]["state"] == "success", "the second run has ended")


def test_a_run_with_nothing_to_do_skips_the_task(dag: ModuleType, client: Client) -> None:
    apply(client, "nothing", "exit 99", "name: shell\n  skip_exit_code: 99")
    with pytest.raises(AirflowSkipException):
        dag.PrimeJob(task_id="nothing", job="nothing").execute(context(client, "nothing"))


def test_what_airflow_did_itself_is_reported_and_a_later_success_takes_its_place(
    dag: ModuleType, client: Client
) -> None:
    for state in ("failed", "failed", "success"):
        dag.report(dag.REPORTED, state, **context(client))
    found = runs(client, job=dag.REPORTED, origin="external")
    assert [one["state"] for one in found] == ["failed", "success"]


def test_a_run_that_airflow_3_starts_without_a_date_stands_for_when_it_was_due(dag: ModuleType) -> None:
    assert dag.tick({"dag_run": SimpleNamespace(run_after=AT)}) == AT


def test_a_refusal_is_told_with_its_reason_and_agents_that_are_away_with_theirs(
    dag: ModuleType, client: Client
) -> None:
    with pytest.raises(dag.PrimeError, match="unknown_job"):
        dag.PrimeJob(task_id="nowhere", job="nowhere").execute(context(client, "nowhere"))
    (nobody,) = free_ports(1)
    with pytest.raises(dag.PrimeError, match="no agent of prime"):
        dag.Prime(SimpleNamespace(host=f"http://127.0.0.1:{nobody}", password=None)).request("GET", "/", patience_s=0.1)
    with pytest.raises(dag.PrimeError, match="agent-1"):
        dag.Prime(SimpleNamespace(host="agent-1", password=None))


def test_an_agent_that_dies_within_its_answer_is_passed_over(dag: ModuleType, client: Client) -> None:
    def die(server: socket.socket) -> None:
        connection, _address = server.accept()
        with connection:
            connection.recv(65536)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n{")

    with socket.create_server(("127.0.0.1", 0)) as server:
        dying = threading.Thread(target=die, args=(server,))
        dying.start()
        asked = context(client, first=f"http://127.0.0.1:{server.getsockname()[1]}")
        assert dag.Prime(asked["conn"].prime).request("GET", "/api/v1/cluster")["agents"]
        dying.join()
