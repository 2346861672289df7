"""Search stories of days for false greens, false alarms and useless advice. `make days-search`, or `--help`."""

from __future__ import annotations

import argparse
import gc
import sys
import time
from collections.abc import Iterable, Sequence
from typing import Final

from tests.chaos.mutants import patched
from tests.chaos.search import commit, fix_order_of_sets, seconds
from tests.days.search.mutants import ALL_MUTANTS
from tests.days.search.seeds import DRAWS, Outcome, outcome_of, shrunk

PROGRAM: Final = "python -m tests.days.search"
SEEDS_MAX: Final = 500  # in which a mutant has to be found


def _report(seed: int, outcome: Outcome, *, is_brief: bool) -> None:
    if not is_brief:
        print(shrunk(outcome))
    print(f"seed {seed} fails: {outcome.failure}", flush=True)


def _search(seeds: Iterable[int], kind: str | None, budget_s: float, failures_max: int, *, is_brief: bool) -> int:
    """Print each failure as it comes, and a summary. Return the number of failures."""
    until_s = time.monotonic() + budget_s
    tried, failures, cpu_s = [], 0, 0.0
    for seed in seeds:
        outcome = outcome_of(seed, kind)
        tried.append(seed)
        cpu_s += outcome.cpu_s
        if outcome.check:
            failures += 1
            _report(seed, outcome, is_brief=is_brief)
        if time.monotonic() > until_s or failures == failures_max:
            break
    print(f"seeds {tried[0]} to {tried[-1]}: {len(tried)} runs, {failures} failures, commit {commit()}")
    print(f"{cpu_s / len(tried):.2f} s of CPU time for each")
    return failures


def _find(name: str, seeds: Sequence[int], *, is_brief: bool) -> bool:
    """Return whether one of the seeds finds a mutant, and print the first one that does."""
    mutant = ALL_MUTANTS[name]
    for count, seed in enumerate(seeds, start=1):
        if outcome := mutant.shown_by(seed):
            with patched(mutant.patches):
                _report(seed, outcome, is_brief=is_brief)
            print(f"found after {count} seeds: {name}\n", flush=True)
            return True
    print(f"not found in {len(seeds)} seeds: {name}\n", flush=True)
    return False


def main() -> int:
    """Return 1 if a seed fails, or if a mutant is not found."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--budget", type=seconds, default="10m", help="wall clock: 90s, 60m, 2h")
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=1_000_000, help="seeds, at most")
    parser.add_argument("--max-failures", type=int, default=1_000_000, help="stop after this many failing seeds")
    parser.add_argument("--seeds", type=int, nargs="+", help="run these in place of a search")
    parser.add_argument("--kind", choices=DRAWS, help="only stories of this kind")
    parser.add_argument("--brief", action="store_true", help="print one line for a failure, and shrink nothing")
    parser.add_argument("--bug", choices=[*ALL_MUTANTS, "all"], help="take a mend out, and search until that is found")
    asked = parser.parse_args()
    fix_order_of_sets()
    gc.freeze()  # else each collection visits all modules
    seeds = asked.seeds or range(asked.first_seed, asked.first_seed + asked.count)
    if asked.bug is not None:
        names = ALL_MUTANTS if asked.bug == "all" else [asked.bug]
        return sum(not _find(name, seeds[:SEEDS_MAX], is_brief=asked.brief) for name in names) > 0
    return _search(seeds, asked.kind, asked.budget, asked.max_failures, is_brief=asked.brief) > 0


if __name__ == "__main__":
    sys.exit(main())
