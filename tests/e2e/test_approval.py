"""Functions with an approval on a real agent, decided on the command line."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.e2e.value_jobs import Project
from tests.framework.waiting import until

JOBS = """
def names():
    return ["a", "\\x1b[2Jb"]


@prime.step(approval={})
def other():
    pass


@prime.job(steps=[names, other], for_each=names, approval={"text": "{{ .tasks.names.outputs.return_value }}"}, **KEYS)
def publish(item):
    return item.upper()


@prime.job(needs=publish, approval=None, **KEYS)
def reader(publish):
    return publish
"""


@pytest.mark.system
def test_a_question_outlasts_its_agent_and_the_value_reaches_the_next_job(tmp_path: Path) -> None:
    project = Project(tmp_path, JOBS)

    def asked(name: str) -> str:
        def runs() -> list[str]:
            found = json.loads(project("approval", "list", "-o", "json"))["approvals"]
            return [one["run"] for one in found if one["instance"] == name]

        return until(runs, f"{name} asks")[0]

    project.start()
    try:
        project.apply()
        project("job", "run", "reader", "--upstream")
        run_id = asked("approve-other")
        project("run", "approve", run_id, "--instance", "approve-publish", code=2)
        project("run", "approve", run_id, "--option", "Maybe", code=2)
        project("run", "approve", run_id, "reader", code=4)
        project("run", "approve", run_id, "--instance", "approve-other")
        asked("approve-publish")
        project.agent.kill()
        project.start()
        for words in (("list",), ("show", run_id), ("explain", run_id)):
            shown = project("run", *words)
            assert ("waiting for approval" in shown, "up_for_retry" in shown, "\x1b" in shown) == (True, False, False)
        assert "\x1b" not in project("approval", "list") + project("run", "approve", "publish")
        assert project.client.result(project.latest("reader")) == ["A", "\x1b[2JB"]
    finally:
        project.agent.leave()
