"""Measures how a cluster scales: up to 100 simulated agents, and up to 27 real ones, which need 4 GiB of memory."""

from __future__ import annotations

import argparse
import gc
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.bench.fleet import real, simulated
from tests.chaos.search import fix_order_of_sets
from tests.e2e import fleet as real_fleet

RUNS_PER_S = 20
SECONDS = 6  # simulated, for each measurement
JOINING = 50
ELECTION_S = 5  # all real agents share one host


def _simulated(options):
    gc.set_threshold(200_000, 50, 1000)
    print(f"Simulated agents. Assumed costs: {simulated.COSTS}.")
    first_ms = None
    for size in options.sizes:
        with simulated.running(size) as fleet:
            idle = fleet.rates(SECONDS)
            load = fleet.load(RUNS_PER_S, SECONDS)
        first_ms = first_ms or load.start_ms
        print(f"{size} simulated agents")
        print(f"  idle: {_describe(idle)}")
        print(f"  {RUNS_PER_S} runs/s: {_describe(load.rates)}")
        ratio = f"{load.start_ms / first_ms:.2f} x that of {options.sizes[0]} agents"
        print(f"  request to start, median: {load.start_ms:.0f} ms, {ratio}")
        print(f"  log entries per run: {load.entries_per_run:.2f}", flush=True)
    with simulated.running(3) as fleet:
        seconds, snapshots, elections = fleet.join(JOINING)
    print(f"{JOINING} simulated agents join in {seconds:.1f} s; snapshots made: {snapshots}, elections: {elections}")


def _describe(rates):
    leader = f"the leader handles {rates['messages']:.0f} messages/s and is {rates['busy_ms'] / 10:.0f} % busy"
    return f"{leader}; all agents send {rates['gossip']:.0f} gossip messages/s"


@contextmanager
def _real_agents():
    with tempfile.TemporaryDirectory() as root, real_fleet.running(Path(root), ELECTION_S, real.SLOTS) as fleet:
        yield fleet


def _packets(_options):
    with _real_agents() as fleet:
        few, many = real.extra_packets(fleet, 5), real.extra_packets(fleet, 15)
    print("Real agents: the idle leader's packets/s beyond a follower's")
    print(f"  5 agents: {few:.0f}, 15 agents: {many:.0f}, {many / few:.2f} x", flush=True)


def _throughput(options):
    with _real_agents() as fleet:
        few, many = real.throughput(fleet, 3), real.throughput(fleet, options.workers)
    print(f"Real agents: {real.SLEEP_S}-second sleeps completed per second, with {real.SLOTS} slots per worker")
    for rate in few:
        figures = f"3 workers: {few[rate]:.2f}, {options.workers} workers: {many[rate]:.2f}"
        print(f"  {rate}: {figures}, {many[rate] / few[rate]:.2f} x", flush=True)


PARTS = {"simulated": _simulated, "packets": _packets, "throughput": _throughput}


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.bench.fleet", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--sizes", nargs="+", type=int, default=[3, 30, 100], help="of the simulated clusters")
    parser.add_argument("--workers", type=int, default=24, help="real workers to compare with 3")
    options = parser.parse_args()
    fix_order_of_sets()
    for name in options.only:
        PARTS[name](options)


if __name__ == "__main__":
    main()
