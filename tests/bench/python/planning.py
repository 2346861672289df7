"""The CPU time of `prime job plan` for jobs that a loop defines, and for the same jobs as YAML files."""

from __future__ import annotations

import resource
import subprocess
from pathlib import Path
from typing import Final

from tests.e2e.agents import PROGRAM, AgentProcess
from tests.plugins.attempts import write

LOOP: Final = """\
import prime
from work import copy

for number in range({jobs}):
    prime.job(copy, name=f"copy-{{number}}", cron="0 2 * * *", start="2099-01-01", window="1d", args={{"n": number}})
"""
JOB: Final = """\
version: 3
name: copy-{number}
schedule: {{start_date: "2099-01-01", interval: 0 2 * * *}}
behavior: {{needs_ticks: all}}
files: [work.py]
task:
  name: python
  window: {{size: 1d}}
  config: {{FILE: work.py, TABLE: "{number}"}}
"""


def children_cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def write_project(root: Path, jobs: int, *, generated: bool) -> None:
    files = {f"jobs/copy-{number}/job.yaml": JOB.format(number=number) for number in range(0 if generated else jobs)}
    files |= {"jobs/jobs.py": LOOP.format(jobs=jobs)} if generated else {}
    settings = f"project: {{name: {root.name}}}\nnamespaces: [{{name: n, job: {{path: jobs}}}}]\n"
    shared = {"optimus.yaml": settings, "jobs/this.yaml": "owner: bench\n", "work.py": "def copy(n): ...\n"}
    write(root, {**files, **shared})


def command_cpu_s(agent: AgentProcess, root: Path, verb: str) -> float:
    """Return the CPU time of a command with its child processes."""
    before_s = children_cpu_s()
    done = subprocess.run([*PROGRAM, "--host", agent.url, "job", verb], cwd=root, capture_output=True, check=False)
    assert b"error" not in done.stderr, done.stderr
    return children_cpu_s() - before_s
