"""A real Airflow and an agent for the same DAG files and packages. Comparisons and a benchmark use them."""

from __future__ import annotations

import json
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from agent.project import children
from tests.e2e.agents import AgentProcess
from tests.e2e.airflow_home import AirflowHome
from tests.e2e.dags.dag_project import OPTIONS, SECRETS, DagProject
from tests.plugins.real_packages import CACHE

BETWEEN_TICKS: Final = "2026-03-04T10:17:23+00:00"  # both systems take it as the logical date of a manual run
CONF: Final = {"required_field": "a given text"}  # of every run; one example needs it
SLOTS: Final = 3
ISOLATED: Final = "AIRFLOW_TESTS_ISOLATED"  # set inside the network namespace
_SETTINGS: Final = {
    "CORE__DAGS_ARE_PAUSED_AT_CREATION": "True",
    "CORE__EXECUTOR": "LocalExecutor",
    "CORE__FERNET_KEY": "",  # with a key, Airflow 2 fails on new versions of `cryptography`
    "CORE__MP_START_METHOD": "fork",
    "CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "True",
    "SCHEDULER__USE_JOB_SCHEDULE": "False",  # only the runs that `trigger` starts
    "SCHEDULER__SCHEDULE_AFTER_TASK_EXECUTION": "False",  # in Airflow 2 it competes with the scheduler for SQLite
    "USAGE_DATA_COLLECTION__ENABLED": "False",
    # The files never change. Airflow 2 and 3 have these settings in different sections.
    "DAG_PROCESSOR__MIN_FILE_PROCESS_INTERVAL": "3000",
    "DAG_PROCESSOR__REFRESH_INTERVAL": "3000",
    "SCHEDULER__DAG_DIR_LIST_INTERVAL": "3000",
    "SCHEDULER__MIN_FILE_PROCESS_INTERVAL": "3000",
    # For a busy machine.
    "CORE__DAGBAG_IMPORT_TIMEOUT": "300",
    "CORE__DAG_FILE_PROCESSOR_TIMEOUT": "300",
    "DAG_PROCESSOR__DAG_FILE_PROCESSOR_TIMEOUT": "300",
    "TRIGGERER__RUNNER_HEALTH_CHECK_THRESHOLD": "300",
}
_TRIGGER: Final = """\
import json, sys, airflow, pendulum
from airflow.api.common.trigger_dag import trigger_dag

at = pendulum.parse(sys.argv[1])
if airflow.__version__.startswith("2."):
    options = {"execution_date": at}
else:
    from airflow.utils.types import DagRunTriggeredByType
    options = {"triggered_by": DagRunTriggeredByType.CLI, "logical_date": at, "run_after": at}
errors = {}
for name in json.loads(sys.argv[2]):
    try:
        trigger_dag(name, conf=json.loads(sys.argv[3]), **options)
    except Exception as error:
        errors[name] = repr(error)
with open(sys.argv[4], "w") as file:
    json.dump(errors, file)
"""


@contextmanager
def scratch_project(version: str, dags: Sequence[str] = ()) -> Iterator[DagProject]:
    """Yield a project whose schedules start no runs. SIGTERM ends the program as Ctrl-C does."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory(prefix="prime-airflow-", ignore_cleanup_errors=True) as folder:
        project = DagProject(Path(folder), None, version, dags)
        settings = json.loads((file := project.root / "optimus.yaml").read_text())
        settings["project"]["config"] = {"scheduler": "external"}
        settings["namespaces"][0]["airflow"]["env"]["AIRFLOW_CONN_FS_DEFAULT"] = "fs://"
        file.write_text(json.dumps(settings))
        yield project


def restart_isolated(version: str) -> None:
    """Install Airflow, then restart this program without a network, because a DAG may call the internet."""
    if ISOLATED in os.environ:
        return
    with scratch_project(version) as project:
        interpreter(project)
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    command = [*unshare, "sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, *sys.orig_argv[1:]]
    os.execvpe(command[0], command, os.environ | {ISOLATED: "1", "UV_OFFLINE": "1"})


def enable_unscheduled(project: DagProject) -> None:
    """End the pause of the applied DAGs without a schedule, so that assets and other DAGs start them."""
    jobs = json.loads(project.prime("job", "list", "-o", "json"))["jobs"]
    if names := [job["name"] for job in jobs if job["dag"] and not job["interval"]]:
        project.prime("job", "enable", *names)


def interpreter(project: DagProject) -> Path:
    """Return the Python of the environment that the project's tasks use. The first call installs it."""
    os.environ["PRIME_PYTHON_CACHE"] = str(CACHE)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "in").mkdir()
        shutil.copy(project.root / "requirements.txt", Path(folder, "in"))
        config = {"REQUIREMENTS": "requirements.txt", "UV_COMPILE_BYTECODE": "1"}
        return Path(children.interpreter(Path(folder), config)[0])


@contextmanager
def with_agent(project: DagProject, slots: int = SLOTS) -> Iterator[AgentProcess]:
    """Give the project an agent that has its secrets."""
    agent = AgentProcess(project.root.with_name("agent"), "--executors", "process", "--slots", str(slots), *OPTIONS)
    agent.prefix = ["/usr/bin/env", "PYTHONSAFEPATH=1"]  # a process of its own, whose data folder shadows no package
    agent.start()
    try:
        project.agent = agent
        project.prime("secret", "import", "-", text="".join(f"{name}={value}\n" for name, value in SECRETS.items()))
        yield agent
    finally:
        with suppress(AssertionError):  # after Ctrl-C it has running tasks, and ends them
            agent.leave()


@contextmanager
def with_airflow(
    project: DagProject, workers: int = SLOTS, variables: Mapping[str, str] | None = None, **more: str
) -> Iterator[AirflowHome]:
    """Run Airflow's own scheduler for the project, with the LocalExecutor and SQLite. All DAGs are paused.

    variables: further ones for its environment. more: further settings, as SECTION__KEY.
    """
    root, home = project.root, project.root.with_name("airflow")
    shutil.rmtree(home, ignore_errors=True)
    settings = {
        **_SETTINGS,
        **more,
        "CORE__DAGS_FOLDER": str(root / "dags"),
        "CORE__PARALLELISM": str(workers),
        "CORE__PLUGINS_FOLDER": str(root / "plugins_of_airflow"),
        "DATABASE__SQL_ALCHEMY_CONN": f"sqlite:///{home}/airflow.db?timeout=200",
    }
    variables = {**(variables or {}), **{f"AIRFLOW__{name}": value for name, value in settings.items()}, **SECRETS}
    variables |= {
        "_AIRFLOW__SKIP_DATABASE_EXECUTOR_COMPATIBILITY_CHECK": "1",
        "AIRFLOW_CONN_FS_DEFAULT": "fs://",
        "AIRFLOW_CONN_MY-LAKE": SECRETS["AIRFLOW_CONN_MY_LAKE"],
        "AIRFLOW_VAR_API-KEY": SECRETS["AIRFLOW_VAR_API_KEY"],
        "AIRFLOW_VAR_MARKS": str(project.marks),
        "PYTHONPATH": str(root / "include"),
    }
    airflow = AirflowHome(interpreter(project).with_name("airflow"), home, "", variables)
    try:
        parts = airflow.prepare()
        airflow.query("pragma journal_mode=wal")
        airflow.command("dags", "reserialize")
        airflow.start_parts(parts)
        yield airflow
    finally:
        airflow.stop()


def trigger(airflow: AirflowHome, dags: Sequence[str], at: str = BETWEEN_TICKS) -> dict[str, str]:
    """Start one run of each DAG in Airflow. Return the errors of those that it refuses."""
    errors = airflow.dags.with_name("errors.json")
    airflow.command("-c", _TRIGGER, at, json.dumps(dags), json.dumps(CONF), str(errors), program="python")
    unpause(airflow, dags)
    return json.loads(errors.read_text())


def unpause(airflow: AirflowHome, dags: Sequence[str]) -> None:
    """Let Airflow schedule the tasks of some DAGs."""
    for dag in dags:
        airflow.query("update dag set is_paused = 0 where dag_id = ?", dag)
