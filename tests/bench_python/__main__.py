"""Measures the CPU time of a warm `python` task, and of the same script in a ready virtual environment.

Both run as jobs of one real agent, whose own CPU time counts too. It exits with 1 if the difference exceeds the limit.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import statistics
import sys
import tempfile
from pathlib import Path
from typing import Final

from agent.client import path
from executors import procfs
from tests.e2e.agents import AgentProcess

LIMIT_S: Final = 0.15
SCRIPT: Final = """\
# /// script
# dependencies = ["{package}"]
# ///
import sys, time
import {package}
print(sys.executable, time.process_time())
"""
JOB: Final = "version: 3\nname: {name}\nowner: bench\ntask: {task}\n"


def apply(agent: AgentProcess, name: str, task: dict[str, object], script: str) -> None:
    assets = {"main.py": base64.b64encode(script.encode()).decode()}
    spec = {"path": f"{name}/job.yaml", "yaml": JOB.format(name=name, task=json.dumps(task)), "assets": assets}
    agent.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": [spec]})


def run(agent: AgentProcess, name: str, instance: str) -> tuple[str, float]:
    """Return the interpreter of a run, and the CPU time of its process with the programs that it replaced."""
    run_id = agent.submit(name)
    state = agent.wait_final(run_id, 600)["state"]
    output = agent.output(run_id, instance).decode()
    if state != "success":
        sys.exit(output)
    python, used_s = output.splitlines()[-1].rsplit(" ", 1)
    return python, float(used_s)


def own_cpu_s(agent: AgentProcess) -> float:
    """Return the CPU time of the agent and its helpers, without their children."""
    stats = [Path(f"/proc/{pid}/stat").read_text() for pid in (agent.pid, *procfs.descendants(agent.pid))]
    return sum(int(ticks) for stat in stats for ticks in stat.rpartition(")")[2].split()[11:13]) / os.sysconf(
        "SC_CLK_TCK"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--package", default="requests", help="one whose module has the same name")
    parser.add_argument("--runs", type=int, default=20)
    given = parser.parse_args()
    script = SCRIPT.format(package=given.package)
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as folder:
        options = ("--executors", "process", "--task-environment", "UV_*,PIP_*,SSL_CERT_*,*_PROXY,*_proxy")
        agent = AgentProcess(Path(folder, "agent"), *options)
        agent.start()
        try:
            apply(agent, "task", {"name": "python"}, script)
            python, _cold_s = run(agent, "task", "python")
            apply(agent, "ready", {"name": "shell", "config": {"SCRIPT": f"exec {python} in/main.py"}}, script)
            print("| | CPU time of the task | of the agent |\n|---|---|---|")
            totals = []
            for label, job in (("a ready environment", ("ready", "shell")), ("the task `python`", ("task", "python"))):
                before_s = own_cpu_s(agent)
                task_s = statistics.median(run(agent, *job)[1] for _ in range(given.runs))
                agent_s = (own_cpu_s(agent) - before_s) / given.runs
                totals.append(task_s + agent_s)
                print(f"| {label} | {task_s:.3f} s | {agent_s:.3f} s |")
        finally:
            agent.leave()
    more_s = totals[1] - totals[0]
    print(f"\nthe task `python` costs {more_s:.3f} s more; the limit is {LIMIT_S} s")
    sys.exit(more_s > LIMIT_S)


if __name__ == "__main__":
    main()
