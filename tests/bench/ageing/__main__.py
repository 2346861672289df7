"""Measures the memory and disk usage of one real agent that runs Python functions.

`periods` ages it through several retention periods, and reports the growth from the third period to the last. `full`
gives it three partitioned jobs, and as many finished runs and replays as the default limits allow.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from pathlib import Path

from tests.bench.ageing import full_table, periods
from tests.bench.shop.bench import Bench, Release
from tests.releases.installations import ROOT

SECTIONS = ("periods", "full")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="make bench NAME=ageing", description=__doc__)
    parser.add_argument("--sections", nargs="+", choices=SECTIONS, default=["periods"], help="(periods)")
    parser.add_argument("--periods", type=int, default=5, help="at least 4 (%(default)s)")
    parser.add_argument("--period-keys", type=int, default=10, help="partition keys in `periods` (%(default)s)")
    parser.add_argument("--default-bounds", action="store_true", help="keep the default cache sizes in `periods`")
    parser.add_argument("--full-keys", type=int, default=500, help="partition keys in `full` (%(default)s)")
    parser.add_argument("--deploy-every", type=int, default=7, help="days between deployments in `full` (%(default)s)")
    parser.add_argument("--commit", help="measure this commit instead of the working copy")
    options = parser.parse_args()
    if options.periods <= periods.SETTLED:
        parser.error(f"--periods: expected at least {periods.SETTLED + 1}, got {options.periods}")
    if min(options.period_keys, options.full_keys, options.deploy_every) < 1:
        parser.error("--period-keys, --full-keys and --deploy-every must be at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the agents are stopped
    rows = []
    with tempfile.TemporaryDirectory(prefix="bench-ageing-") as folder:
        release = Release("this clone", ROOT)
        if options.commit:
            release = Release.of_commit(options.commit, Path(folder, "release"))
        bench = Bench(0, Path(folder), release, None)
        if "periods" in options.sections:
            rows += periods.measure(bench, options.period_keys, options.periods, default_bounds=options.default_bounds)
        if "full" in options.sections:
            rows += full_table.measure(bench, options.full_keys, options.deploy_every)
    print("| what | result | measured |\n|---|---|---|")
    for row in rows:
        print(f"| {row.what} | {row.result} | {row.measured} |")


if __name__ == "__main__":
    main()
