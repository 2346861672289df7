"""Measures what grows with the size of a project, and prints one table.

All times are CPU time, which other load on the machine hardly changes. It is a report: it never fails on a slow
machine.
"""

from __future__ import annotations

import argparse
import importlib
import pkgutil
import signal
import sys
import tempfile
from pathlib import Path

from tests.bench.shop import parts
from tests.bench.shop.bench import Bench, Release
from tests.releases.installations import EARLIER, ROOT


def main() -> None:
    """Measure and print."""
    names = sorted(module.name for module in pkgutil.iter_modules(parts.__path__))
    parser = argparse.ArgumentParser(prog="make bench NAME=shop", description=__doc__)
    parser.add_argument("--jobs", type=int, default=5000, help="size of the project (%(default)s)")
    parser.add_argument("--only", action="append", choices=names, help="measure only this part; can be repeated")
    parser.add_argument("--baseline", default=EARLIER[:7], help="commit to compare with, or `none` (%(default)s)")
    parser.add_argument("--keep", type=Path, help="a new folder that keeps the projects, data and logs")
    options = parser.parse_args()
    if options.jobs < 50:
        parser.error(f"--jobs: expected at least 50, got {options.jobs}")
    if options.keep is not None and options.keep.exists():
        parser.error(f"--keep: expected a new folder, but {options.keep} exists")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the agents are stopped
    with tempfile.TemporaryDirectory(prefix="bench-shop-") as temporary:
        folder = (options.keep or Path(temporary)).absolute()
        baseline = None if options.baseline == "none" else Release.of_commit(options.baseline, folder / "baseline")
        bench = Bench(options.jobs, folder, Release("this clone", ROOT), baseline)
        rows = [
            row
            for name in options.only or names
            for row in importlib.import_module(f"{parts.__name__}.{name}").measure(bench)
        ]
    print(f"| with {options.jobs:,} jobs | result | measured |\n|---|---|---|")
    for row in rows:
        print(f"| {row.what} | {row.result} | {row.measured} |")


if __name__ == "__main__":
    main()
