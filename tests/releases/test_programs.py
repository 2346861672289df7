"""The jobs of a release write today what they wrote there (`programs.py`)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.agents import AgentProcess
from tests.releases.programs import APPLY, COMMITS, HERE, apply_as_released, ask, installed, written

pytestmark = [pytest.mark.e2e, pytest.mark.system]


@pytest.mark.parametrize("release", COMMITS)
def test_jobs_write_the_same_after_an_upgrade_and_after_a_new_apply(release: str, tmp_path: Path) -> None:
    then = (HERE / release / "written.txt").read_text()
    installation = installed(release, tmp_path / "release")
    agent = AgentProcess(tmp_path / "data", "--executors", "process")
    agent.prefix = installation.prefix()
    agent.start()
    try:
        apply_as_released(release, installation, agent)
        assert agent.stop() == 0
        agent.prefix = []
        agent.start()
        assert written(release, agent) == then
        ask(release, agent, *APPLY, "--accept-defaults")
        assert written(release, agent) == then
    finally:
        agent.leave()
