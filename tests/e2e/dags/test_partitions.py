"""Asset partitions, aliases and past events."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest
import urllib3

from agent.client.client import path
from tests.e2e.cluster import Cluster
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST, OPTIONS, PATIENCE_S, VERSIONS, DagProject, long
from tests.framework.effort import effort
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system]

SETTLE_S = 180  # Airflow is installed by then
WEEK = [f"2026-03-0{day}" for day in range(2, 9)]


@pytest.fixture(scope="module", params=effort(short=[max(VERSIONS)], long=[one for one in VERSIONS if one >= "3.3"]))
def project(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    made = DagProject(tmp_path_factory.mktemp("partitions"), None, request.param, ["partitions.py"])
    with systems.with_agent(made):
        made.prime("job", "apply")
        yield made


def succeed(project: DagProject, job: str, **conf: object) -> str:
    run = project.start(job, **conf)
    assert project.result(run)[0] == "success", project.logs(run)
    return run


def settled(project: DagProject, *jobs: str) -> list[dict[str, Any]]:
    """Wait until some jobs are idle, one after the other, and return the runs of the last one, oldest first."""

    def finished(job: str) -> list[list[dict[str, Any]]]:
        runs = project.agent.client().get(path("runs"), job=job)["runs"]
        return [runs[::-1]] if all(run["finished_at"] for run in runs) else []

    return [until(lambda job=job: finished(job), job, SETTLE_S)[0] for job in jobs][-1]


def read_by(project: DagProject, dag: str) -> list[Any]:
    """Return what the runs of a partitioned consumer saw, once it has processed all updates."""
    settled(project, f"{dag}--partitions", dag)
    return sorted(project.marked(dag))


def warning_of(project: DagProject, run: str) -> str:
    return project.agent.run(run)["instances"][0]["attempts"][-1]["message"] or ""


def test_ticks_get_their_keys_across_a_clock_change_and_start_only_partitioned_dags(project: DagProject) -> None:
    nights = [["2026-03-29", "2026-03-28T23:00:00+00:00"], ["2026-03-30", "2026-03-29T22:00:00+00:00"]]
    first, _second = project.runs("nightly", 2)
    assert sorted(project.marked("nightly")) == nights
    assert project.agent.client().get(path("runs", first["id"]))["window"]["start"].startswith("2026-03-28T23:00")
    assert read_by(project, "each_night") == [[*night, night[:1]] for night in nights]
    assert sorted(project.marked("sources")) == nights
    assert settled(project, "never") == []


def test_a_rollup_starts_once_although_its_matcher_or_one_day_runs_again(project: DagProject) -> None:
    succeed(project, "days", keys=WEEK[:5])
    (first,) = settled(project, "weekly--partitions")
    assert "waiting for days (2026-03-07, 2026-03-08)" in project.log(first["id"], "match")[-1]

    succeed(project, "days", keys=[*WEEK[5:], "no day"])
    _first, second = settled(project, "weekly--partitions")
    assert (second["state"], "'no day'" in project.log(second["id"], "match")[-1]) == ("failed", True)
    whole_week = [["2026-03-02 (W10)", "2026-03-02T00:00:00+00:00", WEEK]]
    assert read_by(project, "weekly") == whole_week

    project.prime("run", "retry", second["id"], "--latest")
    succeed(project, "days", keys=WEEK[:5])  # the repeated days would complete a second week
    assert read_by(project, "weekly") == whole_week

    succeed(project, "days", keys=[WEEK[5], "no day"])
    failed = settled(project, "weekly--partitions")[-1]
    succeed(project, "days", keys=WEEK[6:])  # this update consumes the failed one's valid day
    project.prime("run", "retry", failed["id"], "--latest")
    succeed(project, "days", keys=[*WEEK[:5], WEEK[6]])
    assert read_by(project, "weekly") == whole_week * 2


def test_a_join_matches_allowed_keys_and_a_plain_producer_still_starts_plain_dags(project: DagProject) -> None:
    url = f"{project.agent.url}/airflow/moved/api/v2/dags/%s/dagRuns"
    made = project.agent.client().post(path("tokens"), {"name": "crm", "grants": ["operator@moved/sales"]})
    token = {"Authorization": f"Bearer {made['token']}"}
    assert urllib3.request("POST", url % "regions", json={"partition_key": "$(id)"}, headers=token).status == 403
    assert urllib3.request("POST", url % "stock", json={"partition_key": "eu"}, headers=token).status == 400
    answer = urllib3.request("POST", url % "regions", json={"partition_key": "eu"}, headers=token).json()
    assert (answer["partition_key"], project.result(answer["prime_run_id"])[0]) == ("eu", "success")
    project.prime("job", "run", "regions", "--param", "partition_key=mars", "--wait")

    assert "whole_stock" in warning_of(project, succeed(project, "stock", keys=["eu", "us", "mars"]))
    assert read_by(project, "joined") == [["eu", None, ["eu", "eu"]]]
    assert {run["state"] for run in settled(project, "joined--partitions")} == {"success"}
    succeed(project, "stock", keys=["us"])
    settled(project, "whole_stock")
    assert sorted(project.marked("whole_stock")) == [[None, None, ["None"]], [None, None, ["us"]]]


def test_one_key_fans_out_and_an_update_without_a_key_gets_a_warning(project: DagProject) -> None:
    succeed(project, "models", keys=["v1"])
    assert "no partition key" in warning_of(project, succeed(project, "models"))
    assert read_by(project, "scored") == [["eu", None, ["v1"]], ["us", None, ["v1"]]]


def test_a_changed_mapper_fails_until_the_pending_sets_are_reset(project: DagProject) -> None:
    succeed(project, "shops", keys=["eu"])
    settled(project, "all_shops--partitions")
    file = project.root / "dags/partitions.py"
    file.write_text(file.read_text().replace('FixedKeyMapper("all")', 'FixedKeyMapper("world")'))
    project.prime("job", "apply")
    succeed(project, "shops", keys=["eu", "us"])
    failed = settled(project, "all_shops--partitions")[-1]
    assert (failed["state"], project.marked("all_shops")) == ("failed", [])
    assert "all_shops--partitions" in project.prime("problems", code=None)

    project.prime("job", "state", "all_shops--partitions", "--reset", "--reason", "a new key")
    project.prime("run", "retry", failed["id"], "--latest")
    assert read_by(project, "all_shops") == [["world", None, ["eu", "us"]]]


def test_a_dag_runs_on_an_alias_and_reads_its_past_events(project: DagProject) -> None:
    for name in "ab":
        succeed(project, "upload", name=name)
    assert project.result(project.start("upload", name="c", leaks=True))[0] == "failed"
    settled(project, "on_files")
    assert project.marked("on_files") == [["s3://inbox/a", ["files"], ["a"]], ["s3://inbox/b", ["files"], ["a", "b"]]]


def test_readers_fail_for_an_unrecorded_event_and_are_warned_of_dropped_ones(project: DagProject) -> None:
    leaky = succeed(project, "audited", count=1, leaks=True)
    assert "AIRFLOW_VAR_API_KEY" in warning_of(project, leaky)
    assert project.result(project.start("auditor"))[0] == "failed"

    project.prime("run", "clear", leaky, "--instance", "write")
    settled(project, "audited")
    assert warning_of(project, succeed(project, "auditor")) == ""
    succeed(project, "audited", count=101)
    assert "only the newest" in warning_of(project, succeed(project, "auditor"))
    assert project.marked("auditor") == [["000"], [f"{number:03}" for number in range(1, 101)]]


def complete_week_until(project: DagProject, day: str, moment: str) -> None:
    """Load the last day of a week, and return when the matcher is accepted, is matching, or has started the DAG."""
    job = "weekly" if moment == "started" else "weekly--partitions"
    known = {run["id"] for run in settled(project, job)}
    project.start("days", keys=[day])

    def has_come() -> bool:
        new = [run for run in project.agent.client().get(path("runs"), job=job)["runs"] if run["id"] not in known]
        return any(moment != "matching" or run["started_at"] for run in new)

    until(has_come, moment, PATIENCE_S)


@long
@pytest.mark.failover
def test_each_rollup_starts_once_although_the_leader_is_killed_while_it_is_matched(tmp_path: Path) -> None:
    agents = Cluster(tmp_path, short_leases=True)
    for member in agents.members:
        member.options += OPTIONS
    try:
        agents.start()
        project = DagProject(tmp_path, agents.members[0], NEWEST, ["partitions.py"])
        project.apply()
        moments = ["accepted", "matching", "started"] * 2
        weeks = [
            [str(date(2026, 3, 2) + timedelta(7 * week + day)) for day in range(7)] for week in range(len(moments))
        ]
        for week, moment in zip(weeks, moments, strict=True):
            leader = agents.leader()
            project.agent = agents.others(leader)[0]
            succeed(project, "days", keys=week[:6])
            settled(project, "weekly--partitions")
            complete_week_until(project, week[6], moment)
            leader.kill()
            settled(project, "days", "weekly--partitions", "weekly")
            agents.heal()
        succeed(project, "days", keys=[day for week in weeks for day in week[:6]])  # completes any leftover set
        runs = settled(project, "weekly--partitions", "weekly")
        assert [run["state"] for run in runs] == ["success"] * len(weeks)
        assert sorted({tuple(days) for _key, _date, days in project.marked("weekly")}) == [*map(tuple, weeks)]
    finally:
        agents.stop()
        for member in agents.members:
            member.leave()
