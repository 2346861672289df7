"""Artifacts on three agents: after the loss of their agent, in a repair, and in a batch."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from prime import Client
from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster, wait_final
from tests.project.trees import write

HEAD = "version: 3\nowner: tests\nartifacts: ['*.txt']\n"
DAILY = "schedule: {start_date: '2025-03-01', end_date: '2025-03-03T12:00:00Z', interval: 0 2 * * *}\n"


def applied(three: Cluster, folder: Path, project: str, job: str) -> Client:
    optimus = f"project: {{name: {project}}}\nnamespaces: [{{name: n, job: {{path: jobs}}}}]\n"
    write(folder, {"optimus.yaml": optimus, "jobs/load/job.yaml": f"name: load\n{HEAD}{job}"})
    command(three, folder, "job", "apply")
    return Client(project, [member.url for member in three.members])


def command(three: Cluster, folder: Path, *words: str, code: int = 0) -> None:
    done = prime(*words, "--host", three.members[0].url, folder=folder)
    assert done.code == code, done.err + done.out


def runs_of(client: Client) -> list[dict[str, Any]]:
    return client.request(f"runs?project={client.project}&consistent=true")["runs"]


def test_p1_they_survive_the_loss_of_the_agent_that_collected_them(three: Cluster, tmp_path: Path) -> None:
    client = applied(three, tmp_path, "kept", "task: {name: shell, config: {SCRIPT: seq 1000000 > rows.txt}}")
    run = wait_final(three.client(), client.run("load"))
    agent = run["instances"][0]["attempts"][0]["agent"]
    lost = next(member for member in three.members if member.id == agent)
    lost.stop()
    for member in three.others(lost):
        [file] = Client("kept", member.url).download(run["id"], tmp_path / member.id)
        assert file.read_text().split() == [*map(str, range(1, 1_000_001))]


def test_a_step_that_a_repair_reuses_keeps_its_artifacts(three: Cluster, tmp_path: Path) -> None:
    steps = """
behavior: {retry: {count: 0}, needs_ticks: all}
window: {size: 1d}
steps:
  first: {task: shell, artifacts: [@PATTERN@], config: {SCRIPT: echo $PRIME_RUN_ID > run.txt}}
  second: {task: shell, after: [first], config: {SCRIPT: echo $PRIME_RUN_ID > run.txt; exit @CODE@}}
"""
    client = applied(three, tmp_path, "reused", DAILY + steps.replace("@PATTERN@", "a").replace("@CODE@", "1"))
    command(three, tmp_path, "backfill", "load", "--day", "2025-03-01", "--yes", "--wait", code=1)
    [failed] = runs_of(client)
    applied(three, tmp_path, "reused", DAILY + steps.replace("@PATTERN@", "b").replace("@CODE@", "0"))
    command(three, tmp_path, "repair", "load", "--day", "2025-03-01", "--stale", "--yes", "--wait")
    repaired = runs_of(client)[0]
    files = client.download(repaired["id"], tmp_path / "files")
    assert [file.read_text().strip() for file in files] == [failed["id"], repaired["id"]]


def test_the_runs_of_a_batch_show_those_of_their_lead(three: Cluster, tmp_path: Path) -> None:
    job = """
behavior: {batch_size: 2, needs_ticks: all}
task: {name: shell, window: {size: 1d}, config: {SCRIPT: echo $DSTART $DEND > window.txt}}
"""
    client = applied(three, tmp_path, "batched", DAILY + job)
    command(three, tmp_path, "backfill", "load", "--from", "2025-03-01", "--to", "2025-03-02", "--yes", "--wait")
    runs = runs_of(client)
    assert [one["run"] for run in runs for one in client.artifacts(run["id"])] == [runs[0]["batch"]] * 2
