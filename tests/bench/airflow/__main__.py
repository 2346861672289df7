"""Measures short tasks of DAGs on prime, against a new process that imports the DAG file and against Airflow itself.

It exits with 1 if a ratio is above its limit.
"""

from __future__ import annotations

import argparse
import os
import resource
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Final

from tests.bench.airflow import deferred
from tests.bench.runs.system import cpu_s, memory_mib
from tests.e2e.airflow_home import AirflowHome
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import PATIENCE_S, DagProject
from tests.framework.waiting import until

LIMITS: Final = {"2": 0.28, "3": 0.12}  # of a task, by the major version of Airflow
SKIPPED_LIMIT: Final = 0.07
FIRST_LIMIT: Final = 0.5
MEMORY_LIMIT: Final = 0.5
ROW_LIMIT: Final = 1.0
START_LIMIT: Final = 2.0
TASKS: Final = 30
FIRST: Final = 8
ROW: Final = 40
IDLE_S: Final = 15.0
IMPORTS: Final = {
    "2": "from airflow import DAG\nfrom airflow.decorators import task\n",
    "3": "from airflow.sdk import DAG, task\n",
}
DAGS: Final = {
    "short": "work()",
    "many": f"[work() for _ in range({TASKS})]",
    "skips": f"task.branch(lambda: None, task_id='choose')() >> [work() for _ in range({TASKS})]",
    "first": f"[work() for _ in range({FIRST})]",
    "row": f"row = [work() for _ in range({ROW})]; [one >> other for one, other in zip(row, row[1:])]",
}
FILE: Final = """\
{imports}
@task
def work():
    return 1

with DAG({name!r}, schedule=None):
    {tasks}
"""
_TIMES: Final = (f"{datetime(2026, 3, 1, tzinfo=UTC) + timedelta(hours=hours):%FT%TZ}" for hours in count())


def import_s(project: DagProject, python: Path) -> float:
    """Return the CPU time of a new process that imports Airflow and the DAG file."""
    variables = {"AIRFLOW_HOME": str(project.root.with_name("home")), "PATH": os.defpath}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run([python, project.root / "dags/short.py"], env=variables, capture_output=True, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def duration_s(begin: str, end: str) -> float:
    return (datetime.fromisoformat(end) - datetime.fromisoformat(begin)).total_seconds()


@dataclass(frozen=True, kw_only=True)
class OnPrime:
    """The figures of prime. Each but the last two is CPU time, of the agent and all that it starts."""

    import_s: float
    task_s: float
    skipped_s: float
    first_s: float
    row_s: float
    idle_mib: float


def on_prime(project: DagProject, runs: int) -> OnPrime:
    def run(dag: str) -> str:
        state, tasks = project.result(run_id := project.start(dag, next(_TIMES)))
        assert state in ("success", "skipped"), tasks
        return run_id

    def run_s(dag: str) -> float:
        before_s = cpu_s([agent.pid])
        run(dag)
        return cpu_s([agent.pid]) - before_s

    python = systems.interpreter(project)
    with systems.with_agent(project) as agent:
        project.prime("job", "apply")
        pairs = [(import_s(project, python), run_s("short")) for _ in range(runs + 1)]  # in turns: the speed varies
        bare_s, task_s = map(statistics.median, zip(*pairs[1:], strict=True))  # the first pair fills the caches
        skipped_s, idle_mib = (run_s("skips") - task_s) / TASKS, memory_mib([agent.pid])
        row = agent.run(run("row"))
        agent.stop()
        agent.start()
        first_s = run_s("first") / FIRST
    row_s = duration_s(row["started_at"], row["finished_at"])
    return OnPrime(import_s=bare_s, task_s=task_s, skipped_s=skipped_s, first_s=first_s, row_s=row_s, idle_mib=idle_mib)


def run_in(airflow: AirflowHome, dag: str) -> float:
    """Run a DAG in Airflow, and return the time from the start of its run to the end."""
    assert systems.trigger(airflow, [dag], next(_TIMES)) == {}
    ended = "select state, start_date, end_date from dag_run where dag_id = ? and end_date is not null"
    ((state, begin, end),) = until(lambda: airflow.query(ended, dag), f"{dag} ends", PATIENCE_S)
    assert state == "success"
    return duration_s(begin, end)


def in_airflow(project: DagProject) -> tuple[float, float]:
    """Return the CPU time of a task without what the servers use when they are idle, and the idle memory in MiB."""
    with systems.with_airflow(project) as airflow:
        run_in(airflow, "short")
        run_in(airflow, "skips")  # by now all parts have started
        first_s = cpu_s(airflow.pids)
        time.sleep(IDLE_S)
        before_s, begin_s, idle_mib = cpu_s(airflow.pids), time.monotonic(), memory_mib(airflow.pids)
        run_in(airflow, "many")
        idle_s = (before_s - first_s) / IDLE_S * (time.monotonic() - begin_s)
        return (cpu_s(airflow.pids) - before_s - idle_s) / TASKS, idle_mib


def row_in_airflow_s(project: DagProject) -> float:
    """Return the time of tasks in a row. By default the idle scheduler sleeps for a second, which would be most."""
    with systems.with_airflow(project, SCHEDULER__SCHEDULER_IDLE_SLEEP_TIME="0.05") as airflow:
        run_in(airflow, "first")  # each worker has had a task
        return run_in(airflow, "row")


def measure(version: str, runs: int, waiting: int, *, peer: bool) -> bool:
    """Print the figures for a version of Airflow, and return whether all are within their limits."""
    within = []

    def show(what: str, value: float, of: float, limit: float | None, unit: str = "s") -> None:
        within.append(limit is None or value / of <= limit)
        print(f"| {what} | {value:.3g} {unit} | {of:.3g} {unit} | {value / of:.3f} | {limit or ''} |", flush=True)

    with systems.scratch_project(version) as project:
        for name, tasks in DAGS.items():
            text = FILE.format(imports=IMPORTS[version[0]], name=name, tasks=tasks)
            (project.root / f"dags/{name}.py").write_text(text)
        own, is_new = on_prime(project, runs), version.startswith("3.")
        print(f"\n| Airflow {version} | prime | the other | ratio | limit |\n|---|---|---|---|---|")
        show("CPU time of a task, against a new process that imports", own.task_s, own.import_s, LIMITS[version[0]])
        show("of a skipped task, against the same", own.skipped_s, own.import_s, SKIPPED_LIMIT)
        show(f"of each of the first {FIRST} after a restart, against the same", own.first_s, own.import_s, FIRST_LIMIT)
        if peer:
            local_s, airflow_mib = in_airflow(project)
            show("of a task, against the LocalExecutor", own.task_s, local_s, None)
            show("idle memory, against Airflow", own.idle_mib, airflow_mib, MEMORY_LIMIT if is_new else None, "MiB")
        if peer and is_new:
            show(f"wall time of {ROW} tasks in a row, against Airflow", own.row_s, row_in_airflow_s(project), ROW_LIMIT)
    if waiting:
        found = deferred.measure(version, waiting)
        what = f"wall time of a short job beside {waiting} deferred tasks, against an idle agent"
        show(what, found.beside_s, found.idle_s, START_LIMIT)
        show("memory of each deferred task, against a cold one", found.warm_mib, found.cold_mib, MEMORY_LIMIT, "MiB")
    return all(within)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--versions", nargs="+", default=["2.11.2", "3.3.2"], help="of Airflow")
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--deferred", type=int, default=100, help="tasks that wait at once; 0 leaves them out")
    parser.add_argument("--no-peer", action="store_true", help="leave out Airflow's own scheduler")
    given = parser.parse_args()
    within = [measure(version, given.runs, given.deferred, peer=not given.no_peer) for version in given.versions]
    sys.exit(not all(within))


if __name__ == "__main__":
    main()
