"""Starts the same runs on Airflow and on prime, and collects what their tasks and callbacks recorded."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import urllib3

from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import DagProject
from tests.framework.waiting import until

PATIENCE_S: Final = 600.0
DAY: Final = "2026-03-01"
LATER: Final = "2026-03-06T10:17:23+00:00"  # of the second manual run
REQUESTS: Final = {
    "by_api": {"logical_date": systems.BETWEEN_TICKS, "conf": {"size": 3}, "note": "asked for", "dag_run_id": "mine"},
    "by_api_without_date": {"logical_date": None},
}
RUNS: Final = {
    (2, 0): {"scheduled": 2, "continuous": 2, "cleared": 2, "manual": 2}
    | dict.fromkeys(("once", "backfilled", "retried", "on_asset", "by_operator", "by_operator_with_date"), 1),
    (3, 0): dict.fromkeys(("by_operator_without_date", *REQUESTS), 1),
    (3, 3): {"partition_tick": 1, "on_partition": 1},
    (3, 4): {"on_loop": 1},
}
"""By the first version that has them: the probed DAGs, and how often each succeeds."""
_SEQUENTIALLY: Final = """\
import os, sys
os.execvpe("airflow", ["airflow", *sys.argv[1:]], os.environ | {"AIRFLOW__CORE__EXECUTOR": "SequentialExecutor"})
"""  # Airflow 2's backfill starts an executor of its own

Records = dict[str, dict[str, Any]]
"""The fields of each context, by a name such as `scheduled task 2`."""


def add_dags(project: DagProject) -> None:
    """Give a project the DAGs, and let their schedules run."""
    shutil.copy(Path(__file__).with_name("dags.py"), project.root / "dags")
    shutil.copy(Path(__file__).with_name("probes.py"), project.root / "include")
    settings = json.loads((file := project.root / "optimus.yaml").read_text())
    del settings["project"]["config"]
    file.write_text(json.dumps(settings))


def in_airflow(project: DagProject) -> Records:
    """Run the DAGs with Airflow's own scheduler."""
    with systems.with_airflow(project, 6, SCHEDULER__USE_JOB_SCHEDULE="True") as airflow:
        dags = [dag for (dag,) in airflow.query("select dag_id from dag")]
        systems.unpause(airflow, dags)
        assert not systems.trigger(airflow, _started_by_hand(project))
        days = ("--dag-id", "backfilled", "--from-date", DAY, "--to-date", f"{DAY}T03:00:00")
        if _version(project) >= (3, 0):
            airflow.command("backfill", "create", *days)
            for dag, body in REQUESTS.items():
                assert airflow.request("POST", f"dags/{dag}/dagRuns", body).status == 200
        else:
            backfill = ("dags", "backfill", "backfilled", "-s", DAY, "-e", f"{DAY}T03:00:00")
            airflow.command("-c", _SEQUENTIALLY, *backfill, program="python")

        def run_again() -> None:
            airflow.command("tasks", "clear", "cleared", "--yes")
            assert not systems.trigger(airflow, ["manual"], LATER)

        pause = "update dag set is_paused = 1 where dag_id = 'continuous'"
        return _collect(project, run_again, lambda: airflow.query(pause))


def on_prime(project: DagProject) -> Records:
    """Run the DAGs on one agent."""

    def run_again() -> None:
        (run,) = project.runs("cleared", 1)
        project.prime("run", "clear", run["id"])
        project.start("manual", LATER, **systems.CONF)

    with systems.with_agent(project, 6) as agent:
        project.prime("job", "apply")
        for dag in _started_by_hand(project):
            project.start(dag, systems.BETWEEN_TICKS, **systems.CONF)
        project.prime("replay", "create", "backfilled", "2026-03-02", "2026-03-02")
        for dag, body in REQUESTS.items() if _version(project) >= (3, 0) else ():
            url = f"{agent.url}/airflow/moved/api/v2/dags/{dag}/dagRuns"
            assert urllib3.request("POST", url, json=body).status == 200
        return _collect(project, run_again, lambda: project.prime("job", "disable", "continuous", "--reason", "done"))


def _version(project: DagProject) -> tuple[int, ...]:
    return tuple(map(int, project.version.split(".")[:2]))


def _started_by_hand(project: DagProject) -> list[str]:
    return ["manual", "retried", "cleared", "caller", *(["looping"] if _version(project) >= (3, 4) else [])]


def _collect(project: DagProject, run_again: Callable[[], object], pause_continuous: Callable[[], object]) -> Records:
    """Wait for all runs, and take their records out of the project."""
    counts = {dag: count for first, dags in RUNS.items() if _version(project) >= first for dag, count in dags.items()}

    def wait_for(*dags: str, count: int = 0) -> None:
        for dag in dags:
            wanted = count or counts[dag]
            until(lambda: len(project.marked(f"{dag} callback")) >= wanted, f"{dag} has run", PATIENCE_S)  # noqa: B023

    wait_for("cleared", "manual", count=1)
    run_again()
    wait_for("continuous")
    pause_continuous()
    wait_for(*counts)
    records = {}
    for file in sorted(project.marks.iterdir()):
        dag, kind = file.name.split()
        limit = 2 if dag == "continuous" else None
        for number, fields in enumerate(project.marked(file.name)[:limit], 1):
            records[f"{dag} {kind} {number}"] = fields
        file.rename(project.root.with_name(f"collected {file.name}"))
    return records
