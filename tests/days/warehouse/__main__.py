"""Search seeds of the model warehouse, or look at one. `make warehouse BUDGET=60m JOBS=2`, or `--help`."""

from __future__ import annotations

import argparse
import json
import sys
from collections import Counter
from collections.abc import Iterable
from functools import partial
from itertools import count
from typing import Final

from tests.chaos.mutants import patched
from tests.chaos.search import commit, fix_order_of_sets, many, seconds
from tests.days.warehouse.mutants import MUTANTS
from tests.days.warehouse.run import ANY, Focus, Outcome, run

PROGRAM: Final = "python -m tests.days.warehouse"
SEEDS_MAX: Final = 200  # in which a mutant has to be found


def _tell(outcome: Outcome, options: str = "") -> None:
    print(*outcome.story, sep="\n")
    print(f"seed {outcome.seed} at commit {commit()} fails: {outcome.failure}")
    print(f"  replay: {PROGRAM} --seeds {outcome.seed}{options}\n", flush=True)


def _options(focus: Focus) -> str:
    """Return the options that give a focus."""
    changed = {name: value for name, value in vars(focus).items() if value != getattr(ANY, name)}
    return "".join(f" --{name.replace('_', '-')} {value}" for name, value in changed.items()).replace(" True", "")


def _report(outcomes: Iterable[Outcome], focus: Focus, *, everything: bool, counted: bool) -> int:
    """Print each failure as it comes, and a summary. Return the number of failures."""
    counts: Counter[str] = Counter()
    seeds, failures, cpu_s = [], 0, 0.0
    for outcome in outcomes:
        seeds.append(outcome.seed)
        counts += outcome.counts
        cpu_s += outcome.cpu_s
        if everything:
            print(*outcome.everything, "", sep="\n")
        if outcome.failure is not None:
            failures += 1
            _tell(outcome, _options(focus))
    print(f"seeds {min(seeds)} to {max(seeds)}: {len(seeds)} runs, {failures} failures, commit {commit()}")
    print(f"{counts['tasks']} tasks in {cpu_s:.0f} s of CPU time")
    if counted:
        print(json.dumps(counts, sort_keys=True))
    return failures


def _find(name: str, seeds: Iterable[int]) -> bool:
    """Return whether one of the seeds finds a mutant, and print the first one that does."""
    mutant = MUTANTS[name]
    with patched(mutant.patches()):
        outcomes = (run(seed, mutant.finding) for seed in seeds)
        found = next((one for one in outcomes if mutant.finding in (one.failure or "")), None)
    if found is None:
        print(f"not found: {name}")
    else:
        _tell(found, f" --bug '{name}'")
    return found is not None


def main() -> int:
    """Return 1 if a seed fails, or if a mutant is not found."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--budget", type=seconds, default="60s", help="wall clock: 90s, 60m, 2h")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, nargs="+", help="run these in place of a search")
    parser.add_argument("--days", type=int, default=ANY.days, help="until the last repair")
    parser.add_argument("--finished-max", type=int, help="this limit of the run table in every seed, such as 8")
    parser.add_argument("--followers", type=float, help="this share of jobs with schedule.after in every seed")
    parser.add_argument("--burst", type=int, default=0, help="users do much before the last repair: 1, 2, ... vary it")
    parser.add_argument("--busy", action="store_true", help="plan the last repair while tasks are at work")
    parser.add_argument("--varied", action="store_true", help="each seed has another --burst, and half are --busy")
    parser.add_argument("--everything", action="store_true", help="print all that users and tasks do")
    parser.add_argument("--counts", action="store_true", help="print how often each route was used, as JSON")
    parser.add_argument("--bug", choices=[*MUTANTS, "all"], help="take a mend out, and search until that is found")
    asked = parser.parse_args()
    fix_order_of_sets()
    if asked.bug is not None:
        others = range(asked.first_seed, asked.first_seed + SEEDS_MAX)
        names = MUTANTS if asked.bug == "all" else [asked.bug]
        first = {name: [] if asked.first_seed else [MUTANTS[name].seed] for name in names}
        return sum(not _find(name, asked.seeds or [*first[name], *others]) for name in names) > 0
    focus = Focus(asked.days, asked.finished_max, asked.followers, asked.burst, asked.busy, asked.varied)
    one = partial(run, focus=focus)
    outcomes = map(one, asked.seeds) if asked.seeds else many(one, count(asked.first_seed), asked.budget, asked.jobs)
    return _report(outcomes, focus, everything=asked.everything, counted=asked.counts) > 0


if __name__ == "__main__":
    sys.exit(main())
