"""Jobs that have only a schedule and a window."""

import json
from datetime import datetime

from agent.jobspec.bundle import Bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.files.job import parse_job
from agent.util.timestamps import milliseconds

DAY_MS = 86_400_000


def at(text: str) -> int:
    return milliseconds(datetime.fromisoformat(f"{text}Z"))


def windows(
    interval: str, start: str = "2026-03-01", location: str = "UTC", behavior=None, **window: str
) -> DataWindows:
    task = {"name": "shell", **({"window": window} if window else {})}
    schedule = {"start_date": start, "interval": interval, "location": location}
    text = json.dumps(
        {"version": 3, "name": "job", "owner": "me", "schedule": schedule, "task": task, "behavior": behavior or {}}
    )
    return DataWindows.of(Bundle(job=parse_job(text, "job.yaml").job, project="p", namespace="n", plugins={}))


DAILY, WEEKLY = windows("0 2 * * *", size="1d"), windows("0 3 * * 3", size="1w")
JOBS = [
    DAILY,
    WEEKLY,
    windows("0 */6 * * *", preset="incremental"),
    windows("30 1 * * 1-5", size="2d", shift_by="-9d"),
    windows("0 4 3 * *", size="1M"),
    windows("0 1 * * *", location="Europe/Berlin", size="1d"),
]
UNTIL = at("2026-05-10T00:00")
