"""A real Airflow for tests: its parts as processes, with a database, a folder of DAGs and ports of its own."""

from __future__ import annotations

import os
import signal
import socket
import sqlite3
import subprocess
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from tests.e2e.documents.reader import Shell, follow
from tests.e2e.ports import free_ports
from tests.waiting import until

START_S: Final = 600.0  # for what takes Airflow ten seconds of a core, which a busy machine gives late
PARTS: Final = {2: ("scheduler", "triggerer"), 3: ("api-server", "scheduler", "dag-processor", "triggerer")}


class Task(NamedTuple):
    """A task as Airflow has it. pid: of the process that runs it; tries: which try this is."""

    run_id: str
    state: str | None
    tries: int
    pid: int | None


class AirflowHome:
    """program: the `airflow` of an environment in which Airflow is installed.

    guide: a document whose commands are typed before its parts start.  variables: for these commands.
    """

    def __init__(self, program: Path, home: Path, guide: str, variables: Mapping[str, str]) -> None:
        self._program, self._home, self._guide = program, home, guide
        self.dags = home / "dags"
        self.dags.mkdir(parents=True)
        self._api, *logs = free_ports(3)
        self._environment = {
            **os.environ,
            **variables,
            "AIRFLOW_HOME": str(home),
            "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
            "AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
            "AIRFLOW__CORE__EXECUTION_API_SERVER_URL": f"http://127.0.0.1:{self._api}/execution/",
            "AIRFLOW__CORE__PARALLELISM": "4",
            "AIRFLOW__API__HOST": "127.0.0.1",
            "AIRFLOW__API__PORT": str(self._api),
            "AIRFLOW__API__WORKERS": "1",
            "AIRFLOW__API_AUTH__JWT_SECRET": "of the parts of this Airflow among themselves",
            "AIRFLOW__WORKERS__EXECUTION_API_TIMEOUT": "120",  # its first answer takes ten seconds of a core
            "AIRFLOW__LOGGING__WORKER_LOG_SERVER_PORT": str(logs[0]),
            "AIRFLOW__LOGGING__TRIGGER_LOG_SERVER_PORT": str(logs[1]),
            "AIRFLOW__DAG_PROCESSOR__REFRESH_INTERVAL": "3",  # new files are found so often: Airflow 3's name for it,
            "AIRFLOW__SCHEDULER__DAG_DIR_LIST_INTERVAL": "3",  # and 2's
            "PATH": f"{program.parent}{os.pathsep}{os.environ['PATH']}",
        }
        self._parts: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        """Start all its parts. What they take up they do when they are ready."""
        version = subprocess.run([self._program, "version"], env=self._environment, capture_output=True, check=True)
        major = int(version.stdout.split()[-1].split(b".")[0])
        self.command("db", "migrate")
        shell = Shell(self._home, self._environment)
        try:
            follow(self._guide, shell)
        finally:
            shell.close()
        for part in PARTS[major]:  # the others need the first from their beginning
            with (self._home / f"{part}.log").open("wb") as log:
                self._parts.append(
                    subprocess.Popen(
                        [self._program, part], env=self._environment, stdout=log, stderr=log, start_new_session=True
                    )
                )
            if part == "api-server":
                until(self._answers, "Airflow's API answers", START_S)

    def _answers(self) -> bool:
        with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", self._api)):
            return True
        return False

    def stop(self) -> None:
        """End all its parts. Each ends what it has started, some of which has left its group."""
        for part in self._parts:
            part.terminate()
        for part in self._parts:
            with suppress(subprocess.TimeoutExpired):
                part.wait(START_S)
            with suppress(ProcessLookupError):
                os.killpg(part.pid, signal.SIGKILL)
            part.wait()

    def command(self, *words: str) -> None:
        """Do something on Airflow's command line."""
        done = subprocess.run([self._program, *words], env=self._environment, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()[-4000:]

    def task(self, dag: str, task: str) -> Task | None:
        """A task of the DAG's newest run, None while there is none."""
        question = "select run_id, state, try_number, pid from task_instance where dag_id = ? and task_id = ?"
        with closing(sqlite3.connect(f"file:{self._home}/airflow.db?mode=ro", uri=True, timeout=60)) as database:
            found = database.execute(f"{question} order by run_id desc", (dag, task)).fetchone()
        return None if found is None else Task(*found)

    def wait(self, dag: str, task: str, state: str, tries: int = 1) -> Task:
        """The task, once it is in this state, at this try or a later one."""

        def reached() -> Task | None:
            found = self.task(dag, task)
            return found if found is not None and (found.state, found.tries >= tries) == (state, True) else None

        return until(reached, f"{dag}.{task} is {state}", START_S)

    def log(self, dag: str, task: str) -> str:
        """What all tries of a task have written."""
        return "".join(
            path.read_text() for path in sorted(self._home.glob(f"logs/dag_id={dag}/*/task_id={task}/*.log"))
        )
