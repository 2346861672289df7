"""The part of a release's data that Airflow's assets leave: past events, and a partition that is still pending."""

from __future__ import annotations

import re
import tempfile
from pathlib import Path
from typing import Final

from agent.client.client import path
from prime._dag_contract import RELEASES
from tests.e2e.agents import AgentProcess
from tests.e2e.dags.dag_project import OPTIONS, PATIENCE_S, DagProject
from tests.framework.waiting import until

FOLDER: Final = "assets"  # the agent's data directory in the archive
RECORDED_DAYS: Final = [f"2026-03-0{day}" for day in range(2, 7)]
LATER_DAYS: Final = ["2026-03-07", "2026-03-08"]  # they complete the week
DAGS: Final = """\
from airflow.sdk import (
    DAG, Asset, PartitionedAssetTimetable, PartitionedAtRuntime, RollupMapper, StartOfWeekMapper, WeekWindow, task,
)

DAYS = Asset("days")
WEEKS = RollupMapper(upstream_mapper=StartOfWeekMapper(input_format="%Y-%m-%d"), window=WeekWindow())

with DAG("days", schedule=PartitionedAtRuntime()):

    @task(outlets=[DAYS])
    def load(dag_run=None, outlet_events=None):
        outlet_events[DAYS].add_partitions(dag_run.conf["keys"])

    load()

with DAG("weekly", schedule=PartitionedAssetTimetable(assets=DAYS, default_partition_mapper=WEEKS)):

    @task(inlets=[DAYS])
    def read(dag_run=None, inlet_events=None):
        print("read consumed", *sorted(event.partition_key for event in dag_run.consumed_asset_events))
        print("read past", *(event.partition_key for event in inlet_events[DAYS]))

    read()
"""


def agent_in(root: Path, environment: dict[str, str] | None = None) -> AgentProcess:
    """Return an agent for the data directory below `root`."""
    return AgentProcess(root / FOLDER, "--executors", "process", *OPTIONS, environment=environment)


def record(root: Path) -> None:
    """Leave a data directory below `root` in which five days of a week have been loaded."""
    agent = agent_in(root)
    agent.start()
    try:
        with tempfile.TemporaryDirectory() as folder:
            project = DagProject(Path(folder), agent, RELEASES["3.3"], [])
            (project.root / "dags/days.py").write_text(DAGS)
            project.apply()
            load(agent, RECORDED_DAYS)
            project.runs("weekly--partitions", 1)
    finally:
        agent.leave()


def load(agent: AgentProcess, days: list[str]) -> None:
    """Update the asset's partitions for some days."""
    body = {"params": {"conf": {"keys": days}}}
    run_id = agent.client().post(path("projects", "moved", "jobs", "days", "runs"), body)["run"]["id"]
    assert agent.wait_final(run_id, PATIENCE_S)["state"] == "success", agent.output(run_id, "load")


def read_by_weekly(agent: AgentProcess) -> dict[str, list[str]]:
    """Wait for the weekly DAG's only run, and return the keys of its `consumed` and its `past` events."""
    (run,) = until(lambda: agent.client().get(path("runs"), job="weekly")["runs"], "the week is complete", PATIENCE_S)
    agent.wait_final(run["id"], PATIENCE_S)
    lines = re.findall(r"\bread (consumed|past) (.*)", agent.output(run["id"], "read").decode())
    return {kind: keys.split() for kind, keys in lines}
