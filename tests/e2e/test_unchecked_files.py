"""The check for lost files does not survive a restart of the agent, and a job that relies on it is told so."""

from pathlib import Path

import pytest

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until
from tests.project.trees import write

pytestmark = [pytest.mark.system, pytest.mark.e2e]
PROJECT = """\
edition: 2027
project: shop
jobs:
  strict: &job
    files: [sent.txt]
    run: touch {marks}/$PRIME_RUN_ID; until [ -e {marks}/go ]; do sleep 0.1; done
  released:
    <<: *job
    edition: none
"""


def test_only_a_job_with_an_edition_warns_that_its_files_were_not_checked(tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    write(folder, {"prime.yaml": PROJECT.format(marks=tmp_path), "sent.txt": "1"})
    agent = AgentProcess(tmp_path / "data", "--executors", "process", "--slots", "2")
    agent.start()
    try:
        assert prime("job", "apply", "--host", agent.url, folder=folder).code == 0
        routes = [f"/api/v1/projects/shop/jobs/{job}/runs" for job in ("strict", "released")]
        runs = [agent.client().post(route, {})["run"]["id"] for route in routes]
        until(lambda: all((tmp_path / run).exists() for run in runs), "both tasks have started")
        agent.kill()
        agent.start()
        (tmp_path / "go").touch()
        ended = [agent.wait_final(run) for run in runs]
        assert [run["state"] for run in ended] == ["success", "success"]
        assert ["warnings" in run["instances"][0]["attempts"][-1]["facts"] for run in ended] == [True, False]
    finally:
        agent.leave()
