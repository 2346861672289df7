"""Measures the CPU time of a short task of a DAG on prime and with Airflow's LocalExecutor, and the memory of both.

It exits with 1 if the task costs prime more than 1.3 times as much as a new process that imports the DAG file.
"""

from __future__ import annotations

import argparse
import os
import resource
import statistics
import subprocess
import sys
import time
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Final

from tests.bench_runs.system import cpu_s, memory_mib
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import PATIENCE_S, DagProject
from tests.waiting import until

LIMIT: Final = 1.3
TASKS: Final = 30
IDLE_S: Final = 15.0
IMPORTS: Final = {
    "2": "from airflow import DAG\nfrom airflow.decorators import task\n",
    "3": "from airflow.sdk import DAG, task\n",
}
DAGS: Final = {
    "short": "work()",
    "many": f"[work() for _ in range({TASKS})]",
    "skips": f"task.branch(lambda: None, task_id='choose')() >> [work() for _ in range({TASKS})]",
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


def on_prime(project: DagProject, runs: int) -> tuple[float, float, float, float]:
    """Return the CPU time of the import, of a task and of a skipped task, and the idle memory in MiB."""

    def run_s(dag: str) -> float:
        before_s = cpu_s([agent.pid])
        state, tasks = project.result(project.start(dag, next(_TIMES)))
        assert state in ("success", "skipped"), tasks
        return cpu_s([agent.pid]) - before_s

    python = systems.interpreter(project)
    with systems.with_agent(project) as agent:
        project.prime("job", "apply")
        pairs = [(import_s(project, python), run_s("short")) for _ in range(runs + 1)]  # in turns: the speed varies
        bare_s, task_s = map(statistics.median, zip(*pairs[1:], strict=True))  # the first pair fills the caches
        return bare_s, task_s, (run_s("skips") - task_s) / TASKS, memory_mib([agent.pid])


def in_airflow(project: DagProject) -> tuple[float, float]:
    """Return the CPU time of a task without what the servers use when they are idle, and the idle memory in MiB."""

    def run(dag: str) -> None:
        assert systems.trigger(airflow, [dag], next(_TIMES)) == {}
        ended = "select state from dag_run where dag_id = ? and end_date is not null"
        assert until(lambda: airflow.query(ended, dag), f"{dag} ends", PATIENCE_S) == [("success",)]

    with systems.with_airflow(project) as airflow:
        run("short")
        run("skips")  # by now all parts have started
        first_s = cpu_s(airflow.pids)
        time.sleep(IDLE_S)
        before_s, begin_s, idle_mib = cpu_s(airflow.pids), time.monotonic(), memory_mib(airflow.pids)
        run("many")
        idle_s = (before_s - first_s) / IDLE_S * (time.monotonic() - begin_s)
        return (cpu_s(airflow.pids) - before_s - idle_s) / TASKS, idle_mib


def measure(version: str, runs: int, *, peer: bool) -> float:
    """Print the figures for a version of Airflow, and return the ratio of a task to the import."""
    with systems.scratch_project(version) as project:
        for name, tasks in DAGS.items():
            text = FILE.format(imports=IMPORTS[version[0]], name=name, tasks=tasks)
            (project.root / f"dags/{name}.py").write_text(text)
        bare_s, task_s, skipped_s, prime_mib = on_prime(project, runs)
        print(f"\n| Airflow {version} | |\n|---|---|\n| importing Airflow and the DAG file | {bare_s:.2f} s |")
        print(f"| a task on prime | {task_s:.2f} s ({task_s / bare_s:.2f} x the import; the limit is {LIMIT}) |")
        print(f"| a skipped task on prime | {skipped_s:.2f} s |\n| memory of prime, idle | {prime_mib:.0f} MiB |")
        if peer:
            local_s, airflow_mib = in_airflow(project)
            print(f"| a task with the LocalExecutor | {local_s:.2f} s (prime: {task_s / local_s:.1f} x) |")
            print(f"| memory of Airflow, idle | {airflow_mib:.0f} MiB |")
    return task_s / bare_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--versions", nargs="+", default=["2.11.2", "3.3.2"], help="of Airflow")
    parser.add_argument("--runs", type=int, default=7)
    parser.add_argument("--no-peer", action="store_true", help="leave out Airflow's own scheduler")
    given = parser.parse_args()
    ratios = [measure(version, given.runs, peer=not given.no_peer) for version in given.versions]
    sys.exit(max(ratios) > LIMIT)


if __name__ == "__main__":
    main()
