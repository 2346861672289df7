"""The day of the data: in responses, in sentences, and as a selection."""

from __future__ import annotations

from pathlib import Path

from tests.api.backfilling import daily, days
from tests.api.harness import in_loop
from tests.api.incidents import problems
from tests.api.repairing import PLANS, REPLAYS, WINDOW, day, job, short, warehouse

JOB = "/api/v1/projects/p/jobs"
HOURLY = {"start_date": "2024-01-01", "end_date": "2024-01-03", "interval": "0 * * * *"}


def data(first, last=None):
    ends = [f"2024-01-{number:02}" for number in (first, last or first)]
    return {"label": "..".join(dict.fromkeys(ends)), "from": ends[0], "to": ends[1]}


@in_loop
async def test_a_failed_day_has_one_date_in_every_response_and_is_selected_by_it(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        get = lambda path: house.agent.ok("GET", path)  # noqa: E731
        house.down |= {"load 2", "load 4"}
        await house.begin(job("load", days=4, writes=["raw"]), job("sum", "load", days=4), ticks=8)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        (group,) = (await problems(house.agent))["problems"]
        assert (group["since"], group["data"]) == (day(2), data(2))
        assert group["roots"][0]["data"] == group["blocks"][0]["data"] == data(2, 4)

        waiting = await house.run("sum", 2)
        explained = await get(f"/api/v1/runs/{waiting['id']}/explain")
        (gate,) = explained["gates"]
        assert waiting["data"] == explained["run"]["data"] == gate["awaited"][0]["data"] == data(2)
        assert explained["outlook"]["roots"][0]["ticks"]["data"] == data(2)
        assert gate["what"] == f"p/load: 2024-01-02 (tick {day(2)})"
        assert [one["data"] for one in (await get(f"{JOB}/load/record"))["ranges"]] == [*map(data, (4, 3, 2, 1))]
        table = await get("/api/v1/table?name=raw&project=p")
        assert (table["complete_data"], table["ticks"][0]["data"]) == (data(1), data(4))

        one_day = "from=2024-01-02&to=2024-01-02"
        assert sorted(map(short, (await get(f"/api/v1/runs?{one_day}"))["runs"])) == ["load 2", "sum 2"]
        assert [*map(short, (await get("/api/v1/runs?job=load&to=2024-01-01&limit=1"))["runs"])] == ["load 1"]
        found = await problems(house.agent, one_day)
        assert found["open_ticks"] == 2
        assert found["problems"][0]["command"] == f"prime repair --problem {group['id']} --day 2024-01-02"
        assert (await problems(house.agent, "from=2024-01-03&to=2024-01-03"))["problems"] == []
        selected = {"from": "2024-01-02", "to": "2024-01-02"}
        assert await house.plan(**selected) == (["load 2", "sum 2"], {})
        assert (await house.agent.ok("POST", PLANS, selected))["plan"]["ticks"][0]["data"] == data(2)
        sent = {"project": "p", "from": "2024-01-03", "dry_run": True}
        dismissed = (await house.agent.ok("POST", "/api/v1/problems/dismiss", sent))["dismissed"]
        assert [one["data"] for one in dismissed] == [data(4), data(4)]
        (tick,) = (await get(f"{JOB}/load/ticks?day=2024-01-02"))["of_day"]
        run = await house.run("load", 2)
        assert tick == {"scheduled_at": day(2), "data": data(2), "due": True, "run": run["id"], "state": "failed"}

        for path in ("runs?from=2024-01-02&to=2024-01-01", "problems?to=0001-01-01", "runs?from=9999-12-31"):
            assert await house.agent.refused("GET", f"/api/v1/{path}") == (422, "invalid")
        assert (await house.agent.refused("POST", PLANS, days(1, 2, **selected)))[1] == "invalid"


@in_loop
async def test_hours_own_windows_and_jobs_without_a_window(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        get = lambda path: house.agent.ok("GET", path)  # noqa: E731
        hourly = daily("hours", schedule=HOURLY, task={"window": {**WINDOW, "size": "1h", "truncate_to": "h"}})
        await house.apply(hourly, daily("plain", task={"window": {**WINDOW, "size": "0h"}}), daily("load"))
        ticks = (await get(f"{JOB}/hours/ticks?day=2024-01-02"))["of_day"]
        assert len(ticks) == 24
        assert (ticks[-1]["scheduled_at"], ticks[-1]["data"]["label"]) == (day(2), "2024-01-02 23:00")
        (tick,) = (await get(f"{JOB}/plain/ticks?day=2024-01-03"))["of_day"]
        assert (tick["scheduled_at"], tick["data"]) == (day(2), None)
        assert (await get(f"{JOB}/load/ticks?day=2023-01-01"))["of_day"] == []

        window = {"start": "2024-01-05T00:00:00Z", "end": "2024-01-08T00:00:00Z"}
        own = await house.agent.ok("POST", f"{JOB}/load/runs", {"scheduled_at": day(7), "window": window})
        plain = await house.agent.ok("POST", f"{JOB}/plain/runs", {"scheduled_at": day(4)})
        assert (own["run"]["data"], plain["run"]["data"]) == (data(5, 7), None)
        assert len((await get("/api/v1/runs?from=2024-01-05&to=2024-01-05"))["runs"]) == 2

        ended = await house.repair(**days(2, 3, jobs=["load"]))
        assert (await house.run("load", 2))["replay_kind"] == "backfill"
        assert (await get(f"{REPLAYS}/{ended['id']}"))["replay"]["jobs"][0]["data"] == data(2, 3)
