"""Search for scripts that get a different result from prime than in their checkout. `make scripts-search`."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Final

from tests.scripts.cluster import started
from tests.scripts.search import NOISE_MAX, Result, counts_of, search

PROGRAM: Final = "python -m tests.scripts"


def _describe(result: Result) -> str:
    case = result.case
    features = {"workdir": case.has_workdir, "retries": case.is_flaky}
    words = [case.kind, *(name for name, is_on in features.items() if is_on)]
    words += [] if case.layout == "nothing" else [case.layout]
    return f"seed {case.seed} ({', '.join(words)})"


def _show_whole(result: Result) -> None:
    for path, text in result.case.project_files(Path("OUTSIDE")).items():
        print(f"--- {path}\n{text}")
    if result.case.is_in_project_file:
        print(f"--- prime.yaml\n{result.case.project_file_entry(Path('OUTSIDE'))}")
    print("--- in its checkout", *result.direct, "--- through prime", *result.outcome.runs, sep="\n")
    print(*dict.fromkeys(result.outcome.messages), sep="\n")


def main() -> int:
    """Return 1 if a seed fails, or if too many harmless scripts get a warning."""
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=300)
    parser.add_argument("--replay", type=int, metavar="SEED", help="print one case, its runs and prime's messages")
    parser.add_argument("--prime", type=Path, metavar="PROGRAM", help="test this program instead of the working copy")
    parser.add_argument("--noise", action="store_true", help="also print the messages about harmless scripts")
    asked = parser.parse_args()
    program = (asked.prime or Path(sys.executable).with_name("prime")).absolute()
    seeds = range(asked.first_seed, asked.first_seed + asked.count) if asked.replay is None else [asked.replay]
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory(prefix="scripts-") as folder, started([str(program)], Path(folder)) as cluster:
        for result in search(cluster, seeds):
            counts.update(counts_of(result))
            if asked.replay is not None:
                _show_whole(result)
            for finding in result.findings:
                print(f"{_describe(result)}: {finding.kind}: {finding.text}", flush=True)
            if asked.noise and result.is_noise:
                print(f"{_describe(result)}: harmless, but: {result.outcome.messages[:1]}", flush=True)
    print(f"seeds {seeds[0]} to {seeds[-1]}: {counts['failures']} failures; replay one with `{PROGRAM} --replay SEED`")
    print(
        f"{counts['rejected']} jobs were rejected, {counts['failed']} had a failed run, {counts['different']} differed"
    )
    print(f"advice was followed in {counts['advised']} cases")
    print(f"{counts['noise']} of {counts['harmless']} harmless scripts got a warning or an error")
    is_noisy = asked.replay is None and counts["noise"] > NOISE_MAX * counts["harmless"]
    return int(counts["failures"] > 0 or is_noisy)


if __name__ == "__main__":
    sys.exit(main())
