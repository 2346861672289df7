"""Simulate whole clusters for a time, or look at one. `make chaos-sim BUDGET=60m JOBS=2`, or `--help`."""

from __future__ import annotations

import argparse
import itertools
import sys
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Final

from tests.chaos.mutants import ALL, find
from tests.chaos.plan import Chaos, Trouble, make
from tests.chaos.run import Outcome, outcome_of, run, with_blobs
from tests.chaos.search import commit, fix_order_of_sets, many, seconds
from tests.simulator.plan import Fault

TAIL: Final = 60  # of a failing run's last events


def report(outcomes: Iterator[Outcome], options: str) -> int:
    """Print each failure as it comes, and at the end what was met how often. Returns the number of failures."""
    begin_s = time.monotonic()
    counts: Counter[str] = Counter()
    seeds: list[int] = []
    simulated_s, failures = 0.0, 0
    for outcome in outcomes:
        seeds.append(outcome.chaos.seed)
        simulated_s += outcome.simulated_s
        counts.update({str(name): count for name, count in outcome.counts.items()})
        if outcome.failure is not None:
            failures += 1
            _tell(outcome, options)
    took_s = time.monotonic() - begin_s
    print(f"seeds {min(seeds)} to {max(seeds)}: {len(seeds)} runs, {failures} failures, commit {commit()}")
    print(f"{simulated_s / 3600:.1f} simulated hours in {took_s:.0f} s, {simulated_s / took_s:.0f} times real time")
    for title, names in _groups(counts):
        print(f"\n{title}")
        for name in names:
            print(f"  {name:<45}{counts[name]:>10}")
    return failures


def _groups(counts: Counter[str]) -> list[tuple[str, list[str]]]:
    faults = {str(one) for one in (*Fault, *Trouble)}
    faults |= {f"{one} without effect" for one in faults}
    return [
        ("faults with a moment, and what they led to", sorted(faults & counts.keys())),
        ("what else happened", sorted(counts.keys() - faults)),
    ]


def _tell(outcome: Outcome, options: str) -> None:
    print("\n".join((outcome.trace or [])[-TAIL:]))
    print(f"seed {outcome.chaos.seed} at commit {commit()} fails: {outcome.failure}")
    print(f"  replay: python -m tests.chaos --replay {outcome.chaos.seed} {options}", flush=True)


def _show(chaos: Chaos) -> int:
    outcome = with_blobs(run(chaos, traced=True))
    print("\n".join(outcome.trace or []))
    print(chaos.core)
    print(f"terms {chaos.terms}, drift {chaos.drift}, gossip {chaos.gossip}, {len(chaos.strikes)} troubles")
    print(outcome.failure or "nothing fails")
    return int(outcome.failure is not None)


def main() -> int:
    """Returns 1 if a seed fails."""
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--budget", type=seconds, default="60s", help="wall clock: 90s, 60m, 2h")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, help="seeds, at most")
    parser.add_argument("--length", type=float, default=600.0, help="simulated seconds of faults in a run")
    parser.add_argument("--fleet", action="store_true", help="delayed learners and bulk joins in every run")
    parser.add_argument("--replay", type=int, metavar="SEED", help="everything that happens in one run")
    parser.add_argument("--bug", choices=list(ALL), help="find a bug that is there on purpose: 0 = it is found")
    asked = parser.parse_args()
    fix_order_of_sets()
    if asked.bug is not None:
        found = find(asked.bug)
        print(found or "nothing fails")
        return int(found is None)
    if asked.replay is not None:
        return _show(make(asked.replay, asked.length, fleet=asked.fleet))
    seeds = itertools.islice(itertools.count(asked.first_seed), asked.count)
    outcomes = many(partial(outcome_of, length_s=asked.length, fleet=asked.fleet), seeds, asked.budget, asked.jobs)
    options = f"--length {asked.length:g}" + (" --fleet" if asked.fleet else "")
    return int(report(outcomes, options) > 0)


if __name__ == "__main__":
    sys.exit(main())
