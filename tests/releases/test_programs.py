"""The jobs of a release write today what they wrote there (`programs.py`)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.agents import AgentProcess
from tests.releases.programs import APPLY, COMMITS, HERE, apply_as_released, ask, installed, written

pytestmark = [pytest.mark.e2e, pytest.mark.system]


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    started = AgentProcess(tmp_path_factory.mktemp("programs") / "data", "--executors", "process")
    started.start()
    yield started
    started.leave()


@pytest.mark.parametrize("release", COMMITS)
def test_jobs_write_the_same_before_and_after_a_new_apply(release: str, agent: AgentProcess, tmp_path: Path) -> None:
    then = (HERE / release / "written.txt").read_text()
    apply_as_released(release, installed(release, tmp_path / "release"), agent)
    assert written(release, agent) == then
    ask(release, agent, *APPLY)
    assert written(release, agent) == then
