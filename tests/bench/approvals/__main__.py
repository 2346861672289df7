"""Measures the CPU time of an idle agent with open approvals, beside one without. It fails beyond a limit."""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from tests.bench.values.__main__ import cpu_s
from tests.e2e.value_jobs import Project

LIMIT: Final = 1.2
SETTLE_S: Final = 90  # in which the worker clears away the attempts that have asked
JOBS: Final = """
@prime.job(approval={}, **KEYS)
def publish():
    pass
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--approvals", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=180, help="for which both agents are measured")
    wanted = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name, ExitStack() as stack:
        projects = [Project(Path(name, one), JOBS) for one in ("empty", "asking")]
        for project in projects:
            project.start()
            stack.callback(project.agent.leave)
            project.apply()
        asking = projects[1].agent
        for _ in range(wanted.approvals):
            asking.submit("publish")
        while asking.client().get("/api/v1/approvals", limit=1)["total"] < wanted.approvals:
            time.sleep(1)
        time.sleep(SETTLE_S)
        before = [cpu_s(project)[0] for project in projects]
        time.sleep(wanted.seconds)
        empty, full = (cpu_s(project)[0] - was for project, was in zip(projects, before, strict=True))
    print(
        f"without approvals {empty:.2f} s, with {wanted.approvals} {full:.2f} s: {full / empty:.2f} of at most {LIMIT}"
    )
    sys.exit(full / empty > LIMIT)


if __name__ == "__main__":
    main()
