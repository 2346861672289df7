"""The states of past ticks over HTTP: of one job, and as a grid of jobs by days."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.api.harness import Prime, in_loop, job_yaml, prime

P = "/api/v1/projects/p"
DAILY = 'schedule: {start_date: "2024-01-01", interval: "0 2 * * *"}\n'
TWICE = 'schedule: {start_date: "2024-01-01", interval: "0 2,23 * * *"}\nbehavior: {needs_ticks: all}\n'


async def apply(agent: Prime, name: str, more: str = DAILY) -> None:
    specs = [{"path": f"{name}/job.yaml", "yaml": job_yaml(name) + more}]
    await agent.ok("POST", f"{P}/namespaces/n/jobs", {"specs": specs})


async def days(agent: Prime, query: str = "") -> Any:
    return await agent.ok("GET", f"/api/v1/days?until=2024-01-05&days=4{query}")


@in_loop
async def test_the_record_of_a_job_has_its_ticks_as_ranges_with_its_timetables_and_names(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily")
        await apply(agent, "next", more="schedule: {after: daily}\n")
        for day, result in ((2, "success"), (3, "success"), (4, "failed")):
            report = {"scheduled_at": f"2024-01-0{day}T02:00:00Z", "state": result}
            last = await agent.ok("POST", f"{P}/jobs/daily/imported", report)
        await apply(agent, "daily", more=DAILY.replace("0 2", "0 3"))
        await agent.ok("POST", f"{P}/jobs/daily/rename", {"name": "nightly"})
        record = await agent.ok("GET", f"{P}/jobs/nightly/record?until=2024-01-06T02:00:00Z")
        assert [(each["first"], each["count"], each["state"], each["run"]) for each in record["ranges"]] == [
            ("2024-01-05T02:00:00Z", 2, "earlier", None),
            ("2024-01-04T02:00:00Z", 1, "failed_elsewhere", last["run"]["id"]),
            ("2024-01-02T02:00:00Z", 2, "success", None),
        ]
        assert [(each["interval"], bool(each["until"])) for each in record["timetables"]] == [
            ("0 2 * * *", True),
            ("0 3 * * *", False),
        ]
        assert ([each["name"] for each in record["former_names"]], record["more"]) == (["daily"], False)
        cut = await agent.ok("GET", f"{P}/jobs/nightly/record?since=2024-01-03T02:00:00Z&limit=2")
        assert (len(cut["ranges"]), cut["more"]) == (2, True)
        (followed,) = (await agent.ok("GET", f"{P}/jobs/next/ticks"))["past"]
        assert (followed["first"], followed["reason"]) == ("2024-01-04T02:00:00Z", "followed_failed")
        await agent.apply("hello")
        assert await agent.refused("GET", f"{P}/jobs/hello/record") == (422, "no_schedule")
        assert await agent.refused("GET", f"{P}/jobs/daily/record") == (404, "unknown_job")


@in_loop
async def test_a_run_whose_time_is_no_tick_is_in_no_range_of_ticks(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "daily")
        times = ["2024-01-02T02:00:00Z", "2024-01-01T01:00:00Z"]
        for time in times:
            await agent.ok("POST", f"{P}/jobs/daily/imported", {"scheduled_at": time, "state": "success"})
        record = await agent.ok("GET", f"{P}/jobs/daily/record?until={times[0]}")
        assert [(each["first"], each["count"]) for each in record["ranges"]] == [(time, 1) for time in times]


@in_loop
async def test_the_grid_shows_on_which_days_the_data_of_jobs_is_complete_or_missing(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "twice", TWICE)
        await apply(agent, "daily")
        await agent.apply("hello")
        results = {"02T02": "success", "02T23": "success", "03T02": "success", "03T23": "failed", "04T02": "skipped"}
        for tick, result in results.items():
            await agent.ok(
                "POST", f"{P}/jobs/twice/imported", {"scheduled_at": f"2024-01-{tick}:00:00Z", "state": result}
            )
        grid = await days(agent)
        assert [day["day"] for day in grid["days"]] == [f"2024-01-0{number}" for number in (2, 3, 4, 5)]
        daily, twice = grid["jobs"]
        assert {cell["state"] for cell in daily["cells"]} == {"none"}
        cells = [(cell["state"], cell["ticks"], cell["open"]) for cell in twice["cells"]]
        assert cells == [("complete", 2, 0), ("missing", 2, 1), ("gap", 1, 0), ("none", 0, 0)]
        (berlin,) = (await days(agent, "&zone=Europe/Berlin&only_problems=true"))["jobs"]
        assert [(cell["state"], cell["ticks"]) for cell in berlin["cells"]][:3] == [
            ("complete", 1),
            ("complete", 2),
            ("missing", 2),
        ]
        first = await days(agent, "&limit=1")
        assert [job["job"] for job in (await days(agent, f"&cursor={first['next_cursor']}"))["jobs"]] == ["twice"]
        assert [job["job"] for job in (await days(agent, "&search=AIL&project=p"))["jobs"]] == ["daily"]
        for query, refusal in (("zone=Mars", 422), ("until=0001-01-01", 422), ("project=none", 404)):
            assert (await agent.refused("GET", f"/api/v1/days?{query}"))[0] == refusal
