"""The DAGs of a release write today what they wrote there. `make long` also runs them on that release."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.e2e.agents import PROGRAM, AgentProcess
from tests.e2e.dags.dag_project import OPTIONS
from tests.framework.effort import effort
from tests.plugins.namespaces import needs_mounts
from tests.plugins.real_packages import CACHE
from tests.releases.programs import HERE, installed

pytestmark = [pytest.mark.e2e, pytest.mark.system, pytest.mark.timeout(1800), needs_mounts]
RELEASE = "0.24.0"
WRITTEN = ["callback of orders", "database shop", "rate 19", "workspace None"]
TODAY = ("today", "today")


@pytest.mark.parametrize(
    ("client", "server"), effort(short=[TODAY], long=[TODAY, (RELEASE, "today"), (RELEASE, RELEASE)])
)
def test_a_project_without_the_new_keys_applies_and_runs_as_before(client: str, server: str, tmp_path: Path) -> None:
    project = shutil.copytree(HERE / RELEASE / "airflow", tmp_path / "project")
    prefixes = {"today": []}
    if client == RELEASE:
        prefixes[RELEASE] = installed(RELEASE, tmp_path / "release").prefix()
    agent = AgentProcess(tmp_path / "data", "--executors", "process", *OPTIONS)
    agent.prefix = prefixes[server]

    def prime(*words: str) -> str:
        command = [*prefixes[client], *PROGRAM, "--host", agent.url, *words]
        variables = os.environ | {"PRIME_PYTHON_CACHE": str(CACHE)}
        done = subprocess.run(command, cwd=project, env=variables, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    agent.start()
    try:
        prime("job", "apply")
        output = prime("job", "run", "orders", "--follow")
        assert sorted(re.findall(r"\bwrote (.*)", output)) == WRITTEN
        prime("problems", "--check")
    finally:
        agent.leave()
