"""A function with params in its `cron` entries, on the command line and on its page."""

from __future__ import annotations

import json
from pathlib import Path

from playwright.sync_api import Page, expect

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess

JOBS = """\
import enum
import prime

class School(enum.Enum):
    NORTH = "north"
    SOUTH = "south"

@prime.job(cron=["0 3 * * *", {"cron": "0 12 * * *", "params": {"school": School.NORTH}}], start="2099-01-01")
def grades(school: School | None = None):
    print(school)
"""


def test_upcoming_runs_show_their_params(agent: AgentProcess, page: Page, tmp_path: Path) -> None:
    (tmp_path / "prime.yaml").write_text("project: schools\n")
    (tmp_path / "jobs").mkdir()
    (tmp_path / "jobs/school_jobs.py").write_text(JOBS)
    listed = prime("job", "next", "grades", "--count", "2", folder=tmp_path)
    assert listed.out == "2099-01-01T12:00:00Z  school=north\n2099-01-02T03:00:00Z\n"
    document = prime("job", "next", "grades", "--count", "2", "-o", "json", folder=tmp_path)
    assert json.loads(document.out)["params"] == [{"school": "north"}, {}]

    assert prime("--host", agent.url, "job", "apply", folder=tmp_path).code == 0
    shown = prime("--host", agent.url, "job", "show", "grades", "--ticks", folder=tmp_path)
    assert "2099-01-01T12:00:00Z school=north" in shown.out + shown.err
    page.goto(f"{agent.url}/ui/jobs/schools/grades")
    expect(page.locator("main")).to_contain_text("with school = north")
