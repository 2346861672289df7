"""Measures the CPU time of idle leaders that are scraped every 15 seconds. All run at once, so they share any load.

Every job has a window, a table and `on: problem`, and every fifth has a successful day. No tick is due.
With `--alerts`, further jobs keep that many alerts open: half have failed, each for its own reason, and half are stale.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import urllib3

from agent.client.client import Client
from tests.e2e.endpoint import taking
from tests.framework.waiting import until

SCRAPE_S = 15
WARM_UP_SCRAPES = 2
BATCH = 250


class Leader:
    def __init__(self, program, events, folder, stack):
        self.name = f"{program}, on: {', '.join(events)}"
        self._events = events
        command = [program, "agent", "start", "--config", "", "--data-dir", str(folder), "--executors", "process"]
        command += ["--http", "127.0.0.1:0", "--bind", "127.0.0.1:0"]
        self._process = stack.enter_context(subprocess.Popen(command, cwd=folder.parent, stderr=subprocess.DEVNULL))
        stack.callback(self._process.terminate)
        self.url = until(lambda: json.loads((folder / "agent.json").read_text())["http"], "the agent listens")
        until(lambda: urllib3.request("GET", f"{self.url}/readyz").status == 200, "the agent is ready")

    def fill(self, jobs):
        client = Client([self.url])
        for first in range(0, jobs, BATCH):
            specs = [self._file(number) for number in range(first, min(first + BATCH, jobs))]
            client.post("/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
        success = {"scheduled_at": "2024-01-02T02:00:00Z", "state": "success"}
        for number in range(0, jobs, 5):
            client.post(f"/api/v1/projects/p/jobs/job-{number}/imported", success)

    def open_alerts(self, count, receiver):
        client = Client([self.url])
        hooks = [{"on": on, "endpoints": [{"url": receiver.url}]} for on in self._events]
        behavior = {"catch_up": True, "needs_ticks": "all", "webhook": hooks}
        schedule = {"start_date": "2024-01-02", "end_date": "2024-01-02T12:00:00Z", "interval": "0 2 * * *"}
        codes = [number // 2 + 1 if number % 2 else 0 for number in range(count)]
        for revision in (1, 2):
            keys = {"behavior": behavior, "schedule": schedule, "revision": revision}
            specs = [self._file(f"a{number}", f"exit {code}", **keys) for number, code in enumerate(codes)]
            client.post("/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
            until(lambda: len(receiver.taken) >= count // 2, "the failures are announced", 300)
        until(lambda: len(receiver.taken) == count, "all alerts are open", 300)

    def _file(self, number, script="true", **keys):
        spec = {
            "version": 3,
            "name": f"job-{number}",
            "owner": "me",
            "writes": [f"shop.table_{number}"],
            "schedule": {"start_date": "2024-01-02", "end_date": "2024-01-03", "interval": "0 2 * * *"},
            "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": script}},
            "behavior": {"notify": [{"on": on, "channels": ["slack://#data"]} for on in self._events]},
        }
        return {"path": f"{number}/job.yaml", "yaml": json.dumps(spec | keys)}

    def scrape(self):
        assert urllib3.request("GET", f"{self.url}/metrics", timeout=60).status == 200

    def cpu_s(self):
        threads = Path(f"/proc/{self._process.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def scrape(leaders, times):
    for _ in range(times):
        began_s = time.monotonic()
        for leader in leaders:
            leader.scrape()
        time.sleep(max(0, began_s + SCRAPE_S - time.monotonic()))


def main():
    parser = argparse.ArgumentParser(prog="make bench NAME=idle", description=__doc__)
    parser.add_argument("--beside", metavar="PRIME", help="the program of another installation")
    parser.add_argument("--jobs", type=int, default=5000)
    parser.add_argument("--scrapes", type=int, default=60)
    parser.add_argument("--alerts", type=int, default=0, help="open alerts, up to 120")
    options = parser.parse_args()
    own = str(Path(sys.executable).with_name("prime"))
    setups = [(options.beside, ["problem"])] if options.beside else []
    setups += [(own, ["problem"]), (own, ["problem", "stale", "doubtful"])]
    if options.alerts:
        setups = [(program, ["problem", "stale", "doubtful"]) for program in (options.beside, own) if program]
    with tempfile.TemporaryDirectory(prefix="bench-idle-") as root, ExitStack() as stack:
        leaders = [Leader(*setup, Path(root, str(number)), stack) for number, setup in enumerate(setups)]
        for leader in leaders:
            if options.alerts:
                receiver = stack.enter_context(taking())
                receiver.opened.set()
                leader.open_alerts(options.alerts, receiver)
            leader.fill(options.jobs)
        scrape(leaders, WARM_UP_SCRAPES)
        before_s = [leader.cpu_s() for leader in leaders]
        scrape(leaders, options.scrapes)
        used_s = [leader.cpu_s() - start_s for leader, start_s in zip(leaders, before_s, strict=True)]
    for leader, cpu_s in zip(leaders, used_s, strict=True):
        percent = 100 * cpu_s / (options.scrapes * SCRAPE_S)
        print(f"{leader.name}: {percent:.2f} % of a core, {cpu_s / used_s[0]:.2f} times the first")


if __name__ == "__main__":
    main()
