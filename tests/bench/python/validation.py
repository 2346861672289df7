"""The CPU time of `prime job validate` beside the previous release, and a jobs file that imports a large package."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tests.bench.python.planning import children_cpu_s
from tests.plugins.attempts import write
from tests.releases.installations import PYTHON, Installation, copy_current, unpack_earlier

LIMIT: Final = 0.3
JOBS: Final = """\
# /// script
# dependencies = ["pandas"]
# ///
import pandas
import prime

@prime.job(owner="bench")
def count():
    return len(pandas.DataFrame())
"""
SETTINGS: Final = "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n"
WITH_PANDAS: Final = {"optimus.yaml": SETTINGS, "jobs/jobs.py": JOBS}


def validate_s(release: Path, project: Path) -> float:
    """Return the CPU time of the command of a release, with its child processes."""
    variables = os.environ | Installation(release).environment | {"PRIME_PYTHON_CACHE": str(project / ".cache")}
    before_s = children_cpu_s()
    command = [*PYTHON, "-m", "agent.cli.main", "job", "validate"]
    done = subprocess.run(command, cwd=project, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return children_cpu_s() - before_s


def measure(folder: Path, files: Mapping[str, str], rounds: int = 2) -> tuple[float, float]:
    """Return the CPU time of a repeated validation before any task has run: of the previous release, and of this."""
    (folder / "earlier").mkdir(parents=True)
    releases = unpack_earlier(folder / "earlier"), copy_current(folder / "current")
    for release in releases:  # each has its own cache, so that neither finds bytecode of the other
        write(release / "project", files)
        validate_s(release, release / "project")
    pairs = [[validate_s(release, release / "project") for release in releases] for _ in range(rounds)]
    earlier_s, current_s = map(min, zip(*pairs, strict=True))
    return earlier_s, current_s
