"""`workdir` and volumes with a real Docker engine on three agents, one of which is killed. `make long` runs this."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, submit, wait_final
from tests.framework.docker_engine import IMAGE
from tests.framework.waiting import until
from tests.project.trees import write

pytestmark = [pytest.mark.docker, pytest.mark.failover, pytest.mark.timeout(300)]

FILES = {
    "optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
    "jobs/export/job.yaml": f"""
version: 3
name: export
owner: tests
workdir: shared
files: [scripts, rows.csv]
allow: [edited_files]
volumes: ["archive:/archive"]
steps:
  fetch: {{task: container, config: {{IMAGE: "{IMAGE}", COMMAND: sh scripts/fetch.sh}}}}
  clean: {{task: shell, after: [fetch], config: {{SCRIPT: echo cleaned >> rows.csv}}}}
  store: {{task: container, after: [clean], config: {{IMAGE: "{IMAGE}", COMMAND: sh scripts/store.sh}}}}
hooks:
  - {{name: container, instance: alert, hooktype: fail, config: {{IMAGE: "{IMAGE}", COMMAND: sh scripts/alert.sh}}}}
""",
    "rows.csv": "deployed\n",
    "scripts/fetch.sh": "echo fetched >> rows.csv\n",
    "scripts/store.sh": """
touch /archive/$PRIME_RUN_ID.began
while [ ! -e /archive/gate ]; do sleep 0.2; done
cat rows.csv >> /archive/$PRIME_RUN_ID.csv
""",
    "scripts/alert.sh": "echo $WORKSPACE_LOST $(cat rows.csv) > /archive/$PRIME_RUN_ID.alert\n",
}


@pytest.fixture
def three(tmp_path: Path, docker_host: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """Three agents with Docker. The first two offer the volume."""
    monkeypatch.setenv("DOCKER_HOST", docker_host)
    (tmp_path / "archive").mkdir()
    agents = Cluster(tmp_path, short_leases=True)
    for member in agents.members:
        member.options += ("--executors", "process,docker")
    for member in agents.members[:2]:
        member.options += ("--docker-volumes", f"archive={tmp_path / 'archive'}")
    try:
        agents.start()
        yield agents
    finally:
        (tmp_path / "archive/gate").touch()
        agents.stop()


def agents_of(run: dict[str, Any], instance: str) -> list[str]:
    (found,) = (one for one in run["instances"] if one["name"] == instance)
    return [attempt["agent"] for attempt in found["attempts"]]


def test_a_retry_starts_over_elsewhere_or_continues_on_the_agent_that_returned(three: Cluster, tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    write(tmp_path / "project", FILES)
    assert prime("job", "apply", "--host", three.members[2].url, folder=tmp_path / "project").code == 0
    runs = [submit(three.client(), "export", f"key{number}") for number in range(4)]
    until(lambda: all((archive / f"{run}.began").exists() for run in runs), "all runs store their rows")
    shown = {run: three.client().get(f"/api/v1/runs/{run}", consistent=True)["run"] for run in runs}
    by_member = {one: [run for run in runs if agents_of(shown[run], "store") == [one.id]] for one in three.members}
    assert by_member[three.members[2]] == [], "it does not offer the volume"
    victim, (moved, *stayed) = max(by_member.items(), key=lambda found: len(found[1]))
    victim_id = victim.id
    others = three.others(victim)
    client = three.client(others)

    victim.kill()
    for run in (moved, *stayed):
        assert wait_final(client, run)["reason"] == "workspace_lost"
        assert (archive / f"{run}.alert").read_text() == "true deployed\n"
    (archive / "gate").touch()
    assert prime("run", "retry", moved, "--host", others[0].url).code == 0
    victim.start()
    until(lambda: three.agent(victim_id, others[0])["state"] == "alive", "it has returned")
    for run in stayed:
        assert prime("run", "retry", run, "--host", others[0].url).code == 0

    for run in runs:
        until(lambda run=run: wait_final(client, run)["state"] == "success", "the run succeeds")
        assert (archive / f"{run}.csv").read_text() == "deployed\nfetched\ncleaned\n"
    first, second = agents_of(wait_final(client, moved), "fetch")
    assert first == victim_id != second
    assert [agents_of(wait_final(client, run), "fetch") for run in stayed] == [[victim_id]] * len(stayed) != []
    until(lambda: not any(tmp_path.glob("m*/workspaces/*")), "all workspaces are deleted")
