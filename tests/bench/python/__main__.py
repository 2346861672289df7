"""Measures the CPU time of a warm `python` task, and of the same script in a ready virtual environment.

Both run as jobs of one real agent, whose own CPU time counts too. It exits with 1 if the difference exceeds the limit.
It also compares a function and a command with `requirements` with the script, the plan of generated jobs with that of
YAML files, and a repeated validation with that of the previous release.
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

from agent.client.client import path
from executors import procfs
from tests.bench.python import planning, validation
from tests.e2e.agents import AgentProcess
from tests.plugins.attempts import write

LIMIT_S: Final = 0.15
FUNCTION_LIMIT_S: Final = 0.1
COMMAND_LIMIT: Final = 1.1
PLAN_LIMIT: Final = 1.2
FUNCTION: Final = """\
import prime

@prime.job
def function(run):
    atexit.register(lambda: print(sys.executable, time.process_time()))
"""
SCRIPT: Final = """\
# /// script
# dependencies = ["{package}"]
# ///
import sys, time
import {package}
print(sys.executable, time.process_time())
"""
JOB: Final = "version: 3\nname: {name}\nowner: bench\ntask: {task}\n"
MEASURED: Final = {  # the job and its instance
    "a ready environment": ("ready", "shell"),
    "the task `python`": ("task", "python"),
    "a function": ("function", "python"),
    "a command with `requirements`": ("command", "shell"),
}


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


def apply_function(agent: AgentProcess, root: Path, script: str) -> None:
    code = script.partition("print(")[0] + "import atexit\n" + FUNCTION
    write(
        root, {"optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n", "jobs/jobs.py": code}
    )
    planning.command_cpu_s(agent, root, "apply")
    run(agent, "function", "python")


def apply_command(agent: AgentProcess, root: Path, script: str, package: str) -> None:
    """Add a shell command with `requirements` to the project of `apply_function`, and fill its cache."""
    task = {"name": "shell", "requirements": "requirements.txt", "config": {"SCRIPT": "python main.py"}}
    job = JOB.format(name="command", task=json.dumps(task))
    write(root, {"requirements.txt": package, "jobs/command/job.yaml": job, "jobs/command/assets/main.py": script})
    planning.command_cpu_s(agent, root, "apply")
    run(agent, "command", "shell")


def plan_ratio(agent: AgentProcess, folder: Path, jobs: int) -> float:
    """Print the CPU time of plans, with the agent's, and return the worse ratio of generated jobs to YAML files."""
    used: dict[bool, list[float]] = {False: [], True: []}
    for generated, times in used.items():
        planning.write_project(root := folder / f"plan-{generated}".lower(), jobs, generated=generated)
        for is_applied in (False, True):
            if is_applied:
                planning.command_cpu_s(agent, root, "apply")
            tries = []
            for _ in range(3):
                before_s = own_cpu_s(agent)
                tries.append(planning.command_cpu_s(agent, root, "plan") + own_cpu_s(agent) - before_s)
            times.append(min(tries))
    print(f"\n| plan of {jobs} jobs | new | unchanged |\n|---|---|---|")
    for label, (new_s, same_s) in zip(("YAML files", "a loop"), used.values(), strict=True):
        print(f"| {label} | {new_s:.2f} s | {same_s:.2f} s |")
    return max(loop_s / files_s for files_s, loop_s in zip(*used.values(), strict=True))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--package", default="requests", help="one whose module has the same name")
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--jobs", type=int, default=1000, help="of the plans")
    given = parser.parse_args()
    script = SCRIPT.format(package=given.package)
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as folder:
        options = ("--executors", "process", "--task-environment", "UV_*,PIP_*,SSL_CERT_*,*_PROXY,*_proxy")
        agent = AgentProcess(Path(folder, "agent"), *options)
        agent.start()
        try:
            apply(agent, "task", {"name": "python"}, script)
            python, _cold_s = run(agent, "task", "python")
            apply(agent, "ready", {"name": "shell", "config": {"SCRIPT": f"exec {python} main.py"}}, script)
            print("| | CPU time of the task | of the agent |\n|---|---|---|")
            apply_function(agent, Path(folder, "project"), script)
            apply_command(agent, Path(folder, "project"), script, given.package)
            totals = []
            for label, job in MEASURED.items():
                before_s = own_cpu_s(agent)
                task_s = statistics.median(run(agent, *job)[1] for _ in range(given.runs))
                agent_s = (own_cpu_s(agent) - before_s) / given.runs
                totals.append(task_s + agent_s)
                print(f"| {label} | {task_s:.3f} s | {agent_s:.3f} s |")
            ratio = plan_ratio(agent, Path(folder), given.jobs)
        finally:
            agent.leave()
        earlier_s, again_s = validation.measure(Path(folder, "validation"), validation.WITH_PANDAS)
    more_s = totals[1] - totals[0]
    print(f"\nthe task `python` costs {more_s:.3f} s more; the limit is {LIMIT_S} s")
    function_s = totals[2] - totals[1]
    print(f"a function costs {function_s:.3f} s more than that; the limit is {FUNCTION_LIMIT_S} s")
    command = totals[3] / totals[1]
    print(f"a command with `requirements` costs {command:.2f} times as much as that task; the limit is {COMMAND_LIMIT}")
    print(f"the plan of generated jobs costs {ratio:.2f} times as much; the limit is {PLAN_LIMIT}")
    again = again_s / earlier_s
    print(f"validating a file with pandas again costs {again_s:.2f} s, and {earlier_s:.2f} s in the previous release")
    print(f"that is {again:.2f} times as much; the limit is {validation.LIMIT}")
    starts_slowly = more_s > LIMIT_S or function_s > FUNCTION_LIMIT_S or command > COMMAND_LIMIT
    sys.exit(starts_slowly or ratio > PLAN_LIMIT or again > validation.LIMIT)


if __name__ == "__main__":
    main()
