"""Measures the CPU time of `prime job validate` for a prime.yaml with many jobs, and that of the previous release.

It exits with 1 if the ratio exceeds the limit.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.bench.python.validation import measure
from tests.bench.validate.project import project_text

LIMIT: Final = 0.7


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=2000)
    parser.add_argument("--rounds", type=int, default=3, help="the fastest one counts")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as folder:
        earlier_s, current_s = measure(Path(folder), {"prime.yaml": project_text(given.jobs)}, given.rounds)
    ratio = current_s / earlier_s
    print(f"validating {given.jobs} inline jobs costs {current_s:.2f} s, and {earlier_s:.2f} s in the previous release")
    print(f"that is {ratio:.2f} times as much; the limit is {LIMIT}")
    sys.exit(ratio > LIMIT)


if __name__ == "__main__":
    main()
