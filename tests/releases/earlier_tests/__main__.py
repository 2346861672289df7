"""Run the tests of the previous release against the source of this clone. Unknown arguments go to pytest."""

from __future__ import annotations

import argparse
import sys

from tests.releases.earlier_tests.session import run
from tests.releases.installations import EARLIER, ROOT


def main() -> int:
    """Return the exit code of pytest."""
    parser = argparse.ArgumentParser(prog="make earlier-tests ARGS=", description=__doc__, allow_abbrev=False)
    parser.add_argument(
        "--current",
        action="append",
        default=[],
        metavar="FILE",
        help="take this helper of the tests from this clone, because the earlier one cannot build today's agent",
    )
    parser.add_argument("--lanes", type=int, default=4, help="the number of batches that run at a time")
    options, of_pytest = parser.parse_known_args()
    for file in options.current:
        if not file.startswith("tests/") or not (ROOT / file).is_file():
            parser.error(f"--current: expected a file of this clone such as tests/api/harness.py, got {file}")
    return run(ROOT, EARLIER, of_pytest, options.current, options.lanes)


if __name__ == "__main__":
    sys.exit(main())
