"""Search stories of watchers for lost and doubled events. `make watchers`, or `--help`."""

from __future__ import annotations

import argparse
import gc
import sys
import time
from collections import Counter
from typing import Final

from tests.chaos.search import commit, fix_order_of_sets
from tests.chaos.watchers.mutants import MUTANTS, SEEDS_MAX
from tests.chaos.watchers.play import outcome_of

PROGRAM: Final = "python -m tests.chaos.watchers"


def _search(seeds: range) -> int:
    """Print each failure as it comes, and a summary. Return the number of failures."""
    counts: Counter[str] = Counter()
    for seed in seeds:
        outcome = outcome_of(seed)
        record = outcome.record
        counts.update(runs=len(record.runs), faults=len(outcome.story.strikes))
        counts["reported"] += any(is_reported for _at_s, is_reported in record.looks)
        if outcome.check:
            counts["failures"] += 1
            print(f"seed {seed} fails: {outcome.failure}\n  replay: {PROGRAM} --replay {seed}", flush=True)
    print(f"seeds {seeds[0]} to {seeds[-1]}: {len(seeds)} runs, {counts['failures']} failures, commit {commit()}")
    print(f"{counts['runs']} event runs, {counts['faults']} faults, {counts['reported']} seeds with a reported watcher")
    print(f"{time.process_time() / len(seeds):.2f} s of CPU time for each")
    return counts["failures"]


def _find(name: str, seeds: range) -> bool:
    """Return whether one of the seeds finds a mutant, and print the first one that does."""
    for seed in seeds:
        if outcome := MUTANTS[name].shown_by(seed):
            print(f"{name}: seed {seed} finds it: {outcome.failure}", flush=True)
            return True
    print(f"{name}: not found in {len(seeds)} seeds", flush=True)
    return False


def main() -> int:
    """Return 1 if a seed fails, or if a mutant is not found."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=500)
    parser.add_argument("--replay", type=int, metavar="SEED", help="print everything that happens in one story")
    parser.add_argument("--bug", choices=[*MUTANTS, "all"], help="add a bug, and search until it is found")
    asked = parser.parse_args()
    fix_order_of_sets()
    gc.freeze()  # else each collection visits all modules
    if asked.replay is not None:
        outcome = outcome_of(asked.replay)
        print(*outcome.transcript, outcome.story, outcome.failure or "nothing fails", sep="\n")
        return bool(outcome.check)
    seeds = range(asked.first_seed, asked.first_seed + asked.count)
    if asked.bug is not None:
        return sum(not _find(name, seeds[:SEEDS_MAX]) for name in (MUTANTS if asked.bug == "all" else [asked.bug])) > 0
    return _search(seeds) > 0


if __name__ == "__main__":
    sys.exit(main())
