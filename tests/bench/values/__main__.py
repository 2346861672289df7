"""Measures what the values of functions cost, beside the previous release. It exits with 1 beyond a limit.

Both releases run on real agents at the same time, and take turns.
"""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from executors import procfs
from tests.e2e.value_jobs import Project
from tests.releases.installations import Installation, copy_current, unpack_earlier

SMALL_LIMIT: Final = 1.15
FORTY_LIMIT_S: Final = 3.0
MEMORY_LIMIT_MIB: Final = 100
JOBS: Final = """
@prime.job(**KEYS)
def small(token: prime.Secret):
    return {"rows": 3, "table": "orders"}


@prime.job(for_each=range(40), **KEYS)
def forty(item, token: prime.Secret):
    return [{"id": item * 100_000 + number, "name": "abcdef"} for number in range(33_500)]


@prime.job(**KEYS)
def large(token: prime.Secret):
    with open("large", "wb") as file:
        file.writelines(os.urandom(2**20 - 4) for _ in range(256))
    return prime.File("large")


@prime.job(needs=large, **KEYS)
def reader(large):
    return large.path.stat().st_size
"""


def cpu_s(project: Project) -> tuple[float, float]:
    """Return the CPU time of an agent with its helpers, and that of the tasks that have ended."""
    pids = (project.agent.pid, *procfs.descendants(project.agent.pid))
    fields = [[*map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15])] for pid in pids]
    own, children = (sum(sum(one[at : at + 2]) for one in fields) / os.sysconf("SC_CLK_TCK") for at in (0, 2))
    return own, children


def run(project: Project, job: str) -> None:
    run_id = project.agent.submit(job)
    if project.agent.wait_final(run_id, 600)["state"] != "success":
        sys.exit(project("run", "show", run_id))


def used_s(projects: list[Project], job: str, runs: int) -> list[tuple[float, float]]:
    """Return for each project what `cpu_s` has grown by in some runs of a job."""
    before = [*map(cpu_s, projects)]
    for project in projects * runs:
        run(project, job)
    return [(now[0] - was[0], now[1] - was[1]) for was, now in zip(before, map(cpu_s, projects), strict=True)]


def memory_mib(project: Project, key: str) -> float:
    found = re.search(rf"{key}:\s*(\d+)", Path(f"/proc/{project.agent.pid}/status").read_text())
    assert found is not None
    return int(found[1]) / 1024


def large_mib(project: Project) -> float:
    """Return how far the agent's memory grows while a value of 256 MiB passes between two functions."""
    Path(f"/proc/{project.agent.pid}/clear_refs").write_text("5")  # resets the peak
    before = memory_mib(project, "VmRSS")
    project("job", "run", "reader", "--upstream", "--wait")
    assert project.client.value(project.latest("reader")) == 256 * (2**20 - 4)
    return memory_mib(project, "VmHWM") - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=30, help="of the function with a small value")
    runs = parser.parse_args().runs
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name, ExitStack() as stack:
        projects = []
        for label, install in (("previous", unpack_earlier), ("this", copy_current)):
            (packages := Path(name, label, "packages")).mkdir(parents=True)
            projects.append(project := Project(packages.parent, JOBS))
            project.start(prefix=Installation(install(packages)).prefix())
            stack.callback(project.agent.leave)
            project.apply()
        used_s(projects, "small", 2)
        small = [sum(one) / runs for one in used_s(projects, "small", runs)]
        forty = [agent_s for agent_s, _tasks_s in used_s(projects, "forty", 1)]
        grown_mib = large_mib(projects[1])
    print("| | previous release | this one | ratio |\n|---|---|---|---|")
    for label, (was_s, now_s) in (
        ("a small value: CPU of task and agent", small),
        ("40 of 1 MiB: CPU of the agent", forty),
    ):
        print(f"| {label} | {was_s:.3f} s | {now_s:.3f} s | {now_s / was_s:.2f} |")
    print(f"| one of 256 MiB: more memory of the agent | | {grown_mib:.0f} MiB | |")
    print(f"\nthe limits are a ratio of {SMALL_LIMIT}, {FORTY_LIMIT_S} s and {MEMORY_LIMIT_MIB} MiB")
    sys.exit(small[1] / small[0] > SMALL_LIMIT or forty[1] > FORTY_LIMIT_S or grown_mib > MEMORY_LIMIT_MIB)


if __name__ == "__main__":
    main()
