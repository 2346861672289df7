"""Search stories of teams that fill a disk for wrong evictions. `make disk-search`, or `--help`."""

import argparse
import sys
from collections import Counter

from tests.store.budget.oracle import BrokenRule
from tests.store.budget.story import Story

PROGRAM = "python -m tests.store.budget"


def main():
    """Return 1 if a seed fails."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=5000)
    parser.add_argument("--replay", type=int, metavar="SEED", help="print every decision of one story")
    asked = parser.parse_args()
    if asked.replay is not None:
        Story(asked.replay, print).play()
        return 0
    counts = Counter()
    failures = 0
    for seed in range(asked.first_seed, asked.first_seed + asked.count):
        story = Story(seed)
        try:
            story.play()
        except BrokenRule as rule:
            failures += 1
            print(f"seed {seed} breaks the rule that {rule}\n  replay: {PROGRAM} --replay {seed}", flush=True)
        counts.update(story.counts)
    print(f"{asked.count} seeds from {asked.first_seed}: {failures} failures")
    print(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
