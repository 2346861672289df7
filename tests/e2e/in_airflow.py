"""The example DAG within a real Airflow, against a real agent that wants a token: `make airflow`.

Not among the tests that are found by themselves, since it takes an Airflow. AIRFLOW names its program.
"""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.client.client import Client, path
from agent.security import token_file
from agent.service.auth.tokens import new_token
from tests.e2e.agents import JOB
from tests.e2e.airflow_home import START_S, AirflowHome
from tests.e2e.cluster import Member
from tests.e2e.documents.reader import chapter, document
from tests.e2e.ports import free_ports
from tests.framework.times import time_at
from tests.framework.waiting import until

DAG_FILE = Path(__file__).parents[2] / "examples" / "airflow" / "prime_dag.py"
CASE = """
# a DAG of Airflow's with one task, which begins at once
from datetime import timedelta
import prime_dag
prime_dag.HOLD_S, prime_dag.LOOK_EVERY = 1, timedelta(seconds=15)
with prime_dag.DAG(
    dag_id="{name}", schedule="@once", start_date=prime_dag.datetime.fromisoformat("2026-03-02T00:00:00+00:00")
):
    prime_dag.PrimeJob(task_id="it", job="{name}", retries=3, retry_delay=timedelta(seconds=1), {options})
"""

BREAKS = """
# a DAG of Airflow's whose work fails, of which prime is told
import prime_dag

def work():
    raise RuntimeError("as it is meant to")

with prime_dag.DAG(
    dag_id="broken", schedule="@once", start_date=prime_dag.datetime.fromisoformat("2026-03-02T00:00:00+00:00")
):
    prime_dag.report_result(prime_dag.PythonOperator(task_id="it", python_callable=work), "broken")
"""

GENERATED = """
# a DAG of Airflow's that cannot have more tasks, and another one beside it that reports its result
import prime_dag
try:
    from airflow.providers.standard.sensors.external_task import ExternalTaskSensor
except ImportError:
    from airflow.sensors.external_task import ExternalTaskSensor

options = {"schedule": "@once", "start_date": prime_dag.datetime.fromisoformat("2026-03-02T00:00:00+00:00")}
with prime_dag.DAG(dag_id="generated", **options):
    prime_dag.PythonOperator(task_id="it", python_callable=print)
with prime_dag.DAG(dag_id="report_generated", **options):
    end = ExternalTaskSensor(
        task_id="end", external_dag_id="generated", failed_states=["failed"], mode="reschedule", poke_interval=15
    )
    prime_dag.report_result(end, "generated")
"""


class Agent(Member):
    """One that wants a token, and stays where it is when it starts again."""

    def __init__(self, root: Path) -> None:
        self.file = root / "bootstrap"
        token_file.create(self.file, new_token())
        bind, http = free_ports(2)
        super().__init__(root, "one", (bind, http), "--bootstrap-token", str(self.file))
        self.user = Client([self.url])

    def make_user(self) -> str:
        """A token for Airflow."""
        boss = Client([self.url], token=self.file.read_text().strip())
        admin = Client([self.url], token=boss.post("/api/v1/tokens", {"name": "boss", "role": "admin"})["token"])
        self.user = admin
        token: str = admin.post("/api/v1/tokens", {"name": "etl", "role": "user"})["token"]
        return token

    def job(self, name: str, script: str, more: str = "") -> None:
        """Apply a job to the example's project."""
        text = JOB.format(name=name, script=f"      {script}") + more
        body = {"specs": [{"path": f"{name}/job.yaml", "yaml": text}]}
        self.user.post(path("projects", "shop", "namespaces", "n", "jobs"), body)

    def runs_of(self, job: str) -> list[dict[str, Any]]:
        """The runs of a job, oldest first."""
        found: list[dict[str, Any]] = self.user.get(path("runs"), project="shop", job=job)["runs"]
        return found[::-1]

    def wait_cancelled(self, job: str) -> None:
        """Return once the job's first run was cancelled, whatever became of it since."""

        def told() -> bool:
            return any(one["what"] == "cancel" for run in self.runs_of(job)[:1] for one in run["audit"])

        until(told, f"{job} is cancelled", START_S)


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agent]:
    one = Agent(tmp_path_factory.mktemp("prime"))
    one.start()
    yield one
    one.end()


@pytest.fixture(scope="module")
def airflow(agent: Agent, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AirflowHome]:
    """An Airflow with the example and its connection as the page has them. The first agent that it names is away."""
    (nobody,) = free_ports(1)
    guide = chapter(document("docs/from-airflow.md"), "Run prime alongside Airflow")
    guide = guide.replace("http://agent-1:9100", f"http://127.0.0.1:{nobody}")
    guide = guide.replace("http://agent-2:9100", agent.url)
    home = tmp_path_factory.mktemp("airflow") / "home"
    one = AirflowHome(Path(os.environ["AIRFLOW"]), home, guide, {"TOKEN": agent.make_user()})
    agent.job("daily_sales", "true")
    shutil.copy(DAG_FILE, one.dags)
    try:
        one.start()
        yield one
    finally:
        one.stop()


@pytest.fixture
def gate(tmp_path: Path) -> Iterator[Path]:
    """A file that jobs wait for. It is there in the end, so that none waits on."""
    yield tmp_path / "gate"
    (tmp_path / "gate").touch()


def start(airflow: AirflowHome, name: str, options: str = "") -> None:
    """Have Airflow run a job of prime."""
    (airflow.dags / f"{name}_dag.py").write_text(CASE.format(name=name, options=options))


def waits(gate: Path) -> str:
    return f"while [ ! -e {gate} ]; do sleep 0.1; done"


def test_the_example_runs_a_job_and_opens_dependencies_on_what_airflow_did_itself(
    airflow: AirflowHome, agent: Agent
) -> None:
    airflow.wait("prime_example", "daily_sales", "success")
    airflow.wait("prime_example", "report_warehouse_load_success", "success")
    (run,), (reported,) = agent.runs_of("daily_sales"), agent.runs_of("warehouse_load")
    assert (run["state"], run["requested_by"]) == ("success", "etl")
    assert (reported["state"], reported["origin"], reported["scheduled_at"]) == (
        "success",
        "external",
        run["scheduled_at"],
    )
    agent.job("after_load", "true", "dependencies: [{job: warehouse_load}]\n")
    asked = {"scheduled_at": reported["scheduled_at"], "check_dependencies": True}
    after = agent.user.post(path("projects", "shop", "jobs", "after_load", "runs"), asked)["run"]
    until(lambda: agent.runs_of("after_load")[0]["finished_at"], "the dependency is open")
    assert agent.runs_of("after_load")[0]["state"] == "success", after


def test_prime_is_told_of_work_that_has_failed_in_airflow(airflow: AirflowHome, agent: Agent) -> None:
    (airflow.dags / "broken_dag.py").write_text(BREAKS)
    (told,) = until(lambda: agent.runs_of("broken"), "it is told", START_S)
    assert (told["state"], told["origin"], told["scheduled_at"]) == ("failed", "external", "2026-03-02T00:00:00Z")


def test_a_job_that_fails_fails_the_task_with_its_reason_and_the_next_try_runs_it_again(
    airflow: AirflowHome, agent: Agent, gate: Path
) -> None:
    agent.job("breaks", f"test -e {gate}", "params: {asked_by: {}}\n")
    start(airflow, "breaks", 'values={"asked_by": "{{ dag.dag_id }}"}')
    until(lambda: "failed (exit_code)" in airflow.log("breaks", "it"), "the task tells why", START_S)
    gate.touch()
    airflow.wait("breaks", "it", "success", tries=2)
    (run,) = agent.runs_of("breaks")
    assert len(run["instances"][0]["attempts"]) >= 2
    assert agent.user.get(path("runs", run["id"]))["params"] == {"asked_by": "breaks"}


def test_a_dag_waits_for_a_job_that_prime_schedules(airflow: AirflowHome, agent: Agent) -> None:
    agent.job("after_moved", "true", "dependencies: [{job: moved}]\n")
    start(airflow, "after_moved", "dependencies=True")
    airflow.wait("after_moved", "it", "deferred")
    assert [run["state"] for run in agent.runs_of("after_moved")] == ["queued"]
    report = {"scheduled_at": "2026-03-02T00:00:00Z", "state": "success"}  # stands for a run of its schedule
    agent.user.post(path("projects", "shop", "jobs", "moved", "imported"), report)
    airflow.wait("after_moved", "it", "success")


def test_prime_is_told_of_a_dag_that_optimus_has_made(airflow: AirflowHome, agent: Agent) -> None:
    (airflow.dags / "generated_dag.py").write_text(GENERATED)
    (told,) = until(lambda: agent.runs_of("generated"), "it is told", START_S)
    assert (told["state"], told["origin"], told["scheduled_at"]) == ("success", "external", "2026-03-02T00:00:00Z")


def test_a_run_is_waited_for_without_a_worker_and_through_a_restart_of_the_agent(
    airflow: AirflowHome, agent: Agent, gate: Path
) -> None:
    agent.job("long", waits(gate))
    start(airflow, "long")
    airflow.wait("long", "it", "deferred")
    agent.kill()
    agent.start()
    gate.touch()
    airflow.wait("long", "it", "success")
    assert [run["state"] for run in agent.runs_of("long")] == ["success"]


def test_a_task_that_is_cleared_while_nobody_waits_ends_its_run_before_it_starts_another(
    airflow: AirflowHome, agent: Agent, gate: Path
) -> None:
    agent.job("again", waits(gate))
    start(airflow, "again")
    airflow.wait("again", "it", "deferred")
    airflow.command("tasks", "clear", "--yes", "again")
    airflow.wait("again", "it", "deferred", tries=2)
    first, second = agent.runs_of("again")
    assert (first["state"], second["state"]) == ("cancelled", "running")
    assert time_at(first, "finished_at") <= time_at(second, "created_at")
    gate.touch()
    airflow.wait("again", "it", "success")


def test_a_worker_that_dies_leaves_the_run_to_the_next_try(airflow: AirflowHome, agent: Agent, gate: Path) -> None:
    agent.job("held", waits(gate))
    start(airflow, "held", "deferrable=False")
    until(lambda: agent.runs_of("held"), "it runs", START_S)
    worker = airflow.wait("held", "it", "running")
    assert worker.pid is not None
    os.kill(worker.pid, signal.SIGKILL)
    airflow.wait("held", "it", "running", tries=2)
    gate.touch()
    airflow.wait("held", "it", "success")
    assert [run["state"] for run in agent.runs_of("held")] == ["success"]


def test_a_task_that_is_cleared_while_a_worker_waits_takes_its_run_with_it(
    airflow: AirflowHome, agent: Agent, gate: Path
) -> None:
    agent.job("killed", waits(gate))
    start(airflow, "killed", "deferrable=False")
    until(lambda: agent.runs_of("killed"), "it runs", START_S)
    airflow.command("tasks", "clear", "--yes", "killed")
    agent.wait_cancelled("killed")
    gate.touch()
    airflow.wait("killed", "it", "success", tries=2)
    assert agent.runs_of("killed")[-1]["state"] == "success"  # Airflow 2 asks for the same run again, 3 for another


def test_a_task_that_takes_too_long_takes_its_run_with_it(airflow: AirflowHome, agent: Agent, gate: Path) -> None:
    agent.job("slow", waits(gate))
    start(airflow, "slow", "deferrable=False, execution_timeout=timedelta(seconds=20)")
    agent.wait_cancelled("slow")
    gate.touch()
    airflow.wait("slow", "it", "success", tries=2)
