"""Measures the first page of `prime table list` beside `prime job list`, as whole commands against a real agent.

Each job writes a table and reads three. Those on the first page have run, and have left an output `rows`. It exits with
1 if the median of `table list` is more than twice that of `job list`.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Final

from tests.e2e.agents import PROGRAM, AgentProcess
from tests.framework.waiting import until

RATIO_MAX: Final = 2.0
PAGE: Final = 100
BATCH: Final = 250  # jobs in one request
ROUNDS: Final = 7


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=tables", description=__doc__)
    parser.add_argument("--jobs", type=int, default=5000, help="each writes a table (%(default)s)")
    jobs = parser.parse_args().jobs
    with tempfile.TemporaryDirectory(prefix="bench-tables-") as folder:
        agent = AgentProcess(Path(folder) / "agent", "--executors", "process")
        agent.start()
        try:
            ratio = _measure(agent, jobs)
        finally:
            agent.stop()
    raise SystemExit(ratio > RATIO_MAX)


def _measure(agent: AgentProcess, jobs: int) -> float:
    for first in range(0, jobs, BATCH):
        _apply(agent, range(first, min(first + BATCH, jobs)))
    until(lambda: all(one["rows"] for one in agent.client().get(["tables"])["tables"]), "the jobs have run", 300)
    took: dict[str, list[float]] = {"job list": [], "table list": [], "table list, first after an apply": []}
    for number in range(ROUNDS):
        _apply(agent, range(jobs + number, jobs + number + 1))
        for what in reversed(took):
            began_s, command = time.monotonic(), [*PROGRAM, *what.partition(",")[0].split(), "--project", "shop"]
            subprocess.run(command, env={**os.environ, "PRIME_HOST": agent.url}, check=True, capture_output=True)
            took[what].append(time.monotonic() - began_s)
    medians = {what: statistics.median(each) for what, each in took.items()}
    print(f"| with {jobs} jobs | median of {ROUNDS} | ratio |\n|---|---|---|")
    for what, median_s in medians.items():
        print(f"| {what} | {median_s:.2f} s | {median_s / medians['job list']:.2f} |")
    return medians["table list"] / medians["job list"]


def _apply(agent: AgentProcess, numbers: range) -> None:
    specs = [{"path": f"{number}/job.yaml", "yaml": json.dumps(_job(number))} for number in numbers]
    agent.client().post("/api/v1/projects/shop/namespaces/n/jobs", {"specs": specs}, read_s=300)


def _job(number: int) -> dict[str, object]:
    past = {"start_date": "2024-01-01", "end_date": "2024-01-02"}
    script = f"""echo '{{"rows": {number + 1}}}' > "$JOB_DIR/out/outputs.json" """
    return {
        "version": 3,
        "name": f"job-{number}",
        "owner": "someone",
        "schedule": {"interval": "0 2 * * *", **(past if number < PAGE else {"start_date": "2999-01-01"})},
        "behavior": {"catch_up": True},
        "reads": [f"mart.t{number // part:05}" for part in (2, 3, 5)],
        "writes": [f"mart.t{number:05}"],
        "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": script}},
    }


if __name__ == "__main__":
    main()
