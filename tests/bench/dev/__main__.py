"""Measures `prime dev` until its first result, and while idle. CPU times are those of all processes."""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from executors import procfs
from executors.privileges import PR_SET_CHILD_SUBREAPER, prctl
from tests.framework.waiting import until
from tests.plugins.attempts import write

FILES: Final = {
    "optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
    "jobs/jobs.py": "import prime\n@prime.job(owner='bench')\ndef first(): return 1\n",
}
SETTLE_S: Final = 2.0


class Figures(NamedTuple):
    wall_s: float
    cpu_s: float
    idle_percent: float


def cpu_s() -> float:
    """Return the CPU time of the descendants of this process, also of those that have ended."""
    ticks = 0
    for pid in procfs.descendants(os.getpid()):
        fields = procfs.read_file(pid, "stat").rpartition(b")")[2].split()
        ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK") + sum(os.times()[2:4])


def measure(program: str, root: Path, idle_s: float) -> Figures:
    write(root, FILES)
    log = root.with_suffix(".log")
    command = [program, "dev", "--http", "127.0.0.1:0"]
    before_s = cpu_s()
    begin_s = time.monotonic()
    with log.open("wb") as output, subprocess.Popen(command, cwd=root, stdout=output, stderr=output) as dev:
        try:
            until(lambda: "try:" in log.read_text() or dev.poll() is not None, "the first apply", 120)
            assert dev.poll() is None, log.read_text()
            url = re.search(r"http://127[\d.:]+", log.read_text())[0]
            run = [program, "--host", url, "job", "run", "first", "--wait"]
            subprocess.run(run, cwd=root, check=True, capture_output=True)
            wall_s = time.monotonic() - begin_s
            start_s = cpu_s() - before_s
            time.sleep(SETTLE_S)
            settled_s = cpu_s()
            time.sleep(idle_s)
            return Figures(wall_s, start_s, 100 * (cpu_s() - settled_s) / idle_s)
        finally:
            dev.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--beside", metavar="PRIME", help="the program of another installation, measured in turns")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--idle", type=float, default=10, metavar="SECONDS")
    options = parser.parse_args()
    prctl(PR_SET_CHILD_SUBREAPER, 1)
    programs = filter(None, (str(Path(sys.executable).with_name("prime")), options.beside))
    rounds: dict[str, list[Figures]] = {program: [] for program in programs}
    for _ in range(options.rounds):
        for program, found in rounds.items():
            with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
                found.append(measure(program, Path(folder, "project"), options.idle))
    medians = [Figures(*map(median, zip(*found, strict=True))) for found in rounds.values()]
    for program, one in zip(rounds, medians, strict=True):
        print(f"{program}: {one.wall_s:.2f} s and {one.cpu_s:.2f} CPU s, then {one.idle_percent:.1f} % of a core")
    if options.beside:
        print("ratios:", *(f"{own / other:.2f}" for own, other in zip(*medians, strict=True)))


if __name__ == "__main__":
    main()
