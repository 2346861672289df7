"""DAGs on one agent. The states are those of Airflow's scheduler, except for branches in a mapped group."""

from __future__ import annotations

import itertools
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import AT, OPTIONS, PATIENCE_S, VERSIONS, DagProject, long
from tests.framework.waiting import until

pytestmark = pytest.mark.timeout(1800)
system = pytest.mark.system
SECONDS = itertools.count()
MENDED = """\
from datetime import datetime
from shared import DAG, mark, task  # for airflow

with DAG("mended", schedule="@once", start_date=datetime(2026, 1, 1)):
    numbers = task(lambda: mark("mended", "list") and [1, 2], task_id="numbers")()

    @task
    def load(number):
        assert number != WRONG
        return mark("mended", number) and number

    task(lambda values: mark("mended", list(values)), task_id="total")(load.expand(number=numbers))
"""


@pytest.fixture(scope="module", params=VERSIONS)
def project(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    root = tmp_path_factory.mktemp("dags")
    agent = AgentProcess(root / "agent", "--executors", "process", "--slots", "4", *OPTIONS)
    agent.start()
    try:
        has_all = any(one.get_closest_marker("system") for one in request.session.items if one.path == request.path)
        more = (
            ["assets.py", "graphs.py", "guards.py", "limits.py", "waits.py"] if has_all else []
        )  # some of them start at once
        made = DagProject(
            root, agent, request.param, ["basics.py", "called.py", "pages.py", "sets.py", "warm.py", *more]
        )
        made.apply()
        yield made
        until(lambda: all(run["finished_at"] for run in agent.client().get(path("runs"))["runs"]), timeout_s=900)
    finally:
        agent.leave()


def test_values_a_mapped_task_a_branch_a_retry_a_deferral_and_callbacks(project: DagProject) -> None:
    run = project.start("basics", unit="kg")
    assert project.result(run) == (
        "failed",
        {
            "success": "choose invert.0 join left remote sizes",
            "failed": "invert.1",
            "skipped": "right",
            "upstream_failed": "strict",
        },
    )
    tries = [[0, 1, {"z": 1, "a": "kg"}], [1, 1, {"z": 0, "a": "loader"}], [1, 2, {"z": 0, "a": "loader"}]]
    assert json.dumps(sorted(project.marked("invert"), key=str)) == json.dumps(tries)  # keys keep their order
    assert (project.marked("choose"), project.marked("invert.failed")) == ([[1.0]], ["division by zero"])
    assert (project.marked("remote.submitted"), project.marked("remote.done")) == ([True], [["rows", True, 7]])
    assert project.marked("dag.failed") == [["2026-03-02", "failed", "invert", 1]]
    assert project.log(run, "sizes")[0] == "counting in kg for production"
    (kept,) = project.agent.client().get(path("runs", run, "outputs"), instance="sizes")["outputs"]
    assert kept["outputs"]["path"] == "s3://lake/production"
    failure = project.log(run, "invert.1")
    assert ("basics.py" in failure[2], failure[-1]) == (True, "ZeroDivisionError: division by zero")
    if os.geteuid() == 0:  # the agent hides its memory from other processes of its user
        assert "airflow" not in Path(f"/proc/{project.agent.pid}/maps").read_text()


def test_later_tasks_and_runs_read_the_variables_that_a_task_has_written(project: DagProject) -> None:
    runs = []
    for _ in range(2):
        runs.append(project.start("pages"))
        assert project.result(runs[-1]) == ("success", {"success": "load waits"}), project.logs(runs[-1])
    assert project.marked("pages") == [[page, {"page": page}, "of the import", None] for page in (1, 2)]
    assert project.log(runs[1], "load")[0] == "page 2"  # not masked, and no cold start
    stored = project.agent.client().get(path("projects", "moved", "secrets"))["secrets"]
    assert [one["name"] for one in stored if one["namespace"]] == ["AIRFLOW_VAR_LAST_PAGE", "AIRFLOW_VAR_STATE"]


@pytest.mark.parametrize("is_crossed", [False, pytest.param(True, marks=[long, system])])
def test_the_official_client_starts_follows_and_pauses_a_dag(project: DagProject, is_crossed: bool) -> None:
    """is_crossed: the client is that of the other major version."""
    client = "2.10.0" if project.version.startswith("2.") != is_crossed else "3.3.2"
    python, url = project.python(f"apache-airflow-client=={client}"), f"{project.agent.url}/airflow/moved"
    token = project.agent.client().post(path("tokens"), {"name": f"crm-{client}", "grants": ["user@moved/sales"]})
    day = f"2020-0{client[0]}-0"
    dates = [f"{day}3T02:00:00+00:00", f"{day}2T02:00:00+00:00", f"{day}3T02:00:00+00:00"]  # that of a tick
    cases = {f"tick-{client}": dates}
    if client[0] == project.version[0] == "3":
        cases["undated"] = [None, None, None]
    else:
        cases[f"between-{client}"] = [f"{day}3T09:30:00.000250+00:00", *dates[1:]]
    for run_id, expected in cases.items():
        words = [python, Path(__file__).with_name("caller.py"), url, token["token"], run_id, expected[0] or ""]
        done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=PATIENCE_S)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout) == {
            "health": "healthy",
            "paused": ["called"],
            "first": "queued",
            "again": 409,
            "run": [run_id, {"day": 7}, *expected],
            "newest": run_id,
            "tasks": [["look", -1, "success", 1]],
        }
        assert [run_id, {"day": 7}, *expected] in project.marked("called")


@system
def test_the_api_shows_the_ids_and_dates_that_tasks_see(project: DagProject) -> None:
    """Between two ticks, Airflow's own timetable gives the task its data interval."""
    started = [project.start("called", at) for at in ("2020-04-05T02:00:00Z", "2020-04-07T01:00:00Z")]
    replay = {"project": "moved", "job": "called", "start": "2020-05-05"}
    project.agent.client().post(path("replays"), replay)
    until(lambda: any(seen[0].startswith("scheduled__2020-05-0") for seen in project.marked("called")), timeout_s=900)
    assert [project.result(run)[0] for run in started] == ["success", "success"]
    keys = ("dag_run_id", "conf", "logical_date", "data_interval_start", "data_interval_end")
    for seen in (seen for seen in project.marked("called") if seen[2]):
        shown = project.agent.client().get(f"/airflow/moved/api/v1/dags/called/dagRuns/{seen[0]}")
        assert [shown[key] for key in keys] == seen


def produce(project: DagProject, job: str, state: str = "success", **conf: object) -> str:
    """Run the DAG `left` or `right` to its end, and return the id of the run."""
    run = project.start(job, f"2026-03-02T03:00:{next(SECONDS):02}Z", **conf)  # the time is in its run_id
    assert project.result(run)[0] == state, project.logs(run)
    return run


def consumed(project: DagProject, job: str) -> list[list[str]]:
    """Wait for the runs of a DAG on assets, and return the events of each."""
    for run in project.runs(job, 1):
        assert run["state"] == "success", project.logs(run["id"])
    return sorted(project.marked(job))


def test_two_producers_that_end_at_once_start_one_run_with_both_events(project: DagProject) -> None:
    for run in [project.start("left", rows=1, meet="first"), project.start("right", rows=2, meet="first")]:
        assert project.result(run) == ("success", {"success": "write write--sets"}), project.logs(run)
    left, right = "left.write 1", "right.write 2"
    assert [
        [one for one in consumed(project, job) if {left, right} & {*one}] for job in ("both", "timed", "either")
    ] == [
        [[left, right]],
        [[left, right]],
        [[left], [right]],
    ]
    assert [] in consumed(project, "timed")  # its tick


@system
def test_sets_with_a_waiting_update_a_retry_a_clear_a_pause_and_a_secret(project: DagProject) -> None:
    def sets() -> list[list[str]]:
        return [[event[-2:] for event in one] for one in consumed(project, "both") if one[0][-2] != " "]

    first = produce(project, "left", rows=11)
    produce(project, "left", rows=12)
    failed = produce(project, "right", "failed", rows=13, failures=1)
    project.prime("run", "retry", failed)
    assert (project.result(failed)[0], sets()) == ("success", [["11", "12", "13"]])
    produce(project, "right", rows=14)
    project.prime("run", "clear", first, "--instance", "write")
    assert (project.result(first)[0], sets()) == ("success", [["11", "12", "13"], ["11", "14"]])
    waiting_jobs = ("both", "timed")  # the second would keep an update, and give it to the run of another test
    for job in waiting_jobs:
        project.prime("job", "disable", job, "--reason", "a test")
    produce(project, "left", rows=15)
    for job in waiting_jobs:
        project.prime("job", "enable", job)
    refused = produce(project, "left", "failed", rows="secret")
    assert "the extra of the event of file:///~airflow-home/a contains the secret" in project.log(refused, "write")[-1]
    assert "is still waiting for updates to file:///~airflow-home/a" in project.logs(produce(project, "right", rows=16))
    produce(project, "left", rows=17)
    assert sets() == [["11", "12", "13"], ["11", "14"], ["16", "17"]]


def looks(project: DagProject, at: str, **config: str) -> tuple[list[dict], list[str]]:
    """Run the DAG `warm`. Return what its two tasks have seen, and the log of the first."""
    body = {"scheduled_at": at, "config": config}
    run = project.agent.client().post(path("projects", "moved", "jobs", "warm", "runs"), body)["run"]["id"]
    assert project.result(run)[0] == "success", project.logs(run)
    return project.marked("warm")[-2:], project.log(run, "look")


def comparable(facts: dict) -> dict:
    """Return what a task has seen, without the names of its folders and the values that identify its run."""
    own = facts["same"]["variables"]
    text = json.dumps(facts["same"]).replace(own["AIRFLOW_HOME"], "HOME").replace(own["JOB_DIR"], "DIR")
    same = json.loads(text)
    of_run = r"PRIME_(API|RUN_ID)|OPTIMUS_HOST|EXECUTION_TIME|WARM_START"
    return same | {
        "variables": {name: value for name, value in same["variables"].items() if not re.fullmatch(of_run, name)}
    }


def test_a_warm_task_has_the_process_that_a_cold_one_has(project: DagProject) -> None:
    warm, log = looks(project, AT)
    cold, _ = looks(project, AT, WARM_START="false")
    assert [*map(comparable, warm)] == [*map(comparable, cold)]
    assert [len({one[name] for one in warm}) for name in ("started_in", "session", "random")] == [1, 2, 2]
    assert ["attempts-servers" in one["started_in"] for one in (*warm, *cold)] == [True, True, False, False], log
    later, _ = looks(project, "2026-03-03T00:00:00Z")
    assert later[0]["started_in"] == warm[0]["started_in"]


@long
@system
def test_local_settings_of_the_project_make_its_tasks_start_cold(project: DagProject) -> None:
    (file := project.root / "include/airflow_local_settings.py").write_text("LOADED = True\n")
    try:
        project.prime("job", "apply")
        _, log = looks(project, AT)
    finally:
        file.unlink()
        project.prime("job", "apply")
    assert log[0] == "cold start: the import runs the project's module airflow_local_settings"


@system
def test_in_a_mapped_group_each_item_follows_its_own_branch(project: DagProject) -> None:
    assert project.result(project.start("groups")) == (
        "failed",
        {
            "success": "any each.both.0 each.both.1 each.even.1 each.keep.1 each.odd.0 each.parity.0 each.parity.1 "
            "give",
            "failed": "each.parity.2",
            "skipped": "each.even.0 each.keep.0 each.odd.1",
            "upstream_failed": "all each.both.2 each.even.2 each.keep.2 each.odd.2",
        },
    )
    assert project.marked("kept") == [4]
    assert "groups: each.parity: each item of the mapped group follows" in project.prime("job", "validate")


@system
def test_lists_that_are_mapped_zipped_empty_and_missing(project: DagProject) -> None:
    assert project.result(project.start("lists")) == (
        "success",
        {
            "success": "add.0 add.1 again.0 again.1 anyway end none numbers",
            "failed": "refuse",
            "skipped": "after_nothing nothing",
            "upstream_failed": "no_list",
        },
    )
    assert sorted(project.marked("again")) == [[10, 1], [20, 2]]


@system
def test_a_teardown_follows_the_work_of_a_setup_that_has_succeeded(project: DagProject) -> None:
    assert project.result(project.start("cleaning")) == (
        "failed",
        {
            "success": "make remove work",
            "failed": "broken refuse",
            "skipped": "idle skip sweep",
            "upstream_failed": "late needs tidy",
        },
    )
    assert project.marked("order") == [1, 2, 3]


@system
def test_short_circuits_and_a_fallback(project: DagProject) -> None:
    run = project.start("circuits")
    states = {"success": "d fallback hard nusual-48802cc0 soft", "failed": "refuse", "skipped": "a b c"}
    assert project.result(run) == ("success", states)
    assert [len(one["attempts"]) for one in project.agent.run(run)["instances"] if one["name"] == "refuse"] == [1]


@system
def test_sensors_and_triggers_succeed_time_out_fail_and_skip(project: DagProject) -> None:
    run = project.start("sensors")
    states = {"success": "second", "failed": "broken late", "skipped": "after_never ended never"}
    assert project.result(run) == ("failed", states)
    counts = [len(project.marked(name)) for name in ("pokes", "late.submitted", "late.failed", "broken.submitted")]
    assert counts == [2, 1, 1, 2]
    assert project.log(run, "late")[-1].endswith("Trigger timeout")
    assert "OSError: the service is gone" in "\n".join(project.log(run, "broken"))
    kept = project.agent.client().get(path("runs", run, "outputs"), instance="ended", attempt=1)["outputs"][0]
    assert ("FileAppears" in kept["outputs"]["_"], "k3y" in json.dumps(kept)) == (True, False)


@system
def test_a_catch_up_runs_in_order_and_other_dags_follow_it(project: DagProject) -> None:
    assert [run["state"] for job in ("daily", "follower", "consumer") for run in project.runs(job, 2)] == [
        "success"
    ] * 6
    assert project.marked("daily") == [["2026-03-01", None], ["2026-03-02", "2026-03-01"]]
    assert sorted(project.marked("follower")) == [f"2026-03-0{day} 2026-03-0{day} 03:00:00+00:00" for day in (1, 2)]
    if project.version.startswith("2."):
        assert sorted(project.marked("consumer")) == ["2026-03-01 02:00:00+00:00", "2026-03-02 02:00:00+00:00"]
    project.prime("run", "clear", project.runs("daily", 2)[1]["id"], "--older")
    assert len(project.runs("consumer", 3)) == 3


@system
def test_a_reference_stands_for_the_asset_that_another_dag_defines(project: DagProject) -> None:
    if project.version.startswith("2."):
        pytest.skip("Airflow 2 has no references")
    assert project.result(project.start("by_reference")) == ("success", {"success": "writes"})
    assert [run["state"] for run in project.runs("clean", 1)] == ["success"]
    assert project.marked("clean") == [["s3://lake/clean", "s3://lake/raw"]]


@system
def test_a_dag_starts_another_once_for_each_run_id_and_waits_for_it(project: DagProject) -> None:
    """The first run waits while the other DAG is paused."""
    project.prime("job", "disable", "child", "--reason", "wrong prices")
    parent = project.start("parent")
    waiting = until(lambda: project.agent.client().get(path("runs"), job="child")["runs"], timeout_s=PATIENCE_S)
    assert "wrong prices" in project.prime("run", "explain", waiting[0]["id"])
    project.prime("job", "enable", "child")
    assert project.result(parent) == (
        "failed",
        {"success": "first", "skipped": "twice", "failed": "fails"},
    )
    assert project.marked("child") == [[True, {"fails": False}], [False, {"fails": True}]]


@long
@system
def test_airflow_2_reaches_other_dags_with_the_standard_provider(start_agent: Start, tmp_path: Path) -> None:
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), "2.11.2", ["standard.py"])
    with (project.root / "requirements.txt").open("a") as file:
        file.write("apache-airflow-providers-standard\n")
    project.apply()
    run = project.start("starts")
    states = {"success": "deferred deferred_run latest run start task", "failed": "paused"}
    assert project.result(run) == ("failed", states), project.logs(run)
    assert "Dag paused is paused" in project.logs(run)
    assert len(project.marked("started")) == 2


@system
def test_habits_of_airflow_2(project: DagProject) -> None:
    if not project.version.startswith("2."):
        pytest.skip("Airflow 3 has no database in tasks, and no pickles")
    shutil.copy(Path(__file__).parent / "project/dags/habits.py", project.root / "dags")
    project.prime("job", "apply")
    states = {"success": "alias pull push start.0", "skipped": "alias--sets", "failed": "start.1"}
    assert project.result(project.start("habits")) == ("failed", states)
    assert project.marked("habits") == [["b'\\xff'", "b'\\xff'"]]
    assert project.marked("habits.failed") == [[["start", 1, 1, True]]]


@system
def test_what_prime_cannot_store_or_do_fails_the_task_with_the_reason(project: DagProject) -> None:
    run = project.start("limits")
    failed = "changes killed large secret secret_of_env slow tells"
    assert project.result(run) == ("failed", {"success": "odd read", "failed": failed})
    causes = {name: project.log(run, name)[-1] for name in failed.split()}
    assert "AIRFLOW_VAR_STAGE belongs to the whole project" in causes["changes"]
    assert causes["killed"] == "the process of the task was killed by SIGKILL"
    assert "prime keeps 1048576" in causes["large"]
    assert ("the secret AIRFLOW_VAR_API_KEY" in causes["secret"], "the secret SMTP" in causes["secret_of_env"]) == (
        True,
        True,
    )
    assert ("***" in project.log(run, "tells"), causes["tells"]) == (True, "ValueError: ***")
    assert "of-a-backend" not in "".join(project.log(run, "tells"))
    assert causes["slow"].startswith("AirflowTaskTimeout")
    assert (project.marked("killed"), project.marked("odd")) == ([True], [[["b", "a"], [1, 2]]])
    assert "the secret AIRFLOW_VAR_API_KEY" in project.prime("run", "logs", run, "--instance", "secret")


@system
def test_plugins_env_and_the_dates_of_manual_runs(project: DagProject) -> None:
    def said(at: str) -> str:
        run = project.start("setting", at)
        assert project.result(run)[0] == "success"
        return next(line for line in project.log(run, "say") if line.startswith("INFO EXPORTS"))

    on_tick, between = said("2026-03-02T02:00:00Z"), said("2026-03-05T10:00:00Z")
    assert on_tick == "INFO EXPORTS hello 2026-03-01T02:00:00+00:00 2026-03-01 02:00:00+00:00 None"
    assert between == "INFO EXPORTS hello 2026-03-05T10:00:00+00:00 2026-03-04 02:00:00+00:00 2026-03-01 02:00:00+00:00"


@long
@system
def test_job_exec_runs_one_item_in_a_debugger(project: DagProject) -> None:
    (project.root / "environments.yaml").write_text("dev: {secrets: {SMTP: unused}}\n")
    (project.root / "given.json").write_text('{"numbers": {"return_value": [4, 5]}}')
    words = ("job", "exec", "lists", "--environment", "dev", "--instance", "add", "--item", "1")
    output = project.prime(*words, "--outputs", "given.json", "--debug", text="p left + 1\nc\n")
    assert ("(Pdb) 51" in output, 'outputs: {"return_value": 50}' in output) == (True, True)
    (project.root / "given.json").write_text('{"numbers": {"return_value": [4, "x"]}}')
    output = project.prime(*words, "--outputs", "given.json", "--debug", text="c\np left.upper()\nq\n", code=98)
    assert "(Pdb) 'XXXXXXXXXX'" in output, output


@long
@system
def test_a_repair_runs_the_corrected_item_with_the_values_of_the_kept_tasks(project: DagProject) -> None:
    file = project.root / "dags/mended.py"
    file.write_text(MENDED.replace("WRONG", "2"))
    project.prime("job", "apply")
    assert project.runs("mended", 1)[0]["state"] == "failed"
    file.write_text(MENDED.replace("WRONG", "None"))
    project.prime("job", "apply")
    project.prime("repair", "mended", "--yes", "--wait")
    assert project.marked("mended") == ["list", 1, 2, [1, 2]]


@system
def test_a_task_waits_for_itself_in_another_run_and_airflow_2_sees_these_runs(project: DagProject) -> None:
    assert project.result(project.start("guarded", "2026-03-01T00:00:00Z", name="done"))[0] == "success"
    held = project.start("guarded", "2026-03-02T00:00:00Z", name="held")
    until(lambda: "held" in project.marked("guarded"), timeout_s=PATIENCE_S)
    waiting = project.start("guarded", "2026-03-03T00:00:00Z", name="next")
    assert f"{held}/load" in json.dumps(project.agent.client().get(path("runs", waiting, "explain")))
    try:
        if project.version[0] == "2":
            states = project.result(run := project.start("asks"))[1]
            assert states == {"success": "waits", "failed": "column no_dag text unknown write xcom"}, project.logs(run)
            assert project.marked("answers") == [
                [[["load", "success", 1]], ["next", "held", "done"], 3, "held", True, 3, 1]
            ]
    finally:
        (project.marks / "release").touch()
    assert (project.result(waiting)[0], project.marked("guarded")) == ("success", ["done", "held", "next"])


@system
def test_a_task_waits_for_its_successor_in_the_previous_run(project: DagProject) -> None:
    assert project.result(project.start("in_order", "2026-03-01T00:00:00Z", n=0))[0] == "failed"
    run = project.start("in_order", n=1)
    until(
        lambda: any(one["waited"] for one in project.agent.run(run)["instances"][0]["attempts"]), timeout_s=PATIENCE_S
    )
    assert "waiting for second" in project.logs(run)
    project.agent.client().post(path("runs", run, "cancel"))


@system
def test_an_alias_updates_only_the_assets_that_a_task_adds_to_it(project: DagProject) -> None:
    for part in "ba":
        assert project.result(run := project.start("by_alias", part=part))[0] == "success", project.logs(run)
    for job, parts in {"on_a": "a", "on_both": "ba"}.items():
        (run,) = project.runs(job, 1)
        events = project.agent.client().get(path("runs", run["id"]))["params"]["asset_events"]["events"]
        assert [(one["asset"]["uri"][-1], one["extra"]) for one in events] == [(one, '{"rows": 3}') for one in parts]
        assert not any("aliases" in one for one in events)
    assert [run["state"] for run in project.runs("on_alias", 2)] == ["success", "success"]


@system
def test_without_mounts_colliding_variables_and_oversized_events_fail_their_tasks(project: DagProject) -> None:
    run = project.start("conflicts")
    states = {"failed": "collides large_event reads_spare", "success": "names_path spare"}
    result = project.result(run)
    for name in ("EU_ORDERS", "US_ORDERS_FF92C154", "INBOX"):  # another test lists the secrets
        project.prime("secret", "delete", f"AIRFLOW_VAR_{name}", "--namespace", "sales")
    assert result == ("failed", states | {"skipped": "large_event--sets"}), project.logs(run)
    assert project.marked("collides") == [None]
    causes = {"collides": "eu/orders", "reads_spare": "us_orders_", "large_event": "bytes", "names_path": "inbox"}
    assert all(cause in "".join(project.log(run, task)) for task, cause in causes.items()), project.logs(run)
