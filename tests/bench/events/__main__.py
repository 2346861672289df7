"""Measures what watchers cost, as ratios within one run. It fails beyond a limit."""

from __future__ import annotations

import argparse
import sys
from typing import Final

from tests.bench.events import checks, latency, rate, watchers

SECTIONS: Final = {
    "event": watchers.event_cost,
    "idle": watchers.idle_cost,
    "check": checks.check_cost,
    "latency": latency.start_latency,
    "rate": rate.event_rate,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sections", nargs="+", choices=SECTIONS, default=list(SECTIONS))
    parser.add_argument("--part", type=float, default=1.0, help="the share of the usual events, seconds and files")
    wanted = parser.parse_args()
    are_within = [SECTIONS[name](wanted.part) for name in wanted.sections]
    sys.exit(not all(are_within))


if __name__ == "__main__":
    main()
