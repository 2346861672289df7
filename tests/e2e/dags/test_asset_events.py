"""Asset events from Airflow's REST API, and checks that read past events."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agent.client.client import path
from prime._dag_contract import asset_id, receiver_job
from tests.cli.terminal import on_terminal
from tests.e2e.cluster import Cluster
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST, OPTIONS, PATIENCE_S, VERSIONS, DagProject, long
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system]

DROP = "s3://drop/orders"


def accept_events(project: DagProject, assets: list[str]) -> None:
    settings = json.loads((file := project.root / "optimus.yaml").read_text())
    settings["namespaces"][0]["airflow"]["external_assets"] = assets
    file.write_text(json.dumps(settings))


@pytest.fixture(scope="module", params=VERSIONS)
def project(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    if request.param.startswith("3.2"):
        pytest.skip("the DAGs have partitions")
    dags = ["external.py", "freshness.py", "freshness_check.py"]
    made = DagProject(tmp_path_factory.mktemp("external"), None, request.param, dags)
    (checks := made.root / "dags/checks").mkdir()
    (made.root / "dags/freshness_check.py").rename(checks / "freshness_check.py")
    (checks / "this.yaml").write_text("dependencies: [{job: write, trigger_rule: always}]")
    accept_events(made, ["ready", "rates", "raets"])
    with systems.with_agent(made):
        said = made.prime("job", "apply")
        assert ("outlet s3://drop/orders" in said, "outlet rates" in said, "lists raets" in said) == (True, False, True)
        yield made


def post(project: DagProject, uri: str, key: str = "", **sent: object) -> str:
    """Post an event, and return the ID of the run that publishes it."""
    body = {"asset_id": asset_id("sales", uri), **sent}
    return project.agent.client().post("/airflow/moved/api/v2/assets/events", body, key=key)["prime_run_id"]


def publish(project: DagProject, uri: str, **sent: object) -> None:
    assert project.result(run := post(project, uri, **sent))[0] == "success", project.logs(run)


def read_by(project: DagProject, dag: str, count: int) -> list[Any]:
    runs = project.runs(dag, count)
    assert [run["state"] for run in runs] == ["success"] * count, project.logs(runs[-1]["id"])
    return sorted(project.marked(dag))


def test_events_of_both_official_clients_start_consumers_complete_sets_and_enter_the_history(
    project: DagProject,
) -> None:
    token = project.agent.client().post(path("tokens"), {"name": "crm", "grants": ["user@moved/sales"]})["token"]
    for number, client in enumerate(("2.10.0", "3.3.2"), 1):
        python = project.python(f"apache-airflow-client=={client}")
        words = [python, Path(__file__).with_name("sender.py"), f"{project.agent.url}/airflow/moved", token, DROP]
        done = subprocess.run([*words, str(number)], capture_output=True, text=True, check=False, timeout=PATIENCE_S)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout) == {"consumers": ["both", "each"], "extra": {"n": number, "from_rest_api": True}}
    project.runs(receiver_job("sales", DROP), 2)
    assert read_by(project, "each", 2) == [[[1, None]], [[2, None]]]

    publish(project, "rates", extra={"n": 3})
    assert read_by(project, "both", 1) == [[[1, None], [2, None], [3, None]]]
    project.result(project.start("prepare"))
    publish(project, "ready", extra={"n": 4})  # it also has a producer
    publish(project, "rates", extra={"n": 5})
    assert read_by(project, "mixed", 2) == [[[0, "prepare"], [3, None]], [[4, None], [5, None]]]

    project.prime("job", "disable", "each", "both", "--reason", "maintenance")
    publish(project, DROP, extra={"n": 6})
    assert (len(project.runs("each", 2)), len(project.runs("both", 1))) == (2, 1)
    if project.version.startswith("3."):
        project.result(project.start("history"))
        assert project.marked("history") == [[1, 2, 6]]


def test_an_event_with_a_key_starts_a_partition_and_a_failed_one_shows_its_key(project: DagProject) -> None:
    if project.version.startswith("2."):
        pytest.skip("Airflow 2 has no partitions")
    for key in ("eu", "mars"):
        publish(project, "regions", partition_key=key)
    runs = project.runs("keyed", 2)
    params = project.agent.client().get(path("runs", runs[0]["id"]))["params"]
    assert [event["extra"] for event in params["asset_events"]["events"]] == ["{}"]  # the request had none
    assert {run["partition_key"]: run["state"] for run in runs} == {"eu": "success", "mars": "failed"}
    (failed,) = project.agent.client().get(path("problems"), job="keyed", project="moved")["failed_events"]
    assert (failed["partition_key"], failed["event"].startswith("started by keyed--partitions")) == ("mars", True)
    assert "(partition mars, " in project.prime("problems", code=None)
    assert "mars" not in project.prime("run", "list", "keyed")  # a pipe has fixed columns
    host = "--host", project.agent.url
    assert "keyed (partition mars" in on_terminal(*host, "problems", folder=project.root)
    assert "mars" in on_terminal(*host, "run", "list", "keyed", folder=project.root)


def test_a_scheduled_check_reads_past_events_although_their_writer_has_failed(project: DagProject) -> None:
    if project.version.startswith("2."):
        pytest.skip("prime keeps past events only for Airflow 3")
    assert [run["state"] for run in project.runs("write", 2)] == ["success", "failed"]
    project.prime("job", "enable", "check")
    assert read_by(project, "check", 1) == [{"day": "2026-03-01"}]
    (reader,) = until(lambda: project.agent.client().get(path("runs"), job="reader")["runs"])
    assert [gate["state"] for gate in reader["gates"]] == ["waiting"]


@long
@pytest.mark.failover
def test_p2_each_event_counts_once_although_the_leader_is_killed(tmp_path: Path) -> None:
    agents = Cluster(tmp_path, short_leases=True)
    for member in agents.members:
        member.options += OPTIONS
    try:
        agents.start()
        project = DagProject(tmp_path, agents.members[0], NEWEST, ["external.py"])
        accept_events(project, [])
        project.apply()
        numbers = [*range(1, 10)]
        for batch in (numbers[:3], numbers[3:6], numbers[6:]):
            accepted = []
            for number, project.agent in zip(batch, agents.members, strict=True):
                accepted.append(post(project, DROP, f"event-{number}", extra={"n": number}))
            leader = agents.leader()
            project.agent = agents.others(leader)[0]
            until(lambda: len(project.agent.client().get(path("runs"), job="each")["runs"]) >= batch[0])  # noqa: B023
            leader.kill()
            assert [post(project, DROP, f"event-{number}", extra={"n": number}) for number in batch] == accepted
            assert [project.result(run)[0] for run in accepted] == ["success"] * 3
            project.runs("each", batch[-1])
            agents.heal()
        publish(project, "rates", extra={"n": 10})
        assert [run["state"] for run in project.runs("each", 9)] == ["success"] * 9
        assert sorted({number for ((number, _source),) in project.marked("each")}) == numbers  # a task can be retried
        assert read_by(project, "both", 1) == [[[number, None] for number in (*numbers, 10)]]
        project.result(project.start("history"))
        assert [sorted(seen) for seen in project.marked("history")] == [numbers]
    finally:
        agents.stop()
        for member in agents.members:
            member.leave()
