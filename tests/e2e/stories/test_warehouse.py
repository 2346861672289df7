"""The project in `examples/warehouse` on three agents: its graph, and a pipeline whose order follows from queries."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

from tests.cli.examples import INFERRED, MANUAL, WAREHOUSE, WRITTEN
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.framework.times import time_at

AT = "2026-03-02T02:00:00Z"


def test_a_project_without_written_dependencies_runs_in_the_order_of_its_tables(three: Cluster, tmp_path: Path) -> None:
    folder = shutil.copytree(WAREHOUSE, tmp_path / "warehouse")

    def ask(*words: str) -> Any:
        done = prime("--host", ",".join(agent.url for agent in three.up), *words, "-o", "json", folder=folder)
        assert done.code == 0, done
        return done.json()

    ask("project", "apply")
    ask("plugin", "apply")
    assert len(ask("job", "apply")["jobs"]) == 31
    edges = ask("job", "graph")["edges"]
    upstreams = {job: set(names.split()) for job, names in INFERRED.items()}
    drawn = {(edge["job"], edge["on"]) for edge in edges if edge["inferred"] and edge["awaited"]}
    assert drawn == {(f"warehouse/{job}", f"warehouse/{on}") for job, names in upstreams.items() for on in names}
    named = {(edge["job"], edge["on"]) for edge in edges if not edge["inferred"]}
    assert named == {(f"warehouse/{job}", f"warehouse/{on}") for job, on in WRITTEN.items()}
    assert {edge["on"] for edge in edges if not edge["awaited"]} == {f"warehouse/{MANUAL}"}

    pipeline = ask("job", "run", "core.order-facts", "--pipeline", "--at", AT, "--wait")["pipeline"]
    runs = {run["job"]: run for run in pipeline["runs"]}
    assert (pipeline["state"], len(runs)) == ("success", 24)
    for job, run in runs.items():
        before = upstreams.get(job, set()) | set(WRITTEN.get(job, "").split())
        for name in before & runs.keys():
            assert time_at(runs[name], "finished_at") <= time_at(run, "started_at"), f"{job} after {name}"
