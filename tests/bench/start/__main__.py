"""Measures cold starts. CPU times are those of all processes.

The contenders of a section take turns, so each ratio compares figures of the same round. A first round, which compiles
bytecode and fills caches, is not counted.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from agent.client.client import Client, ClientError
from executors.privileges import PR_SET_CHILD_SUBREAPER, prctl
from tests.bench.runs.orchestrators import ORCHESTRATORS, install
from tests.bench.shop.usage import tree_cpu_s
from tests.bench.start import programs
from tests.plugins.attempts import write

SECTIONS: Final = ("agent", "test", "local")
LOOK_S: Final = 0.01
LIMIT_S: Final = 300
LUIGI_VERSION: Final = "3.8.1"


class Figures(NamedTuple):
    wall_s: float
    cpu_s: float


Contender = Callable[[Path], Figures]
"""Measures one start. Its argument is a folder that it keeps from round to round."""


def environment_in(home: Path) -> dict[str, str]:
    """Return the variables of every command. The user's own settings could name a real installation."""
    return {
        "DAGSTER_DISABLE_TELEMETRY": "1",
        "DAGSTER_HOME": str(home),
        "DO_NOT_TRACK": "1",
        "HOME": str(home),
        "LANG": "C.UTF-8",
        "PATH": os.defpath,
        "PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY": "false",
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS": str(LIMIT_S),
        "PRIME_TASK_ENVIRONMENT": programs.RESULT,
        programs.RESULT: str(home / "result"),
    }


def new_agent(program: str, home: Path) -> Figures:
    """Start an agent with an empty data directory, and measure until it is ready."""
    with tempfile.TemporaryDirectory(dir=home) as data, (home / "log").open("wb") as log:
        command = [program, "agent", "start", "--data-dir", data, "--config", "", "--executors", "process"]
        command += ["--http", "127.0.0.1:0", "--bind", "127.0.0.1:0"]
        began_s = time.monotonic()
        with subprocess.Popen(command, env=environment_in(home), stdout=log, stderr=log) as agent:
            try:
                while not is_ready(Path(data)):
                    assert agent.poll() is None, (home / "log").read_text()
                    time.sleep(LOOK_S)
                return Figures(time.monotonic() - began_s, tree_cpu_s(agent.pid))
            finally:
                agent.terminate()
                agent.wait()
                wait_for_orphans()


def is_ready(data: Path) -> bool:
    try:
        Client([json.loads((data / "agent.json").read_text())["http"]]).get("/readyz")
    except OSError, ValueError, ClientError:
        return False
    return True


def whole_command(command: Sequence[str], files: Mapping[str, str], home: Path) -> Figures:
    """Run a command in a project with these files, and measure until it exits."""
    write(home, files)
    result = home / "result"
    result.unlink(missing_ok=True)
    before_s = children_cpu_s()
    began_s = time.monotonic()
    with (home / "log").open("wb") as log:
        done = subprocess.run(
            command, cwd=home, env=environment_in(home), stdout=log, stderr=log, timeout=LIMIT_S, check=False
        )
    wall_s = time.monotonic() - began_s
    wait_for_orphans()
    assert done.returncode == 0, (home / "log").read_text()
    assert result.read_text() == programs.EXPECTED
    return Figures(wall_s, children_cpu_s() - before_s)


def wait_for_orphans() -> None:
    """Wait for the processes that a command left behind, so that their CPU time counts for that command."""
    try:
        while True:
            os.wait()
    except ChildProcessError:
        return


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def peer_program(peer: str, name: str) -> str:
    """Return the path of a program in an orchestrator's environment, which the first call installs."""
    orchestrator = next(one for one in ORCHESTRATORS if one.peer == peer)
    return str(orchestrator.install() / "bin" / name)


def contenders_of(section: str, installations: Sequence[str]) -> dict[str, Contender]:
    """Return the contenders by name. The first is this installation, with which the others are compared."""
    if section == "agent":
        return {program: partial(new_agent, program) for program in installations}
    if section == "test":
        return {program: partial(whole_command, [program, "test"], programs.PRIME) for program in installations}
    local = [installations[0], "job", "run", "third", "--local"]
    tasks = [str(install("luigi", "luigi", LUIGI_VERSION) / "bin" / "python"), "tasks.py"]
    flow = [peer_program("prefect", "python"), "flow.py"]
    materialize = [peer_program("dagster", "dagster"), "asset", "materialize", "-f", "assets.py", "--select", "*"]
    return {
        "prime job run --local": partial(whole_command, local, programs.PRIME),
        "Luigi, with its local scheduler": partial(whole_command, tasks, programs.LUIGI),
        "Prefect, a flow run as a script": partial(whole_command, flow, programs.PREFECT),
        "dagster asset materialize": partial(whole_command, materialize, programs.DAGSTER),
    }


def measure(contenders: Mapping[str, Contender], rounds: int) -> dict[str, list[Figures]]:
    found: dict[str, list[Figures]] = {name: [] for name in contenders}
    with tempfile.TemporaryDirectory() as folder:
        for _ in range(1 + rounds):
            for number, (name, contender) in enumerate(contenders.items()):
                home = Path(folder, str(number))
                home.mkdir(exist_ok=True)
                found[name].append(contender(home))
    return {name: figures[1:] for name, figures in found.items()}


def report(section: str, found: Mapping[str, Sequence[Figures]]) -> None:
    """Print the medians, and the median ratio of the first contender to each one."""
    print(f"\n| {section} | elapsed | CPU time | ratio of elapsed times | ratio of CPU times |\n|---|---|---|---|---|")
    own = next(iter(found.values()))
    for name, figures in found.items():
        wall_s, cpu_s = map(median, zip(*figures, strict=True))
        pairs = list(zip(own, figures, strict=True))
        wall_ratio = median(ours.wall_s / theirs.wall_s for ours, theirs in pairs)
        cpu_ratio = median(ours.cpu_s / theirs.cpu_s for ours, theirs in pairs)
        print(f"| {name} | {wall_s:.2f} s | {cpu_s:.2f} s | {wall_ratio:.2f} | {cpu_ratio:.2f} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sections", nargs="+", choices=SECTIONS, default=SECTIONS)
    parser.add_argument("--beside", metavar="PRIME", help="the program of another installation, for agent and test")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    installations = [str(Path(sys.executable).with_name("prime")), *filter(None, [options.beside])]
    for section in options.sections:
        report(section, measure(contenders_of(section, installations), options.rounds))


if __name__ == "__main__":
    main()
