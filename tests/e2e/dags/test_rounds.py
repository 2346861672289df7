"""Loops, deadlines, runs for the future, and run types."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from agent.client.client import path
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST, PATIENCE_S, DagProject
from tests.framework.waiting import until

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    made = DagProject(tmp_path_factory.mktemp("rounds"), None, NEWEST, ["rounds.py"])
    with systems.with_agent(made):
        said = made.prime("job", "apply")
        assert said.count("has no effect") == said.count("a deadline with another reference") == 1, said
        yield made


def test_a_loop_fails_with_its_iteration_continues_after_a_retry_and_stops_early(project: DagProject) -> None:
    run = project.start("looping", breaks=2)
    state, steps = project.result(run)
    assert (state, steps["failed"]) == ("failed", "grow.double--loop2.0"), project.logs(run)
    assert {"grow.choose--loop3", "grow.is_large", "report"} <= {*steps["upstream_failed"].split()}

    project.prime("run", "retry", run)
    state, steps = project.result(run)
    assert (state, project.marked("report")) == ("success", [[2, 4, 4, 8]]), project.logs(run)
    skipped = steps["skipped"].split()
    assert [step for step in skipped if "--loop3" not in step] == ["grow.even--loop1", "grow.odd--loop2"]
    assert "--loop3" not in steps["success"]


def test_a_loop_that_reaches_its_limit_fails_the_run(project: DagProject) -> None:
    state, steps = project.result(project.start("endless"))
    assert (state, steps["success"]) == ("failed", "body.work--loop1")


def test_only_the_missed_deadlines_call_their_callbacks(project: DagProject) -> None:
    assert project.result(project.start("punctual", customer="acme"))[0] == "success"
    runs = project.runs("punctual--deadline", 2)
    assert [run["state"] for run in runs] == ["success", "success"], [project.logs(run["id"]) for run in runs]
    ((name, late),) = project.marked("overdue")
    assert (name, late["dag_id"], late["conf"]) == ("missed", "punctual", {"customer": "acme"})
    assert (late["dag_display_name"], late["triggered_by"], late["partition_key"]) == ("Punctual", "cli", None)
    assert project.marked("paged") == ["2026-03-02 03:00:00+00:00"]


def test_a_run_that_is_triggered_for_the_future_waits(project: DagProject) -> None:
    run = project.start("invoice")
    assert project.result(run)[0] == "success"
    reminders = project.agent.client().get(path("runs"), job="reminder")["runs"]
    assert len(reminders) == 2
    for reminder in reminders:
        until(lambda: "waiting until" in project.logs(reminder["id"]), timeout_s=PATIENCE_S)  # noqa: B023
        assert not project.agent.run(reminder["id"])["finished_at"]
        project.prime("run", "cancel", reminder["id"])


def test_tasks_see_airflows_own_run_types_dates_and_prior_values(project: DagProject) -> None:
    project.prime("replay", "create", "statements", "2026-03-01", "2026-03-03", "--wait")
    assert project.marked("statements") == [
        ["backfill", None],
        ["backfill", "2026-03-01"],
        ["backfill", ["2026-03-01", "2026-03-02"]],
    ]
    assert project.result(project.start("pages"))[0] == "success"
    assert [run["state"] for run in project.runs("on_pages", 2)] == ["success", "success"]
    assert sorted(project.marked("on_pages")) == [
        ["asset_triggered", None, ["fetch.store"]],
        ["operator_triggered", None, []],
    ]


def test_a_task_runs_only_between_its_own_dates_but_a_backfill_ignores_its_start(project: DagProject) -> None:
    early, late = (project.start("seasonal", f"2026-03-0{day}T00:00:00Z") for day in (2, 5))
    assert project.result(early) == ("success", {"success": "always retired", "skipped": "launched"})
    assert project.result(late) == ("success", {"success": "always launched", "skipped": "retired"})
    project.prime("replay", "create", "seasonal", "2026-03-01", "2026-03-01", "--wait")
    (backfill,) = (run for run in project.runs("seasonal", 3) if run["origin"] == "replay")
    assert project.result(backfill["id"]) == ("success", {"success": "always launched retired"})


def test_a_task_does_not_start_as_another_user_than_its_run_as_user(project: DagProject) -> None:
    assert project.result(project.start("impersonates")) == ("failed", {"success": "same", "failed": "other"})
    assert project.marked("impersonated") == []


def test_the_data_intervals_of_a_continuous_dag_adjoin_until_a_failure_pauses_it(project: DagProject) -> None:
    runs = project.runs("restless", 3)
    assert [run["state"] for run in runs] == ["success", "success", "failed"], project.logs(runs[0]["id"])
    kinds, starts, ends, previous_ends = zip(*project.marked("polled"), strict=True)
    assert kinds == ("scheduled",) * 3
    assert starts == (datetime(2026, 3, 1, tzinfo=UTC).timestamp(), *ends[:2])
    assert previous_ends == (None, *ends[:2])
    assert (
        project.agent.client().get(path("projects", "moved", "jobs", "restless"))["job"]["paused"]["reason"]
        == "failures"
    )
