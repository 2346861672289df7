"""`python -m tests.mutants`: see `--help`, and the package."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.mutants import report
from tests.mutants.bench import CORE_MODULES, SIMULATED, Verdict
from tests.mutants.equivalent import EQUIVALENT
from tests.mutants.mutant import ROOT, Mutant
from tests.mutants.runner import MODULES, Field, field, sample

REPORT: Final = ROOT / "build" / "mutants.md"
SAMPLE: Final = 60
SEEDS: Final = 200


def main() -> int:
    """Return 1 if a mutant survives that is not listed as equivalent, or if one is undecided.

    Raises BaselineError if the original does not pass.
    """
    args = _arguments()
    with field(args.jobs) as benches:
        listed, mechanical = _chosen(args, benches)
        mutants = [*listed, *mechanical]
        _print(f"{len(mutants)} mutants in {args.jobs} processes, {args.seeds} seeds each; first the original")
        seeds = tuple(range(args.seeds))
        benches.check_original((mutant.module for mutant in mutants), seeds)
        verdicts = benches.judge(
            mutants,
            seeds,
            lambda done, verdict: _print(f"{done:4}/{len(mutants)} {report.line(verdict)}"),
            tested=not args.simulator,
        )
        core = [mutant for mutant in listed if mutant.module in SIMULATED] if args.report else []
        alone = benches.judge(core, seeds, tested=False)
    listed_verdicts, generated_verdicts = verdicts[: len(listed)], verdicts[len(listed) :]
    if args.report:
        REPORT.parent.mkdir(exist_ok=True)
        REPORT.write_text(report.document(listed_verdicts, alone, generated_verdicts, len(seeds)))
    return _end(listed_verdicts, generated_verdicts)


def _arguments() -> argparse.Namespace:
    get = os.environ.get
    parser = argparse.ArgumentParser(
        prog="scripts/mutants",
        description="Put deliberate bugs into the consensus core, and report those that nothing detects.",
    )
    parser.add_argument("--jobs", type=int, default=int(get("JOBS", "2")), help="number of parallel processes (JOBS)")
    parser.add_argument("--seeds", type=int, default=int(get("SEEDS", SEEDS)), help="number of simulator seeds (SEEDS)")
    parser.add_argument(
        "--sample",
        type=int,
        default=int(get("SAMPLE", SAMPLE)),
        help="number of generated mutants, chosen at random (SAMPLE)",
    )
    parser.add_argument("--seed", type=int, default=int(get("SEED", "0")), help="seed of the random choice (SEED)")
    parser.add_argument("--all", action="store_true", default=bool(get("ALL")), help="try every mutant (ALL=1)")
    parser.add_argument("--modules", default=",".join(CORE_MODULES), help=f"modules to change: {','.join(MODULES)}")
    parser.add_argument("--simulator", action="store_true", help="run only the simulator, not the tests")
    parser.add_argument("--only", type=re.compile, help="only mutants whose names match this regular expression")
    parser.add_argument("--names", type=Path, help="file with the names of mutants to try, one per line")
    parser.add_argument("--equivalent", action="store_true", help="try only the mutants listed as equivalent")
    parser.add_argument(
        "--report", action="store_true", default=bool(get("REPORT")), help="write build/mutants.md (REPORT=1)"
    )
    args = parser.parse_args()
    if args.report and (args.only or args.names or args.equivalent or args.simulator or not args.all):
        parser.error("--report needs a run of all mutants (--all)")
    return args


def _chosen(args: argparse.Namespace, benches: Field) -> tuple[list[Mutant], list[Mutant]]:
    listed, mechanical = benches.listed(), benches.mechanical(args.modules.split(",") if args.modules else ())
    if args.equivalent:
        return [], [mutant for mutant in mechanical if mutant.name in EQUIVALENT]
    mechanical = [mutant for mutant in mechanical if mutant.name not in EQUIVALENT]
    if args.only or args.names:
        names = set(args.names.read_text().splitlines()) if args.names else set()

        def matches(mutant: Mutant) -> bool:
            return mutant.name in names or bool(args.only and args.only.search(mutant.name))

        return [*filter(matches, listed)], [*filter(matches, mechanical)]
    return listed, mechanical if args.all else sample(mechanical, args.sample, args.seed)


def _end(listed: Sequence[Verdict], mechanical: Sequence[Verdict]) -> int:
    left = [verdict for verdict in (*listed, *mechanical) if not verdict.result.how]
    if left:
        _print("\nNot caught:")
    for verdict in left:
        _print(f"  {verdict.mutant.name} ({verdict.mutant.path}) {verdict.what}")
    _print(f"\nlisted bugs: {report.score(listed)}\ngenerated mutants: {report.score(mechanical)}")
    return 1 if left else 0


def _print(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
