"""Measures the agent's CPU time for a run that changes its state, beside one without. It fails beyond a limit."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import Final

from tests.bench.values.__main__ import used_s
from tests.e2e.value_jobs import Project

LIMIT: Final = 2.0
ROUNDS: Final = 4
JOBS: Final = """
@prime.job(**KEYS)
def plain():
    return 1


@prime.job(state={"runs": 0}, **KEYS)
def counting(state: prime.State):
    state["runs"] += 1
    return 1
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=25, help=f"of each job, in each of {ROUNDS} rounds")
    runs, used = parser.parse_args().runs, {"plain": 0.0, "counting": 0.0}
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name:
        project = Project(Path(name), JOBS)
        project.start("--no-warm-starts")  # a fork server would count as the agent's
        try:
            project.apply()
            for job in used:
                used_s([project], job, 2)
            for job in [*used] * ROUNDS:
                used[job] += 1000 * used_s([project], job, runs)[0][0] / runs / ROUNDS
        finally:
            project.agent.leave()
    ratio = used["counting"] / used["plain"]
    print(f"without state {used['plain']:.1f} ms, with state {used['counting']:.1f} ms: {ratio:.2f} of at most {LIMIT}")
    sys.exit(ratio > LIMIT)


if __name__ == "__main__":
    main()
