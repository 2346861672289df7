"""Search stories of watchers for lost and doubled events, and for wrong rows. `make watchers`, or `--help`."""

from __future__ import annotations

import argparse
import gc
import sys
import time
from collections import Counter
from typing import Final

from tests.chaos.search import commit, fix_order_of_sets
from tests.chaos.watchers import mutants, play
from tests.chaos.watchers.rows import mutants as row_mutants
from tests.chaos.watchers.rows import play as row_play

PROGRAM: Final = "python -m tests.chaos.watchers"
KINDS: Final = {"events": play.outcome_of, "rows": row_play.outcome_of}
MUTANTS: Final = mutants.MUTANTS | row_mutants.MUTANTS


def _search(kind: str, seeds: range) -> int:
    """Print each failure as it comes, and a summary. Return the number of failures."""
    counts: Counter[str] = Counter()
    failures = 0
    began_s = time.process_time()
    for seed in seeds:
        outcome = KINDS[kind](seed)
        counts.update(outcome.counts)
        if outcome.check:
            failures += 1
            replay = f"{PROGRAM} --kind {kind} --replay {seed}"
            print(f"seed {seed} fails: {outcome.failure}\n  replay: {replay}", flush=True)
    print(f"{kind}, seeds {seeds[0]} to {seeds[-1]}: {len(seeds)} runs, {failures} failures, commit {commit()}")
    print(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))
    print(f"{(time.process_time() - began_s) / len(seeds):.2f} s of CPU time for each")
    return failures


def _find(name: str, seeds: range) -> bool:
    """Return whether one of the seeds finds a mutant, and print the first one that does."""
    seeds = seeds[: MUTANTS[name].seeds_max]
    for seed in seeds:
        if outcome := MUTANTS[name].shown_by(seed):
            print(f"{name}: seed {seed} finds it: {outcome.failure}", flush=True)
            return True
    print(f"{name}: not found in {len(seeds)} seeds", flush=True)
    return False


def main() -> int:
    """Return 1 if a seed fails, or if a mutant is not found."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--kind", choices=KINDS, help="judge only by events, or only by the rows that jobs load")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=500)
    parser.add_argument("--replay", type=int, metavar="SEED", help="print everything that happens in one story")
    parser.add_argument("--bug", choices=[*MUTANTS, "all"], help="add a bug, and search until it is found")
    asked = parser.parse_args()
    fix_order_of_sets()
    gc.freeze()  # else each collection visits all modules
    if asked.replay is not None:
        outcome = KINDS[asked.kind or "events"](asked.replay)
        print(*outcome.transcript, outcome.story, outcome.failure or "nothing fails", sep="\n")
        return bool(outcome.check)
    seeds = range(asked.first_seed, asked.first_seed + asked.count)
    kinds = [asked.kind] if asked.kind else list(KINDS)
    if asked.bug == "all":
        names = [name for kind in kinds for name, mutant in MUTANTS.items() if mutant.play is KINDS[kind]]
        return sum(not _find(name, seeds) for name in names) > 0
    if asked.bug is not None:
        return not _find(asked.bug, seeds)
    return sum(_search(kind, seeds) for kind in kinds) > 0


if __name__ == "__main__":
    sys.exit(main())
