"""An upgrade gives no job in a uv workspace a new code version, and a later edit of a member does."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.e2e.agents import PROGRAM, AgentProcess
from tests.plugins.attempts import write
from tests.project.monorepos import WORKSPACE, library, manifest
from tests.releases.installations import Installation, unpack_earlier

pytestmark = [pytest.mark.e2e, pytest.mark.system, pytest.mark.timeout(600)]
JOBS = """
import prime
DAILY = dict(cron="0 2 * * *", start="2024-01-01", schedule={"end_date": "2024-01-05"}, window="1d", files=FILES)

def note(text):
    with open(NOTES, "a") as file:
        print(text, file=file)

@prime.job(**DAILY)
def tax():
    from common import RATE
    note(RATE)

@prime.job(**DAILY)
def other():
    note("other")
"""


def test_days_become_old_code_with_an_edit_of_a_member_and_not_with_the_upgrade(tmp_path: Path) -> None:
    project = tmp_path / "project"
    notes = tmp_path / "notes"
    (tmp_path / "release").mkdir()
    earlier = Installation(unpack_earlier(tmp_path / "release")).prefix()
    variables = {"PRIME_PYTHON_CACHE": str(tmp_path / "cache"), "UV_OFFLINE": "1"}
    agent = AgentProcess(tmp_path / "data", "--executors", "process", environment=variables)

    def prime(command: str, prefix: Sequence[str] = ()) -> None:
        words = [*prefix, *PROGRAM, "--host", agent.url, *command.split()]
        done = subprocess.run(
            words, cwd=project, env=os.environ | variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def write_jobs(*files: str) -> None:
        write(project, {"jobs/jobs.py": JOBS.replace("FILES", repr([*files])).replace("NOTES", repr(str(notes)))})

    def repaired() -> list[str]:
        """Apply the project, and return what a repair of the days with old code writes."""
        notes.write_text("")
        prime("job apply --accept-defaults")
        prime("repair tax other --old-code --yes --wait")
        return notes.read_text().split()

    settings = "project: {name: shop, config: {executor: process}}\nnamespaces: [{name: sales, job: {path: jobs}}]\n"
    root = manifest("shop", common="{workspace = true}") + WORKSPACE + "[tool.uv]\noffline = true\n"
    write(project, {"optimus.yaml": settings, "pyproject.toml": root, **library("packages/common", "RATE = 7")})
    write_jobs("packages/common")
    agent.prefix = earlier
    agent.start()
    try:
        prime(f"job apply --python {sys.executable}", earlier)
        prime("backfill --from 2024-01-02 --to 2024-01-02 --yes --wait", earlier)
        assert sorted(notes.read_text().split()) == ["7", "other"]
        agent.stop()
        agent.prefix = []
        agent.start()
        assert repaired() == []
        write_jobs()  # another upload with the same code, which makes the agent compare both versions
        write(project, library("packages/common", "RATE = 7  # per cent"))
        assert repaired() == []
        write(project, library("packages/common", "RATE = 19"))
        assert repaired() == ["19"]
    finally:
        agent.leave()
