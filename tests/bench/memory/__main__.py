"""Runs a mix of jobs on one real agent with default caches, and fails if its memory does not level off.

The agent gets 8,000 runs per simulated day and keeps them for two days, so its history is full after 16,000 runs.
Memory rises and falls between snapshots, so growth compares two means: that of the day before the last third, and that
of the last day.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
import tempfile
from collections import Counter
from pathlib import Path
from statistics import mean

from tests.bench.memory.workload import BATCH_RUNS, BATCHES_PER_DAY, Workload
from tests.bench.result_download import memory_mib
from tests.bench.shop.bench import Bench, Release, note
from tests.bench.shop.sites import Site, until
from tests.releases.installations import ROOT

GROWTH_MAX_PERCENT = 3
PEAK_MAX_MIB = 300
HOLDERS_SHOWN = 12
MIB = 1024**2


def main() -> None:
    """Measure, print and judge."""
    parser = argparse.ArgumentParser(prog="make memory", description=__doc__)
    parser.add_argument("--runs", type=int, default=60_000, help="fewer leave the caches unfilled (%(default)s)")
    options = parser.parse_args()
    third = options.runs // BATCH_RUNS // 3
    if third < 1:
        parser.error(f"--runs: expected at least {3 * BATCH_RUNS}, got {options.runs}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the agent is stopped
    with (
        tempfile.TemporaryDirectory(prefix="bench-memory-") as folder,
        Site(Bench(0, Path(folder), Release("this clone", ROOT), None)) as site,
    ):
        site.environment["SHOP_HEAP"] = str(site.folder / "heap.json")
        workload = Workload(site)
        samples = _run(workload, 2 * third)
        earlier_mib = mean(samples[-BATCHES_PER_DAY:])
        earlier_heap = _heap(workload.agent)
        _print_holders(earlier_heap, earlier_heap)
        samples += _run(workload, third)
        last_mib = mean(samples[-min(third, BATCHES_PER_DAY) :])
        peak_mib = memory_mib(workload.agent.pid, "VmHWM")
        _print_holders(earlier_heap, _heap(workload.agent))
    _print_days(samples)
    growth = 100 * (last_mib / earlier_mib - 1)
    print(f"last third: from {earlier_mib:.1f} to {last_mib:.1f} MiB, {growth:+.1f} %; peak {peak_mib:.0f} MiB")
    if growth > GROWTH_MAX_PERCENT:
        sys.exit(f"memory grew by more than {GROWTH_MAX_PERCENT} % over the last third")
    if peak_mib >= PEAK_MAX_MIB:
        sys.exit(f"memory reached {PEAK_MAX_MIB} MiB")


def _run(workload, batches):
    """Run some batches, and return the agent's resident MiB after each."""
    samples = []
    for _ in range(batches):
        workload.run_batch()
        samples.append(memory_mib(workload.agent.pid, "VmRSS"))
        note(f"{workload.runs} runs", memory_mib=samples[-1])
    return samples


def _heap(agent):
    """Return the bytes of each holder in the agent's Python heap."""
    path = Path(agent.site.environment["SHOP_HEAP"])
    path.unlink(missing_ok=True)
    agent.process.send_signal(signal.SIGWINCH)
    until(path.exists, "the census of the heap", timeout_s=120)
    return Counter(json.loads(path.read_text()))


def _print_holders(earlier, last):
    """Print the largest holders, and those that grew most."""
    largest = [name for name, _size in last.most_common(HOLDERS_SHOWN)]
    growing = [name for name, _size in (last - earlier).most_common(HOLDERS_SHOWN) if name not in largest]
    print("| holder | MiB | growth in the last third |\n|---|---|---|")
    for name in largest + growing:
        print(f"| {name} | {last[name] / MIB:.2f} | {(last[name] - earlier[name]) / MIB:+.2f} |")
    print(
        f"| the Python heap | {last.total() / MIB:.2f} | {(last.total() - earlier.total()) / MIB:+.2f} |\n", flush=True
    )


def _print_days(samples):
    print("| up to run | mean MiB | highest MiB |\n|---|---|---|")
    for first in range(0, len(samples), BATCHES_PER_DAY):
        day = samples[first : first + BATCHES_PER_DAY]
        print(f"| {(first + len(day)) * BATCH_RUNS:,} | {mean(day):.1f} | {max(day):.1f} |")
    print()


if __name__ == "__main__":
    main()
