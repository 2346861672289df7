"""Measures an empty task of a DAG in a container: with the image of `prime init --image`, and with its base alone.

It needs root and PyPI, and exits with 1 if the ratio of their CPU times is above its limit.
"""

from __future__ import annotations

import argparse
import os
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import wait_final
from tests.e2e.dags.dag_project import PATIENCE_S, VERSIONS
from tests.framework.built_images import BASE, copy_source, make_base
from tests.framework.docker_engine import any_engine
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE

LIMIT: Final = 0.25
BUILT: Final = "prime-test-built:1"
DAG: Final = """\
from airflow import DAG
from airflow.decorators import task

with DAG("empty", schedule=None):
    task(lambda: None, task_id="work")()
"""
# In place of the plugin's interpreter. `times` prints the CPU time of the shell, and then that of its descendants.
TIMED: Final = """\
RUN printf '#!/bin/sh\\npython3 "$@"\\ncode=$?\\ntimes\\nexit $code\\n' > /timed && chmod 755 /timed
ENV PRIME_PYTHON=/timed"""


def cpu_s(agent: AgentProcess) -> float:
    """Run the DAG, and return the CPU time of all processes in the container of its task."""
    run_id = agent.client().post(path("projects", "shop", "jobs", "empty", "runs"), {})["run"]["id"]
    state, log = wait_final(agent.client(), run_id, PATIENCE_S)["state"], agent.output(run_id, "work").decode()
    assert state == "success", log
    return sum(60 * int(minutes) + float(seconds) for minutes, seconds in re.findall(r"(\d+)m([\d.]+)s", log)[-4:])


def measure(root: Path, docker_host: str, version: str, rounds: int) -> dict[str, float]:
    """Return the median CPU time of the task by its image."""
    shop, programs = root / "shop", Path(sys.executable).parent
    variables = os.environ | {"DOCKER_HOST": docker_host, "PRIME_PYTHON_CACHE": str(CACHE)}
    variables["PRIME_AIRFLOW_CONSTRAINTS"] = "off"

    def call(*words: str | Path) -> None:
        subprocess.run(words, cwd=shop, env=variables, stdout=sys.stderr, check=True)

    write(shop, {"dags/empty.py": DAG, "dags/this.yaml": "task: {executor: docker}"})
    write(shop, {"requirements.txt": f"apache-airflow=={version}"})
    make_base(docker_host, TIMED)
    call(programs / "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", root, copy_source(root / "source"))
    call(programs / "prime", "init", "--image", "--ci", "none", "--wheel", *root.glob("*.whl"))
    call("docker", "build", "--network=host", f"--build-arg=BASE={BASE}", "--file=prime.Dockerfile", "-t", BUILT, ".")
    options = ("--executors", "docker", "--pull", "never", "--docker-network", "host")
    agent, found = AgentProcess(root / "agent", *options, environment={"DOCKER_HOST": docker_host}), {}
    agent.start()
    try:
        for image in (BASE, BUILT):
            call(programs / "prime", "--host", agent.url, "job", "apply", "--image", image)
            found[image] = statistics.median(cpu_s(agent) for _ in range(rounds))
    finally:
        agent.leave()
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", default=max(VERSIONS), help="of Airflow")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as root, any_engine() as docker_host:
        found = measure(Path(root), docker_host, given.version, given.rounds)
    ratio = found[BUILT] / found[BASE]
    sys.stdout.write(
        f"Airflow {given.version}, CPU time of an empty task: {found[BASE]:.1f} s if it installs its packages, "
        f"{found[BUILT]:.1f} s with a built image; ratio {ratio:.2f}, limit {LIMIT}\n"
    )
    sys.exit(ratio > LIMIT)


if __name__ == "__main__":
    main()
