"""A real Airflow for tests: its parts as processes, with a database, a folder of DAGs and ports of its own."""

from __future__ import annotations

import os
import signal
import socket
import sqlite3
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import urllib3

from tests.e2e.documents.reader import Shell, follow
from tests.e2e.ports import free_ports
from tests.framework.waiting import until

START_S: Final = 600.0  # for what takes Airflow ten seconds of a core, which a busy machine gives late
STOP_S: Final = 20.0  # the LocalExecutor can wait for its workers without end
PARTS: Final = {2: ("scheduler", "triggerer"), 3: ("api-server", "scheduler", "dag-processor", "triggerer")}
_SERVING_LOGS: Final = ("scheduler", "triggerer")  # by default, and on every address of the host


class Task(NamedTuple):
    """A task as Airflow has it. pid: of the process that runs it; tries: which try this is."""

    run_id: str
    state: str | None
    tries: int
    pid: int | None


class AirflowHome:
    """program: the `airflow` of an environment in which Airflow is installed.

    guide: a document whose commands are typed before its parts start.
    variables: for these commands and its parts.
    """

    def __init__(self, program: Path, home: Path, guide: str, variables: Mapping[str, str]) -> None:
        self._program, self._home, self._guide = program, home, guide
        self.dags = home / "dags"
        self.dags.mkdir(parents=True)
        (self._api,) = free_ports(1)
        self._environment = {
            **os.environ,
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
            "AIRFLOW__DAG_PROCESSOR__REFRESH_INTERVAL": "3",  # new files are found so often: Airflow 3's name for it,
            "AIRFLOW__SCHEDULER__DAG_DIR_LIST_INTERVAL": "3",  # and 2's
            "PATH": f"{program.parent}{os.pathsep}{os.environ['PATH']}",
            **variables,
        }
        self._parts: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        """Start all its parts. What they take up they do when they are ready."""
        self.start_parts(self.prepare())

    def prepare(self) -> Sequence[str]:
        """Create the database and follow the guide. Return the names of the parts."""
        version = subprocess.run([self._program, "version"], env=self._environment, capture_output=True, check=True)
        major = int(version.stdout.split()[-1].split(b".")[0])
        self.command("db", "migrate")
        shell = Shell(self._home, self._environment)
        try:
            follow(self._guide, shell)
        finally:
            shell.close()
        return PARTS[major]

    def start_parts(self, parts: Sequence[str]) -> None:
        """Start the parts, after `prepare`."""
        for part in parts:  # the others need the first from their beginning
            command = [str(self._program), part, *(["--skip-serve-logs"] if part in _SERVING_LOGS else [])]
            with (self._home / f"{part}.log").open("wb") as log:
                self._parts.append(
                    subprocess.Popen(command, env=self._environment, stdout=log, stderr=log, start_new_session=True)
                )
            if part == "api-server":
                until(self._answers, "Airflow's API answers", START_S)

    @property
    def pids(self) -> list[int]:
        """The processes of its parts."""
        return [part.pid for part in self._parts]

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
                part.wait(STOP_S)
            with suppress(ProcessLookupError):
                os.killpg(part.pid, signal.SIGKILL)
            part.wait()

    def command(self, *words: str, program: str = "airflow") -> bytes:
        """Do something on Airflow's command line, or with another program of its environment. Return its stdout."""
        command = [str(self._program.with_name(program)), *words]
        done = subprocess.run(command, env=self._environment, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()[-4000:]
        return done.stdout

    def query(self, statement: str, *values: object) -> list[Any]:
        """Run a statement in its database, and return the rows."""
        with closing(sqlite3.connect(self._home / "airflow.db", timeout=60)) as database, database:
            return database.execute(statement, values).fetchall()

    def instances(self, dag: str, run_id: str) -> list[Any]:
        """Return the task, map index and state of a run's instances. Since 3.4, their table also keeps old tries."""
        has_regions = self.query("select 1 from pragma_table_info('task_instance') where name = 'region_index'")
        index, is_current = ("region_index", "working_set") if has_regions else ("map_index", "true")
        statement = (
            f"select task_id, {index}, state from task_instance where dag_id = ? and run_id = ? and {is_current}"
        )
        return self.query(statement, dag, run_id)

    def request(self, method: str, route: str, body: object = None) -> urllib3.BaseHTTPResponse:
        """Call the REST API of an Airflow 3 whose users are all admins."""
        url = f"http://127.0.0.1:{self._api}"
        token = urllib3.request("GET", f"{url}/auth/token", timeout=START_S).json()["access_token"]
        headers = {"Authorization": f"Bearer {token}"}
        return urllib3.request(method, f"{url}/api/v2/{route}", json=body, headers=headers, timeout=START_S)

    def task(self, dag: str, task: str) -> Task | None:
        """A task of the DAG's newest run, None while there is none."""
        question = "select run_id, state, try_number, pid from task_instance where dag_id = ? and task_id = ?"
        found = self.query(f"{question} order by run_id desc", dag, task)
        return Task(*found[0]) if found else None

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
