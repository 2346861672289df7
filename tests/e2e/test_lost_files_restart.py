"""The check for lost files survives a restart of the agent."""

from pathlib import Path

import pytest

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.framework.waiting import until
from tests.project.trees import write

pytestmark = [pytest.mark.system, pytest.mark.e2e]
WAIT = "touch $MARKS/$PRIME_RUN_ID; until [ -e $MARKS/go ]; do sleep 0.1; done"
PROJECT = f"""\
project: shop
jobs:
  harmless: &job
    files: [sent.txt]
    env: {{MARKS: <marks>}}
    assets: {{query.sql: select 1}}
    run: {WAIT}
  edits:
    <<: *job
    run: echo 2 > sent.txt; {WAIT}
  edits-workdir:
    <<: *job
    workdir: shared
    run: rm sent.txt; {WAIT}
  edited-before-retry:
    <<: *job
    workdir: shared
    retries: 1
    retry_delay: 0s
    run: if [ $PRIME_ATTEMPT = 1 ]; then echo 2 > sent.txt; {WAIT}; exit 1; fi
  leaves-file:
    <<: *job
    run: echo 2 > state.txt; {WAIT}
"""
EXPECTED = {  # the state, and the file that is named
    "harmless": ("success", []),
    "edits": ("failed", ["sent.txt"]),
    "edits-workdir": ("failed", ["sent.txt"]),
    "edited-before-retry": ("failed", ["sent.txt"]),
    "leaves-file": ("failed", ["state.txt"]),
}


def test_attempts_that_outlive_their_agent_are_checked_like_any_other(tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    write(folder, {"prime.yaml": PROJECT.replace("<marks>", str(tmp_path)), "sent.txt": "1\n"})
    agent = AgentProcess(tmp_path / "data", "--executors", "process", "--slots", "5")
    agent.start()
    try:
        applied = prime("job", "apply", "--host", agent.url, folder=folder)
        assert applied.code == 0, applied
        runs = {job: agent.client().post(f"/api/v1/projects/shop/jobs/{job}/runs", {})["run"]["id"] for job in EXPECTED}
        until(lambda: all((tmp_path / run).exists() for run in runs.values()), "all tasks have started")
        agent.kill()
        agent.start()
        (tmp_path / "go").touch()
        found = {}
        for job, run_id in runs.items():
            run = agent.wait_final(run_id)
            last = run["instances"][0]["attempts"][-1]
            said = last["message"] + last["facts"].get("deleted_files", "")
            found[job] = run["state"], [name for name in ("sent.txt", "state.txt", "query.sql") if name in said]
        assert found == EXPECTED
    finally:
        agent.leave()
