"""Schedules over HTTP: enabling and disabling them, renaming and moving their jobs, and seeing their ticks."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.schedule_rows import Missed, MissedReason, ScheduleTerms, Timetable
from agent.runtable.ticks import schedule_ticks
from agent.service.auth.caller import Caller
from agent.service.context import RunRequest
from agent.service.schedules.statistics import Group
from agent.util.timestamps import milliseconds
from tests.api.asking import metrics, of
from tests.api.harness import Prime, dag_yaml, in_loop, job_yaml, prime
from tests.framework.times import time_at
from tests.framework.waiting import async_until

P = "/api/v1/projects/p"
SCHEDULES = f"{P}/schedules"
DAILY = 'schedule: {start_date: "2024-01-01", interval: "0 2 * * *"}\n'
DAY_MS = 86_400_000
JOBS = [f"job-{number}" for number in range(12)]


async def apply(agent: Prime, *names: str, more: str = DAILY, namespace: str = "n", **extra: bool) -> Any:
    """Apply jobs with a schedule; returns the response."""
    specs = [{"path": f"{name}/job.yaml", "yaml": job_yaml(name) + more} for name in names]
    return await agent.ok("POST", f"{P}/namespaces/{namespace}/jobs", {"specs": specs, **extra})


async def state(agent: Prime, name: str) -> tuple[str, str | None]:
    """(state, reason) of a job's schedule."""
    schedule = (await agent.ok("GET", f"{P}/jobs/{name}"))["schedule"]
    return schedule["state"], schedule["reason"]


def next_at(hour: int) -> str:
    now = datetime.now(UTC)
    tick = now.replace(hour=hour, minute=0, second=0, microsecond=0)
    return f"{tick if tick > now else tick + timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}"


@in_loop
async def test_a_new_schedule_is_enabled_and_its_first_tick_is_the_next_one(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        notes = (await apply(agent, "daily"))["notes"]
        assert [next_at(2) in note and "daily" in note for note in notes if "first runs" in note] == [True]
        assert not [note for note in (await apply(agent, "daily"))["notes"] if "first runs" in note], "it is not new"
        await agent.apply("hello")
        listed = (await agent.ok("GET", f"{P}/jobs"))["jobs"]
        assert [(one["name"], one["schedule"]) for one in listed] == [("daily", "enabled"), ("hello", "none")]
        (shown,) = (await agent.ok("GET", "/api/v1/schedules"))["schedules"]
        assert (shown["job"], shown["namespace"], shown["interval"], shown["location"]) == (
            "daily",
            "n",
            "0 2 * * *",
            "UTC",
        )
        assert (shown["state"], shown["next_tick"], shown["last_tick"]) == ("enabled", next_at(2), None)
        assert (await agent.ok("GET", f"{P}/jobs/daily"))["schedule"] == shown
        assert (await agent.ok("GET", f"{P}/jobs/hello"))["schedule"] is None


@in_loop
async def test_schedules_are_disabled_with_a_reason_and_enabled_again(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "one-job", "two-job")
        await agent.apply("hello")
        both = {"jobs": ["one-job", "two-job"]}
        assert await agent.refused("POST", f"{SCHEDULES}/disable", both) == (400, "invalid")
        assert await agent.refused("POST", f"{SCHEDULES}/disable", {**both, "reason": " "}) == (422, "invalid")
        done = await agent.ok("POST", f"{SCHEDULES}/disable", {**both, "reason": "the source is down"})
        assert done["names"] == both["jobs"]
        shown = (await agent.ok("GET", "/api/v1/schedules?state=disabled"))["schedules"]
        assert [(one["job"], one["reason"], one["message"], one["next_tick"]) for one in shown] == [
            (name, "disabled", "the source is down", None) for name in both["jobs"]
        ]
        again = await agent.ok("POST", f"{SCHEDULES}/disable", {**both, "reason": "the source is down"})
        assert again["names"] == []
        assert any("one-job, two-job" in note for note in (await apply(agent, "one-job", "two-job"))["notes"])
        assert await state(agent, "one-job") == ("disabled", "disabled"), "an apply changes no state"
        assert (await agent.ok("POST", f"{SCHEDULES}/enable", {"jobs": ["one-job"]}))["names"] == ["one-job"]
        done = await agent.ok("POST", f"{SCHEDULES}/enable", both)
        assert (done["names"], [next_at(2) in note for note in done["notes"]]) == (["two-job"], [True, False])
        assert await state(agent, "two-job") == ("enabled", None)
        for jobs, refusal in ((["hello"], (422, "no_schedule")), (["one-job", "none"], (404, "unknown_job"))):
            assert await agent.refused("POST", f"{SCHEDULES}/enable", {"jobs": jobs}) == refusal
            assert await agent.refused("POST", f"{SCHEDULES}/disable", {"jobs": jobs, "reason": "x"}) == refusal
        changes = [one["what"] for one in (await agent.ok("GET", "/api/v1/cluster/audit"))["changes"]]
        assert "disable job/p/one-job, two-job: the source is down" in changes


@in_loop
async def test_jobs_of_another_scheduler_are_taken_over_by_enabling_them(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert await agent.refused("PUT", P, {"config": {"scheduler": "extern"}}) == (422, "invalid")
        await agent.ok("PUT", P, {"config": {"scheduler": "external"}})
        assert any("new-job" in note and "job enable" in note for note in (await apply(agent, "new-job"))["notes"])
        row = agent.replica.table.rows.jobs["p"]["new-job"]
        old = Job(
            "n", row.spec, "someone", "", row.interval, "container", 1
        )  # as a release without schedules stores it
        await agent.replica.propose(c.PutJobs(agent.replica.clock_ms(), "p", {"old-job": old}))
        assert await state(agent, "new-job") == await state(agent, "old-job") == ("disabled", "not_taken_over")
        both = {"jobs": ["new-job", "old-job"]}
        done = await agent.ok("POST", f"{SCHEDULES}/disable", {**both, "reason": "not yet"})
        assert (done["names"], len(done["notes"])) == ([], 1)
        assert (await agent.ok("POST", f"{SCHEDULES}/enable", both))["names"] == both["jobs"]
        shown = (await agent.ok("GET", "/api/v1/schedules"))["schedules"]
        assert [(one["state"], one["next_tick"]) for one in shown] == [("enabled", next_at(2))] * 2
        back = {**both, "reason": "back to Airflow", "external": True}
        assert (await agent.ok("POST", f"{SCHEDULES}/disable", back))["names"] == both["jobs"]
        assert await state(agent, "new-job") == await state(agent, "old-job") == ("disabled", "not_taken_over")
        again = await agent.ok("POST", f"{SCHEDULES}/disable", back)
        assert (again["names"], again["notes"]) == ([], [])


@in_loop
async def test_a_take_over_with_catch_up_runs_the_ticks_after_the_newest_report(tmp_path: Path) -> None:
    days = 'schedule: {start_date: "2024-01-01", end_date: "2024-01-07", interval: "0 2 * * *"}\n'
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", P, {"config": {"scheduler": "external"}})
        await apply(agent, "reported", "silent", more=days + "behavior: {catch_up: true}\n")
        await apply(agent, "plain", more=days)
        for job, day, result in (("reported", 4, "failed"), ("reported", 2, "success"), ("plain", 4, "success")):
            await agent.service.runs.report("p", job, datetime(2024, 1, day, 2, tzinfo=UTC), result, Caller("airflow"))
        notes = (await agent.ok("POST", f"{SCHEDULES}/enable", {"jobs": ["reported", "silent", "plain"]}))["notes"]
        assert any("reported 3 since" in note and "2024-01-05" in note for note in notes), notes
        assert any("silent" in note and "backfill" in note for note in notes), notes
        agent.start("schedules")
        last_ms = milliseconds(datetime(2024, 1, 7, 2, tzinfo=UTC))
        await async_until(lambda: schedule_ticks.mark_ms(agent.replica.table.rows, "p", "reported") == last_ms)
        runs = (await agent.ok("GET", "/api/v1/runs?origin=schedule"))["runs"]
        found = sorted((run["job"], run["scheduled_at"][:10]) for run in runs)
        assert found == [("reported", f"2024-01-0{day}") for day in (5, 6, 7)]


@in_loop
async def test_a_take_over_without_catch_up_names_the_jobs_that_have_missed_a_tick(tmp_path: Path) -> None:
    days = 'schedule: {start_date: "2024-01-01", end_date: "2024-01-07", interval: "0 2 * * *"}\n'
    jobs = ["behind", "current", "silent"]
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", P, {"config": {"scheduler": "external"}})
        await apply(agent, *jobs, more=days)
        for job, day in (("behind", 6), ("current", 7)):
            at = datetime(2024, 1, day, 2, tzinfo=UTC)
            await agent.service.runs.report("p", job, at, "success", Caller("airflow"))
        notes = (await agent.ok("POST", f"{SCHEDULES}/enable", {"jobs": jobs}))["notes"]
        assert [note.rpartition(": ")[2] for note in notes if "backfill" in note] == ["behind"]


@in_loop
async def test_a_dag_without_a_schedule_is_paused_and_enabled(tmp_path: Path) -> None:
    spec = {"path": "dag/job.yaml", "yaml": dag_yaml()}
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", P, {"config": {"scheduler": "external"}})
        notes = (await agent.ok("POST", f"{P}/namespaces/n/jobs", {"specs": [spec]}))["notes"]
        assert any("dag" in note and "job enable" in note for note in notes)
        (job,) = (await agent.ok("GET", f"{P}/jobs"))["jobs"]
        assert (job["schedule"], job["dag"], job["paused"]["reason"]) == ("none", True, "not_taken_over")
        run = (await agent.service.runs.submit("p", "dag", RunRequest(pausable=True), Caller("task"))).run
        assert run is not None
        (gate,) = (await agent.ok("GET", f"/api/v1/runs/{run.id}/explain"))["gates"]
        assert (gate["kind"], gate["state"], "prime job enable dag" in gate["why"]) == ("enabled", "waiting", True)
        (row,) = (await agent.ok("GET", "/api/v1/jobs"))["jobs"]
        assert (row["state"], row["dag"], row["paused"]) == ("disabled", True, job["paused"])
        for changed in (["dag"], []):
            assert (await agent.ok("POST", f"{SCHEDULES}/enable", {"jobs": ["dag"]}))["names"] == changed
        assert (await agent.ok("GET", f"/api/v1/runs/{run.id}"))["run"]["gates"][0]["state"] == "open"
        assert (await agent.ok("GET", "/api/v1/jobs"))["jobs"][0]["paused"] is None
        await agent.ok("POST", f"{SCHEDULES}/disable", {"jobs": ["dag"], "reason": "wrong prices"})
        assert (await agent.ok("GET", f"{P}/jobs/dag"))["job"]["paused"]["message"] == "wrong prices"


@in_loop
async def test_a_schedule_without_the_values_of_its_parameters_says_so(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        notes = (await apply(agent, "daily", more=f"{DAILY}params: {{country: {{type: string}}}}\n"))["notes"]
        assert any("params.country" in note for note in notes)
        schedule = (await agent.ok("GET", f"{P}/jobs/daily"))["schedule"]
        assert (schedule["state"], schedule["reason"], "params.country" in schedule["message"]) == (
            "disabled",
            "invalid",
            True,
        )
        assert (await apply(agent, "daily"))["notes"] != []
        assert await state(agent, "daily") == ("enabled", None)


@in_loop
async def test_a_job_is_renamed_with_its_schedule(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "old-name", "other")
        await apply(agent, "after", more=f"{DAILY}dependencies: [{{job: old-name}}]\n")
        await agent.ok("POST", f"{SCHEDULES}/disable", {"jobs": ["old-name"], "reason": "moving"})
        path = f"{P}/jobs/old-name/rename"
        assert await agent.refused("POST", path, {"name": "other"}) == (409, "exists")
        assert await agent.refused("POST", path, {"name": "a/b"}) == (422, "invalid_name")
        assert await agent.refused("POST", f"{P}/jobs/none/rename", {"name": "new"}) == (404, "unknown_job")
        await apply(agent, "circle", more=f"{DAILY}dependencies: [{{job: new-name}}]\n")
        await apply(agent, "old-name", more=f"{DAILY}dependencies: [{{job: circle}}]\n")
        assert await agent.refused("POST", path, {"name": "new-name"}) == (422, "spec_invalid")
        await apply(agent, "old-name")
        done = await agent.ok("POST", path, {"name": "new-name"})
        assert done["names"] == ["new-name"]
        assert any("after" in note for note in done["notes"])
        whole = await agent.ok("GET", f"{P}/jobs/new-name")
        assert (whole["spec"]["name"], whole["schedule"]["message"]) == ("new-name", "moving")
        assert await agent.refused("GET", f"{P}/jobs/old-name") == (404, "unknown_job")


@in_loop
async def test_a_job_moves_to_another_namespace_only_if_asked_to(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily")
        await agent.ok("POST", f"{SCHEDULES}/disable", {"jobs": ["daily"], "reason": "moving"})
        spec = {"path": "job.yaml", "yaml": job_yaml("daily") + DAILY}
        elsewhere = f"{P}/namespaces/other/jobs"
        assert await agent.refused("POST", elsewhere, {"specs": [spec]}) == (409, "job_elsewhere")
        await apply(agent, "daily", namespace="other", move=True)
        whole = await agent.ok("GET", f"{P}/jobs/daily")
        assert (whole["job"]["namespace"], whole["schedule"]["state"]) == ("other", "disabled")


@in_loop
async def test_a_list_of_schedules_has_pages_and_filters(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, *(f"job-{number}" for number in range(5)))
        await apply(agent, "yearly", more='schedule: {start_date: "2024-01-01", interval: "0 0 1 1 *"}\n')
        await apply(agent, "quick", more='schedule: {start_date: "2024-01-01", interval: "@every 1m"}\n', namespace="m")
        found, cursor = [], ""
        while cursor is not None:
            page = await agent.ok("GET", f"/api/v1/schedules?limit=2&cursor={cursor}")
            found += [one["job"] for one in page["schedules"]]
            cursor = page["next_cursor"]
        assert found == [*(f"job-{number}" for number in range(5)), "quick", "yearly"]

        async def names(query: str) -> list[str]:
            return [one["job"] for one in (await agent.ok("GET", f"/api/v1/schedules?{query}"))["schedules"]]

        assert await names("project=p&namespace=m") == ["quick"]
        soon, today = await names("due_within=61"), await names("due_within=86400")
        assert ("quick" in soon, "yearly" in soon, "job-1" in today) == (True, False, True)
        assert await names("state=disabled") == []
        assert await agent.refused("GET", "/api/v1/schedules?project=q") == (404, "unknown_project")


@in_loop
async def test_p11_every_tick_is_shown_with_its_run_or_the_reason_why_it_has_none(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily", more=f"{DAILY}behavior: {{catch_up: true}}\n")
        table = agent.replica.table
        row, job = table.rows.schedules["p/daily"], table.rows.jobs["p"]["daily"]
        mark_ms = schedule_ticks.mark_ms(table.rows, "p", "daily")
        first_ms = 1_704_160_800_000  # 2024-01-02 at 02:00
        missed = (Missed(first_ms, first_ms + DAY_MS, 2, MissedReason.IMPORTED),)
        now_ms = agent.replica.clock_ms()
        await agent.replica.propose(
            c.ScheduleTicks(now_ms, "p", "daily", job.spec, row.revision, mark_ms, first_ms + DAY_MS, missed)
        )
        ticks = await agent.ok("GET", f"{P}/jobs/daily/ticks?next=2")
        assert [(one["first"], one["last"], one["count"], one["state"], one["reason"]) for one in ticks["past"]] == [
            ("2024-01-02T02:00:00Z", "2024-01-03T02:00:00Z", 2, "missed", "imported")
        ]
        assert (ticks["next"][0], len(ticks["next"])) == (next_at(2), 2)
        schedule = ticks["schedule"]
        assert (schedule["last_tick"], schedule["due_tick"]) == ("2024-01-03T02:00:00Z", "2024-01-04T02:00:00Z")
        assert schedule["late_s"] > 0
        await agent.apply("hello")
        assert (await agent.ok("GET", f"{P}/jobs/hello/ticks"))["schedule"] is None
        assert await agent.refused("GET", f"{P}/jobs/none/ticks") == (404, "unknown_job")


@in_loop
async def test_ticks_have_their_runs_in_the_list_and_on_the_page_of_their_job(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        agent.start("schedules")
        await apply(agent, "quick", more='schedule: {start_date: "2024-01-01", interval: "@every 1s"}\n')
        await agent.until(lambda: len(agent.replica.table.rows.finished) >= 2)
        await agent.ok("POST", f"{SCHEDULES}/disable", {"jobs": ["quick"], "reason": "enough"})
        await agent.until(lambda: not agent.replica.table.rows.runs)
        ticks = await agent.ok("GET", f"{P}/jobs/quick/ticks?limit=2")
        newest, before = ticks["past"]
        assert time_at(newest, "first") > time_at(before, "first")
        assert (before["state"], newest["count"]) == ("success", 1)
        schedule = ticks["schedule"]
        assert (schedule["last_tick"], schedule["last_run"]) == (newest["first"], newest["run"])
        assert ticks["next"] == []


@in_loop
async def test_schedules_and_their_ticks_are_counted(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert (await metrics(agent))["prime_schedules", of(state="enabled")] == 0
        await apply(agent, "daily", "other")
        await apply(agent, "past-job", more=f"{DAILY}behavior: {{catch_up: true}}\n")
        await apply(agent, "params", more=f"{DAILY}params: {{country: {{type: string}}}}\n")
        await agent.ok("POST", f"{SCHEDULES}/disable", {"jobs": ["other"], "reason": "enough"})
        found = await metrics(agent)
        states = {state: found["prime_schedules", of(state=state)] for state in Group}
        assert states == {"enabled": 1, "catching_up": 1, "disabled": 1, "not_taken_over": 0, "invalid": 1}
        next_tick = datetime.fromisoformat(next_at(2)).timestamp()
        assert (
            found["prime_schedule_lag_seconds", of()],
            found["prime_schedule_next_tick_timestamp_seconds", of()],
        ) == (
            0,
            next_tick,
        )
        await agent.ok("DELETE", f"{P}/namespaces/n/jobs/daily")
        await apply(agent, "quick", more='schedule: {start_date: "2024-01-01", interval: "@every 1s"}\n')
        await asyncio.sleep(1.1)  # nobody gives its tick a run
        found = await metrics(agent)
        assert found["prime_schedules", of(state="enabled")] == 1
        assert 0 < found["prime_schedule_lag_seconds", of()] < 60
        assert ("prime_schedule_next_tick_timestamp_seconds", of()) not in found
        assert found["prime_ticks_missed_total", of(reason="outage")] == 0


@in_loop
async def test_a_manual_run_with_the_time_of_a_tick_is_said_not_to_stand_for_it(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily")
        notes = {}
        for at in ("2026-03-02T02:00:00Z", "2026-03-02T09:00:00+07:00", "2026-03-02T02:00:01Z"):
            done = await agent.ok("POST", f"{P}/jobs/daily/runs", {"scheduled_at": at})
            notes[at] = any("`prime " in note for note in done["notes"])
        assert list(notes.values()) == [True, True, False]
        assert (await agent.ok("POST", f"{P}/jobs/daily/runs", {}))["notes"] == []


@in_loop
async def test_an_apply_says_how_many_past_ticks_get_runs(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        days = (datetime.now(UTC) - datetime(2024, 1, 2, 2, tzinfo=UTC)).days + 1
        catch_up = f"{DAILY}behavior: {{catch_up: true}}\n"
        notes = (await apply(agent, "daily", more=catch_up))["notes"]
        assert any(f"daily {days} since 2024-01-02 02:00" in note for note in notes)
        removed = (await apply(agent, "daily"))["notes"]
        assert any("job disable" in note and note.endswith(" daily") for note in removed), "they still get runs"
        over = 'schedule: {start_date: "2024-01-01", end_date: "2024-02-01", interval: "@daily"}\n'
        assert any("end_date: over" in note for note in (await apply(agent, "over", more=over))["notes"])
        assert any(
            " job-0, job-1" in note and "catch_up" in note
            for note in (await apply(agent, *JOBS, more=catch_up))["notes"]
        )
        assert any("12 jobs" in note for note in (await apply(agent, *(f"new-{name}" for name in JOBS)))["notes"])


@in_loop
async def test_a_time_zone_that_this_agent_does_not_know_harms_only_its_job(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily", "other")
        terms = {"daily": ScheduleTerms(Timetable("0 2 * * *", location="Mars/Base"))}
        row, now_ms = agent.replica.table.rows.jobs["p"]["daily"], agent.service.context.now_ms()
        await agent.service.context.propose(c.PutScheduledJobs(now_ms, "p", {"daily": row}, {}, terms))
        assert await state(agent, "daily") == ("disabled", "invalid")
        assert len((await agent.ok("GET", "/api/v1/schedules"))["schedules"]) == 2
        assert (await metrics(agent))["prime_schedules", of(state="invalid")] == 1


@in_loop
async def test_a_job_runs_after_another_with_its_ticks_for_windows_and_replays(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        agent.start("schedules")
        await apply(agent, "first", more='schedule: {start_date: "2024-01-01", interval: "@every 1s"}\n')
        await apply(agent, "second", more="schedule: {after: first}\n")
        await apply(agent, "third", more="schedule: {after: p/second}\n")
        await agent.until(lambda: any(row.job == "third" for row in agent.replica.table.rows.finished.values()))
        both = {"jobs": ["first", "third"], "reason": "enough"}
        await agent.ok("POST", f"{SCHEDULES}/disable", both)
        ended = agent.replica.table.rows.finished.values()
        first, third = ({row.scheduled_at_ms for row in ended if row.job == job} for job in ("first", "third"))
        assert third <= first
        schedule = (await agent.ok("GET", f"{P}/jobs/third"))["schedule"]
        assert (schedule["interval"], schedule["state"], schedule["next_tick"]) == ("after p/second", "disabled", None)
        manual = await agent.ok("POST", f"{P}/jobs/first/runs", {})
        assert any("p/second" in note and "--downstream" in note for note in manual["notes"])
        assert (await agent.ok("POST", f"{P}/jobs/second/runs", {}))["notes"] == []  # `third` is disabled
        asked = {"project": "p", "job": "third", "start": "2024-01-02T00:00:00Z", "end": "2024-01-02T00:00:02Z"}
        assert (await agent.ok("POST", "/api/v1/replay-plans", asked))["total"] == 3
        circle = {"specs": [{"path": "a.yaml", "yaml": job_yaml("first") + "schedule: {after: third}\n"}]}
        assert await agent.refused("POST", f"{P}/namespaces/n/jobs", circle) == (422, "spec_invalid")


def catching_up(catch_up: str = "true", start: str = "2024-01-01", end: str = "2024-02-01", hour: int = 2) -> str:
    schedule = f"{{start_date: {start}, end_date: {end}, interval: '0 {hour} * * *'}}"
    return f"schedule: {schedule}\nbehavior: {{catch_up: {catch_up}}}\n"


@pytest.mark.parametrize(
    ("changed", "is_noted"),
    [
        (catching_up(start="2024-01-20"), True),
        (catching_up(end="2024-01-10"), True),
        (catching_up(hour=3), True),
        ("schedule: {after: other}\n", True),
        (catching_up(start="2023-12-01"), False),
        (catching_up(end="2024-03-01"), False),
    ],
    ids=["later start", "earlier end", "other hour", "after", "earlier start", "later end"],
)
@in_loop
async def test_an_apply_says_that_a_catch_up_goes_on_with_ticks_that_the_schedule_has_lost(
    tmp_path: Path, changed: str, is_noted: bool
) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "other")
        await apply(agent, "daily", more=catching_up())
        notes = (await apply(agent, "daily", more=changed))["notes"]
        assert any("`job disable`" in note for note in notes) == is_noted


@in_loop
async def test_the_advice_of_an_apply_stops_a_catch_up_from_too_early_a_start(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily", more=catching_up())
        await apply(agent, "daily", more=catching_up(start="2024-01-20"))
        assert (await agent.ok("GET", f"{P}/jobs/daily"))["schedule"]["due_tick"] == "2024-01-02T02:00:00Z"
        await apply(agent, "daily", more=catching_up("false", start="2024-01-20"))
        await agent.ok("POST", f"{SCHEDULES}/disable", {"jobs": ["daily"], "reason": "too early"})
        await agent.ok("POST", f"{SCHEDULES}/enable", {"jobs": ["daily"]})
        agent.start("schedules")
        await agent.until(lambda: agent.replica.table.rows.schedules["p/daily"].missed)
        assert (await agent.ok("GET", f"{P}/jobs/daily"))["schedule"]["due_tick"] is None
        assert (await agent.ok("GET", "/api/v1/runs"))["runs"] == []
