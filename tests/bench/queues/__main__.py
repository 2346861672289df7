"""Measures an agent's CPU time for 1,000 queued runs with `one_per`, and while 1,000 runs wait for their time.

Each figure is compared with an agent that runs at the same time without the feature, so both share any load.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

from agent.client.client import Client
from tests.bench.idle.__main__ import SCRAPE_S, WARM_UP_SCRAPES, Leader, scrape

RUNS = 1000
VALUES = 100
JOB = "/api/v1/projects/p/jobs/load"
ORDERS = {"in turns": lambda number: number % VALUES, "value by value": lambda number: number * VALUES // RUNS}


def apply(leader, behavior):
    spec = {"version": 3, "name": "load", "owner": "me", "run": "true", "params": {"shop": {}}, "behavior": behavior}
    client = Client([leader.url])
    client.put("/api/v1/projects/p", {"config": {"pool.all": "8"}})
    spec["pool"] = "all"
    client.post("/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "a/job.yaml", "yaml": json.dumps(spec)}]})
    return client


def queue_cost_ms(leader, behavior, value_of):
    """Return the agent's CPU time per run. A closed pool keeps the runs from starting until all are queued."""
    client = apply(leader, behavior)
    client.put("/api/v1/projects/p/pools/all", {"slots": 0})
    before_s = leader.cpu_s()
    for number in range(RUNS):
        client.post(f"{JOB}/runs", {"params": {"shop": str(value_of(number))}})
    client.delete("/api/v1/projects/p/pools/all")
    while any(client.get("/api/v1/runs", state=state, limit=1)["runs"] for state in ("queued", "running")):
        time.sleep(1)
    cost_ms = 1000 * (leader.cpu_s() - before_s) / RUNS
    assert not client.get("/api/v1/runs", state="failed", limit=1)["runs"]
    return cost_ms


def compare_queues(leaders):
    behaviors = ({"max_active_runs": VALUES}, {"one_per": "shop"})
    for order, value_of in ORDERS.items():
        with ThreadPoolExecutor() as pool:
            plain_ms, own_ms = pool.map(queue_cost_ms, leaders, behaviors, [value_of] * 2)
        print(f"requested {order}: {own_ms:.1f} ms a run, {own_ms / plain_ms:.2f} times that with max_active_runs")


def compare_idling(leaders, scrapes):
    _plain, client = (apply(leader, {}) for leader in leaders)
    for number in range(RUNS):
        start = datetime.now(UTC) + timedelta(days=1, minutes=number)
        client.post(f"{JOB}/runs", {"params": {"shop": "a"}, "start_at": start.isoformat()})
    scrape(leaders, WARM_UP_SCRAPES)
    before_s = [leader.cpu_s() for leader in leaders]
    scrape(leaders, scrapes)
    plain_s, own_s = (leader.cpu_s() - began_s for leader, began_s in zip(leaders, before_s, strict=True))
    print(f"idle: {100 * own_s / scrapes / SCRAPE_S:.2f} % of a core, {own_s / plain_s:.2f} times that without runs")


def main():
    parser = argparse.ArgumentParser(prog="make bench NAME=queues", description=__doc__)
    parser.add_argument("--only", choices=["queues", "idle"])
    parser.add_argument("--scrapes", type=int, default=12)
    options = parser.parse_args()
    program = str(Path(sys.executable).with_name("prime"))
    for part in [options.only] if options.only else ["queues", "idle"]:
        with tempfile.TemporaryDirectory(prefix="bench-queues-") as root, ExitStack() as stack:
            leaders = [Leader(program, [], Path(root, name), stack) for name in ("plain", "own")]
            if part == "queues":
                compare_queues(leaders)
            else:
                compare_idling(leaders, options.scrapes)


if __name__ == "__main__":
    main()
