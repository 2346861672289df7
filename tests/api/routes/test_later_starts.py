"""`start_at` and `behavior.one_per`, from the request to the run."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from agent.days.problems.event_names import event_name
from agent.migrations.blobs import load_bundle
from agent.runtable import levels
from agent.runtable.rows.notification_rows import EventKind
from tests.api.harness import Prime, in_loop, job_yaml, prime

JOBS = "/api/v1/projects/p/namespaces/n/jobs"
RUNS = "/api/v1/projects/p/jobs/hello/runs"
DEPLOYMENTS = "/api/v1/projects/p/deployments"
PER_SCHOOL = "params: {school: {required: false}}\nbehavior: {one_per: school}"


def ahead(**span: float) -> str:
    return (datetime.now(UTC) + timedelta(**span)).replace(microsecond=0).isoformat().replace("+00:00", "Z")


def spec(keys: str = "", **config: str) -> dict[str, str]:
    return {"path": "hello/job.yaml", "yaml": job_yaml(**config) + keys}


async def apply(agent: Prime, keys: str = "", **config: str) -> Any:
    return await agent.ok("POST", JOBS, {"specs": [spec(keys, **config)]})


@in_loop
async def test_a_run_starts_at_its_time_and_has_that_scheduled_time(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        start = ahead(seconds=2)
        run = await agent.ended((await agent.submit(sent={"start_at": start}))["id"])
        assert (run["state"], run["start_at"], run["scheduled_at"]) == ("success", start, start)
        assert datetime.fromisoformat(run["started_at"]) >= datetime.fromisoformat(start)


@in_loop
async def test_a_future_scheduled_time_needs_a_start(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        tonight = {"scheduled_at": ahead(hours=8)}
        for path, more in (
            (RUNS, {}),
            ("/api/v1/projects/p/jobs/hello/pipelines", {}),
            ("/api/v1/projects/p/namespaces/n/runs", {"spec": spec()}),
        ):
            status, problem = await agent.call("POST", path, tonight | more)
            assert (status, "--start-at" in problem["hint"]) == (422, True)
            await agent.ok("POST", path, tonight | more | {"start_at": "now"})
            await agent.ok("POST", path, {"scheduled_at": ahead(seconds=30)} | more)


@pytest.mark.parametrize(
    ("keys", "path", "sent"),
    [
        ("", RUNS, {"start_at": "23:00"}),
        ("", RUNS, {"start_at": "+90"}),
        ("", RUNS, {"start_at": "+32d"}),
        ("", RUNS, {"start_at": "2030-01-01T23:00:00"}),
        ("", RUNS, {"start_at": {"minutes": -2}}),
        ("", RUNS, {"start_at": {"days": 32}}),
        ("", RUNS, {"check_dependencies": True}),
        ("", "/api/v1/projects/p/jobs/hello/pipelines", {}),
        ("", "/api/v1/projects/p/namespaces/n/runs", {"spec": spec()}),
        ("state: {last: 0}", RUNS, {}),
        ("schedule: {interval: '@continuous'}", RUNS, {}),
    ],
)
@in_loop
async def test_a_start_that_cannot_be_kept_is_rejected(tmp_path: Path, keys: str, path: str, sent: dict) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, keys)
        start = sent.get("start_at", {"hours": 1})
        status, problem = await agent.call(
            "POST", path, sent | {"start_at": start if isinstance(start, str) else ahead(**start)}
        )
        assert (status, problem["detail"].startswith("start_at: ")) == (422, True)


@in_loop
async def test_a_repeated_request_gets_its_run_after_the_time_has_passed_p2(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        sent = {"start_at": ahead(seconds=-20)}
        run = await agent.submit(sent=sent, Idempotency_Key="k")
        monkeypatch.setattr("agent.service.submit.start_times.TOLERANCE", timedelta(0))
        assert (await agent.submit(sent=sent, Idempotency_Key="k"))["id"] == run["id"]
        assert await agent.refused("POST", RUNS, sent) == (422, "invalid")


@in_loop
async def test_it_queues_whatever_the_overlap_and_reports_its_failure_as_a_problem(tmp_path: Path) -> None:
    behavior = "{overlap: skip, start_within: 5m, webhook: [{on: problem, endpoints: [{url: 'http://127.0.0.1:1/'}]}]}"
    async with prime(tmp_path) as agent:
        await apply(agent, f"schedule: {{interval: '0 3 1 1 *', start_date: 2099-01-01}}\nbehavior: {behavior}")
        run = agent.replica.run((await agent.submit(sent={"start_at": ahead(hours=1)}))["id"])
        assert (run.overlap, run.start_within_ms) == ("queue", 300_000)
        assert [rule.on for rule in run.wants] == [EventKind.FAILURE]
        (hook,) = load_bundle(agent.service.context.blobs.get(run.bundle)).job.behavior.webhook
        assert hook.on == "failure"


@in_loop
async def test_changing_its_job_names_it_and_deleting_the_job_cancels_it(tmp_path: Path) -> None:
    schedule = "schedule: {interval: '0 3 1 1 *', start_date: 2099-01-01}"
    async with prime(tmp_path) as agent:
        await apply(agent, schedule)
        start = ahead(hours=6, minutes=40)
        accepted = await agent.ok("POST", RUNS, {"start_at": start})
        run_id = accepted["run"]["id"]
        assert any("in 6h 40m" in note for note in accepted["notes"])
        assert any(run_id in note and start in note for note in (await apply(agent, schedule, NEW="1"))["notes"])
        disabled = await agent.ok("POST", "/api/v1/projects/p/schedules/disable", {"jobs": ["hello"], "reason": "so"})
        assert any(run_id in note for note in disabled["notes"])
        await agent.ok("DELETE", f"{JOBS}/hello")
        assert (await agent.ended(run_id))["state"] == "cancelled"


@pytest.mark.parametrize("bad", ["job", "variable"])
@in_loop
async def test_a_rollback_cancels_it_if_it_has_the_undone_version(tmp_path: Path, bad: str) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("POST", DEPLOYMENTS, {"settings": {"variables": {"table": "good"}}})
        await apply(agent, TABLE="{{ .proj.table }}")
        await agent.apply("other")
        good = (await agent.submit(sent={"start_at": "+1h"}))["id"]
        if bad == "job":
            done = await apply(agent, TABLE="bad")
        else:
            done = await agent.ok("POST", DEPLOYMENTS, {"settings": {"variables": {"table": "bad"}}})
        assert good in str(done["notes"])
        undone, other = [(await agent.submit(job, {"start_at": "+1h"}))["id"] for job in ("hello", "other")]
        assert undone in str(await agent.ok("POST", f"{DEPLOYMENTS}/rollback", {}))
        assert agent.replica.table.rows.runs.keys() == {good, other}
        assert (await agent.ended(undone))["state"] == "cancelled"
        assert await agent.refused("POST", f"/api/v1/runs/{undone}/retry", {}) == (409, "run_withdrawn")
        again = (await agent.ok("POST", f"/api/v1/runs/{undone}/retry", {"latest": True}))["run"]
        bundle = load_bundle(agent.service.context.blobs.get(agent.replica.run(again["id"]).bundle))
        assert (bundle.job.task.config["TABLE"], bundle.variables["table"]) == ("{{ .proj.table }}", "good")


@in_loop
async def test_an_apply_that_removes_its_key_says_that_it_is_cancelled(tmp_path: Path) -> None:
    keys = "schedule: {interval: '0 3 1 1 *', start_date: 2024-01-01}\npartitions: "
    async with prime(tmp_path) as agent:
        await apply(agent, keys + "[eu, us]")
        eu, us = [(await agent.submit(f"hello.{key}", {"start_at": "+1h"}))["id"] for key in ("eu", "us")]
        done = await agent.ok("POST", JOBS, {"specs": [spec(keys + "[eu]")], "prune_partitions": True})
        assert (await agent.ended(us))["state"] == "cancelled"
        (kept,), (cancelled,) = ([note for note in done["notes"] if run_id in note] for run_id in (eu, us))
        assert "keep their code" in kept
        assert (cancelled.startswith("cancelled"), "keep their code" in cancelled) == (True, False)


@pytest.mark.parametrize(
    ("start_at", "dry_run", "status"), [("+1h", True, 422), ("+1h", False, 200), (None, True, 200)]
)
@in_loop
async def test_latest_does_not_silently_drop_a_requested_param(
    tmp_path: Path, start_at: str | None, dry_run: bool, status: int
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "params: {dry_run: {type: boolean, default: false}}", MOCK_DURATION_MS="gate")
        run_id = (await agent.submit(sent={"start_at": start_at, "params": {"dry_run": dry_run}}))["id"]
        await agent.ok("POST", f"/api/v1/runs/{run_id}/cancel", {})
        await agent.ended(run_id)
        await apply(agent)
        got, answer = await agent.call("POST", f"/api/v1/runs/{run_id}/retry", {"latest": True})
        assert (got, "dry_run" in str(answer.get("notes") or answer.get("detail"))) == (status, dry_run)


@pytest.mark.parametrize("latest", [False, True])
@pytest.mark.parametrize("start_at", [None, "+0s"])
@in_loop
async def test_a_retry_takes_its_turn_after_a_rename_of_a_job_without_a_schedule(
    tmp_path: Path, start_at: str | None, latest: bool
) -> None:
    north = {"params": {"school": "north"}}
    async with prime(tmp_path) as agent:
        await apply(agent, PER_SCHOOL, MOCK_DURATION_MS="gate")
        first, old = [(await agent.submit(sent=north | {"start_at": at}))["id"] for at in (None, start_at)]
        await agent.ok("POST", f"/api/v1/runs/{old}/cancel", {})
        await agent.ended(old)
        await agent.ok("POST", "/api/v1/projects/p/jobs/hello/rename", {"name": "renamed"})
        run = (await agent.ok("POST", f"/api/v1/runs/{old}/retry", {"latest": latest}))["run"]
        assert (run["job"], agent.replica.run(run["id"]).held) == ("renamed", True)
        await agent.ok("POST", f"/api/v1/runs/{first}/cancel", {})
        await agent.running(run["id"])


@in_loop
async def test_a_rollback_says_that_a_job_without_a_schedule_has_been_renamed(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        await apply(agent, NEW="1")
        await agent.ok("POST", "/api/v1/projects/p/jobs/hello/rename", {"name": "renamed"})
        status, problem = await agent.call("POST", f"{DEPLOYMENTS}/rollback", {})
        assert (status, "renamed" in problem["detail"]) == (409, True)


@in_loop
async def test_its_failure_is_a_problem_until_a_retry_succeeds_and_it_is_replaced_only_once(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:

        async def failures() -> list[str]:
            answer = await agent.ok("GET", "/api/v1/problems?consistent=true")
            return [event["run"] for event in answer["failed_events"]]

        async def retried(run_id: str) -> str:
            done = await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {"latest": True})
            return (await agent.ended(done["run"]["id"]))["id"]

        await apply(agent, MOCK_EXIT_CODE="1")
        await agent.ended((await agent.submit())["id"])
        first = (await agent.ended((await agent.submit(sent={"start_at": "+0s"}))["id"]))["id"]
        assert await failures() == [first]
        second = await retried(first)
        assert await failures() == [second]
        assert event_name(await agent.service.queries.run(second)) == f"in place of run {first}"
        await apply(agent)
        await retried(second)
        assert await failures() == []
        del agent.replica.table.rows.finished[first]  # as after its retention in the table
        for run_id in (first, second):
            assert await agent.refused("POST", f"/api/v1/runs/{run_id}/retry", {"latest": True}) == (
                409,
                "run_replaced",
            )


@in_loop
async def test_a_delay_counts_from_the_first_request_and_the_job_lists_the_params_p2(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, PER_SCHOOL)
        sent = {"start_at": "+90m", "params": {"school": "north"}}
        run = await agent.submit(sent=sent, Idempotency_Key="k")
        delay = datetime.fromisoformat(run["start_at"]) - datetime.fromisoformat(run["created_at"])
        assert timedelta(minutes=89) < delay <= timedelta(minutes=90)
        assert (await agent.submit(sent=sent, Idempotency_Key="k"))["id"] == run["id"]
        (job,) = (await agent.ok("GET", "/api/v1/jobs?project=p"))["jobs"]
        assert [later["params"] for later in job["later_runs"]] == [{"school": "north"}]


@pytest.mark.parametrize("keys", ["trigger: {webhook: {secret: HOOK}}", "cron: [{cron: 0 3 * * *, params: {n: 1}}]"])
@in_loop
async def test_no_error_suggests_a_default_for_the_param_of_one_per(tmp_path: Path, keys: str) -> None:
    params = "params: {school: {}, n: {default: 0}}\nbehavior: {one_per: school}\n"
    async with prime(tmp_path) as agent:
        status, answer = await agent.call("POST", JOBS, {"specs": [spec(params + keys)]})
        assert (status, "school" in str(answer), "a default" in str(answer)) == (422, True, False)


@pytest.mark.parametrize("latest", [False, True])
@in_loop
async def test_retrying_it_early_waits_again(tmp_path: Path, latest: bool) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent)
        start = ahead(hours=1)
        run_id = (await agent.submit(sent={"start_at": start}))["id"]
        status, problem = await agent.call("POST", f"/api/v1/runs/{run_id}/retry", {"latest": latest})
        assert (status, "repair" in problem["detail"]) == (409, False)
        await agent.ok("POST", f"/api/v1/runs/{run_id}/cancel", {})
        await agent.ended(run_id)
        run = (await agent.ok("POST", f"/api/v1/runs/{run_id}/retry", {"latest": latest}))["run"]
        assert (run["id"] != run_id, run["start_at"], run["gates"][0]["state"]) == (latest, start, "waiting")


@in_loop
async def test_runs_and_pipelines_take_turns_for_each_value(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, PER_SCHOOL, MOCK_DURATION_MS="gate")
        north, south = [(await agent.submit(sent={"params": {"school": one}}))["id"] for one in ("north", "south")]
        await agent.running(north)
        await agent.running(south)
        pipeline = await agent.ok("POST", "/api/v1/projects/p/jobs/hello/pipelines", {"params": {"school": "NORTH"}})
        (again,) = (run["id"] for run in pipeline["pipeline"]["runs"])
        assert north in str(await agent.ok("GET", f"/api/v1/runs/{again}/explain"))
        await agent.ok("POST", f"/api/v1/runs/{north}/cancel", {})
        await agent.running(again)


@in_loop
async def test_a_replay_has_no_value_and_runs_one_tick_at_a_time(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        schedule = "schedule: {interval: '@daily', start_date: 2024-01-01, end_date: 2024-01-09}"
        await apply(agent, f"{PER_SCHOOL}\n{schedule}", MOCK_DURATION_MS="gate")
        period = {"project": "p", "job": "hello", "start": "2024-01-02", "end": "2024-01-05"}
        await agent.ok("POST", "/api/v1/replays", period | {"params": {"school": "north"}, "parallel": 4})
        runs = agent.replica.table.rows.runs
        await agent.until(lambda: runs)
        south = (await agent.submit(sent={"params": {"school": "south"}}))["id"]
        assert (len(runs), runs[south].held) == (2, True)


@in_loop
async def test_both_features_wait_for_the_last_upgrade(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        agent.replica.table.rows.level = levels.PREVIOUS
        await apply(agent)
        assert await agent.refused("POST", JOBS, {"specs": [spec(PER_SCHOOL)]}) == (409, "feature_level")
        assert await agent.refused("POST", RUNS, {"start_at": ahead(hours=1)}) == (409, "feature_level")
        await agent.submit(sent={"scheduled_at": ahead(hours=1), "start_at": "now"})
