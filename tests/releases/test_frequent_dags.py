"""A DAG that is due more often than hourly forgot its failures until level 27. The upgrade reopens none of them."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.migrations import old_dags, tables
from agent.runtable import levels
from agent.runtable.rows.schedule_rows import Timetable
from tests.api.dags import dag_files
from tests.api.harness import Prime, in_loop, prime

pytestmark = pytest.mark.system

PROJECT = "/api/v1/projects/p"
SCHEDULE = {"timetable": "CronTriggerTimetable", "start": "2024-01-01T00:00:00Z", "end": "2024-01-02T00:00:00Z"}


async def report(agent: Prime, job: str, hour: int, state: str) -> None:
    await agent.ok(
        "POST", f"{PROJECT}/jobs/{job}/imported", {"scheduled_at": f"2024-01-01T0{hour}:00:00Z", "state": state}
    )


async def failed(agent: Prime) -> dict[str, int]:
    """Return the number of open ticks of each DAG."""
    problems = (await agent.ok("GET", "/api/v1/problems?project=p"))["problems"]
    return {root["job"]: root["count"] for problem in problems for root in problem["roots"]}


@in_loop
async def test_old_failures_stay_closed_during_and_after_the_upgrade_and_new_ones_stay_open(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        for job, cron in (("frequent", "*/5 * * * *"), ("hourly", "0 * * * *")):
            specs = dag_files(job, schedule=SCHEDULE | {"crons": [cron]})
            await agent.ok("POST", f"{PROJECT}/namespaces/n/jobs", {"specs": specs})
            for hour, state in enumerate(("failed", "success", "failed"), 1):
                await report(agent, job, hour, state)
        table = agent.replica.table
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(levels, "SAFE_DEFAULTS", table.rows.level + 1)  # as if an agent were still old
            assert await failed(agent) == {"frequent": 1, "hourly": 2}

        tables.upgrade(table)
        for job in ("frequent", "hourly"):
            await report(agent, job, 4, "success")
        assert await failed(agent) == {"frequent": 1, "hourly": 2}


@pytest.mark.parametrize(
    ("interval", "is_frequent"),
    [("*/30 * * * *", True), ("@every 59m", True), ("@hourly", False), ("0,30 2 * * *", False), ("", False)],
)
def test_the_frequency_does_not_depend_on_a_hosts_time_zones(interval: str, *, is_frequent: bool) -> None:
    timetable = Timetable(interval, start_date="2024-01-01")
    assert old_dags.is_frequent(replace(timetable, location="Mars/Olympus")) is is_frequent
