"""Search stories of teams that fill a disk for wrong evictions. `make disk-search`, or `--help`."""

import argparse
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.store.budget.oracle import BrokenRule
from tests.store.budget.story import Story, play_on_real_disk

PROGRAM = "python -m tests.store.budget"


def main():
    """Return 1 if a seed fails."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=5000)
    parser.add_argument("--replay", type=int, metavar="SEED", help="print every decision of one story")
    parser.add_argument("--real", action="store_true", help="check the model against a tmpfs of up to 1.2 GB, as root")
    asked = parser.parse_args()
    if asked.replay is not None:
        Story(asked.replay, print).play()
        return 0
    counts = Counter()
    failures = 0
    for seed in range(asked.first_seed, asked.first_seed + asked.count):
        try:
            counts.update(_counts(seed, is_real=asked.real))
        except BrokenRule as rule:
            failures += 1
            print(f"seed {seed} breaks the rule that {rule}\n  replay: {PROGRAM} --replay {seed}", flush=True)
    print(f"{asked.count} seeds from {asked.first_seed}: {failures} failures")
    print(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))
    return int(failures > 0)


def _counts(seed, *, is_real):
    if is_real:
        with tempfile.TemporaryDirectory() as folder:
            return play_on_real_disk(seed, Path(folder) / "disk")
    story = Story(seed)
    story.play()
    return story.counts


if __name__ == "__main__":
    sys.exit(main())
